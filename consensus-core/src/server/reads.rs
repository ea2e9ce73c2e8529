//! Reads that wait until the replica has applied their index.
//!
//! The server has a read of its own. After its start, and after each time without a leader, it may
//! lack many entries. Once it can answer a linearizable read, it has caught up.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    base::time::Time,
    contract::{log::Index, process::Ticket},
};

#[derive(Default)]
pub(super) struct Reads {
    waiting: BTreeSet<(Index, Ticket)>,
    /// The server's own read, and when it was requested.
    own: Option<(Ticket, Time)>,
    has_caught_up: bool,
}

impl Reads {
    pub(super) fn wait(&mut self, at: Index, ticket: Ticket) {
        self.waiting.insert((at, ticket));
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Removes a read whose index is applied.
    pub(super) fn pop_ready(&mut self, applied: Index) -> Option<Ticket> {
        self.waiting.first().filter(|(at, _)| *at <= applied)?;
        self.waiting.pop_first().map(|(_, ticket)| ticket)
    }

    /// Removes the reads for which `is_taken` is true.
    pub(super) fn take(&mut self, is_taken: &dyn Fn(Ticket) -> bool) -> Vec<Ticket> {
        self.waiting.extract_if(.., |(_, ticket)| is_taken(*ticket)).map(|(_, it)| it).collect()
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Returns whether that is a change.
    pub(super) fn set_caught_up(&mut self, is_so: bool) -> bool {
        std::mem::replace(&mut self.has_caught_up, is_so) != is_so
    }

    /// Returns whether the server must request its own read: the last one may be lost or refused.
    #[inline]
    pub(super) fn is_own_due(&self, now: Time, retry_after: Duration) -> bool {
        !self.has_caught_up && self.own.is_none_or(|(_, at)| now >= at + retry_after)
    }

    pub(super) fn own(&self) -> Option<Ticket> {
        self.own.map(|(ticket, _)| ticket)
    }

    /// Replaces the server's own read. Returns the ticket of the previous one.
    pub(super) fn replace_own(&mut self, own: Option<(Ticket, Time)>) -> Option<Ticket> {
        std::mem::replace(&mut self.own, own).map(|(ticket, _)| ticket)
    }
}
