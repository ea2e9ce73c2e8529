//! The logs of all sagas: the state that a coordinator replicates.
//!
//! An executor claims an epoch before it appends anything. From then on records of earlier epochs
//! are refused. So an executor that was replaced, and does not know it, can do no harm.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    barrier::{EffectKey, SagaId},
    record::{Entry, Epoch, Place, Record, Seq},
};

/// The reason why a record is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AppendError {
    /// Another executor has claimed this later epoch. The executor must stop.
    #[error("another executor has taken over, in epoch {}", .0.0)]
    Stale(Epoch),
    /// The record does not follow the last one. The log continues at this position.
    #[error("the record does not follow the last one; the log continues at record {}", .0.0)]
    OutOfPlace(Seq),
}

/// The log of a saga, and the saga's position among all sagas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Log {
    place: Place,
    entries: Vec<Entry>,
}

/// The logs of all sagas that have not been removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    epoch: Epoch,
    sagas: BTreeMap<SagaId, Log>,
    /// The sagas by their positions. `last` is the position of the newest saga that ever began.
    places: BTreeMap<Place, SagaId>,
    last: Place,
    /// The epoch at which the ledger was restored into a new cluster; zero if it never was.
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    restored: Epoch,
    /// The sagas that waited for keys at that time, and have no log yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    waiting_at_restore: BTreeSet<SagaId>,
}

impl Ledger {
    /// Begins a new epoch. Executors of earlier epochs can no longer append.
    pub fn claim(&mut self) -> Epoch {
        self.epoch = Epoch(self.epoch.0 + 1);
        self.epoch
    }

    /// Continues in a new cluster, with epochs and places after `first`. Participants may have seen
    /// lower ones from the old cluster. `waiting` are the sagas that have no log yet.
    pub fn begin_new_cluster(&mut self, first: u64, waiting: BTreeSet<SagaId>) {
        self.epoch = self.claim().max(Epoch(first));
        self.last = self.last.max(Place(first));
        self.restored = self.epoch;
        self.waiting_at_restore = waiting;
    }

    /// Returns the epoch of the last restore. The old cluster may have continued a saga whose log
    /// ends in an earlier epoch.
    pub fn restored(&self) -> Epoch {
        self.restored
    }

    /// Returns the latest epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Adds a saga by writing its first record; returns whether the saga is new. An existing saga
    /// does not change, so that a repeated request begins it only once.
    ///
    /// This needs no executor, because the first record sends no requests to participants. The
    /// current executor continues the saga like any other.
    pub fn enqueue(
        &mut self,
        saga: SagaId,
        (digest, input): (u128, Bytes),
        parent: Option<EffectKey>,
    ) -> bool {
        let is_new = !self.sagas.contains_key(&saga);
        if is_new {
            let record = Record::Begun { digest, input, parent };
            let epoch = if self.waiting_at_restore.remove(&saga) { Epoch(0) } else { self.epoch };
            let seq = Seq(1);
            let spent = Duration::ZERO;
            self.log_of(saga).push(Entry { seq, epoch, spent, record });
        }
        is_new
    }

    /// Returns the log of a saga; creates it if there is none.
    fn log_of(&mut self, saga: SagaId) -> &mut Vec<Entry> {
        let last = &mut self.last;
        let places = &mut self.places;
        let log = self.sagas.entry(saga).or_insert_with(|| {
            *last = last.next();
            places.insert(*last, saga);
            Log { place: *last, entries: Vec::new() }
        });
        &mut log.entries
    }

    /// Appends a record to the log of a saga. A record that is already there is not appended again.
    ///
    /// # Errors
    /// [`AppendError`]; then nothing has changed.
    pub fn append(&mut self, saga: SagaId, entry: Entry) -> Result<(), AppendError> {
        if entry.epoch != self.epoch {
            return Err(AppendError::Stale(self.epoch));
        }
        let log = self.log(saga);
        let next = log.last().map_or(Seq(1), |last| last.seq.next());
        let place = entry.seq.0.checked_sub(1).and_then(|at| usize::try_from(at).ok());
        if place.and_then(|at| log.get(at)) == Some(&entry) {
            return Ok(());
        }
        if entry.seq != next {
            return Err(AppendError::OutOfPlace(next));
        }
        self.log_of(saga).push(entry);
        Ok(())
    }

    /// Returns the sagas and their logs.
    pub fn sagas(&self) -> impl Iterator<Item = (SagaId, &[Entry])> {
        self.sagas.iter().map(|(id, log)| (*id, log.entries.as_slice()))
    }

    /// Returns the log of a saga; empty if there is none.
    pub fn log(&self, saga: SagaId) -> &[Entry] {
        self.sagas.get(&saga).map(|log| log.entries.as_slice()).unwrap_or_default()
    }

    /// Returns the position of a saga among all sagas that ever began.
    pub fn place(&self, saga: SagaId) -> Option<Place> {
        self.sagas.get(&saga).map(|log| log.place)
    }

    /// Returns the sagas after a position, in the order in which they began.
    pub fn behind(&self, place: Place) -> impl Iterator<Item = (Place, SagaId)> {
        self.places.range(place.next()..).map(|(place, saga)| (*place, *saga))
    }

    /// Returns the position of the newest saga.
    pub fn last(&self) -> Place {
        self.last
    }

    /// Removes a saga that has ended, and returns its log.
    ///
    /// # Errors
    /// [`AppendError::Stale`] for all but the latest executor.
    pub fn put_away(&mut self, saga: SagaId, epoch: Epoch) -> Result<Vec<Entry>, AppendError> {
        if epoch != self.epoch {
            return Err(AppendError::Stale(self.epoch));
        }
        let Some(log) = self.sagas.remove(&saga) else { return Ok(Vec::new()) };
        self.places.remove(&log.place);
        Ok(log.entries)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        base::time::Time,
        protocols::saga::{Class, Effect, Graph, Retry, Saga, Step},
    };

    fn graph() -> Arc<Graph> {
        let step = Step {
            name: "only".to_owned(),
            class: Class::Compensatable,
            after: Vec::new(),
            timeout: Duration::from_secs(1),
            retry: Retry::default(),
        };
        Arc::new(Graph::new(("one", 1), None, vec![step]).unwrap())
    }

    // Goal: an enqueued saga begins once. The executor of a later epoch can continue it, and an
    // executor that was replaced cannot.
    #[test]
    fn enqueued_saga_begins_once() {
        let mut ledger = Ledger::default();
        let graph = graph();
        let saga = SagaId(7);
        let input = Bytes::from_static(b"input");
        let former = ledger.claim();
        assert!(ledger.enqueue(saga, (graph.digest(), input.clone()), None));
        assert!(!ledger.enqueue(saga, (graph.digest(), Bytes::from_static(b"other")), None));
        assert_eq!(ledger.log(saga).len(), 1);

        let latest = ledger.claim();
        for (epoch, lives) in [(former, false), (latest, true)] {
            let mut out = Vec::new();
            let log = ledger.log(saga);
            let of = (saga, Arc::clone(&graph));
            let resumed = Saga::resume(of, epoch, log, Time::ZERO, &mut out).unwrap();
            assert_eq!(resumed.state().input, input);
            for effect in out {
                let Effect::Append(entry) = effect else { panic!("nobody is asked yet") };
                let appended = ledger.append(saga, entry);
                let refused = Err(AppendError::Stale(latest));
                assert_eq!(appended, if lives { Ok(()) } else { refused });
            }
        }
    }
}
