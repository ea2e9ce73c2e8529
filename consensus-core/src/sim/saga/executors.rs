//! The executors of sagas. One follows the other, or several run at once and do not know of each
//! other.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    graphs::below,
    nested::StepRequest,
    world::{COORDINATOR, Executor, SimEvent, TICK, World},
};
use crate::{
    protocols::{
        saga::{
            Age, AppendError, Call, Effect, Entry, Epoch, Event, Order, Place, Record, Request,
            Saga, SagaId, Seq, StepId,
        },
        sim_hooks::fault::Fault,
    },
    sim::common::{
        failure::{Failure, Flaw},
        trace::What,
    },
};

impl<const LAZY: bool> World<LAZY> {
    pub(super) fn start_executor(&mut self) {
        self.executors.push(Executor::default());
        let executor = self.executors.len() - 1;
        self.schedule_soon(50, SimEvent::Claim { executor });
    }

    /// Starts another executor. The current one is killed, or continues and does not know that it
    /// was replaced.
    pub(super) fn replace_executor(&mut self, killed: bool) {
        if killed && let Some(executor) = self.executors.last_mut() {
            *executor = Executor::default();
        }
        self.start_executor();
    }

    /// Claims an epoch for an executor, which then resumes all sagas of the ledger.
    pub(super) fn on_claim(&mut self, executor: usize) -> Result<(), Failure> {
        if executor + 1 < self.executors.len() {
            return Ok(());
        }
        let epoch = self.ledger.claim();
        if let Some(process) = self.executors.get_mut(executor) {
            process.epoch = Some(epoch);
        }
        let found = self.ledger.behind(Place::default()).collect();
        self.resume_sagas(executor, epoch, found)?;
        self.schedule(self.now + TICK, SimEvent::Tick { executor });
        Ok(())
    }

    /// Lets an executor resume the sagas that have begun since it last read the ledger.
    pub(super) fn on_new_sagas(&mut self, executor: usize) -> Result<(), Failure> {
        let Some(process) = self.executors.get(executor) else { return Ok(()) };
        let Some(epoch) = process.epoch else { return Ok(()) };
        let found = self.ledger.behind(process.last_loaded).collect();
        self.resume_sagas(executor, epoch, found)
    }

    /// Resumes sagas from the ends of their logs. Their effects are carried out after all of them
    /// are loaded: a nested saga that has ended is kept if its parent is loaded, and the parent may
    /// come later in the list.
    fn resume_sagas(
        &mut self,
        executor: usize,
        epoch: Epoch,
        found: Vec<(Place, SagaId)>,
    ) -> Result<(), Failure> {
        let mut effects = Vec::new();
        for (place, id) in found {
            let mut out = Vec::new();
            let definition = self.definitions.get(&id).expect("each saga has a definition");
            let graph = Arc::clone(&definition.graph);
            let log = self.ledger.log(id);
            let opened =
                Saga::open((id, graph), (epoch, self.bugs), log, Bytes::new(), self.now, &mut out);
            let saga = match opened {
                Ok(saga) => saga,
                Err(error) => {
                    let what = format!("saga {} cannot be resumed: {error}", id.0);
                    return self.fail(Flaw::Durability, what);
                }
            };
            if let Some(process) = self.executors.get_mut(executor) {
                process.last_loaded = process.last_loaded.max(place);
                process.sagas.insert(id, saga);
                process.places.insert(id, place);
                effects.push((id, out));
            }
        }
        effects.into_iter().try_for_each(|(id, out)| self.carry_out_effects(executor, id, out))
    }

