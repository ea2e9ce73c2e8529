//! Tracks which records an acceptor needs to restore its state after a restart.

use std::collections::VecDeque;

use crate::contract::{log::Index, process::Token};

/// The records of accepted values, of the promise, and of discarded slots.
#[derive(Clone, Debug, Default)]
pub(super) struct RetainedRecords {
    written: Token,
    promised: Token,
    /// The latest record of discarded slots.
    forgotten: Option<Token>,
    /// The records of accepted values, each with its last slot, by ascending token.
    accepted: VecDeque<(Token, Index)>,
    /// All records before this one were released.
    released_before: Token,
}

impl RetainedRecords {
    /// Returns the number of the next record.
    pub(super) fn write(&mut self) -> Token {
        self.written = self.written.next();
        self.written
    }

    /// Returns the latest record.
    pub(super) fn written(&self) -> Token {
        self.written
    }

    /// Returns the record of the present promise, if there is one.
    pub(super) fn promised(&self) -> Option<Token> {
        Some(self.promised).filter(|token| *token > Token::default())
    }

    /// Notes a record of a promise.
    pub(super) fn promise(&mut self, token: Token) {
        self.written = token;
        self.promised = token;
    }

    /// Notes a record of values up to slot `last`.
    pub(super) fn accept(&mut self, token: Token, last: Index) {
        self.written = token;
        self.accepted.push_back((token, last));
    }

    /// Notes a record that all slots up to `upto` were discarded. It contains the promise, too.
    pub(super) fn forget(&mut self, token: Token, upto: Index) {
        self.promise(token);
        self.forgotten = Some(token);
        while self.accepted.pop_front_if(|(_, last)| *last <= upto).is_some() {}
    }

    /// Returns the first record that is still needed once those up to `upto` are durable; `None` if
    /// no more records can be released than before.
    pub(super) fn needed(&self, upto: Token) -> Option<Token> {
        let forgotten = self.forgotten.filter(|token| *token <= upto)?;
        let first = self.accepted.front().map(|(token, _)| *token);
        let needed = first.map_or(forgotten, |first| first.min(forgotten));
        Some(needed).filter(|needed| *needed > self.released_before)
    }

    /// As [`Self::needed`], and notes that the records before the returned one are released.
    pub(super) fn on_persisted(&mut self, upto: Token) -> Option<Token> {
        let needed = self.needed(upto)?;
        self.released_before = needed;
        Some(needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a record is released once its slots are discarded and that fact is durable. A record
    // with a later slot keeps all records after it, and the promise is never lost.
    #[test]
    fn record_is_released_with_its_slots() {
        let mut retained = RetainedRecords::default();
        for last in [3, 6, 9] {
            let token = retained.write();
            retained.accept(token, Index(last));
        }
        assert_eq!(retained.on_persisted(Token(3)), None);
        let token = retained.write();
        retained.forget(token, Index(7));
        assert_eq!(retained.on_persisted(Token(3)), None, "the discarded slots may come back");
        assert_eq!(retained.on_persisted(Token(4)), Some(Token(3)));
        assert_eq!(retained.on_persisted(Token(4)), None);
        let token = retained.write();
        retained.forget(token, Index(9));
        assert_eq!(retained.on_persisted(Token(5)), Some(Token(5)));
        assert_eq!(retained.promised(), Some(Token(5)));
    }
}
