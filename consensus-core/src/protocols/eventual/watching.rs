//! Watches. An eventual group has no log that a stream could follow, so a watch is a long poll.
//!
//! Its query names the reply that the caller already has. While the reply stays the same, the replica
//! holds the query, and runs it again whenever the record of its key changes. After half of its
//! timeout, the query is answered in any case, which shows the caller that the replica is alive.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    time::Duration,
};

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::{
    call::{Action, Failure, Request},
    execution::Call,
    host::Effect,
    replica::Replica,
};
use crate::base::time::Time;

/// The maximum number of held queries. It leaves room for other calls.
const HELD_MAX: usize = 10_000;

/// The shortest time between two runs of the held queries, however often their keys change.
const SPACING: Duration = Duration::from_millis(50);

/// The most queries in one such run, so that other calls do not wait for all of them.
const RUN_MAX: usize = 256;

/// How often the replica looks for queries that it has held long enough.
const EXPIRY_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub(super) struct Watches {
    /// The held queries, by their keys in the store.
    waiting: BTreeMap<Bytes, Vec<Call>>,
    /// The held queries that must run again.
    due: VecDeque<Call>,
    /// The number of queries in both.
    count: usize,
    next_run: Time,
    next_expiry: Time,
    /// Whether the node is stopping, and so holds no query.
    is_closed: bool,
}

impl Watches {
    pub(super) fn on_changed(&mut self, key: &Bytes) {
        if let Some(calls) = self.waiting.remove(key) {
            self.due.extend(calls);
        }
    }
}

impl Request {
    /// Lets a query wait while its reply has this XXH3 hash, for up to half of its timeout.
    ///
    /// The hash takes the place of the idempotency key, which a query does not need. So a node of a
    /// release without watches can read the request too, and answers it at once.
    #[must_use]
    pub fn unless_reply_is(self, hash: u64) -> Self {
        Self { idempotency_key: Some(Bytes::copy_from_slice(&hash.to_le_bytes())), ..self }
    }

    /// Returns whether this is a query that a replica may hold.
    pub fn is_watch(&self) -> bool {
        matches!(self.action, Action::Query(_)) && self.idempotency_key.is_some()
    }
}

fn has_waited_enough(call: &Call, now: Time) -> bool {
    now + call.request.timeout / 2 >= call.deadline
}

impl Replica {
    /// Tells whether a query must wait, because its caller has this reply already.
    pub(super) fn must_hold(&self, call: &Call, reply: &[u8]) -> bool {
        let Some(known) = &call.request.idempotency_key else { return false };
        let is_known = **known == XxHash3_64::oneshot(reply).to_le_bytes();
        is_known && !has_waited_enough(call, self.now) && !self.watches.is_closed
    }

    pub(super) fn hold(&mut self, call: Call, out: &mut Vec<Effect>) {
        if self.watches.count >= HELD_MAX {
            return self.answer(call.ticket, Err(Failure::Busy(HELD_MAX)), out);
        }
        self.watches.count += 1;
        self.watches.waiting.entry(call.key.clone()).or_default().push(call);
    }

    pub(super) fn tick_watches(&mut self, out: &mut Vec<Effect>) {
        let now = self.now;
        let Watches { waiting, due, next_run, next_expiry, .. } = &mut self.watches;
        if now >= *next_expiry {
            *next_expiry = now + EXPIRY_EVERY;
            for calls in waiting.values_mut() {
                due.extend(calls.extract_if(.., |call| has_waited_enough(call, now)));
            }
            waiting.retain(|_, calls| !calls.is_empty());
        }
        if now >= *next_run && !due.is_empty() {
            *next_run = now + SPACING;
            self.run_due_watches(RUN_MAX, out);
        }
    }

    /// Answers the queries of all watches, and holds none from now on. A node that stops calls this.
    pub fn close_watches(&mut self, out: &mut Vec<Effect>) {
        self.watches.is_closed = true;
        let waiting = mem::take(&mut self.watches.waiting);
        self.watches.due.extend(waiting.into_values().flatten());
        self.run_due_watches(HELD_MAX, out);
    }

    fn run_due_watches(&mut self, limit: usize, out: &mut Vec<Effect>) {
        for _ in 0..limit {
            let Some(call) = self.watches.due.pop_front() else { return };
            self.watches.count -= 1;
            self.start(call, out);
        }
    }
}
