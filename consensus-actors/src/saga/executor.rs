//! The state of an executor, from its claim of an epoch until it is replaced. It uses no actor and
//! reads no clock.
//!
//! # How it works
//!
//! One group replicates the logs of all sagas. Its state, the `SagaStore`, has the core's `Ledger`
//! and `NestedSagas`, the results of ended sagas, notes about stuck sagas, and operators' commands.
//!
//! Each node has a `Coordinator`. The one on the group's leader claims an epoch by a command, and
//! then reads all logs. The state machine refuses later writes of earlier executors, so correctness
//! does not depend on which node believes that it leads.
//!
//! A saga that needs keys which another saga holds waits in `NestedSagas`. It has no log until the
//! keys are free, so no executor knows it.
//!
//! A saga can be a step of another saga, its parent. After such a nested saga has ended, it is kept
//! with its log until its parent has ended, because it may have to be undone. Its id is derived
//! from the key of the step, and its first record names the step. It is not started if the log says
//! that the step is done, given up, skipped or undone, or that this attempt was refused. Its keys
//! are held for the root saga, until the root and all sagas below it have ended.
//!
//! After the claim, an `ExecutorState` holds the planners of all sagas. Its inputs are finished
//! writes, outcomes of steps and the time. Its outputs are records to write and requests to send.
//! One write is in flight at a time. The records of all sagas that accumulate meanwhile form the
//! next one. All timers are in one set. Anything unexpected (a stale epoch, a record out of place,
//! another leader) replaces the executor and drops the futures of its steps. The next one starts
//! from the logs.
//!
//! Next to each coordinator, a `DefinitionCheck` reads from the node's own replica which
//! definitions are needed, and logs those that its node lacks. If it lacks none and the leader
//! does, it takes the lead.
//!
//! Any node may start a saga or send an operator's command. When the group has applied something,
//! the coordinator of each node sends one query to its own replica, for everything that the callers
//! on this node and the executor wait for. If nothing is waited for, it sends no query.
//!
//! The operator's view of a saga (`tree.rs`) shows its log and the requests that its planner has in
//! flight. Those are only in the memory of the node that carries out the sagas, and nothing is
//! written for this view. The log counts attempts only together with an outcome. The store keeps
//! the logs of the sagas that ended last (`ended_logs.rs`); no executor reads them.
//!
//! Each request carries the id of its coordinator, the epoch, the place of the saga in the order in
//! which all sagas began, and the oldest place: all sagas before it have ended, durably. The id is
//! derived from a number that was drawn by the first node that carried out the sagas. A participant
//! refuses requests with an earlier epoch or with a place before the oldest, and forgets the sagas
//! before the oldest.
//!
//! What a participant remembers of a step is a row of the core's `Barrier`, in one of three places:
//! * A `Guard` keeps the whole barrier in a replicated state.
//! * `postgres/barrier/` keeps rows in the database that the step changes. It loads the row of a
//!   request into a barrier, which decides, and writes the new row in the transaction of the
//!   effect. Two requests for one step wait for each other by the row's lock. A later epoch waits
//!   for the transactions of the earlier one, because they hold the row of their coordinator with a
//!   shared lock.
//! * `Once` (`saga/http/once.rs`) keeps a barrier in a group, together with the runner of each
//!   request (`requests.rs`), and runs handlers (`http/once_service.rs`).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use consensus_core::{
    Time,
    saga::{
        Age, AttemptOutcome, Call, CoordinatorId, Effect, Entry, Epoch, Event, Op, Order, Place,
        Record, Request, Saga, SagaId, Seq, UnderWay,
    },
};

use super::{
    cx::{Common, SagaCx},
    definition::{Definitions, Registered},
    early_write::written_upto,
    listed::text,
    notes::{ending_of, restored_note, stuck_note},
    step_limits::StepLimits,
    store::{Claimed, Ending, Fact, News, Note, OperatorCommand, ReadPosition},
    unknown::Reasons,
};

/// The maximum size of the facts in one write. A command has room for more than twice as much.
const WRITE_BYTES: usize = 384 << 10;

/// A request for a step or a compensation.
#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) registered: Registered,
    pub(super) input: Bytes,
    pub(super) cx: SagaCx,
    pub(super) call: Call,
}

