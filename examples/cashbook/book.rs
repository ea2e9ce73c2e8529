//! The accounts and transfers of one tenant. `docs/partitions.md` quotes this file.

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Account {
    cents: i64,
    overdraft: u32,
}

#[replicated]
impl Account {
    #[query]
    fn balance(&self) -> i64 {
        self.cents
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize, Deterministic, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Transfer {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) cents: u32,
}

#[replicated]
impl Transfer {
    #[query]
    fn get(&self) -> Self {
        self.clone()
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Refused {
    IdReused,
    NoSuchAccount,
    TooLittleMoney,
}

#[derive(Partition)]
pub(crate) struct Ledger {
    pub(crate) accounts: Table<Account>,
    pub(crate) transfers: Table<Transfer>,
}

#[replicated]
impl Ledger {
    /// Opens an account, or changes by how many cents it may be overdrawn.
    #[procedure]
    fn open(&mut self, name: String, overdraft: u32) {
        self.accounts.get_mut(name).overdraft = overdraft;
    }

    /// Moves money between two accounts, once for each id.
    #[procedure]
    fn transfer(&mut self, id: String, transfer: Transfer) -> Result<(), Refused> {
        if let Some(earlier) = self.transfers.find(&id) {
            return if *earlier == transfer { Ok(()) } else { Err(Refused::IdReused) };
        }
        let cents = i64::from(transfer.cents);
        let payer = self.accounts.find_mut(&transfer.from).ok_or(Refused::NoSuchAccount)?;
        payer.cents -= cents;
        if payer.cents < -i64::from(payer.overdraft) {
            return Err(Refused::TooLittleMoney);
        }
        self.accounts.find_mut(&transfer.to).ok_or(Refused::NoSuchAccount)?.cents += cents;
        self.transfers.insert(id, transfer);
        Ok(())
    }

    /// Makes all of these transfers, or none.
    #[procedure]
    fn transfer_all(&mut self, transfers: Vec<(String, Transfer)>) -> Result<(), Refused> {
        transfers.into_iter().try_for_each(|(id, transfer)| self.transfer(id, transfer))
    }

    /// Returns the balances of some accounts at one moment.
    #[query]
    fn balances(&self, names: Vec<String>) -> Vec<i64> {
        names.iter().map(|name| self.accounts.get(name).cents).collect()
    }
}
