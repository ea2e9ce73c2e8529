//! The requests that a leader holds back until the parts of the state that they use are free.
//!
//! Replicas refuse an entry whose parts are locked, so this queue only saves entries. It also lets
//! requests continue in the order in which they were made, so a repeated one keeps its place. A
//! request enters the log right behind the entry that ends its lock, and shares a round with it.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use super::{
    answer::Answer,
    command::TransactionCommand,
    locks::LockTable,
    reservations::{RESERVATIONS_MAX, Reservation},
};
use crate::{
    base::{
        sorted::SortedMap,
        time::{Time, WallTime},
    },
    contract::process::{Submission, Ticket},
    state::{
        any_state::{AnyState, StateType},
        parts::{Key, Parts},
        replica::{EnvelopeRef, GroupCommand, Replica},
        state_machine::StateMachine,
        transaction_id::TransactionId,
    },
};

/// The maximum number of requests that wait for locks.
const WAITING_MAX: usize = 1 << 14;

/// A request that waits.
#[derive(Clone, Debug)]
pub(super) struct Waiter {
    submission: Submission,
    lock: Lock,
    since: Time,
    /// When the call was made.
    pub(super) created_at: WallTime,
    /// The transaction for which it waits.
    behind: TransactionId,
}

/// What an entry uses, and the transaction that locks it.
#[derive(Clone, Debug)]
struct Lock {
    parts: Parts,
    /// The transaction, if the entry keeps the lock until a later entry.
    holder: Option<TransactionId>,
    wait: Wait,
}

/// How long an entry waits for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// It is refused at once.
    Never,
    /// It is a commit out of the order of locks. It is proposed after `brief_wait`, even if its keys
    /// are still locked. The leader cannot refuse it, because an earlier copy may be in the log.
    Briefly,
    UntilFree,
}

impl Lock {
    /// Returns what an entry of the framework uses; `None` if it must go into the log in any case.
    fn of_entry(state: &StateType, command: &TransactionCommand) -> Option<Self> {
        let (calls, holder, wait) = match command {
            TransactionCommand::Prepare { id, waits, calls, .. } => {
                (calls, Some(*id), if *waits { Wait::UntilFree } else { Wait::Never })
            }
            TransactionCommand::Commit { waits, calls, .. } => {
                (calls, None, if *waits { Wait::UntilFree } else { Wait::Briefly })
            }
            // The replica refuses a claim while a branch holds its key, and so has locked its scope.
            TransactionCommand::Begin { key, .. } => {
                let (scope, _) = key.scope()?;
                let locked_key = state.is_family.then(|| Key::new(String::from_utf8_lossy(scope)));
                let parts = Parts::of_key(locked_key);
                return Some(Self { parts, holder: None, wait: Wait::UntilFree });
            }
            TransactionCommand::Finish { .. }
            | TransactionCommand::Retime { .. }
            | TransactionCommand::Forget { .. }
            | TransactionCommand::Resolve { .. }
            | TransactionCommand::Override { .. }
            | TransactionCommand::ForgetOverride { .. } => return None,
        };
        let parts = || Parts::of_calls(state, calls);
        (!calls.is_empty()).then(|| Self { parts: parts(), holder, wait })
    }
}

/// What happens to a request now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Put it into the log.
    Propose(Submission),
    /// It waits for a lock.
    Waits,
    /// Answer it: another transaction has locked what it uses, and it must not wait.
    Answered(Ticket, Answer),
    /// Refuse it as locked: too many requests wait.
    Refused(Ticket),
}

/// The requests that wait for locks, and the locks of entries that are not applied yet.
#[derive(Clone, Debug, Default)]
pub struct LockQueue {
    pub(super) waiting: VecDeque<Waiter>,
    pub(super) proposed: BTreeMap<Ticket, (TransactionId, Parts)>,
    pub(super) locks: LockTable,
    /// The entries on their way that end a transaction.
    finishing: SortedMap<Ticket, TransactionId>,
    /// The requests to prepare that were still waiting when their transaction ended.
    cancelled: Vec<Ticket>,
    reservations: Vec<Reservation>,
    brief_wait: Duration,
}

impl LockQueue {
    /// Creates a queue that holds back a commit with `waits: false` for up to `brief_wait`. Most
    /// locks end within that time, and its transaction then need not be repeated.
    pub fn with_brief_wait(brief_wait: Duration) -> Self {
        Self { brief_wait, ..Self::default() }
    }

