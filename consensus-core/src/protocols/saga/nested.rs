//! Nested sagas and sagas that wait for keys: when they begin, and when they are removed.
//!
//! A step of a saga can itself be a saga. The outer saga is called its parent. A saga with all its
//! nested sagas, at any depth, is a family, and the outermost saga is the root. The root holds the
//! keys of the whole family, until the last saga of the family is removed. A nested saga that has
//! ended is kept with its log until its parent has ended, because it may have to be undone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    barrier::{EffectKey, SagaId},
    event::Op,
    ledger::{AppendError, Ledger},
    lock_queues::LockQueues,
    record::{Entry, Epoch, Order, Record},
};

impl SagaId {
    /// Returns the id of the saga that executes a step. It is the same for all attempts and all
    /// executors.
    ///
    /// For a compensation, this is the saga that executed the step. The step's round is always 0
    /// then, since steps that can be undone are never requested in a second round.
    pub fn of_step(key: EffectKey) -> Self {
        let action = match key.op {
            Op::Action => key,
            Op::Undo => EffectKey { op: Op::Action, round: 0, ..key },
        };
        Self(twox_hash::XxHash3_128::oneshot(action.to_string().as_bytes()))
    }
}

/// The step that a nested saga executes, and the epoch of the executor that requests it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// The step.
    pub step: EffectKey,
    /// The epoch.
    pub epoch: Epoch,
}

/// A request to start a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The digest of its definition.
    pub digest: u128,
    /// Its input.
    pub input: Bytes,
    /// The keys that it locks while it is running.
    pub keys: Vec<String>,
    /// Whether the saga is refused instead of waiting when a key is locked.
    pub refuses: bool,
    /// The step that the saga executes, if it is nested.
    pub parent: Option<Parent>,
}

/// The reason why a saga is not started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum StartError {
    /// Another saga holds this key, or waits for it.
    #[error("saga {:032x} holds the key {key:?}", holder.0)]
    Held {
        /// The key.
        key: String,
        /// The saga that holds it.
        holder: SagaId,
    },
    /// The saga would wait for another saga that waits for it, which is a deadlock.
    #[error("deadlock: the saga would wait for a saga that waits for it")]
    Circle,
    /// The parent saga no longer requests this step.
    #[error("the parent saga no longer requests this step")]
    Late,
}

/// A saga that has not been removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    /// The parent saga, if it is nested.
    parent: Option<SagaId>,
    /// The root saga of its family.
    root: SagaId,
    /// Whether it has ended, but is kept because its parent may have to undo it.
    #[serde(rename = "rests")]
    has_ended: bool,
}

/// A saga that waits for keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Waiting {
    digest: u128,
    input: Bytes,
    parent: Option<EffectKey>,
}

/// The nesting of sagas, the keys that they hold, and the sagas that wait for keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NestedSagas {
    members: BTreeMap<SagaId, Member>,
    /// The nested sagas of each saga.
    children: BTreeMap<SagaId, BTreeSet<SagaId>>,
    /// The number of sagas in each family, by the root saga.
    sizes: BTreeMap<SagaId, u64>,
    queues: LockQueues,
    /// The sagas that wait for keys, by their root saga and their own id.
    waiting: BTreeMap<(SagaId, SagaId), Waiting>,
    /// The nested sagas that were refused, by their parent. An earlier attempt that arrives late
    /// gets the same error.
    refused: BTreeMap<SagaId, BTreeMap<SagaId, StartError>>,
}

impl NestedSagas {
    /// Adds a saga. It begins as soon as no earlier saga holds or waits for its keys. An existing
    /// saga does not change, so that a repeated request begins it only once.
    ///
    /// # Errors
    /// [`StartError`]; then the saga was not added.
    pub fn start(
        &mut self,
        ledger: &mut Ledger,
        saga: SagaId,
        start: Start,
    ) -> Result<(), StartError> {
        if self.members.contains_key(&saga) {
            return Ok(());
        }
        let Start { digest, input, keys, refuses, parent } = start;
        if parent.is_some_and(|parent| !self.is_requested(ledger, parent)) {
            return Err(StartError::Late);
        }
        let step = parent.map(|parent| parent.step);
        let parent = step.map(|step| step.saga);
        let root = parent.map_or(saga, |parent| self.root(parent));
        if let Err(error) = self.check_keys(saga, root, &keys, refuses, parent) {
            if let Some(parent) = parent {
                self.refused.entry(parent).or_default().insert(saga, error.clone());
            }
            return Err(error);
        }
        self.queues.enter(root, keys);
        self.members.insert(saga, Member { parent, root, has_ended: false });
        *self.sizes.entry(root).or_default() += 1;
        if let Some(parent) = parent {
            self.children.entry(parent).or_default().insert(saga);
        }
        self.waiting.insert((root, saga), Waiting { digest, input, parent: step });
        self.begin_waiting(ledger, root);
        Ok(())
    }

