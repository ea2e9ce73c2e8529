//! The sagas of a run: which were accepted, which are nested in a step of another, and which
//! requests wait for the end of a saga.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;

use super::{
    graphs::{Definition, below, happens},
    world::{SimEvent, World},
};
use crate::{
    protocols::{
        saga::{
            AttemptOutcome, EffectKey, Epoch, Op, Order, Parent, Place, SagaId, Start, StartError,
            StepId, Verdict,
        },
        sim_hooks::fault::Fault,
    },
    sim::common::failure::Failure,
};

/// An attempt at a step that is a saga, or at its compensation.
#[derive(Clone, Copy, Debug)]
pub(super) struct StepRequest {
    pub(super) executor: usize,
    pub(super) key: EffectKey,
    pub(super) epoch: Epoch,
    pub(super) attempt: u32,
}

/// The sagas of a run, and the state of each.
#[derive(Debug, Default)]
pub(super) struct SagaStates {
    /// The step that each nested saga belongs to, and the nested sagas of each step, one for each
    /// round.
    pub(super) parents: BTreeMap<SagaId, EffectKey>,
    pub(super) children: BTreeMap<(SagaId, StepId), BTreeSet<SagaId>>,
    /// The requests that wait for the end of a saga.
    requests: BTreeMap<SagaId, Vec<StepRequest>>,
    /// Sagas that were accepted and have not begun, in order. Those that had to wait for keys are
    /// also in `late`.
    pub(super) waiting: Vec<SagaId>,
    late: BTreeSet<SagaId>,
    /// Sagas that have begun, and the place in the ledger of the last one.
    pub(super) begun: BTreeSet<SagaId>,
    noted: Place,
    /// Sagas that were cancelled before they began, and sagas that were refused.
    pub(super) cancelled: BTreeSet<SagaId>,
    pub(super) denied: BTreeSet<SagaId>,
}

impl SagaStates {
    /// Tells whether a saga has begun, or never will.
    pub(super) fn knows(&self, saga: SagaId) -> bool {
        [&self.begun, &self.cancelled, &self.denied].iter().any(|sagas| sagas.contains(&saga))
    }
}

impl<const LAZY: bool> World<LAZY> {
    pub(super) fn on_begin(&mut self, number: u64) -> Result<(), Failure> {
        let id = SagaId(number.into());
        if self.start(id, None).is_err() {
            self.tally.denied += 1;
            self.states.denied.insert(id);
        }
        self.note_begun()
    }

    /// Requests the start of a saga. It begins as soon as no other saga holds its keys or waits for
    /// them before it.
    fn start(&mut self, saga: SagaId, parent: Option<Parent>) -> Result<(), StartError> {
        let definition = self.definitions.get(&saga).expect("each saga has a definition");
        let Definition { graph, keys, refuses, .. } = &**definition;
        let digest = graph.digest();
        let input = Bytes::from_static(b"input");
        let start = Start { digest, input, keys: keys.clone(), refuses: *refuses, parent };
        let is_new = !self.nested_sagas.contains(saga);
        self.nested_sagas.start(&mut self.ledger, saga, start)?;
        if is_new {
            self.states.waiting.push(saga);
            if self.nested_sagas.is_waiting(saga) {
                self.states.late.insert(saga);
            }
        }
        Ok(())
    }

    /// Records the sagas that have begun, and notifies the executors.
    pub(super) fn note_begun(&mut self) -> Result<(), Failure> {
        let begun: Vec<(Place, SagaId)> = self.ledger.behind(self.states.noted).collect();
        if begun.is_empty() {
            return Ok(());
        }
        for (place, saga) in begun {
            self.states.noted = place;
            self.check_begun(saga)?;
            self.states.begun.insert(saga);
            self.states.waiting.retain(|waiting| *waiting != saga);
            self.tally.waited += u64::from(self.states.late.remove(&saga));
        }
        for executor in 0..self.executors.len() {
            if self.executors.get(executor).is_some_and(|process| process.epoch.is_some()) {
                self.schedule_soon(5, SimEvent::NewSagas { executor });
            }
        }
        Ok(())
    }

    /// Handles a request for a step that is a nested saga.
    pub(super) fn on_step(&mut self, request: StepRequest) -> Result<(), Failure> {
        let child = SagaId::of_step(request.key);
        match request.key.op {
            Op::Action => self.on_action(request, child),
            Op::Undo => self.on_undo(request, child),
        }
    }

