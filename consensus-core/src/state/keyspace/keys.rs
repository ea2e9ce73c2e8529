//! The keys of a keyspace, as its groups store them.
//!
//! ```text
//! stock/3/4711   the state "3/4711" of the table `stock`, in the partition "3"
//! warehouses/3   the state that has the partition's own name
//! /3             the partition itself, for its procedures and queries
//! ```

use crate::state::{request::split_key, scan::KeyRange};

/// Returns a user's key as a group stores it. The partitions themselves have the empty `table`.
pub fn stored_key(table: &str, key: &str) -> String {
    [table, "/", key].concat()
}

/// Returns the stored keys of a range of the user's keys.
pub fn stored_range(table: &str, range: KeyRange) -> KeyRange {
    KeyRange {
        start: stored_key(table, &range.start),
        end: range.end.map(|end| stored_key(table, &end)),
        prefix: stored_key(table, &range.prefix),
        ..range
    }
}

/// Returns the table and the user's key.
pub fn split_table(stored: &str) -> (&str, &str) {
    stored.split_once('/').unwrap_or(("", stored))
}

/// Returns a stored key as the user knows it. Only the keys of a keyspace differ from that.
pub fn users_key(stored: &str, is_in_keyspace: bool) -> &str {
    if is_in_keyspace { split_table(stored).1 } else { stored }
}

/// Returns the partition of a user's key.
pub fn users_partition(key: &str) -> &str {
    key.split_once('/').map_or(key, |(partition, _)| partition)
}

/// Returns the partition of a stored key. A text without a slash is a partition of its own: the
/// idempotency key of a transaction has a position too.
#[inline]
pub fn partition_of(stored: &[u8]) -> &[u8] {
    stored.split(|byte| *byte == b'/').nth(1).unwrap_or(stored)
}

/// Returns whether an encoded call to a keyspace is a procedure, or a query of a partition.
#[inline]
pub fn is_of_partition(call: &[u8]) -> bool {
    split_key(call).is_some_and(|(key, _)| key.starts_with(b"/"))
}

/// Checks that procedures can reach a user's key.
pub fn check_key(table: &str, key: &str) -> Result<(), String> {
    match key.split_once('/') {
        Some(_) if table.is_empty() => {
            Err(format!("{key:?} is not the name of a partition, because it has a slash"))
        }
        // Within a procedure, this key could not be told from the partition's own name.
        Some((_, "")) => Err(format!("{key:?} ends with its only slash; leave that out")),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: all keys of a partition have its name as their position, whatever their table is.
    #[test]
    fn keys_name_their_partition() {
        for (table, key) in
            [("stock", "3/4711"), ("orders", "3/7/1"), ("warehouses", "3"), ("", "3")]
        {
            let stored = stored_key(table, key);
            assert_eq!(partition_of(stored.as_bytes()), b"3");
            assert_eq!(split_table(&stored), (table, key));
            assert_eq!(check_key(table, key), Ok(()));
        }
        assert!(check_key("", "3/7").is_err());
        assert!(check_key("stock", "3/").is_err());
    }
}