    pub(super) fn on_tick(&mut self, executor: usize) -> Result<(), Failure> {
        let Some(process) = self.executors.get(executor).filter(|process| process.epoch.is_some())
        else {
            return Ok(());
        };
        let now = self.now;
        let due = process.sagas.iter().filter(|(_, saga)| saga.due().is_some_and(|due| due <= now));
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.step(executor, id, Event::Tick)?;
        }
        self.schedule(self.now + TICK, SimEvent::Tick { executor });
        Ok(())
    }

    /// Passes an order of an operator or a caller to the current executor.
    pub(super) fn order(&mut self, id: SagaId, order: Order) -> Result<(), Failure> {
        let last = self.executors.len() - 1;
        let now = self.now;
        let mut out = Vec::new();
        let saga = self.executors.get_mut(last).and_then(|process| process.sagas.get_mut(&id));
        if saga.is_some_and(|saga| saga.order(now, order, "for a test", &mut out).is_ok()) {
            if let Some(process) = self.executors.last_mut() {
                process.ended_nested.remove(&id);
            }
            self.carry_out_effects(last, id, out)?;
        }
        Ok(())
    }

    /// Orders a retry of every saga that is stuck. Repeats this regularly.
    pub(super) fn on_retry_stuck(&mut self) -> Result<(), Failure> {
        let open: Vec<SagaId> = self.ledger.sagas().map(|(id, _)| id).collect();
        for id in open {
            let last = self.executors.last().and_then(|process| process.sagas.get(&id));
            let needs_help = |saga: &Saga| {
                !saga.state().stuck(saga.graph()).is_empty() || saga.state().is_quarantined()
            };
            if last.is_some_and(needs_help) {
                self.helped.insert(id);
                self.order(id, Order::Repeat(None))?;
            }
        }
        self.schedule(self.now + Duration::from_secs(3), SimEvent::RetryStuck);
        Ok(())
    }

    pub(super) fn on_append(
        &mut self,
        executor: usize,
        saga: SagaId,
        entry: Entry,
    ) -> Result<(), Failure> {
        let seq = entry.seq;
        let before = self.ledger.log(saga).len();
        let revokes = matches!(entry.record, Record::Ordered { order: Order::Revoke, .. });
        let result = self.nested_sagas.append(&mut self.ledger, saga, entry).map(|()| seq);
        if revokes && self.ledger.log(saga).len() > before {
            self.ended.remove(&saga);
        }
        self.schedule_soon(5, SimEvent::Appended { executor, saga, result });
        self.note_begun()
    }

    pub(super) fn on_appended(
        &mut self,
        executor: usize,
        saga: SagaId,
        result: Result<Seq, AppendError>,
    ) -> Result<(), Failure> {
        match result {
            Ok(seq) => self.step(executor, saga, Event::Appended(seq)),
            Err(AppendError::Stale(_)) => {
                if let Some(executor) = self.executors.get_mut(executor) {
                    *executor = Executor::default();
                }
                Ok(())
            }
            Err(error @ AppendError::OutOfPlace(_)) => {
                let is_out = self
                    .executors
                    .get(executor)
                    .is_none_or(|process| !process.sagas.contains_key(&saga));
                if is_out {
                    Ok(())
                } else {
                    self.fail(Flaw::Invariant, format!("saga {}: {error}", saga.0))
                }
            }
        }
    }

    pub(super) fn step(
        &mut self,
        executor: usize,
        id: SagaId,
        event: Event,
    ) -> Result<(), Failure> {
        let now = self.now;
        let mut out = Vec::new();
        let saga = self.executors.get_mut(executor).and_then(|process| process.sagas.get_mut(&id));
        if let Some(saga) = saga {
            saga.step(now, event, &mut out);
        }
        self.carry_out_effects(executor, id, out)
    }

    /// Carries out the effects of a saga's step.
    pub(super) fn carry_out_effects(
        &mut self,
        executor: usize,
        saga: SagaId,
        out: Vec<Effect>,
    ) -> Result<(), Failure> {
        for effect in out {
            match effect {
                Effect::Append(entry) => {
                    let delay = Duration::from_micros(100 + below(&mut self.random, 8_000));
                    let Some(process) = self.executors.get_mut(executor) else { continue };
                    process.appends = process.appends.max(self.now + delay);
                    let at = process.appends;
                    // An executor that receives no answer to an append sends it again.
                    if self.fault_happens(Fault::Duplication, 30) {
                        let entry = entry.clone();
                        self.schedule(at, SimEvent::Append { executor, saga, entry });
                    }
                    self.schedule(at, SimEvent::Append { executor, saga, entry });
                }
                Effect::Call(call) => {
                    self.check_direction(executor, call.key)?;
                    self.send(executor, &call);
                }
                Effect::Ended(verdict) => {
                    self.on_ended(saga, verdict)?;
                    self.remove_ended(executor, saga);
                }
            }
        }
        Ok(())
    }

    /// Schedules the record that a saga has ended, and removes the saga and its nested sagas from
    /// the executor. A nested saga stays as long as its parent does, since the parent may still
    /// undo it.
    fn remove_ended(&mut self, executor: usize, saga: SagaId) {
        let Some(process) = self.executors.get_mut(executor) else { return };
        let Some(epoch) = process.epoch else { return };
        let at = process.appends.max(self.now);
        let parent = self.states.parents.get(&saga);
        if parent.is_some_and(|step| process.sagas.contains_key(&step.saga)) {
            process.ended_nested.insert(saga);
        } else {
            let mut next = vec![saga];
            while let Some(gone) = next.pop() {
                process.sagas.remove(&gone);
                process.ended_nested.remove(&gone);
                let steps = (gone, StepId(0))..=(gone, StepId(u16::MAX));
                let children = self.states.children.range(steps).flat_map(|(_, children)| children);
                next.extend(children.filter(|child| process.ended_nested.contains(child)));
            }
        }
        self.schedule(at, SimEvent::Ended { saga, epoch });
    }

    /// Returns the place of a saga among all sagas of the coordinator, and the place of the oldest
    /// one that has not ended.
    fn age(&self, executor: usize, saga: SagaId) -> Age {
        let place = self.executors.get(executor).and_then(|process| process.places.get(&saga));
        let oldest = self.ledger.behind(Place::default()).next();
        let oldest = oldest.map(|(place, _)| place).unwrap_or_default();
        Age { place: place.copied().unwrap_or_default(), oldest }
    }

    /// Sends a request. It may be lost, late or duplicated.
    fn send(&mut self, executor: usize, call: &Call) {
        let Call { key, epoch, attempt, .. } = *call;
        let definition = self.definitions.get(&key.saga);
        let is_saga =
            definition.is_some_and(|definition| definition.nested.contains_key(&key.step));
        let age = self.age(executor, key.saga);
        let copies = 1 + u64::from(self.fault_happens(Fault::Duplication, 60));
        for _ in 0..copies {
            let late = if self.fault_happens(Fault::Delay, 50) { 400 } else { 20 };
            if self.fault_happens(Fault::Loss, 80) {
                continue;
            }
            let event = if is_saga {
                SimEvent::Step { request: StepRequest { executor, key, epoch, attempt } }
            } else {
                let request = Request { key, coordinator: COORDINATOR, epoch, age };
                SimEvent::Request { executor, request, attempt }
            };
            self.schedule_soon(late, event);
        }
        let numbers = [2, key.saga.0 as u64, u64::from(key.step.0) << 32 | u64::from(attempt)];
        self.note(numbers, || What::Apply { index: u64::from(attempt), text: key.to_string() });
    }
}
