//! The records that the log needs: without them, a restart could not rebuild it.

use std::collections::VecDeque;

use crate::contract::{log::Index, process::Token};

/// The record of the snapshot, and the records of the entries that follow it.
#[derive(Clone, Debug, Default)]
pub(super) struct RetainedRecords {
    snapshot: Option<Token>,
    /// The records that hold entries of the log, each with the index before its first entry. Both
    /// ascend.
    entries: VecDeque<(Token, Index)>,
}

impl RetainedRecords {
    /// Notes a record with entries that follow `after`, and replace all later ones.
    pub(super) fn append(&mut self, token: Token, after: Index) {
        while self.entries.pop_back_if(|(_, former)| *former >= after).is_some() {}
        self.entries.push_back((token, after));
    }

    /// Notes the record of a snapshot up to `index`, for a log that ends at `last`.
    pub(super) fn cover(&mut self, token: Token, index: Index, last: Index) {
        self.snapshot = Some(token);
        // The entries of a record end where those of the next begin.
        while self.entries.get(1).is_some_and(|(_, after)| *after <= index) {
            self.entries.pop_front();
        }
        if last <= index {
            self.entries.clear();
        }
    }

    /// Forgets all records of entries.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Returns the oldest record that the log needs.
    pub(super) fn oldest(&self) -> Option<Token> {
        let first = self.entries.front().map(|(token, _)| *token);
        [first, self.snapshot].into_iter().flatten().min()
    }

    /// Returns the record that must be durable before records older than [`oldest`](Self::oldest)
    /// may be deleted. The records that replace them may be newer than the oldest one that stays.
    pub(super) fn replacement(&self) -> Option<Token> {
        let first = self.entries.front().map(|(token, _)| *token);
        [first, self.snapshot].into_iter().flatten().max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a record is no longer needed once all its entries are replaced, or covered by a
    // snapshot.
    #[test]
    fn record_is_released_with_its_entries() {
        let mut retained = RetainedRecords::default();
        for (token, after) in [(1, 0), (2, 3), (3, 5), (4, 4)] {
            retained.append(Token(token), Index(after));
        }
        assert_eq!(retained.oldest(), Some(Token(1)));
        retained.cover(Token(5), Index(3), Index(9));
        assert_eq!((retained.oldest(), retained.replacement()), (Some(Token(2)), Some(Token(5))));
        retained.cover(Token(6), Index(9), Index(9));
        assert_eq!(retained.oldest(), Some(Token(6)));
    }
}