/// A saga that the executor carries out.
struct Held {
    saga: Saga,
    registered: Registered,
    place: Place,
    due: Option<Time>,
    note: Option<Note>,
    unknown: Reasons,
    /// The parent, if this saga is a step of another.
    parent: Option<SagaId>,
    /// Whether it has ended, and is kept because its parent may still be undone.
    is_kept_for_parent: bool,
    /// The log of a saga from before a restore, until an operator gives an order.
    restored_log: Option<Vec<Entry>>,
}

/// The data that an executor starts with: its claim, and all logs with their places, as they were
/// at the time of the claim or later.
pub(super) struct Claim {
    pub(super) claimed: Claimed,
    pub(super) logs: BTreeMap<SagaId, (Place, Vec<Entry>)>,
}

pub(super) struct ExecutorState {
    coordinator: CoordinatorId,
    pub(super) epoch: Epoch,
    restored: Epoch,
    definitions: Arc<Definitions>,
    common: Arc<Common>,
    held: BTreeMap<SagaId, Held>,
    /// Sagas that cannot be continued on this node.
    parked: BTreeMap<SagaId, Place>,
    /// The places of all sagas that have not ended, or whose end is not written yet.
    open: BTreeSet<Place>,
    /// Ended sagas, and whether that is written. Earlier queries may still report them as new.
    ended: BTreeMap<SagaId, bool>,
    /// For each saga whose end is to be written, the sagas that are dropped with that write.
    dropped: BTreeMap<SagaId, Vec<(SagaId, Place)>>,
    /// The sagas that are steps of a saga.
    children: BTreeMap<SagaId, BTreeSet<SagaId>>,
    timers: BTreeSet<(Time, SagaId)>,
    /// The facts of the next writes, in order.
    queued: VecDeque<Fact>,
    /// The facts of the write in flight.
    writing: Vec<Fact>,
    attempts: Vec<Attempt>,
    limits: StepLimits,
    position: ReadPosition,
}

impl ExecutorState {
    /// Starts an executor from its claim.
    pub(super) fn new(
        Claim { claimed: Claimed { coordinator, epoch, begun, restored }, logs }: Claim,
        (definitions, common): (Arc<Definitions>, Arc<Common>),
        now: Time,
    ) -> Self {
        let mut executor = Self {
            coordinator,
            epoch,
            restored,
            definitions,
            common,
            held: BTreeMap::new(),
            parked: BTreeMap::new(),
            open: BTreeSet::new(),
            ended: BTreeMap::new(),
            dropped: BTreeMap::new(),
            children: BTreeMap::new(),
            timers: BTreeSet::new(),
            queued: VecDeque::new(),
            writing: Vec::new(),
            attempts: Vec::new(),
            limits: StepLimits::default(),
            position: ReadPosition { begun, wish: 0 },
        };
        // All sagas are loaded before any end is handled. A nested saga that has ended is kept for
        // its parent, which may come later in this list.
        let taken: Vec<_> =
            logs.iter().map(|(id, log)| (*id, executor.resume(*id, log.0, &log.1, now))).collect();
        for (id, out) in taken {
            executor.handle_effects(id, out);
        }
        executor
    }

    /// Continues a saga from the end of its log, and returns the effects to carry out. A saga that
    /// cannot be continued is reported as stuck, and does not affect the others.
    fn resume(&mut self, id: SagaId, place: Place, log: &[Entry], now: Time) -> Vec<Effect> {
        let held = self.held.contains_key(&id);
        let parked = self.parked.contains_key(&id);
        if held || parked || self.ended.contains_key(&id) {
            return Vec::new();
        }
        self.open.insert(place);
        let (saga, registered, out) = match self.resume_planner(id, log, now) {
            Ok(resumed) => resumed,
            Err(note) => {
                let saga = format!("{:032x}", id.0);
                let cause = &note.cause;
                // A missing definition is reported once, by `DefinitionCheck`, and not for each of
                // its sagas.
                if note.is_unknown {
                    tracing::debug!(saga, "a saga cannot continue: {cause}")
                } else {
                    tracing::error!(saga, "a saga cannot continue: {cause}")
                }
                self.parked.insert(id, place);
                self.queued.push_back(Fact::Stuck(id, Some(note)));
                return Vec::new();
            }
        };
        let parent = parent(log);
        if let Some(parent) = parent {
            self.children.entry(parent).or_default().insert(id);
        }
        // An empty note differs from every result of `stuck_note`, so the note of an earlier
        // executor is always removed or replaced.
        let note = Some(Note::default());
        let due = None;
        let unknown = Reasons::new();
        let is_kept_for_parent = false;
        let restored_log = self.is_restored(log).then(|| log.to_vec());
        let held = Held {
            restored_log,
            saga,
            registered,
            place,
            due,
            note,
            unknown,
            parent,
            is_kept_for_parent,
        };
        self.held.insert(id, held);
        out
    }

