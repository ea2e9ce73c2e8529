//! A disk under test. The test decides when records become durable. A crash loses all others.

use bytes::Bytes;
use consensus_core::{Token, codec::Decode};

use super::{RoundTrip, decode, encode};

/// The encoded records that a process has written.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    durable: Vec<(Token, Bytes)>,
    waiting: Vec<(Token, Bytes)>,
    upto: Token,
}

impl Disk {
    /// Adds a record. A crash loses it unless [`Disk::write`] has made it durable.
    pub(crate) fn push<R: RoundTrip>(&mut self, token: Token, record: &R) {
        let last = self.waiting.last().map_or(self.upto, |(token, _)| *token);
        assert_eq!(token, last.next(), "records are numbered without gaps");
        self.waiting.push((token, encode(record)));
    }

    /// Makes up to `count` of the oldest waiting records durable. Returns whether there were any.
    pub(crate) fn write(&mut self, count: usize) -> bool {
        let count = count.min(self.waiting.len());
        for (token, bytes) in self.waiting.drain(..count) {
            self.durable.push((token, bytes));
            self.upto = token;
        }
        count > 0
    }

    /// Drops records that are not needed to recover.
    pub(super) fn compact(&mut self, before: Token) {
        assert!(before <= self.upto, "what replaces the dropped records is durable");
        self.durable.retain(|(token, _)| *token >= before);
    }

    /// Removes the records that are not durable.
    pub(super) fn crash(&mut self) {
        self.waiting.clear();
    }

    /// Returns the durable records, oldest first.
    pub(crate) fn records<R: Decode>(&self) -> Vec<(Token, R)> {
        self.records_after(Token(0))
    }

    pub(crate) fn records_after<R: Decode>(&self, after: Token) -> Vec<(Token, R)> {
        let newer = self.durable.iter().filter(|(token, _)| *token > after);
        newer.map(|(token, bytes)| (*token, decode(bytes))).collect()
    }

    /// Returns the token of the newest durable record.
    pub(crate) fn upto(&self) -> Token {
        self.upto
    }
}