    /// Checks whether a saga may lock its keys or wait for them.
    fn check_keys(
        &self,
        saga: SagaId,
        root: SagaId,
        keys: &[String],
        refuses: bool,
        parent: Option<SagaId>,
    ) -> Result<(), StartError> {
        let before = parent.and_then(|parent| self.refused.get(&parent)?.get(&saga));
        if let Some(error) = before {
            return Err(error.clone());
        }
        if refuses && let Some((key, holder)) = self.queues.first_locked(root, keys) {
            return Err(StartError::Held { key: key.to_owned(), holder });
        }
        // Only a nested saga can cause a deadlock, because its family already holds keys.
        if parent.is_some() && self.queues.causes_deadlock(root, keys) {
            return Err(StartError::Circle);
        }
        Ok(())
    }

    /// Begins all waiting sagas of a family, if the family holds all its keys.
    fn begin_waiting(&mut self, ledger: &mut Ledger, root: SagaId) {
        if self.queues.waits_for(root).is_some() {
            return;
        }
        let all = (root, SagaId(0))..=(root, SagaId(u128::MAX));
        let waiting: Vec<_> = self.waiting.extract_if(all, |_, _| true).collect();
        for ((_, saga), Waiting { digest, input, parent }) in waiting {
            ledger.enqueue(saga, (digest, input), parent);
        }
    }

    /// Returns whether the log shows that the parent still requests this step. A request that
    /// arrives while the step is being undone, or that comes from an executor that was replaced,
    /// must not start a saga.
    fn is_requested(&self, ledger: &Ledger, Parent { step: key, epoch }: Parent) -> bool {
        if epoch != ledger.epoch() {
            return false;
        }
        let mut requested = false;
        let mut is_undoing = false;
        let mut round = 0;
        for entry in ledger.log(key.saga) {
            match &entry.record {
                Record::Intended(step) if *step == key.step => requested = true,
                Record::Done { step, .. } | Record::Unresolved { step, .. }
                    if *step == key.step =>
                {
                    requested = false;
                }
                // The next request for the step has a higher round.
                Record::Rejected { step, .. } if *step == key.step => round += 1,
                Record::Undone { step, .. } => {
                    is_undoing = true;
                    requested &= *step != key.step;
                }
                Record::UndoFailed { .. } => is_undoing = true,
                Record::Ordered { order: Order::Skip(step), .. } if *step == key.step => {
                    requested = false;
                }
                // While the saga is being undone, an operator's retry concerns compensations, not
                // steps.
                Record::Ordered { order: Order::Retry(step) | Order::Repeat(step), .. }
                    if step.is_none_or(|step| step == key.step) =>
                {
                    requested = !is_undoing;
                }
                Record::Begun { .. }
                | Record::Intended(_)
                | Record::Done { .. }
                | Record::Rejected { .. }
                | Record::Unresolved { .. }
                | Record::Turned(_)
                | Record::Resumed
                | Record::Ordered { .. } => {}
            }
        }
        requested && round == key.round
    }

    /// Appends a record to the log of a saga, and updates the state from it.
    ///
    /// # Errors
    /// As [`Ledger::append`]; then nothing has changed.
    pub fn append(
        &mut self,
        ledger: &mut Ledger,
        saga: SagaId,
        entry: Entry,
    ) -> Result<(), AppendError> {
        let revokes = matches!(entry.record, Record::Ordered { order: Order::Revoke, .. });
        let before = ledger.log(saga).len();
        ledger.append(saga, entry)?;
        // The record was already in the log.
        if ledger.log(saga).len() == before {
            return Ok(());
        }
        // The saga had ended, and must now be undone together with its parent.
        if revokes && let Some(member) = self.members.get_mut(&saga) {
            member.has_ended = false;
        }
        Ok(())
    }

