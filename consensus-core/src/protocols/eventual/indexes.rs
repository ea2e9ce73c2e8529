//! The indexes of an eventual family. Each replica indexes the records that it has.

use bytes::Bytes;

use super::{
    call::Failure,
    record::Record,
    replica::Replica,
    store::{STATE, key_of},
};
use crate::{
    base::codec::to_compact,
    state::index::{Lookup, Reader},
};

impl Replica {
    /// Updates the indexes for a record that is about to replace the stored one.
    pub(super) fn update_indexes(&mut self, stored_key: &Bytes, new: &Record) {
        if self.indexes.is_empty() {
            return;
        }
        // The store also has records of idempotency keys, which begin with another byte.
        let Some(Ok(key)) = stored_key.strip_prefix(&[STATE]).map(str::from_utf8) else { return };
        let old = self.store.record(stored_key);
        let machine = self.config.machine;
        self.indexes.begin_change(key, &machine.index_source(key, &old));
        self.indexes.end_change(key, &machine.index_source(key, new));
    }

    /// Returns the encoded answer to a lookup.
    pub(super) fn look_up(&self, lookup: &Lookup) -> Result<Bytes, Failure> {
        let machine = self.config.machine;
        let record = |key: &str| self.store.record(&key_of(STATE, key.as_bytes()));
        let reader = Reader {
            is_budget_spent: &|| false,
            lookup,
            is_covered: &|key| key.starts_with(&lookup.key_prefix),
            add_values: &|key, index, values| {
                machine.index_source(key, &record(key))(index, values)
            },
            answer: &|key, query| machine.answer(&record(key), query),
        };
        Ok(to_compact(&reader.read(&self.indexes)?))
    }
}
