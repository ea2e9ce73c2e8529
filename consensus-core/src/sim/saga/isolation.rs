//! Checks between sagas: nested sagas against their parents, and sagas that use the same keys.

use std::{collections::BTreeMap, sync::Arc};

use super::{nested::StepRequest, world::World};
use crate::{
    protocols::saga::{Effect, Entry, Record, Saga, SagaId, Standing, StepId, Verdict},
    sim::common::failure::{Failure, Flaw},
};

impl<const LAZY: bool> World<LAZY> {
    /// Checks a saga that begins. It must begin once, and no other saga that uses one of its keys
    /// may be running, or have been accepted before it.
    pub(super) fn check_begun(&mut self, saga: SagaId) -> Result<(), Failure> {
        if self.states.begun.contains(&saga) {
            return self.fail(Flaw::ExactlyOnce, format!("saga {} has begun twice", saga.0));
        }
        if !self.checks_invariants {
            return Ok(());
        }
        if self.states.cancelled.contains(&saga) {
            let what = format!("saga {} begins, although it was cancelled before", saga.0);
            return self.fail(Flaw::Invariant, what);
        }
        if let Some(other) =
            self.states.begun.iter().find(|other| self.is_blocked_by(saga, **other))
        {
            let what = format!("saga {} begins while saga {} holds its key", saga.0, other.0);
            return self.fail(Flaw::Invariant, what);
        }
        let mut before = self.states.waiting.iter().take_while(|waiting| **waiting != saga);
        // A nested saga may overtake others: its parent may have held the key, or waited for it,
        // before them.
        let is_step = self.states.parents.contains_key(&saga);
        match before.find(|before| !is_step && self.share_key(saga, **before)) {
            Some(before) => {
                let what = format!(
                    "saga {} begins before saga {}, which has waited longer for the same key",
                    saga.0, before.0
                );
                self.fail(Flaw::Invariant, what)
            }
            None => Ok(()),
        }
    }

    /// Tells whether `other` holds a key that `saga` uses. A saga holds its keys until it and its
    /// outermost parent have ended.
    fn is_blocked_by(&self, saga: SagaId, other: SagaId) -> bool {
        let has_ended = |saga: SagaId| self.ended.contains_key(&saga);
        self.share_key(saga, other) && !(has_ended(other) && has_ended(self.root(other)))
    }

    fn share_key(&self, saga: SagaId, other: SagaId) -> bool {
        let keys = |saga| self.definitions.get(&saga).map(|definition| definition.keys.as_slice());
        let saga_keys = keys(saga).unwrap_or_default();
        let other_keys = keys(other).unwrap_or_default();
        let has_common_key = saga_keys.iter().any(|key| other_keys.contains(key));
        has_common_key && self.root(saga) != self.root(other)
    }

    /// Returns the outermost parent of a saga, which is the saga itself if it is not nested.
    fn root(&self, mut saga: SagaId) -> SagaId {
        while let Some(step) = self.states.parents.get(&saga) {
            saga = step.saga;
        }
        saga
    }

    /// Checks a nested saga that is accepted. The current executor must be requesting the step, and
    /// sagas must not wait for each other in a cycle.
    pub(super) fn check_step(
        &mut self,
        StepRequest { key, epoch, .. }: StepRequest,
    ) -> Result<(), Failure> {
        if !self.checks_invariants {
            return Ok(());
        }
        let graph = self.definitions.get(&key.saga).map(|definition| Arc::clone(&definition.graph));
        let of = (key.saga, graph.expect("each saga has a definition"));
        let log = self.ledger.log(key.saga);
        let mut out = Vec::new();
        let resumed = Saga::resume(of, epoch, log, self.now, &mut out);
        let standing = resumed.map(|saga| saga.state().step(key.step).standing);
        // When a saga is being undone, a new executor first records that the outcome of the step is
        // unknown. That record is not in the log yet.
        let is_given_up = out.iter().any(|effect| {
            matches!(effect, Effect::Append(Entry { record: Record::Unresolved { step, .. }, .. })
                if *step == key.step)
        });
        let is_asked_for = is_given_up || standing == Ok(Standing::Intended);
        if epoch != self.ledger.epoch() || !is_asked_for {
            let what =
                format!("{key}: its nested saga is accepted, although the step is {standing:?}");
            return self.fail(Flaw::Invariant, what);
        }
        let mut waits = self.nested_sagas.ahead();
        loop {
            let free = |saga: &SagaId| !waits.contains_key(saga);
            let next = waits.iter().find(|(_, ahead)| ahead.iter().all(free));
            match next.map(|(saga, _)| *saga) {
                Some(saga) => {
                    waits.remove(&saga);
                }
                None if waits.is_empty() => return Ok(()),
                None => {
                    let cycle: Vec<u128> = waits.keys().map(|saga| saga.0).collect();
                    let what = format!("sagas wait for each other in a cycle: {cycle:?}");
                    return self.fail(Flaw::Invariant, what);
                }
            }
        }
    }

    /// Checks that a nested saga is not accepted after an earlier attempt at its step was refused.
    pub(super) fn check_refused(&self, child: SagaId) -> Result<(), Failure> {
        if !self.checks_invariants || !self.states.denied.contains(&child) {
            return Ok(());
        }
        self.fail(Flaw::Invariant, format!("saga {} is accepted after it was refused", child.0))
    }

    /// Checks that a repeated request for a saga does not start the saga again.
    pub(super) fn check_once(&self, saga: SagaId) -> Result<(), Failure> {
        let log = self.ledger.log(saga).iter();
        if log.filter(|entry| matches!(entry.record, Record::Begun { .. })).count() <= 1 {
            return Ok(());
        }
        self.fail(Flaw::ExactlyOnce, format!("saga {} has begun twice", saga.0))
    }

    /// Tells whether a step is done and not undone. For a step that is a nested saga, exactly one
    /// saga must be completed.
    pub(super) fn is_in_effect(&self, saga: SagaId, step: StepId) -> bool {
        let definition = self.definitions.get(&saga);
        if !definition.is_some_and(|definition| definition.nested.contains_key(&step)) {
            return self.effect(saga, step).is_in_effect();
        }
        self.completed(saga, step) == 1
    }

    /// Returns how many of a step's nested sagas are completed. The step has one for each round.
    pub(super) fn completed(&self, saga: SagaId, step: StepId) -> usize {
        let children = self.states.children.get(&(saga, step)).into_iter().flatten();
        children.filter(|child| self.ended.get(child) == Some(&Verdict::Completed)).count()
    }

    /// Checks, at the end, that no saga waits and all keys are free.
    pub(super) fn check_keys_free(&self) -> Result<(), Failure> {
        if self.nested_sagas.is_empty() {
            return Ok(());
        }
        let waits: BTreeMap<_, _> = self.nested_sagas.ahead();
        let what = format!("some sagas still run, wait or hold keys; waiting: {waits:?}");
        self.fail(Flaw::Liveness, what)
    }
}
