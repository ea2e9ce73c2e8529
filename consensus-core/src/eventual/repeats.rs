//! The records of idempotency keys, and the additions that have run twice.
//!
//! Replicas that are cut off from each other may each run a command with the same key. The record
//! of the key then has several attempts. If their additions are in runs (`counting.rs`), each
//! replica that sees them cancels those of all attempts but one.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    counting::{self, Repeat},
    dot::Dot,
    host::Effect,
    mutant::Mutant,
    record::{Item, Path, Record},
    replica::Replica,
};
use crate::codec::from_compact;

/// The record of a command that ran under an idempotency key.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Attempt {
    /// A hash of the idempotency key, the key and the command.
    pub(super) tag: u128,
    /// The last dot of the command's change.
    pub(super) dot: Option<Dot>,
    pub(super) reply: Option<Bytes>,
    /// The key of the state, and the additions that went into runs, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) in_runs: Option<(Bytes, Vec<(Path, Repeat)>)>,
}

/// Returns the attempts in the record of an idempotency key.
pub(super) fn attempts(record: &Record) -> impl Iterator<Item = Attempt> {
    let stored = record.items.values().filter_map(Item::timed);
    stored.filter_map(|(_, bytes)| from_compact(bytes, "attempt").ok())
}

impl Replica {
    /// Cancels the additions that have run twice. A key waits until the changes of its attempts
    /// have arrived, too.
    pub(super) fn cancel_repeats(&mut self, out: &mut Vec<Effect>) {
        if self.repeated.is_empty() || !self.journal.has_room() || !self.may_write() {
            return;
        }
        let mut states = BTreeMap::<Bytes, (Record, BTreeMap<Path, Vec<Repeat>>)>::new();
        for key in std::mem::take(&mut self.repeated) {
            let all = Vec::from_iter(attempts(&self.store.record(&key)));
            for attempt in &all {
                let Some((state, additions)) = &attempt.in_runs else { continue };
                // An attempt whose additions are items of their own cannot be cancelled.
                let same = all.iter().filter(|it| it.tag == attempt.tag && it.dot.is_some());
                let first = same.min_by_key(|it| (it.in_runs.is_some(), it.dot));
                let Some(first) = first.filter(|it| it.dot != attempt.dot) else { continue };
                let new = || (self.store.record(state), BTreeMap::new());
                let (record, repeats) = states.entry(state.clone()).or_insert_with(new);
                if [first.dot, attempt.dot]
                    .into_iter()
                    .flatten()
                    .all(|it| self.has_seen(record, it))
                {
                    for (path, repeat) in additions {
                        repeats.entry(path.clone()).or_default().push(*repeat);
                    }
                } else {
                    self.repeated.insert(key.clone());
                }
            }
        }
        for (key, (mut record, repeats)) in states {
            let before = self.last;
            for (path, repeats) in repeats {
                counting::cancel(&mut record, &path, repeats, &mut self.last);
            }
            if self.last != before && !self.config.bugs.has(Mutant::RepeatInRunCounts) {
                self.write_own(&key, record, out);
                self.send_write_if_full(out);
            }
        }
    }
}
