//! Checks of each effect when it happens, and of each saga when it has ended.

use super::{participant::Effect, world::World};
use crate::{
    protocols::saga::{
        Class, Direction, EffectKey, Entry, Op, Order, Record, SagaId, StepId, Verdict,
    },
    sim::common::{
        failure::{Failure, Flaw},
        trace::What,
    },
};

impl<const LAZY: bool> World<LAZY> {
    pub(super) fn on_ended(&mut self, saga: SagaId, verdict: Verdict) -> Result<(), Failure> {
        let text = format!("{verdict:?}");
        self.note([3, saga.0 as u64, text.len() as u64], || What::Apply {
            index: saga.0 as u64,
            text,
        });
        // A replaced executor may not know yet that the completed saga was revoked.
        let revoked =
            |entry: &Entry| matches!(entry.record, Record::Ordered { order: Order::Revoke, .. });
        if verdict == Verdict::Completed && self.ledger.log(saga).iter().any(revoked) {
            return Ok(());
        }
        match self.ended.insert(saga, verdict.clone()) {
            Some(other) if other != verdict => {
                let what = format!("saga {} ended twice: {other:?} and {verdict:?}", saga.0);
                return self.fail(Flaw::Outcome, what);
            }
            _ => {}
        }
        let Some(step) = self.states.parents.get(&saga).copied() else { return Ok(()) };
        if self.completed(step.saga, step.step) > 1 {
            let what = format!("{step}: more than one of its nested sagas is completed");
            return self.fail(Flaw::ExactlyOnce, what);
        }
        Ok(())
    }

    pub(super) fn effect(&self, saga: SagaId, step: StepId) -> Effect {
        let key = EffectKey { saga, step, op: Op::Action, round: 0 };
        self.participants
            .get(Self::participant_of(key))
            .map(|participant| participant.effect(key))
            .unwrap_or_default()
    }

    /// Checks that the log has the intent of a step before a request is sent for it.
    pub(super) fn check_request(&self, key: EffectKey) -> Result<(), Failure> {
        let intended =
            |entry: &Entry| matches!(&entry.record, Record::Intended(step) if *step == key.step);
        let log = self.ledger.log(key.saga);
        // The log of a saga that an operator abandoned is empty.
        if !self.checks_invariants || log.is_empty() || log.iter().any(intended) {
            return Ok(());
        }
        self.fail(Flaw::Invariant, format!("{key}: requested before its intent is in the log"))
    }

    /// Checks that a saga that is being undone requests no new step.
    pub(super) fn check_direction(&self, executor: usize, key: EffectKey) -> Result<(), Failure> {
        let saga = self.executors.get(executor).and_then(|process| process.sagas.get(&key.saga));
        let is_back = saga.is_some_and(|saga| matches!(saga.state().course, Direction::Back(_)));
        if !self.checks_invariants || !is_back || key.op == Op::Undo {
            return Ok(());
        }
        self.fail(Flaw::Invariant, format!("{key}: requested while the saga is being undone"))
    }

    /// Checks that an effect happens once, is undone at most once, and that both happen in the
    /// right order.
    pub(super) fn check_effect(&self, key: EffectKey) -> Result<(), Failure> {
        let effect = self.effect(key.saga, key.step);
        if effect.done > 1 || effect.undone > effect.done {
            let done = effect.done;
            let undone = effect.undone;
            let what = format!("{key}: done {done} times, undone {undone} times");
            return self.fail(Flaw::ExactlyOnce, what);
        }
        if !self.checks_invariants {
            return Ok(());
        }
        let log = self.ledger.log(key.saga);
        if log.is_empty() {
            return Ok(());
        }
        let Some(definition) = self.definitions.get(&key.saga) else {
            return Ok(());
        };
        let graph = &definition.graph;
        let is_in_effect = |step| self.is_in_effect(key.saga, step);
        let given_up = |id: StepId| {
            let names = |entry: &Entry| match &entry.record {
                Record::Unresolved { step, .. } | Record::UndoFailed { step, .. } => *step == id,
                _ => false,
            };
            log.iter().any(names)
        };
        let of =
            |class| graph.steps().filter(move |(_, step)| step.class == class).map(|(id, _)| id);
        match key.op {
            Op::Action => {
                let mut undone =
                    graph.steps().filter(|(id, _)| self.effect(key.saga, *id).undone > 0);
                if undone.next().is_some() && !given_up(key.step) {
                    return self.fail(
                        Flaw::Invariant,
                        format!("{key}: done while the saga is being undone"),
                    );
                }
                let pivot = graph.pivot() == Some(key.step);
                let mut before = of(Class::Compensatable).chain(of(Class::NoEffect));
                if pivot && !before.all(is_in_effect) {
                    return self.fail(
                        Flaw::Invariant,
                        format!("{key}: the pivot is done before all earlier steps are done"),
                    );
                }
            }
            Op::Undo => {
                let mut behind = of(Class::Compensatable)
                    .filter(|other| graph.leads(key.step, *other) && !given_up(*other));
                if behind.any(is_in_effect) {
                    let what = format!("{key}: undone before a step that depends on it");
                    return self.fail(Flaw::Invariant, what);
                }
                if graph.pivot().is_some_and(is_in_effect) {
                    let what = format!("{key}: undone although the pivot is done");
                    return self.fail(Flaw::Invariant, what);
                }
            }
        }
        Ok(())
    }

    /// Checks, at the end, that each saga is completed or undone as a whole.
    pub(super) fn check_results(&mut self) -> Result<(), Failure> {
        for id in self.states.begun.iter().copied() {
            let Some(verdict) = self.ended.get(&id) else {
                return self.fail(Flaw::Liveness, format!("saga {} has not ended", id.0));
            };
            let definition = self.definitions.get(&id).expect("each saga has a definition");
            for (step, of) in definition.graph.steps() {
                let is_in_effect = self.is_in_effect(id, step);
                let fits = match (verdict, of.class) {
                    (Verdict::Completed, _) => is_in_effect,
                    (Verdict::Compensated(_), Class::NoEffect) | (Verdict::Abandoned, _) => true,
                    (Verdict::Compensated(_), _) => !is_in_effect,
                };
                if !fits {
                    let what = format!("saga {} is {verdict:?}, but step {} is not", id.0, of.name);
                    return self.fail(Flaw::Outcome, what);
                }
            }
            match verdict {
                Verdict::Completed => self.tally.completed += 1,
                Verdict::Compensated(_) | Verdict::Abandoned => self.tally.compensated += 1,
            }
        }
        self.tally.helped = self.helped.len() as u64;
        self.check_keys_free()
    }
}
