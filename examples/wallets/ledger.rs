//! The partition of one tenant, with its accounts and the transfers between them.

use consensus_actors::prelude::*;

use super::account::Account;

#[derive(Partition)]
#[replica(lock = "wallets.lock")]
pub(crate) struct Ledger {
    pub(crate) accounts: Table<Account>,
    pub(crate) transfers: Table<Transfer>,
}

#[replicated(pub(crate))]
impl Ledger {
    /// Moves money between two accounts, once for each id.
    #[procedure]
    pub(crate) fn transfer(&mut self, id: String, transfer: Transfer) -> Result<(), String> {
        if let Some(earlier) = self.transfers.find(&id) {
            return if *earlier == transfer { Ok(()) } else { Err("the id is taken".into()) };
        }
        self.accounts.find_mut(&transfer.from).ok_or("no such payer")?.withdraw(transfer.cents)?;
        self.accounts.find_mut(&transfer.to).ok_or("no such payee")?.deposit(transfer.cents);
        self.transfers.insert(id, transfer);
        Ok(())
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
