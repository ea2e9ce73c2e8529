//! The records of idempotency keys, and the additions that have run twice.
//!
//! Replicas that are cut off from each other may each run a command with the same key. The record
//! of the key then has several attempts. If their additions are in runs (`counting.rs`), each
//! replica that sees them cancels those of all attempts but one.
//!
//! A replica that has missed the raise to [`Versions::scopes_keys`] still stores keys for the whole
//! group. So the attempts of one command may be in two records.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    counting,
    counting::Repeat,
    host::Effect,
    record::{Item, Path, Record},
    replica::Replica,
    store::{ATTEMPT, key_of},
};
use crate::state::replica::Versions;
use crate::{
    base::codec::{from_compact, to_compact},
    state::{
        dot::{Context, Dot},
        replica::without_scope,
    },
};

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
    /// If the command has changed nothing: the changes that its reply is based on.
    #[serde(default, skip_serializing)]
    pub(super) basis: Option<Context>,
}

impl Attempt {
    pub(super) fn encode(&self) -> Bytes {
        match &self.basis {
            None => to_compact(self),
            // Fields are known by their positions, so `in_runs` cannot be left out here.
            Some(basis) => to_compact(&(self.tag, self.dot, &self.reply, &self.in_runs, basis)),
        }
    }

    /// Of the attempts that count, the one with the lowest rank stays. An attempt whose additions
    /// are items of their own cannot be cancelled.
    fn rank(&self) -> (bool, Option<Dot>) {
        (self.in_runs.is_some(), self.dot)
    }

    /// Returns whether the attempt has added to a counter, and no reset has removed that.
    fn counts(&self, record: &Record, path: &Path) -> bool {
        match &self.in_runs {
            None => counting::has_keyed(record, path, self.tag),
            Some((_, additions)) => additions.iter().any(|(counter, addition)| {
                counter == path && counting::has(record, path, addition)
            }),
        }
    }
}

/// Returns the key of the whole group's record, if `key` is an idempotency key of one state.
fn whole_key(key: &[u8]) -> Option<Bytes> {
    Some(key_of(ATTEMPT, without_scope(key.strip_prefix(&[ATTEMPT])?)?))
}

/// Returns the attempts in the record of an idempotency key.
pub(super) fn attempts(record: &Record) -> impl Iterator<Item = Attempt> {
    let stored = record.items.values().filter_map(Item::timed);
    stored.filter_map(|(_, bytes)| from_compact(bytes, "attempt").ok())
}

impl Replica {
    /// Notes a record if it is that of an idempotency key whose command may have run twice.
    pub(super) fn note_attempts(&mut self, key: &Bytes, record: &Record) {
        let has_whole = || whole_key(key).is_some_and(|whole| self.store.get(&whole).is_some());
        if key.first() == Some(&ATTEMPT) && (record.items.len() > 1 || has_whole()) {
            self.repeated.insert(Bytes::copy_from_slice(key));
        }
    }

    /// Looks at all records again if a peer sends a key for the whole group. Such a key does not
    /// name its state.
    pub(super) fn note_attempts_of_peer(&mut self, key: &Bytes, record: &Record) {
        let is_whole = key.first() == Some(&ATTEMPT) && whole_key(key).is_none();
        if is_whole
            && !record.items.is_empty()
            && Versions::of_framework(self.progress.framework).scopes_keys()
        {
            self.sweep.begin(true);
        }
    }

    /// Cancels the additions that have run twice. A key waits until the changes of its attempts
    /// have arrived, too.
    pub(super) fn cancel_repeats(&mut self, out: &mut Vec<Effect>) {
        if self.repeated.is_empty() || !self.journal.has_room() || !self.may_write() {
            return;
        }
        let mut states = BTreeMap::<Bytes, (Record, BTreeMap<Path, Vec<Repeat>>)>::new();
        for key in std::mem::take(&mut self.repeated) {
            let mut all = Vec::from_iter(attempts(&self.store.record(&key)));
            if let Some(whole) = whole_key(&key) {
                all.extend(attempts(&self.store.record(&whole)));
            }
            for attempt in &all {
                let Some((state, additions)) = &attempt.in_runs else { continue };
                let earlier = all
                    .iter()
                    .filter(|rival| rival.tag == attempt.tag && rival.rank() < attempt.rank());
                let new = || (self.store.record(state), BTreeMap::new());
                let (record, repeats) = states.entry(state.clone()).or_insert_with(new);
                let mut dots = earlier.clone().chain([attempt]).filter_map(|attempt| attempt.dot);
                if !dots.all(|dot| self.has_seen(record, dot)) {
                    self.repeated.insert(key.clone());
                    continue;
                }
                for (path, repeat) in additions {
                    if earlier.clone().any(|rival| rival.counts(record, path)) {
                        repeats.entry(path.clone()).or_default().push(*repeat);
                    }
                }
            }
        }
        for (key, (mut record, repeats)) in states {
            let before = self.last;
            for (path, repeats) in repeats {
                counting::cancel(&mut record, &path, repeats, &mut self.last);
            }
            if self.last != before {
                self.write_own(&key, record, out);
                self.send_write_if_full(out);
            }
        }
    }
}
