//! Reads that wait until the replica has applied their index.
//!
//! After its start, and after each time without a leader, a replica may lack many entries. So the
//! server requests a linearizable read, the catch-up read. Once it can answer that, it has caught
//! up.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;

use super::{
    Effect, Effects, Event, Now, Server, State,
    byzantine::is_signed,
    tickets::{Requester, own_attempt},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        process::Ticket,
        read::{Read, ReadLevel},
    },
    state::{
        replica::{Rejection, Versions},
        transaction::Blocked,
    },
};

#[derive(Default)]
pub(super) struct Reads {
    waiting: BTreeSet<(Index, Ticket)>,
    /// The reads that wait until a peer has ended an equal query, and since when.
    postponed: SortedMap<Ticket, Time>,
    catch_up: Option<CatchUpRead>,
    has_caught_up: bool,
}

#[derive(Clone, Copy)]
struct CatchUpRead {
    ticket: Ticket,
    requested_at: Time,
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
        let (at, _) = self.waiting.first()?;
        if *at > applied {
            return None;
        }
        self.waiting.pop_first().map(|(_, ticket)| ticket)
    }

    /// Removes the reads for which `is_taken` is true.
    pub(super) fn take(&mut self, is_taken: &dyn Fn(Ticket) -> bool) -> Vec<Ticket> {
        self.waiting
            .extract_if(.., |(_, ticket)| is_taken(*ticket))
            .map(|(_, ticket)| ticket)
            .collect()
    }

    pub(super) fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Returns whether that is a change.
    pub(super) fn set_caught_up(&mut self, has_caught_up: bool) -> bool {
        std::mem::replace(&mut self.has_caught_up, has_caught_up) != has_caught_up
    }

    /// Returns whether to request the catch-up read. The last one may be lost or refused.
    #[inline]
    fn is_catch_up_due(&self, now: Time, retry_after: Duration) -> bool {
        !self.has_caught_up
            && self.catch_up.is_none_or(|read| now >= read.requested_at + retry_after)
    }

    pub(super) fn catch_up_ticket(&self) -> Option<Ticket> {
        self.catch_up.map(|read| read.ticket)
    }

    /// Replaces the catch-up read. Returns the ticket of the previous one.
    fn replace_catch_up(&mut self, read: Option<CatchUpRead>) -> Option<Ticket> {
        std::mem::replace(&mut self.catch_up, read).map(|previous| previous.ticket)
    }
}

impl<C, R> Server<C, R> {
    /// Takes a read that the protocol has confirmed. It is answered once `at` is applied.
    #[inline]
    pub(super) fn on_read_ready(
        &mut self,
        now: Now<'_>,
        ticket: Ticket,
        at: Index,
        out: &mut Effects<C, R>,
    ) {
        self.reads.wait(at, ticket);
        self.serve_reads(now, out);
    }

    /// Answers the reads whose index is applied. A stopped replica refuses the others, so that
    /// another node answers them.
    pub(super) fn serve_reads(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.reads.is_empty() {
            return;
        }
        if self.is_lent() {
            self.refer_to_leader(now, out);
        } else if !self.has_diverged() && !matches!(self.state, State::Unreadable(_)) {
            while let Some(ticket) = self.reads.pop_ready(self.replica.applied()) {
                self.read(now, ticket, out);
            }
        }
        if self.is_stopped() {
            let error = match self.other_leader() {
                None => SubmitError::NotLeader { leader: None },
                leader => SubmitError::NoState { leader },
            };
            let waiting = self.reads.take(&|_| true);
            self.refuse(now, waiting, &error, out);
        }
    }