    fn is_restored(&self, log: &[Entry]) -> bool {
        log.last().is_some_and(|last| last.epoch < self.restored)
    }

    fn resume_planner(
        &self,
        id: SagaId,
        log: &[Entry],
        now: Time,
    ) -> Result<(Saga, Registered, Vec<Effect>), Note> {
        let saga_note = |cause| Note { cause, ..Note::default() };
        let Some(Record::Begun { digest, input, .. }) = log.first().map(|first| &first.record)
        else {
            return Err(saga_note("the first record of its log is missing".to_owned()));
        };
        let registered = self.definitions.find(*digest).ok_or_else(|| {
            let cause = format!(
                "its definition, with digest {digest:032x}, is not registered on the executor; \
                 register the type and version that it was started with on all nodes"
            );
            Note { is_unknown: true, ..saga_note(cause) }
        })?;
        (registered.check_input)(input).map_err(|error| saga_note(error.message().to_owned()))?;
        let graph = Arc::clone(&registered.graph);
        let mut out = Vec::new();
        let saga = if self.is_restored(log) {
            Saga::load((id, graph), self.epoch, log, now)
        } else {
            Saga::resume((id, graph), self.epoch, log, now, &mut out)
        };
        let saga = saga.map_err(|error| saga_note(error.to_string()))?;
        Ok((saga, registered.clone(), out))
    }

    /// Returns how far the executor knows the store, so that a query returns only later news.
    pub(super) fn read_position(&mut self) -> ReadPosition {
        self.ended.retain(|_, is_written| !*is_written);
        self.position
    }

    /// Handles new sagas and new commands of operators.
    pub(super) fn handle_news(&mut self, news: &News, now: Time) {
        for (place, saga, first) in &news.begun {
            self.position.begun = self.position.begun.max(*place);
            let out = self.resume(*saga, *place, std::slice::from_ref(first), now);
            let early = news.written_early.as_ref().filter(|(id, _)| id == saga);
            let upto = early.and_then(|(_, written)| written_upto(&out, written));
            if let Some((upto, held)) = upto.zip(self.held.get_mut(saga)) {
                // No earlier executor can have left a note.
                held.note = None;
                self.step(*saga, now, Event::Appended(upto));
            } else {
                self.handle_effects(*saga, out);
            }
        }
        for (number, wish) in &news.wishes {
            self.position.wish = self.position.wish.max(*number);
            let refusal = self.apply_command(wish, now).err();
            self.queued.push_back(Fact::Granted(*number, refusal));
        }
    }

    fn apply_command(&mut self, wish: &OperatorCommand, now: Time) -> Result<(), String> {
        let OperatorCommand { saga, order, reason } = wish;
        if self.parked.contains_key(saga) {
            if *order != Order::Abandon {
                return Err("the executor cannot continue it; abandon it".to_owned());
            }
            self.end(*saga, Ending::Abandoned);
            return Ok(());
        }
        let Some(held) = self.held.get_mut(saga) else {
            return Err("the saga has ended already".to_owned());
        };
        let mut out = Vec::new();
        let ordered = held.saga.order(now, order.clone(), reason, &mut out);
        match (ordered, &held.restored_log) {
            // No step has failed, so there is only the restore to get over.
            (Err(_), Some(log)) if matches!(order, Order::Retry(None) | Order::Repeat(None)) => {
                let of = (*saga, Arc::clone(&held.registered.graph));
                held.saga = Saga::resume(of, self.epoch, log, now, &mut out)
                    .map_err(|error| error.to_string())?;
            }
            (ordered, _) => ordered.map_err(|error| error.to_string())?,
        }
        held.restored_log = None;
        held.is_kept_for_parent = false;
        self.handle_effects(*saga, out);
        Ok(())
    }

