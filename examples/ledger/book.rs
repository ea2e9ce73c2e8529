//! The rules of one tenant's ledger.

use std::time::Duration;

use consensus_actors::prelude::*;

use crate::account::{Account, Currency};

const NAME_BYTES_MAX: usize = 256;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize, Deterministic)]
pub(crate) struct Transfer {
    from: String,
    to: String,
    cents: u32,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, Deterministic)]
pub(crate) enum Status {
    #[default]
    Unknown,
    Held,
    Booked,
    Released,
}

/// A transfer under its id. So a caller can repeat it at any time, and it takes effect once.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Order {
    transfer: Transfer,
    status: Status,
}

#[replicated]
impl Order {
    #[query]
    fn status(&self) -> Status {
        self.status
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Refused {
    AccountExists,
    BadName,
    IdReused,
    NoSuchAccount,
    NotHeld,
    NotSettled,
    OtherCurrency,
    TooLittleMoney,
}

#[derive(Partition)]
pub(crate) struct Ledger {
    pub(crate) accounts: Table<Account>,
    pub(crate) orders: Table<Order>,
}

#[replicated]
impl Ledger {
    /// Opens an account, which may be overdrawn by so many cents.
    #[procedure]
    fn open(
        &mut self,
        name: String,
        currency: Currency,
        overdraft: u32,
        cx: &mut Cx<Self>,
    ) -> Result<(), Refused> {
        // The copy in PostgreSQL must be able to index the tenant and the name.
        if [cx.key(), &name].iter().any(|text| text.len() > NAME_BYTES_MAX || text.contains('\0')) {
            return Err(Refused::BadName);
        }
        if self.accounts.contains(&name) {
            return Err(Refused::AccountExists);
        }
        self.accounts.insert(name, Account::new(currency, overdraft));
        Ok(())
    }

    /// Deletes an account that has no money, with its bookings.
    #[procedure]
    fn close(&mut self, name: String) -> Result<(), Refused> {
        if !self.accounts.find(&name).ok_or(Refused::NoSuchAccount)?.is_settled() {
            return Err(Refused::NotSettled);
        }
        self.accounts.delete(name);
        Ok(())
    }

    /// Moves money between two accounts, once for each id.
    #[procedure]
    fn transfer(
        &mut self,
        id: String,
        transfer: Transfer,
        cx: &mut Cx<Self>,
    ) -> Result<(), Refused> {
        if self.is_repeat(&id, &transfer, &[Status::Booked])? {
            return Ok(());
        }
        self.book(&id, transfer, cx)
    }

    /// Reserves the money of a transfer. It is freed unless `capture` follows in time.
    #[procedure]
    fn hold(
        &mut self,
        id: String,
        transfer: Transfer,
        seconds: u32,
        cx: &mut Cx<Self>,
    ) -> Result<(), Refused> {
        if self.is_repeat(&id, &transfer, &[Status::Held, Status::Booked, Status::Released])? {
            return Ok(());
        }
        self.check(&transfer)?;
        self.accounts.get_mut(&transfer.from).reserve(transfer.cents.into());
        let expiry = cx.time() + Duration::from_secs(seconds.into());
        cx.schedule(&id, expiry, ledger::Release { id: id.clone() });
        self.orders.insert(id, Order { transfer, status: Status::Held });
        Ok(())
    }

    /// Books a transfer that is held.
    #[procedure]
    fn capture(&mut self, id: String, cx: &mut Cx<Self>) -> Result<(), Refused> {
        let Order { transfer, status } = self.orders.get(&id).into_owned();
        match status {
            Status::Booked => Ok(()),
            Status::Unknown | Status::Released => Err(Refused::NotHeld),
            Status::Held => {
                self.release(id.clone(), cx);
                self.book(&id, transfer, cx)
            }
        }
    }

    /// Frees the money of a transfer, if it is still held.
    #[procedure]
    fn release(&mut self, id: String, cx: &mut Cx<Self>) {
        if self.orders.get(&id).status == Status::Held {
            let order = self.orders.get_mut(&id);
            order.status = Status::Released;
            self.accounts.get_mut(&order.transfer.from).reserve(-i64::from(order.transfer.cents));
            cx.cancel(id);
        }
    }
}

impl Ledger {
    /// Returns whether the id has this transfer already, with a status that the call leads to.
    fn is_repeat(
        &self,
        id: &str,
        transfer: &Transfer,
        statuses: &[Status],
    ) -> Result<bool, Refused> {
        let Some(earlier) = self.orders.find(id) else { return Ok(false) };
        let is_same = earlier.transfer == *transfer && statuses.contains(&earlier.status);
        if is_same { Ok(true) } else { Err(Refused::IdReused) }
    }

    fn check(&self, Transfer { from, to, cents }: &Transfer) -> Result<(), Refused> {
        let payer = self.accounts.find(from).ok_or(Refused::NoSuchAccount)?;
        let payee = self.accounts.find(to).ok_or(Refused::NoSuchAccount)?;
        if payer.currency() != payee.currency() {
            return Err(Refused::OtherCurrency);
        }
        if payer.can_pay((*cents).into()) { Ok(()) } else { Err(Refused::TooLittleMoney) }
    }

    fn book(&mut self, id: &str, transfer: Transfer, cx: &mut Cx<Self>) -> Result<(), Refused> {
        self.check(&transfer)?;
        let cents = i64::from(transfer.cents);
        self.accounts.with(&transfer.from, cx, |payer, cx| payer.book(id, -cents, cx));
        self.accounts.with(&transfer.to, cx, |payee, cx| payee.book(id, cents, cx));
        self.orders.insert(id, Order { transfer, status: Status::Booked });
        Ok(())
    }
}
