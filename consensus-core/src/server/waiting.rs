//! The one queue in which entries wait at the leader until a pause is over.
//!
//! It is not first in, first out: each pause lets pass the entries that it needs in order to end.
//! An entry that leaves this queue may wait again for a lock, which is a matter of `locks.rs`.

use std::mem;

use bytes::Bytes;

use super::{Effects, Now, Server};
use crate::{
    base::time::Time,
    contract::process::{Submission, Ticket},
    state::replica::{EnvelopeRef, GroupCommand, Rejection},
};

/// The pauses that are in force.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Pauses {
    /// A worker has the state, for a snapshot.
    loan: bool,
    repair: bool,
    backup: bool,
    hand_over: bool,
}

/// Why an entry waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Loan,
    Repair,
    Backup,
    /// Its key is moving. The move may wait for a transaction, so the entry's wait has a limit.
    HandOver,
}

#[derive(Default)]
pub(super) struct Waiting {
    /// Oldest first.
    entries: Vec<(Reason, Submission)>,
    /// The pauses under which these entries were found to wait.
    pauses: Pauses,
    /// Since when an entry has waited for a hand-over.
    held_since: Option<Time>,
}

impl Waiting {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes the entries whose reason fits, and returns their tickets.
    pub(super) fn take(&mut self, fits: impl Fn(Reason) -> bool) -> Vec<Ticket> {
        if fits(Reason::HandOver) {
            self.held_since = None;
        }
        let taken = self.entries.extract_if(.., |(reason, _)| fits(*reason));
        taken.map(|(_, entry)| entry.ticket).collect()
    }
}

impl<C, R> Server<C, R> {
    #[inline]
    fn pauses(&self, now: Now<'_>) -> Pauses {
        Pauses {
            loan: self.is_lent(),
            repair: self.held_until.is_some(),
            backup: now.node.is_paused(),
            hand_over: self.replica.holds_entries(),
        }
    }

    /// Returns the pause for which an entry must wait, if any.
    fn reason_to_wait(&self, pauses: Pauses, entry: &Bytes) -> Option<Reason> {
        if pauses.loan {
            return Some(Reason::Loan);
        }
        // A repair or a hand-over may need the session that an entry opens.
        EnvelopeRef::command(entry)?;
        if pauses.repair && !GroupCommand::is_repair(entry) {
            return Some(Reason::Repair);
        }
        // Transactions that have begun continue, so that they end.
        if pauses.backup
            && matches!(GroupCommand::in_entry(entry), None | Some(GroupCommand::Effect(_)))
        {
            return Some(Reason::Backup);
        }
        (pauses.hand_over && self.replica.must_hold(entry)).then_some(Reason::HandOver)
    }

    /// Returns an entry if it may go on, and otherwise lets it wait.
    #[inline]
    pub(super) fn pass_or_wait(
        &mut self,
        now: Now<'_>,
        entry: Submission,
        out: &mut Effects<C, R>,
    ) -> Option<Submission> {
        let pauses = self.pauses(now);
        // The entries whose pause has just ended go first.
        self.admit_waiting(now, pauses, out);
        if pauses == Pauses::default() {
            return Some(entry);
        }
        let Some(reason) = self.reason_to_wait(pauses, &entry.command) else { return Some(entry) };
        if reason == Reason::HandOver {
            self.waiting.held_since.get_or_insert(now.time);
        }
        self.waiting.entries.push((reason, entry));
        None
    }

    /// Admits the waiting entries again, in order, if a pause has begun or ended.
    #[inline]
    fn admit_waiting(&mut self, now: Now<'_>, pauses: Pauses, out: &mut Effects<C, R>) {
        if mem::replace(&mut self.waiting.pauses, pauses) == pauses {
            return;
        }
        self.waiting.held_since = None;
        for (_, entry) in mem::take(&mut self.waiting.entries) {
            self.admit(now, entry, out);
        }
    }

    /// Admits the entries whose pause is over, and refuses those that have long waited for a
    /// hand-over. Their clients send them again.
    #[inline]
    pub(super) fn review_waiting(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.waiting.is_empty() {
            return;
        }
        self.admit_waiting(now, self.pauses(now), out);
        let wait_max = self.config.timeouts.retry_after / 2;
        if self.waiting.held_since.is_some_and(|since| now.time.since(since) >= wait_max) {
            // The younger ones are refused too. They would otherwise pass the older ones' repeats.
            for ticket in self.waiting.take(|reason| reason == Reason::HandOver) {
                self.reply(now, ticket, Err(Rejection::Locked), out);
            }
        }
    }
}
