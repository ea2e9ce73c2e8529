//! Goes through the records after a round, a few at a time. It drops what has become stable, folds
//! counters, and lets idempotency keys expire.

use std::{ops::Bound, time::Duration};

use bytes::Bytes;

use super::{
    counting,
    host::Effect,
    replica::Replica,
    store::{ATTEMPT, Position},
};
use crate::{base::time::Time, contract::process::Token};

/// The number of keys that one tick looks at.
const KEYS_PER_TICK: usize = 1_024;

/// A replica folds counters after it has finished this many rounds in one process and one view. It
/// has then received all that an earlier process or another replica has folded.
const ROUNDS_BEFORE_FOLDING: u64 = 4;

/// Idempotency keys are searched this many times within their lifetime.
const EXPIRIES_PER_LIFETIME: u32 = 24;

#[derive(Clone, Debug, Default)]
pub(super) struct Sweep {
    /// The scan of the pending keys and that of all keys. Each has the last key that it has seen.
    pending: Option<Option<Position>>,
    all: Option<Option<Position>>,
    expire_at: Time,
    /// Two journal records, each with a time by which it was written. The times are a lifetime of
    /// keys apart. They show the age of keys that a wrong clock has dated in the future.
    older_mark: (Token, Time),
    newer_mark: (Token, Time),
}

impl Sweep {
    /// Begins a scan of the pending keys, or of all: any record may name a writer that was closed.
    pub(super) fn begin(&mut self, is_of_all: bool) {
        self.pending.get_or_insert(None);
        if is_of_all {
            self.all = Some(None);
        }
    }
}

impl Replica {
    pub(super) fn tick_sweep(&mut self, out: &mut Vec<Effect>) {
        if self.now >= self.sweep.expire_at && self.store.attempts > 0 && self.may_expire() {
            let pause = self.config.key_lifetime / EXPIRIES_PER_LIFETIME;
            self.sweep.expire_at = self.now + pause;
            self.move_marks();
            self.sweep.all.get_or_insert(None);
        }
        // A run must not be folded before its repeats are cancelled.
        if !self.journal.has_room() || !self.repeated.is_empty() {
            return;
        }
        let mut keys: Vec<Position> = Vec::new();
        if let Some(after) = self.sweep.pending.take() {
            let start = after.map_or(Bound::Unbounded, Bound::Excluded);
            let rest = self.store.pending.range((start, Bound::Unbounded));
            keys.extend(rest.take(KEYS_PER_TICK).cloned());
            self.sweep.pending = keys.get(KEYS_PER_TICK - 1).cloned().map(Some);
        } else if let Some(after) = self.sweep.all.take() {
            let rest = self.store.after(after.as_ref()).map(|(position, _)| position);
            keys.extend(rest.take(KEYS_PER_TICK).cloned());
            self.sweep.all = keys.get(KEYS_PER_TICK - 1).cloned().map(Some);
        }
        for (_, key) in keys {
            self.sweep_key(&key, out);
            self.send_write_if_full(out);
        }
    }

    fn may_expire(&self) -> bool {
        self.is_first_trusted() && self.agreed_time().is_some()
    }

    /// One replica expires the keys for all, and its own setting may be too short by mistake. It has
    /// the reports of a majority by then, since it needs their clocks.
    fn longest_key_lifetime(&self) -> Duration {
        let reports = self.peers.values().filter_map(|peer| peer.report.as_ref());
        let lifetimes = reports.filter_map(|(report, ..)| report.key_lifetime);
        lifetimes.fold(self.config.key_lifetime, Duration::max)
    }

    fn move_marks(&mut self) {
        let (_, marked_at) = self.sweep.newer_mark;
        if self.now.since(marked_at) > self.longest_key_lifetime() {
            self.sweep.older_mark = self.sweep.newer_mark;
            self.sweep.newer_mark = (self.journal.durable, self.now);
        }
    }

    /// Returns how long ago, at least, this replica has written a journal record.
    fn known_age(&self, token: Token) -> Duration {
        let (marked, marked_at) = self.sweep.older_mark;
        if token <= marked { self.now.since(marked_at) } else { Duration::ZERO }
    }

    fn may_fold(&self) -> bool {
        let is_first = self.progress.view.voters.keys().next() == Some(&self.config.node);
        is_first && self.round.finished >= ROUNDS_BEFORE_FOLDING
    }

    fn sweep_key(&mut self, key: &Bytes, out: &mut Vec<Effect>) {
        let Some(token) = self.store.get(key).map(|stored| stored.token) else { return };
        let mut record = self.store.record(key);
        let mut last = self.last;
        let is_pending = self.tidy(&mut record);
        if self.may_fold() {
            for path in record.counters() {
                counting::fold(&mut record, &path, self.stability(), &mut last);
            }
        }
        if key.first() == Some(&ATTEMPT)
            && let Some(written) = record.times().max()
            && let Some(now) = self.agreed_time()
            && self.is_first_trusted()
            && now.since(written.wall).max(self.known_age(token)) > self.longest_key_lifetime()
        {
            record.items.clear();
            record.context.add(last.advance());
        }
        if std::mem::replace(&mut self.last, last) != last {
            return self.write_own(key, record, out);
        }
        // A restart drops the same again, so this needs no journal record.
        self.keep(key, &record, (record.encode(), token), is_pending);
    }
}
