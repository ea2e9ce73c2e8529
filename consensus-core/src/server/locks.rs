//! Requests that wait for the locks of transactions, and transactions whose coordinator has failed.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::{Config, Effect, Effects, Event, Now, Server, TransactionStatus};
use crate::{
    base::{
        codec::Encode,
        time::{Time, WallTime},
    },
    contract::process::{Submission, Ticket},
    state::{
        replica::{AnyReplica, Commands, EnvelopeRef, Rejection},
        transaction::{
            Action, Admission, Answer, LockQueue, Parts, Recovery, TransactionId,
            reservations::{RESERVATIONS_MAX, Reservation},
        },
    },
};

/// A busy group has thousands of unfinished transactions, so they are not reviewed at every tick.
const REVIEW_PERIOD: Duration = Duration::from_millis(100);

pub(super) struct Locks {
    /// The entries that wait at the leader.
    pub(super) queue: LockQueue,
    /// The queries that wait, oldest first.
    reads: VecDeque<HeldRead>,
    /// The transactions for which they wait.
    awaited: BTreeSet<TransactionId>,
    /// How long a request waits. Then its client sends it again, or gives up.
    wait_max: Duration,
    recovery: Recovery,
    /// When the leader next looks for transactions whose coordinator has failed.
    next_review: Time,
    /// The status that the host knows of.
    reported: TransactionStatus,
}

/// A query that waits.
struct HeldRead {
    ticket: Ticket,
    since: Time,
    /// The time in the log when it first had to wait.
    created_at: WallTime,
    parts: Option<Parts>,
    /// A holder of these parts. Without one, the query waits for something else, such as a
    /// hand-over.
    behind: Option<TransactionId>,
}

impl HeldRead {
    fn reservation(&self, may_reserve: impl Fn(&Parts) -> bool) -> Option<Reservation> {
        let parts = self.parts.as_ref().filter(|parts| may_reserve(parts))?.clone();
        Some(Reservation {
            ticket: self.ticket,
            created_at: self.created_at,
            parts,
            behind: self.behind?,
            kept_until: None,
        })
    }
}

impl Locks {
    pub(super) fn new(config: &Config) -> Self {
        let recovery = match config.heuristic {
            Some(heuristic) => Recovery::default().with_heuristic(config.group, heuristic),
            None => Recovery::default(),
        };
        Self {
            queue: LockQueue::with_brief_wait(config.heartbeat / 4),
            reads: VecDeque::new(),
            awaited: BTreeSet::new(),
            wait_max: config.timeouts.retry_after / 2,
            recovery,
            next_review: Time::ZERO,
            reported: TransactionStatus::default(),
        }
    }

    /// Decides whether the leader proposes an entry now.
    pub(super) fn admit(
        &mut self,
        now: Time,
        replica: &AnyReplica,
        commands: Option<&dyn Commands>,
        entry: Submission,
    ) -> Admission {
        if commands.is_some() && self.queue.is_empty() && !replica.has_locks() {
            return Admission::Propose(entry);
        }
        // The replicas end a batch at a locked command.
        let single = commands.filter(|commands| commands.batched().is_none());
        let of_procedure = || replica.parts_of_deferred(&EnvelopeRef::command(&entry.command)?);
        let parts = single.and_then(|command| of_procedure().or_else(|| command.first_parts(true)));
        self.queue.admit_parts(replica, parts, entry, now)
    }

    /// Notes that an entry was applied or refused.
    #[inline]
    pub(super) fn on_finished(&mut self, ticket: Ticket) {
        self.queue.on_finished(ticket);
    }

    /// Returns whether no request waits, and no entry that locks something is on its way.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.reads.is_empty()
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len() + self.reads.len()
    }

    /// Removes the entries whose locks are free.
    pub(super) fn take_ready(&mut self, replica: &AnyReplica) -> Vec<Submission> {
        self.queue.take_ready(replica)
    }

    /// Removes the entries whose locks are free once the entry with `ticket` is applied.
    pub(super) fn take_behind(&mut self, replica: &AnyReplica, ticket: Ticket) -> Vec<Submission> {
        self.queue.take_behind(replica, ticket)
    }

    fn hold_read(&mut self, replica: &AnyReplica, mut read: HeldRead) {
        read.behind = read.parts.as_ref().and_then(|parts| replica.lock_holder(parts));
        self.awaited.extend(read.behind);
        self.reads.push_back(read);
    }

    pub(super) fn take_reads(&mut self) -> impl Iterator<Item = Ticket> {
        self.reads.drain(..).map(|read| read.ticket)
    }

    /// Renews the reservations. A request gets none while it waits for a transaction that hangs,
    /// because it would block keys that have nothing to do with that transaction.
    fn reserve(&mut self, now: Time, replica: &AnyReplica) {
        let hanging =
            Vec::from_iter(self.recovery.overdue(now).filter_map(|id| replica.locks_of(id)));
        let may_reserve = |parts: &Parts| {
            parts.are_several() && !hanging.iter().any(|locked| locked.overlaps(parts))
        };
        let of_queries = self.reads.iter().filter_map(|read| read.reservation(may_reserve));
        self.queue.reserve(now, of_queries.take(RESERVATIONS_MAX).collect(), may_reserve);
    }

    /// Removes the requests that have waited too long.
    pub(super) fn take_expired(&mut self, now: Time) -> Vec<Ticket> {
        let mut expired = self.queue.take_expired(now, self.wait_max);
        while let Some(read) = self.reads.pop_front_if(|read| now >= read.since + self.wait_max) {
            expired.push(read.ticket);
        }
        self.queue.keep_reservations(&expired, now + self.wait_max);
        expired
    }

    /// Removes the waiting entries, because another node leads.
    pub(super) fn step_down(&mut self) -> Vec<Ticket> {
        self.recovery.clear();
        self.queue.clear()
    }

    /// Returns what the leader must do for transactions whose coordinator has failed.
    pub(super) fn due_actions(&mut self, now: Time, replica: &AnyReplica) -> Vec<Action> {
        if now < self.next_review {
            return Vec::new();
        }
        self.next_review = now + REVIEW_PERIOD;
        self.recovery.due_actions(now, replica.unfinished())
    }

    /// Returns the status, if it has changed.
    pub(super) fn new_status(&mut self, replica: &AnyReplica) -> Option<TransactionStatus> {
        let status = TransactionStatus {
            in_doubt: replica.prepared_at().count(),
            oldest: replica.prepared_at().min(),
            waiting: self.waiting(),
        };
        (std::mem::replace(&mut self.reported, status) != status).then_some(status)
    }

    #[inline]
    pub(super) fn needs_ticks(&self, replica: &AnyReplica) -> bool {
        !self.is_empty()
            || !replica.has_finished_all()
            || self.reported != TransactionStatus::default()
    }
}

