//! The states of the second release, for the update that `tests.rs` simulates. `Account` can be
//! frozen. `Ledger` is unchanged, and is repeated here because its table has the new type.

use consensus_actors::prelude::*;

use super::ledger::Transfer;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, version = 2)]
pub(crate) struct Account {
    cents: u64,
    #[serde(default)]
    is_frozen: bool,
}

#[replicated(pub(crate))]
impl Account {
    #[command(since = 2)]
    fn set_frozen(&mut self, is_frozen: bool) {
        self.is_frozen = is_frozen;
    }

    #[command]
    pub(crate) fn withdraw(&mut self, cents: u32) -> Result<(), String> {
        if self.is_frozen {
            return Err("the account is frozen".into());
        }
        self.cents = self.cents.checked_sub(cents.into()).ok_or("too little money")?;
        Ok(())
    }

    #[command]
    pub(crate) fn deposit(&mut self, cents: u32) {
        self.cents += u64::from(cents);
    }

    #[query]
    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }
}

#[derive(Partition)]
pub(crate) struct Ledger {
    pub(crate) accounts: Table<Account>,
    pub(crate) transfers: Table<Transfer>,
}

#[replicated(pub(crate))]
impl Ledger {
    /// Moves money between two accounts, once for each id.
    #[procedure]
    fn transfer(&mut self, id: String, transfer: Transfer) -> Result<(), String> {
        if let Some(earlier) = self.transfers.find(&id) {
            return if *earlier == transfer { Ok(()) } else { Err("the id is taken".into()) };
        }
        self.accounts.find_mut(&transfer.from).ok_or("no such payer")?.withdraw(transfer.cents)?;
        self.accounts.find_mut(&transfer.to).ok_or("no such payee")?.deposit(transfer.cents);
        self.transfers.insert(id, transfer);
        Ok(())
    }
}