    /// Records that a saga has ended, or that a waiting saga will not begin. Returns the sagas that
    /// are removed because of that, with their logs, this saga first. Returns none if the saga's
    /// parent still exists, because the parent may have to undo it.
    ///
    /// # Errors
    /// [`AppendError::Stale`] for all but the latest executor.
    pub fn end(
        &mut self,
        ledger: &mut Ledger,
        saga: SagaId,
        epoch: Epoch,
    ) -> Result<Vec<(SagaId, Vec<Entry>)>, AppendError> {
        if epoch != ledger.epoch() {
            return Err(AppendError::Stale(ledger.epoch()));
        }
        let mut removed = Vec::new();
        let Some(Member { parent, root, .. }) = self.members.get(&saga).cloned() else {
            return Ok(removed);
        };
        self.waiting.remove(&(root, saga));
        let is_kept = parent.is_some_and(|parent| self.members.contains_key(&parent));
        if is_kept {
            if let Some(member) = self.members.get_mut(&saga) {
                member.has_ended = true;
            }
            return Ok(removed);
        }
        self.remove_tree(ledger, saga, epoch, &mut removed)?;
        let is_last = !self.sizes.contains_key(&root);
        if is_last {
            self.release_keys(ledger, root);
        }
        Ok(removed)
    }

    /// Removes a saga, and its nested sagas that have ended or not begun.
    fn remove_tree(
        &mut self,
        ledger: &mut Ledger,
        saga: SagaId,
        epoch: Epoch,
        removed: &mut Vec<(SagaId, Vec<Entry>)>,
    ) -> Result<(), AppendError> {
        let log = ledger.put_away(saga, epoch)?;
        let Some(Member { root, .. }) = self.members.remove(&saga) else { return Ok(()) };
        removed.push((saga, log));
        self.waiting.remove(&(root, saga));
        self.refused.remove(&saga);
        if let Some(size) = self.sizes.get_mut(&root) {
            *size -= 1;
            if *size == 0 {
                self.sizes.remove(&root);
            }
        }
        for child in self.children.remove(&saga).unwrap_or_default() {
            let waits = self.waiting.contains_key(&(root, child));
            match self.members.get_mut(&child) {
                Some(member) if member.has_ended || waits => {
                    self.remove_tree(ledger, child, epoch, removed)?
                }
                // An operator abandoned the parent. The nested saga continues without it.
                Some(member) => member.parent = None,
                None => {}
            }
        }
        Ok(())
    }

    /// Releases the keys of a family, and begins the sagas that waited for them.
    pub(super) fn release_keys(&mut self, ledger: &mut Ledger, root: SagaId) {
        for freed in self.queues.leave(root) {
            self.begin_waiting(ledger, freed);
        }
    }

    /// Returns the root saga, which holds the keys of this saga.
    pub(super) fn root(&self, saga: SagaId) -> SagaId {
        self.members.get(&saga).map_or(saga, |member| member.root)
    }

    /// Returns whether a saga waits for keys and has not begun.
    pub fn is_waiting(&self, saga: SagaId) -> bool {
        self.waiting.contains_key(&(self.root(saga), saga))
    }

    /// Returns a key that a saga waits for before it begins, and the saga that holds the key.
    pub fn waits(&self, saga: SagaId) -> Option<(&str, SagaId)> {
        if !self.is_waiting(saga) {
            return None;
        }
        self.queues.waits_for(self.root(saga))
    }

    /// Returns whether a saga was added and has not been removed.
    pub fn contains(&self, saga: SagaId) -> bool {
        self.members.contains_key(&saga)
    }

    /// Returns whether a saga has ended, but is kept because its parent may have to undo it.
    pub fn rests(&self, saga: SagaId) -> bool {
        self.members.get(&saga).is_some_and(|member| member.has_ended)
    }

    /// Returns whether no sagas are left: none is waiting, and all keys are free.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
            && self.children.is_empty()
            && self.sizes.is_empty()
            && self.waiting.is_empty()
            && self.refused.is_empty()
            && self.queues.is_empty()
    }
}
