//! The invariants of the indexes of an eventual family.

use super::{
    replica::Replica,
    store::{STATE, key_of},
};
use crate::{base::invariant::Checked, state::replica::invariants::Checks};

/// Checks that the indexes of a replica fit its records.
///
/// # Errors
/// The invariant that does not hold.
pub fn check_eventual_indexes(replica: &Replica, checks: Checks) -> Checked {
    let Replica { store, indexes, config, .. } = replica;
    let stored_key = |key: &str| key_of(STATE, key.as_bytes());
    indexes.check_invariants(&|key| store.get(&stored_key(key)).is_some())?;
    if checks == Checks::AnyProgram || indexes.is_empty() {
        return Ok(());
    }
    let names = store.states.iter().filter_map(|key| key.strip_prefix(&[STATE]));
    let keys = Vec::from_iter(names.filter_map(|name| str::from_utf8(name).ok()));
    indexes.check_entries(&keys, &|key, index, values| {
        let record = store.record(&stored_key(key));
        config.machine.index_source(key, &record)(index, values);
    })
}