impl<C, R> Server<C, R> {
    /// Proposes the entries whose locks are free once the entry with `ticket` is applied, and
    /// answers the requests that it cancels.
    #[inline]
    pub(super) fn propose_waiting_behind(
        &mut self,
        now: Now<'_>,
        ticket: Ticket,
        out: &mut Effects<C, R>,
    ) {
        if self.locks.is_empty() {
            return;
        }
        for cancelled in self.locks.queue.take_cancelled() {
            self.answer(now, cancelled, Ok(Bytes::from(Answer::Expired.encoded()).into()), out);
        }
        for entry in self.locks.take_behind(&self.replica, ticket) {
            self.propose(now, entry, out);
        }
    }

    /// Answers a query from the state, or lets it wait for a lock.
    #[inline]
    pub(super) fn read(&mut self, now: Now<'_>, ticket: Ticket, out: &mut Effects<C, R>) {
        let mut first_made = None;
        if self.locks.queue.has_reservations()
            && let Some(parts) = self.parts_read_by(ticket)
        {
            first_made = self.locks.queue.resume_reservation(ticket, &parts);
        }
        if self.try_read(now, ticket, out).is_ok() {
            return;
        }
        let parts = self.parts_read_by(ticket);
        let created_at = first_made.unwrap_or_else(|| self.replica.now());
        let read = HeldRead { ticket, since: now.time, created_at, parts, behind: None };
        self.locks.hold_read(&self.replica, read);
    }

    fn parts_read_by(&self, ticket: Ticket) -> Option<Parts> {
        self.replica.parts_read_by(self.query(ticket)?)
    }

    /// Answers the queries whose lock the last entry has ended. On a busy key, the very next entry
    /// takes the lock again.
    #[inline]
    pub(super) fn read_between_locks(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if !self.locks.reads.is_empty()
            && self.locks.awaited.iter().any(|id| self.replica.locks_of(*id).is_none())
            && !self.has_diverged()
        {
            self.retry_reads(now, out);
        }
    }

    fn retry_reads(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        self.locks.awaited.clear();
        for read in std::mem::take(&mut self.locks.reads) {
            let is_locked = read.behind.is_some_and(|id| self.replica.locks_of(id).is_some());
            if is_locked {
                self.locks.awaited.extend(read.behind);
                self.locks.reads.push_back(read);
            } else if self.try_read(now, read.ticket, out).is_err() {
                self.locks.hold_read(&self.replica, read);
            }
        }
    }

    /// Answers the queries and proposes the entries whose locks have become free.
    #[inline]
    pub(super) fn resume_unlocked(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.locks.is_empty() || self.has_diverged() {
            return;
        }
        self.retry_reads(now, out);
        self.propose_unlocked(now, out);
    }

    fn propose_unlocked(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        for entry in self.locks.take_ready(&self.replica) {
            self.propose(now, entry, out);
        }
    }

    /// Reports the status of transactions, and refuses the requests that have waited too long. A
    /// leader also recovers transactions whose coordinator has failed.
    pub(super) fn tick_locks(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if !self.locks.needs_ticks(&self.replica) {
            return;
        }
        if let Some(status) = self.locks.new_status(&self.replica) {
            out.push(Effect::Note(Event::Transactions(status)));
        }
        // The log refuses these if their keys are still locked, which ends any deadlock.
        for entry in self.locks.queue.end_brief_waits(now.time) {
            self.propose(now, entry, out);
        }
        for ticket in self.locks.take_expired(now.time) {
            self.reply(now, ticket, Err(Rejection::Locked), out);
        }
        if self.leads() && !self.has_diverged() {
            for action in self.locks.due_actions(now.time, &self.replica) {
                out.push(Effect::Recover(Box::new(action)));
            }
            let may_reserve = self.has_state();
            if (self.locks.waiting() > 0 || self.locks.queue.has_reservations()) && may_reserve {
                self.locks.reserve(now.time, &self.replica);
                // A reservation may have ended with its request.
                self.propose_unlocked(now, out);
            }
        }
    }
}
