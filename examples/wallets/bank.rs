//! A stand-in for the client of a bank. It has its payments in the memory of one process.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

#[derive(Clone, Default)]
pub(crate) struct Bank {
    pub(crate) payments: Arc<Mutex<BTreeMap<String, u32>>>,
}

impl Bank {
    /// Pays once for each id. Returns `false` if the bank declines.
    pub(crate) async fn pay(&self, id: &str, cents: u32) -> consensus_actors::Result<bool> {
        if cents > 500 {
            return Ok(false);
        }
        self.payments.lock().expect("no holder panics").insert(id.to_owned(), cents);
        Ok(true)
    }
}
