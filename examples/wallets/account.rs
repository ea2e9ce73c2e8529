//! The state of one account.

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Account {
    cents: u64,
}

#[replicated(pub(crate))]
impl Account {
    #[command]
    pub(crate) fn deposit(&mut self, cents: u32) {
        self.cents += u64::from(cents);
    }

    #[command]
    pub(crate) fn withdraw(&mut self, cents: u32) -> Result<(), String> {
        self.cents = self.cents.checked_sub(cents.into()).ok_or("too little money")?;
        Ok(())
    }

    #[query]
    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }
}