    /// Returns whether nothing waits, and no entry that locks something is on its way.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
            && self.reservations.is_empty()
            && self.proposed.is_empty()
            && self.cancelled.is_empty()
    }

    /// Returns the number of requests that wait for locks.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Decides what happens to an entry that was checked. `command` is the user's command in it, if
    /// it has one.
    pub fn admit<S: StateMachine>(
        &mut self,
        replica: &Replica<S>,
        command: Option<&S::Command>,
        submission: Submission,
        now: Time,
    ) -> Admission {
        let parts = command.map(|command| Parts::of_key(S::command_key(command)));
        self.admit_parts(replica, parts, submission, now)
    }

    /// Decides as [`Self::admit`] does, by the parts that the user's command uses.
    pub(crate) fn admit_parts<S: AnyState + ?Sized>(
        &mut self,
        replica: &Replica<S>,
        parts: Option<Parts>,
        submission: Submission,
        now: Time,
    ) -> Admission {
        let lock = match parts {
            Some(parts) => Some(Lock { parts, holder: None, wait: Wait::UntilFree }),
            None => match GroupCommand::in_shared_entry(&submission.command) {
                Some(
                    GroupCommand::Transaction(command)
                    | GroupCommand::ScopedTransaction(command, _),
                ) => {
                    if let TransactionCommand::Finish { id, .. } = command {
                        self.cancel_prepares(id);
                        self.finishing.insert(submission.ticket, id);
                    }
                    Lock::of_entry(replica.state_type(), &command)
                }
                Some(GroupCommand::Effect(command)) => replica
                    .parts_awaited_by(&command)
                    .map(|parts| Lock { parts, holder: None, wait: Wait::UntilFree }),
                Some(_) | None => None,
            },
        };
        let Some(lock) = lock else { return Admission::Propose(submission) };
        // A request that waits briefly goes first. It takes no lock, so it delays no other.
        let created_at = match EnvelopeRef::read(&submission.command) {
            Ok(envelope) if lock.wait != Wait::Briefly => envelope.at,
            _ => WallTime::default(),
        };
        self.resume_reservation(submission.ticket, &lock.parts);
        match self.obstacle(replica, &lock, created_at) {
            None => Admission::Propose(self.propose(submission, lock)),
            Some(_) if lock.wait == Wait::Briefly && self.brief_wait.is_zero() => {
                Admission::Propose(submission)
            }
            Some(by) if lock.wait == Wait::Never => {
                Admission::Answered(submission.ticket, Answer::Locked { by })
            }
            Some(_) if self.waiting.len() >= WAITING_MAX => Admission::Refused(submission.ticket),
            Some(behind) => {
                let place =
                    self.waiting.partition_point(|waiting| waiting.created_at <= created_at);
                self.waiting
                    .insert(place, Waiter { submission, lock, since: now, created_at, behind });
                Admission::Waits
            }
        }
    }

    /// Removes the waiting requests to prepare a transaction that has ended. Each would otherwise
    /// take its turn at the lock, although no caller waits for it any more.
    fn cancel_prepares(&mut self, id: TransactionId) {
        self.waiting.retain(|waiter| {
            let has_ended = waiter.lock.holder == Some(id);
            if has_ended {
                self.cancelled.push(waiter.submission.ticket);
            }
            !has_ended
        });
    }

    /// Removes the requests that an admitted entry has made pointless. Their vote is
    /// [`Answer::Expired`].
    pub fn take_cancelled(&mut self) -> Vec<Ticket> {
        std::mem::take(&mut self.cancelled)
    }

    /// Returns another transaction for which an entry must wait. The entry's own transaction may
    /// have the lock already, if the request is repeated.
    fn obstacle<S: AnyState + ?Sized>(
        &self,
        replica: &Replica<S>,
        Lock { parts, holder, .. }: &Lock,
        created_at: WallTime,
    ) -> Option<TransactionId> {
        let tables = [replica.lock_table(), &self.locks];
        let is_in_the_way = |other: &TransactionId| {
            Some(*other) != *holder && self.finishing.values().all(|id| id != other)
        };
        if let Some(other) = tables.iter().find_map(|table| table.find_holder(parts, is_in_the_way))
        {
            return Some(other);
        }
        // An entry that takes no lock delays no reservation.
        let own = (*holder)?;
        let reservation =
            self.reservations.iter().find(|older| older.holds_back(created_at, parts))?;
        let is_repeat =
            tables.iter().any(|table| table.find_holder(parts, |id| *id == own).is_some());
        (!is_repeat).then_some(reservation.behind)
    }

    /// Replaces the reservations with those of some queries, and of the oldest entries that may
    /// have one.
    pub(crate) fn reserve(
        &mut self,
        now: Time,
        of_queries: Vec<Reservation>,
        may_reserve: impl Fn(&Parts) -> bool,
    ) {
        self.reservations.retain(|old| old.kept_until > Some(now) && may_reserve(&old.parts));
        self.reservations.extend(of_queries);
        let patient = self.waiting.iter().filter(|waiter| waiter.lock.wait == Wait::UntilFree);
        for waiter in
            patient.filter(|waiter| may_reserve(&waiter.lock.parts)).take(RESERVATIONS_MAX)
        {
            self.reservations.push(Reservation {
                ticket: waiter.submission.ticket,
                created_at: waiter.created_at,
                parts: waiter.lock.parts.clone(),
                behind: waiter.behind,
                kept_until: None,
            });
        }
    }

    /// Keeps the reservations of requests that their clients will send again.
    pub(crate) fn keep_reservations(&mut self, tickets: &[Ticket], until: Time) {
        for reservation in &mut self.reservations {
            if tickets.contains(&reservation.ticket) {
                reservation.kept_until = Some(until);
            }
        }
    }

    #[inline]
    pub(crate) fn has_reservations(&self) -> bool {
        !self.reservations.is_empty()
    }

    /// Gives a kept reservation to the repeat of its request. Returns when that was first made.
    pub(crate) fn resume_reservation(&mut self, ticket: Ticket, parts: &Parts) -> Option<WallTime> {
        let mut kept = self.reservations.iter_mut().filter(|old| old.kept_until.is_some());
        let reservation = kept.find(|old| old.parts == *parts)?;
        reservation.ticket = ticket;
        reservation.kept_until = None;
        Some(reservation.created_at)
    }

    #[inline]
    fn end_reservation(&mut self, ticket: Ticket) {
        self.reservations.retain(|old| old.ticket != ticket || old.kept_until.is_some());
    }

    fn propose(&mut self, submission: Submission, lock: Lock) -> Submission {
        self.end_reservation(submission.ticket);
        let Lock { parts, holder, .. } = lock;
        if let Some(id) = holder {
            self.locks.lock(id, &parts);
            self.proposed.insert(submission.ticket, (id, parts));
        }
        submission
    }

    /// Notes that an entry was applied or refused. From then on the replica knows its lock.
    #[inline]
    pub fn on_finished(&mut self, ticket: Ticket) {
        self.end_reservation(ticket);
        self.finishing.remove(&ticket);
        if let Some((id, parts)) = self.proposed.remove(&ticket) {
            self.locks.unlock(id, &parts);
        }
    }

    /// Returns the requests that can be put into the log now, oldest first.
    pub fn take_ready<S: AnyState + ?Sized>(&mut self, replica: &Replica<S>) -> Vec<Submission> {
        self.take_free(replica, None)
    }

    /// Returns the requests that can follow the entry with `ticket`, which was just proposed.
    pub(crate) fn take_behind<S: AnyState + ?Sized>(
        &mut self,
        replica: &Replica<S>,
        ticket: Ticket,
    ) -> Vec<Submission> {
        let finished = self.finishing.get(&ticket).copied();
        let is_awaited =
            finished.is_some_and(|id| self.waiting.iter().any(|waiter| waiter.behind == id));
        if is_awaited { self.take_free(replica, finished) } else { Vec::new() }
    }

    /// Checks the requests that wait for one transaction, or all requests.
    fn take_free<S: AnyState + ?Sized>(
        &mut self,
        replica: &Replica<S>,
        only: Option<TransactionId>,
    ) -> Vec<Submission> {
        let mut ready = Vec::new();
        for _ in 0..self.waiting.len() {
            let Some(waiter) = self.waiting.pop_front() else { break };
            let is_skipped = only.is_some_and(|id| id != waiter.behind);
            match is_skipped
                .then_some(waiter.behind)
                .or_else(|| self.obstacle(replica, &waiter.lock, waiter.created_at))
            {
                None => ready.push(self.propose(waiter.submission, waiter.lock)),
                Some(behind) => self.waiting.push_back(Waiter { behind, ..waiter }),
            }
        }
        ready
    }

    /// Removes the commits whose brief wait is over. They must be put into the log.
    pub fn end_brief_waits(&mut self, now: Time) -> Vec<Submission> {
        let is_over = |waiter: &Waiter| {
            waiter.lock.wait == Wait::Briefly && now >= waiter.since + self.brief_wait
        };
        let over = self.waiting.iter().filter(|waiter| is_over(waiter));
        let commits = over.map(|waiter| waiter.submission.clone()).collect();
        self.waiting.retain(|waiter| !is_over(waiter));
        commits
    }

    /// Removes the requests that have waited for `limit`. Their clients send them again.
    pub fn take_expired(&mut self, now: Time, limit: Duration) -> Vec<Ticket> {
        let is_expired = |waiter: &Waiter| now >= waiter.since + limit;
        let mut expired: Vec<Ticket> = self
            .waiting
            .iter()
            .filter(|waiting| is_expired(waiting))
            .map(|waiting| waiting.submission.ticket)
            .collect();
        self.waiting.retain(|waiting| !is_expired(waiting));
        // A host need not call `take_cancelled`.
        expired.append(&mut self.cancelled);
        expired
    }

    /// Removes all requests, because another node leads.
    pub fn clear(&mut self) -> Vec<Ticket> {
        self.proposed.clear();
        self.finishing.clear();
        self.reservations.clear();
        self.locks = LockTable::default();
        std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|waiting| waiting.submission.ticket)
            .chain(self.take_cancelled())
            .collect()
    }
}
