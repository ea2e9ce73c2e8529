//! Lists the keys of a table within a procedure or a query.

use std::{collections::BTreeSet, fmt, ops::RangeBounds};

use super::{base::keys_within, run::PROCEDURE_KEYS_MAX, table::Table};
use crate::state::{
    rows::Order,
    scan::{KeyRange, end_at, next_after, start_at},
    state_machine::StateMachine,
};

/// A scan of a [`Table`]. It lists relative keys in the order of their bytes, and sees the changes
/// that the procedure has made.
#[must_use = "a scan does nothing without `keys`"]
pub struct TableScan<'a, S> {
    table: &'a Table<S>,
    range: KeyRange,
    order: Order,
}

impl<'a, S: StateMachine> TableScan<'a, S> {
    pub(super) fn new(table: &'a Table<S>) -> Self {
        let range = KeyRange { limit: usize::MAX, ..KeyRange::default() };
        Self { table, range, order: Order::Ascending }
    }

    /// Lists only keys that begin with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.range.prefix = prefix.into();
        self
    }

    /// Lists only keys in a range, such as `"a".."m"`.
    pub fn range<'k>(mut self, range: impl RangeBounds<&'k str>) -> Self {
        self.range.start = start_at(range.start_bound().cloned());
        self.range.end = end_at(range.end_bound().cloned());
        self
    }

    /// Lists the highest keys first.
    pub fn descending(mut self) -> Self {
        self.order = Order::Descending;
        self
    }

    /// Lists at most so many keys. Without a limit, the scan lists all.
    pub fn limit(mut self, keys: usize) -> Self {
        self.range.limit = keys;
        self
    }

    /// Returns the keys. Each counts towards the limit of keys in one call.
    pub fn keys(self) -> Vec<String> {
        let Self { table, range, order } = self;
        // One key more than a call may use is enough to make it fail.
        let limit = range.limit.min(PROCEDURE_KEYS_MAX + 1);
        let prefix = format!("{}/", table.prefix);
        let start = [&prefix, range.first()].concat();
        // The digit 0 is the first character after the slash.
        let end = match range.upper_end() {
            Some(end) => [&*prefix, &end].concat(),
            None => format!("{}0", table.prefix),
        };

        let stored =
            table.base.keys(&start, &end, order).filter(|key| !table.deleted.contains(key));
        let written = keys_within(&table.written, &start, &end, order);
        let mut found = BTreeSet::from_iter(stored.take(limit).chain(written.take(limit)));
        // The partition's own name has no slash, so it lies outside of the range of the other keys.
        if range.first().is_empty() && range.reaches("") && table.contains("") {
            found.insert(table.prefix.clone());
        }
        let mut found = Vec::from_iter(found);
        if order == Order::Descending {
            found.reverse();
        }
        found.truncate(limit);

        if let Some(scope) = &table.scope {
            // A transaction may be about to create a key anywhere in the part that was read.
            let mut passed = KeyRange { start, end: Some(end), ..KeyRange::default() };
            if let Some(last) = found.last().filter(|_| found.len() == limit) {
                passed.keep_until(next_after(last, order), order);
            }
            scope.use_range(passed);
            found.iter().for_each(|key| scope.use_key(key));
        }
        found.iter().map(|key| key.strip_prefix(&prefix).unwrap_or_default().to_owned()).collect()
    }
}

impl<S> fmt::Debug for TableScan<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableScan").field("range", &self.range).finish_non_exhaustive()
    }
}