    /// Answers a query from the state, unless it must wait for a lock.
    pub(super) fn try_read(
        &mut self,
        now: Now<'_>,
        ticket: Ticket,
        out: &mut Effects<C, R>,
    ) -> Result<(), Blocked> {
        if self.waits_for_barrier(ticket) {
            return Ok(());
        }
        let asked_at = self.reads.postponed.remove(&ticket).unwrap_or(now.time);
        let reply = match self.query(ticket) {
            // The caller has given up.
            None => Some(Err(Rejection::Malformed)),
            Some(_) if self.awaits_span() => Some(Err(Rejection::Moved)),
            Some(query) => self.replica.query_with_care(query, asked_at),
        };
        let Some(reply) = reply else {
            self.reads.postponed.insert(ticket, asked_at);
            return Ok(());
        };
        self.count_query_as_load(ticket);
        // All replicas must give a remote client the same answer, so that client asks again.
        if reply == Err(Rejection::Locked) && !is_signed(ticket) {
            return Err(Blocked);
        }
        self.reply(now, ticket, reply, out);
        Ok(())
    }

    /// Returns whether queries wait for a peer. A tick may then run them.
    #[doc(hidden)]
    pub fn has_postponed_reads(&self) -> bool {
        self.reads.has_postponed()
    }

    pub(super) fn retry_postponed_reads(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if !self.reads.has_postponed() || self.is_restoring() {
            return;
        }
        // Few can pile up this way. A caller with more time sends its query again.
        let wait_max = self.config.deadline;
        for (ticket, asked_at) in std::mem::take(&mut self.reads.postponed) {
            if now.time.since(asked_at) >= wait_max {
                self.refuse(now, [ticket], &SubmitError::NotLeader { leader: None }, out);
            } else {
                self.reads.postponed.insert(ticket, asked_at);
                self.reads.wait(Index::ZERO, ticket);
            }
        }
        self.serve_reads(now, out);
    }

    /// Returns the query of a waiting request, if that is a read.
    pub(super) fn query(&self, ticket: Ticket) -> Option<&Bytes> {
        match own_attempt(ticket) {
            Some(attempt) => self.client.query(attempt),
            None if is_signed(ticket) => self.signed_replies.query(ticket),
            None => self.tickets.query(ticket),
        }
    }

    /// Removes the reads whose callers on this node have given up.
    pub(super) fn drop_abandoned_reads(&mut self) {
        let is_abandoned =
            |ticket| own_attempt(ticket).is_some_and(|attempt| !self.client.awaits(attempt));
        self.reads.take(&is_abandoned);
    }

    #[inline]
    pub(super) fn is_catching_up(&self) -> bool {
        !self.reads.has_caught_up() && self.protocol_leader.is_some()
    }

    /// Requests the catch-up read when it is due, and gives it up while there is no leader.
    #[inline]
    pub(super) fn check_caught_up(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let catch_up = if self.protocol_leader.is_none() {
            self.set_caught_up(false, out);
            None
        } else if self.reads.is_catch_up_due(now.time, self.config.timeouts.retry_after) {
            // No state machine can decode this query. It only matters that it reaches the state.
            let ticket = self.tickets.issue(Requester::CatchUp, Some(Bytes::new()));
            self.unsent.reads.push(Read { ticket, level: ReadLevel::Linearizable });
            Some(CatchUpRead { ticket, requested_at: now.time })
        } else {
            return;
        };
        if let Some(previous) = self.reads.replace_catch_up(catch_up) {
            self.tickets.remove(previous);
        }
    }

    pub(super) fn on_catch_up_answered(
        &mut self,
        now: Now<'_>,
        refusal: Option<&SubmitError>,
        out: &mut Effects<C, R>,
    ) {
        // A witness has no state, so it lacks nothing. A new member gives the same refusal until its
        // first snapshot has arrived, and so does an EPaxos replica that is behind.
        let needs_no_state = matches!(refusal, Some(SubmitError::NoState { .. }))
            && (self.is_stopped() || now.node.membership().is_witness(self.config.node));
        self.set_caught_up(refusal.is_none() || needs_no_state, out);
    }

    pub(super) fn set_caught_up(&mut self, has_caught_up: bool, out: &mut Effects<C, R>) {
        if self.reads.set_caught_up(has_caught_up) {
            // Only now can a leader tell whether its group is new.
            if self.replica.versions() == Versions::FIRST {
                self.releases.review_soon();
            }
            self.report_if_behind(out);
            out.push(Effect::Note(Event::CaughtUp(has_caught_up)));
        }
    }
}