    /// Stores why the outcome of an attempt is unknown. If the outcome is known, removes the
    /// reason.
    pub(super) fn note_reason(&mut self, call: &Call, reason: Option<String>) {
        let Some(held) = self.held.get_mut(&call.key.saga) else { return };
        match reason {
            Some(reason) => {
                held.unknown.insert(call.key.step, reason);
            }
            // The ending of the saga reports why the step that was undone has failed.
            None if call.key.op == Op::Undo => {}
            None => {
                held.unknown.remove(&call.key.step);
            }
        }
    }

    pub(super) fn handle_reply(&mut self, call: &Call, outcome: AttemptOutcome, now: Time) {
        let key = call.key;
        let attempt = call.attempt;
        // The sagas that wait go before the next attempt of this one.
        if let Some(limited) = self.limits.finish(call) {
            while let Some(next) = self.limits.next_in_turn(limited) {
                let Some(held) = self.held.get_mut(&next) else { continue };
                held.saga.release(key.step, key.op);
                self.step(next, now, Event::Tick);
            }
        }
        self.step(key.saga, now, Event::Replied { key, attempt, outcome });
    }

    /// Handles the timers that are due.
    pub(super) fn tick(&mut self, now: Time) {
        let due = self.timers.iter().take_while(|(due, _)| *due <= now);
        for saga in due.map(|(_, saga)| *saga).collect::<Vec<_>>() {
            self.step(saga, now, Event::Tick);
        }
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// Returns the facts of the next write, unless a write is in flight.
    pub(super) fn next_write(&mut self) -> Option<Vec<Fact>> {
        if !self.writing.is_empty() {
            return None;
        }
        let mut bytes = 0;
        while let Some(fact) = self.queued.front() {
            bytes += fact.approx_size();
            if bytes > WRITE_BYTES && !self.writing.is_empty() {
                break;
            }
            self.writing.extend(self.queued.pop_front());
        }
        self.common.idle_epoch.set(self.writing.is_empty().then_some(self.epoch));
        self.unconfirmed_write()
    }

    /// Returns the facts of the write in flight, to write them again. It is harmless if they were
    /// written already.
    pub(super) fn unconfirmed_write(&self) -> Option<Vec<Fact>> {
        (!self.writing.is_empty()).then(|| self.writing.clone())
    }

    /// Handles the end of the write in flight: its facts are durable.
    pub(super) fn handle_written(&mut self, now: Time) {
        let mut durable: BTreeMap<SagaId, Seq> = BTreeMap::new();
        for fact in mem::take(&mut self.writing) {
            match fact {
                Fact::Entry(saga, entry) => {
                    durable.insert(saga, entry.seq);
                }
                Fact::Ended(saga, _) => {
                    let with_it = self.dropped.remove(&saga).unwrap_or_default();
                    for (gone, place) in with_it {
                        self.ended.insert(gone, true);
                        self.open.remove(&place);
                    }
                }
                Fact::Stuck(..) | Fact::Granted(..) => {}
            }
        }
        for (saga, upto) in durable {
            self.step(saga, now, Event::Appended(upto));
        }
    }

    /// Returns the requests of a saga that are sent or scheduled, and why outcomes are unknown.
    pub(super) fn under_way(&self, id: SagaId) -> (Vec<UnderWay>, Reasons) {
        let held = self.held.get(&id);
        held.map(|held| (held.saga.under_way().collect(), held.unknown.clone())).unwrap_or_default()
    }

    /// Returns a step that is being repeated, and why its last attempt has failed.
    pub(super) fn last_error(&self, id: SagaId) -> Option<String> {
        let held = self.held.get(&id)?;
        held.saga.under_way().find_map(|UnderWay { step, attempts, .. }| {
            let unknown = held.unknown.get(&step).cloned();
            let rejected = held.saga.state().step(step).cause.as_ref().map(text);
            let unanswered = (attempts > 1).then(|| "no result in time".to_owned());
            let reason = unknown.or(rejected).or(unanswered)?;
            let name = &held.saga.graph().step(step)?.name;
            // The errors of a whole list of sagas must fit into one message.
            Some(format!("{name}: {reason:.200}"))
        })
    }

    /// Returns the highest number of attempts at a request that has not succeeded yet.
    pub(super) fn attempts_max(&self) -> u32 {
        let requests = self.held.values().flat_map(|held| held.saga.under_way());
        requests.map(|request| request.attempts).max().unwrap_or_default()
    }

    /// Returns the requests that are to be sent.
    pub(super) fn take_attempts(&mut self) -> Vec<Attempt> {
        mem::take(&mut self.attempts)
    }

    fn step(&mut self, id: SagaId, now: Time, event: Event) {
        let Some(held) = self.held.get_mut(&id) else { return };
        let mut out = Vec::new();
        held.saga.step(now, event, &mut out);
        self.handle_effects(id, out);
    }

    fn handle_effects(&mut self, id: SagaId, out: Vec<Effect>) {
        let Some(held) = self.held.get_mut(&id) else { return };
        for effect in out {
            match effect {
                Effect::Append(entry) => self.queued.push_back(Fact::Entry(id, entry)),
                Effect::Call(call) if !self.limits.try_start(&held.registered, &call) => {
                    held.saga.postpone(call.key.step);
                }
                Effect::Call(call) => {
                    let oldest = self.open.first().copied().unwrap_or_default();
                    let age = Age { place: held.place, oldest };
                    let of = (&held.saga, &held.registered);
                    let whose = (self.coordinator, age);
                    self.attempts.push(Attempt::new(of, call, whose, Arc::clone(&self.common)));
                }
                // The end is read from the state of the saga below, and written with the record
                // that causes it.
                Effect::Ended(_) => {}
            }
        }
        if let Some(due) = held.due.take() {
            self.timers.remove(&(due, id));
        }
        if held.is_kept_for_parent {
            return;
        }
        if let Some(verdict) = held.saga.state().verdict(held.saga.graph()) {
            let ending = ending_of(&held.saga, &verdict, &held.unknown);
            return self.end(id, ending);
        }
        let waits = held.restored_log.is_some();
        held.due = if waits { None } else { held.saga.due() };
        self.timers.extend(held.due.map(|due| (due, id)));
        let note = waits.then(restored_note).or_else(|| stuck_note(&held.saga, &held.unknown));
        if note != held.note {
            held.note.clone_from(&note);
            self.queued.push_back(Fact::Stuck(id, note));
        }
    }

    /// Writes how a saga ended, and drops it together with its nested sagas that have ended. A saga
    /// whose parent may still be undone is kept.
    fn end(&mut self, id: SagaId, ending: Ending) {
        self.queued.push_back(Fact::Ended(id, ending));
        let parent = self.held.get(&id).and_then(|held| held.parent);
        let is_kept = parent.is_some_and(|parent| {
            self.held.contains_key(&parent) || self.parked.contains_key(&parent)
        });
        if is_kept && let Some(held) = self.held.get_mut(&id) {
            held.is_kept_for_parent = true;
            return;
        }
        let mut gone = Vec::new();
        let mut next = vec![id];
        while let Some(id) = next.pop() {
            let held = self.held.remove(&id).map(|held| held.place);
            gone.extend(held.or_else(|| self.parked.remove(&id)).map(|place| (id, place)));
            self.ended.insert(id, false);
            let children = self.children.remove(&id).unwrap_or_default();
            let is_kept =
                |saga: &SagaId| self.held.get(saga).is_some_and(|held| held.is_kept_for_parent);
            next.extend(children.into_iter().filter(is_kept));
        }
        self.dropped.insert(id, gone);
    }
}

/// Returns the parent of the saga that this log belongs to.
fn parent(log: &[Entry]) -> Option<SagaId> {
    let Record::Begun { parent, .. } = &log.first()?.record else { return None };
    Some((*parent)?.saga)
}

impl Attempt {
    /// Makes the request for a call of the planner, with the known outputs of earlier steps.
    pub(super) fn new(
        (saga, registered): (&Saga, &Registered),
        call: Call,
        (coordinator, age): (CoordinatorId, Age),
        common: Arc<Common>,
    ) -> Self {
        let state = saga.state();
        let before = registered.before(call.key.step);
        let outputs = before.filter_map(|step| Some((step, state.step(step).output.clone()?)));
        let Call { key, epoch, attempt, .. } = call;
        let request = Request { key, coordinator, epoch, age };
        let cx = SagaCx { request, attempt, outputs: outputs.collect(), common };
        Self { registered: registered.clone(), input: state.input.clone(), cx, call }
    }
}
