//! The one queue in which entries wait at the leader until a pause is over.
//!
//! It is not first in, first out: each pause lets pass the entries that it needs in order to end.
//! An entry that leaves this queue may wait again: for a lock in `locks.rs`, or during an update for
//! its results to be claimed.

use std::mem;

use bytes::Bytes;

use super::{Effects, Now, Server};
use crate::{
    base::time::Time,
    contract::process::{Submission, Ticket},
    state::replica::{EnvelopeRef, GroupCommand, Rejection},
};

/// The reasons to wait that are in force.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Holds {
    /// A worker has the state, for a snapshot.
    loan: bool,
    repair: bool,
    backup: bool,
    hand_over: bool,
}

/// How long an entry may wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    UntilPauseEnds,
    /// Its key is moving, and the move may itself wait for a transaction.
    Limited,
}

#[derive(Default)]
pub(super) struct Waiting {
    /// Oldest first.
    entries: Vec<(Wait, Submission)>,
    /// The holds under which these entries were found to wait.
    holds: Holds,
    /// Since when an entry has waited for a hand-over.
    held_since: Option<Time>,
}

impl Waiting {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes all entries, and returns their tickets.
    pub(super) fn take_all(&mut self) -> Vec<Ticket> {
        self.held_since = None;
        self.entries.drain(..).map(|(_, entry)| entry.ticket).collect()
    }
}

impl<C, R> Server<C, R> {
    #[inline]
    fn holds(&self, now: Now<'_>) -> Holds {
        Holds {
            loan: self.is_lent(),
            repair: self.held_until.is_some(),
            backup: now.node.is_paused(),
            hand_over: self.replica.holds_entries(),
        }
    }

    /// Returns how an entry must wait, if it must.
    fn wait_of(&self, holds: Holds, entry: &Bytes) -> Option<Wait> {
        if holds.loan {
            return Some(Wait::UntilPauseEnds);
        }
        // A repair or a hand-over may need the session that an entry opens.
        EnvelopeRef::command(entry)?;
        if holds.repair && !GroupCommand::is_repair(entry) {
            return Some(Wait::UntilPauseEnds);
        }
        // Transactions that have begun continue, so that they end.
        if holds.backup
            && matches!(GroupCommand::in_entry(entry), None | Some(GroupCommand::Effect(_)))
        {
            return Some(Wait::UntilPauseEnds);
        }
        (holds.hand_over && self.replica.must_hold(entry)).then_some(Wait::Limited)
    }

    /// Returns an entry if it may go on, and otherwise lets it wait.
    #[inline]
    pub(super) fn pass_or_wait(
        &mut self,
        now: Now<'_>,
        entry: Submission,
        out: &mut Effects<C, R>,
    ) -> Option<Submission> {
        let holds = self.holds(now);
        // The entries whose pause has just ended go first.
        self.admit_waiting(now, holds, out);
        if holds == Holds::default() {
            return Some(entry);
        }
        let Some(wait) = self.wait_of(holds, &entry.command) else { return Some(entry) };
        if wait == Wait::Limited {
            self.waiting.held_since.get_or_insert(now.time);
        }
        self.waiting.entries.push((wait, entry));
        None
    }

    /// Admits the waiting entries again, in order, if a pause has begun or ended.
    #[inline]
    fn admit_waiting(&mut self, now: Now<'_>, holds: Holds, out: &mut Effects<C, R>) {
        if mem::replace(&mut self.waiting.holds, holds) == holds {
            return;
        }
        for (_, entry) in mem::take(&mut self.waiting.entries) {
            self.admit(now, entry, out);
        }
        if !holds.hand_over || self.waiting.is_empty() {
            self.waiting.held_since = None;
        }
    }

    /// Admits the entries whose pause is over, and refuses those that have long waited for a
    /// hand-over. Their clients send them again.
    #[inline]
    pub(super) fn review_waiting(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.waiting.is_empty() {
            return;
        }
        self.admit_waiting(now, self.holds(now), out);
        let wait_max = self.config.timeouts.retry_after / 2;
        if self.waiting.held_since.is_some_and(|since| now.time.since(since) >= wait_max) {
            self.waiting.held_since = None;
            // The younger ones are refused too, since they cannot run before the older ones.
            let limited = self.waiting.entries.extract_if(.., |(wait, _)| *wait == Wait::Limited);
            for ticket in Vec::from_iter(limited.map(|(_, entry)| entry.ticket)) {
                self.reply(now, ticket, Err(Rejection::Locked), out);
            }
        }
    }
}