    fn on_action(&mut self, request: StepRequest, child: SagaId) -> Result<(), Failure> {
        let StepRequest { key, epoch, .. } = request;
        let of =
            self.definitions.get(&key.saga).and_then(|definition| definition.nested.get(&key.step));
        let definition = Arc::clone(of.expect("the step is a saga"));
        self.definitions.entry(child).or_insert(definition);
        let was_there = self.nested_sagas.contains(child);
        match self.start(child, Some(Parent { step: key, epoch })) {
            Ok(()) if was_there => {}
            Ok(()) => {
                self.check_refused(child)?;
                self.tally.nested += 1;
                self.states.parents.insert(child, key);
                self.states.children.entry((key.saga, key.step)).or_default().insert(child);
                self.check_step(request)?;
                if !self.is_calm() && happens(&mut self.random, 100) {
                    let later = self.now + Duration::from_millis(below(&mut self.random, 600));
                    self.schedule(later, SimEvent::Order { saga: child, order: Order::Cancel });
                }
            }
            Err(StartError::Late) => {
                self.answer(request, AttemptOutcome::Unknown);
                return Ok(());
            }
            Err(StartError::Held { .. } | StartError::Circle) => {
                self.tally.denied += u64::from(self.states.denied.insert(child));
                self.answer(request, AttemptOutcome::Rejected(Bytes::from_static(b"held")));
                return Ok(());
            }
        }
        self.note_begun()?;
        self.check_once(child)?;
        self.await_end(request, child);
        Ok(())
    }

    fn on_undo(&mut self, request: StepRequest, child: SagaId) -> Result<(), Failure> {
        if !self.nested_sagas.contains(child) {
            // The nested saga has never begun, and cannot begin any more.
            self.answer(request, AttemptOutcome::Done(Bytes::new()));
            return Ok(());
        }
        if !self.nested_sagas.is_waiting(child) {
            self.schedule_soon(20, SimEvent::Revoke { request });
            return Ok(());
        }
        self.cancel_waiting(child)?;
        self.await_end(request, child);
        Ok(())
    }

    /// Cancels a saga that waits for its keys.
    fn cancel_waiting(&mut self, saga: SagaId) -> Result<(), Failure> {
        self.states.cancelled.insert(saga);
        self.on_end(saga, self.ledger.epoch())
    }

    /// Orders the current executor to undo a nested saga, since its parent undoes the step.
    pub(super) fn on_revoke(&mut self, request: StepRequest) -> Result<(), Failure> {
        let child = SagaId::of_step(request.key);
        self.order(child, Order::Revoke)?;
        self.await_end(request, child);
        Ok(())
    }

    /// Handles an order of a caller or an operator.
    pub(super) fn on_order(&mut self, saga: SagaId, order: Order) -> Result<(), Failure> {
        if self.nested_sagas.is_waiting(saga) {
            return self.cancel_waiting(saga);
        }
        self.order(saga, order)
    }

    /// Handles the report of an executor that a saga has ended.
    pub(super) fn on_end(&mut self, saga: SagaId, epoch: Epoch) -> Result<(), Failure> {
        let Ok(over) = self.nested_sagas.end(&mut self.ledger, saga, epoch) else { return Ok(()) };
        for gone in over.into_iter().map(|(saga, _)| saga).chain([saga]) {
            // A nested saga that was still waiting when its parent was abandoned never begins.
            if !self.states.begun.contains(&gone) {
                self.states.cancelled.insert(gone);
            }
            self.states.waiting.retain(|waiting| *waiting != gone);
            for request in self.states.requests.remove(&gone).unwrap_or_default() {
                self.await_end(request, gone);
            }
        }
        self.note_begun()
    }

    /// Answers a request for a step if its nested saga has ended. Otherwise the request waits for
    /// that end.
    fn await_end(&mut self, request: StepRequest, child: SagaId) {
        let is_over = self.nested_sagas.rests(child) || !self.nested_sagas.contains(child);
        let ended = if is_over { self.ended.get(&child) } else { None };
        let is_undone = matches!(ended, Some(Verdict::Compensated(_)))
            || (is_over && self.states.cancelled.contains(&child));
        match (request.key.op, ended) {
            (Op::Action, Some(Verdict::Completed)) => {
                self.answer(request, AttemptOutcome::Done(Bytes::from(child.0.to_string())));
            }
            (Op::Action, _) if is_undone => {
                self.answer(request, AttemptOutcome::Rejected(Bytes::from_static(b"undone")));
            }
            (Op::Undo, _) if is_undone => self.answer(request, AttemptOutcome::Done(Bytes::new())),
            (_, _) => self.states.requests.entry(child).or_default().push(request),
        }
    }

    fn answer(&mut self, request: StepRequest, outcome: AttemptOutcome) {
        let StepRequest { executor, key, attempt, .. } = request;
        if !self.fault_happens(Fault::Loss, 80) {
            let late = if self.fault_happens(Fault::Delay, 50) { 400 } else { 20 };
            self.schedule_soon(late, SimEvent::Reply { executor, key, attempt, outcome });
        }
    }
}
