//! A simulated group that decides one value: its nodes, its callers, and what each event does.
//!
//! Runs of decisions, one after the other: running a plan, and shrinking a run that fails.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use bytes::Bytes;

use super::{
    host::MultiRoleHost,
    script::{self, DecisionScript},
};
use crate::{
    base::{
        codec::{Decode, Encode},
        sorted::SortedMap,
        time::Time,
    },
    contract::{
        membership::voters::{Members, NodeId},
        process::{Address, Effects, GroupId, Input, RoleId, Token},
    },
    protocols::sim_hooks::{
        decision::{Deciding, DecisionConfig, DecisionJudge},
        fault::Fault,
    },
    sim::{
        Failure, Flaw,
        common::{
            engine::{Engine, Transit},
            group::{self, Group},
            machine::{Machine, ProcessState},
            operations::Ended,
            plan::Plan,
            report::Report,
            served::Reads,
            shrinking::{Shrinking, Shrunk},
            trace::{What, nanoseconds},
        },
    },
};

/// An event of a simulated decision.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A node's timer fires. The number is the run of the node's process, here and below.
    Tick(NodeId, u64),
    /// A message arrives. `generation` is set for messages between two roles of one node: they are
    /// lost when its process ends.
    Message {
        from: NodeId,
        to: Address,
        generation: Option<u64>,
        number: u64,
        bytes: Bytes,
    },
    /// A disk has written and synced the records of a role.
    Commit(NodeId, RoleId, u64),
    /// A role learns that its records are durable.
    Persisted(NodeId, RoleId, u64, Token),
    /// A caller calls, or its time is over.
    Call(usize),
    Deadline(usize),
    /// A fault begins, or ends.
    FaultBegins(usize),
    FaultEnds(usize),
    /// A process starts again.
    Restart(NodeId, u64),
    /// A paused process continues.
    Resume(NodeId, u64),
    /// All faults are repaired.
    Mend,
}

impl group::Event for Event {
    fn resume(node: NodeId, generation: u64) -> Self {
        Self::Resume(node, generation)
    }

    fn receiver(&self) -> Option<NodeId> {
        match self {
            Self::Tick(node, _)
            | Self::Commit(node, ..)
            | Self::Persisted(node, ..)
            | Self::Message { to: Address { node, .. }, .. } => Some(*node),
            Self::Call(_)
            | Self::Deadline(_)
            | Self::FaultBegins(_)
            | Self::FaultEnds(_)
            | Self::Restart(..)
            | Self::Resume(..)
            | Self::Mend => None,
        }
    }
}

/// A group that decides one value, its environment and its callers.
#[derive(Debug)]
pub(crate) struct DecisionWorld<'a, P: Deciding> {
    pub(crate) plan: &'a Plan,
    pub(crate) script: DecisionScript,
    pub(crate) engine: &'a mut Engine<Event>,
    pub(crate) hosts: SortedMap<NodeId, MultiRoleHost<P>>,
    pub(crate) judge: P::Judge,
    pub(crate) members: Members,
    /// How many operations the run had before this decision.
    pub(crate) first: usize,
}

/// How long nodes may take to answer after all faults are repaired. The time of this many attempts
/// is added.
const SERVICE_WITHIN: Duration = Duration::from_secs(20);
const ATTEMPTS_MAX: u32 = 500;

/// The most events of a decision. No decision that makes progress has as many.
const EVENTS_MAX: u64 = 2_000_000;

impl<'a, P: Deciding> DecisionWorld<'a, P> {
    /// Starts the nodes with empty disks.
    pub(crate) fn new(
        plan: &'a Plan,
        script: DecisionScript,
        engine: &'a mut Engine<Event>,
    ) -> Result<Self, Failure> {
        let ids: Vec<NodeId> = (1..=plan.nodes()).filter_map(NodeId::new).collect();
        let drift = |node: &NodeId| script.environment.drift.get(node.number() as usize - 1);
        let node = |id: &NodeId| {
            let drift = drift(id).copied().unwrap_or_default();
            (*id, MultiRoleHost::new(script.seed, id.number(), P::SEATS, drift))
        };
        let hosts = ids.iter().map(node).collect();
        let began = engine.now;
        engine.begin_group(script.seed, &ids);
        for _ in script.environment.drift.iter().filter(|drift| **drift != 0) {
            engine.counts.count(Fault::Drift);
        }
        let mut decision = Self {
            plan,
            hosts,
            judge: P::Judge::default(),
            members: Members::new(ids.iter().copied()).expect("a plan has nodes"),
            first: engine.operations.all().len(),
            script,
            engine,
        };
        for node in ids {
            decision.start(node)?;
        }
        for (number, fault_event) in decision.script.fault_events.iter().enumerate() {
            let at = began + fault_event.at.since(Time::ZERO);
            decision.engine.schedule(at, Event::FaultBegins(number));
        }
        for (number, planned_call) in decision.script.planned_calls.iter().enumerate() {
            decision.engine.schedule(began + planned_call.at, Event::Call(number));
        }
        let end = began + decision.script.lasts;
        decision.engine.schedule(end, Event::Mend);
        Ok(decision)
    }

    pub(crate) fn host(&mut self, node: NodeId) -> &mut MultiRoleHost<P> {
        self.hosts.get_mut(&node).expect("every node of the group has a host")
    }

    /// Runs until all faults are repaired, and every running node knows the value and has answered
    /// its callers.
    pub(crate) fn run(&mut self) -> Result<(), Failure> {
        let within = SERVICE_WITHIN + self.script.retry * ATTEMPTS_MAX;
        let end = self.engine.now + self.script.lasts + within;
        for _ in 0..EVENTS_MAX {
            if !self.advance()? {
                let what = "no event is left, and the run has not ended";
                return Err(self.engine.failure(Flaw::Liveness, what));
            }
            if self.engine.mended && self.is_complete() {
                return Ok(());
            }
            if self.engine.now > end {
                let what = format!(
                    "a node or a caller has no answer {within:?} after all faults were repaired"
                );
                return Err(self.liveness_failure(&what));
            }
        }
        Err(self.liveness_failure("the group makes no progress"))
    }

    fn is_complete(&self) -> bool {
        let mut live = self.hosts.values().filter(|host| host.machine.is_up());
        live.all(|host| host.applied.is_some() && host.open.is_empty())
    }

    // Processes.

    /// Starts a node's roles from their disks.
    pub(crate) fn start(&mut self, node: NodeId) -> Result<(), Failure> {
        let now = self.engine.now;
        let machine = &mut self.host(node).machine;
        machine.state = ProcessState::Up;
        machine.generation += 1;
        machine.clock.begin(now);
        let generation = machine.generation;
        let decision_config = self.decision_config(node, generation);
        for seat in P::SEATS.iter().copied() {
            let records = self.host(node).role(seat).records();
            let records = records.map_err(|error| {
                let what = format!("{node} cannot read a record on its disk: {error}");
                self.engine.failure(Flaw::Durability, what)
            })?;
            let clock = self.host(node).machine.clock.now(now);
            let role =
                P::recover(P::config(&decision_config, seat), clock, records).map_err(|error| {
                    self.engine.failure(Flaw::Durability, format!("{node} cannot start: {error}"))
                })?;
            let verdict = self.judge.recovered(&role);
            self.check_verdict(verdict)?;
            self.host(node).role(seat).process = Some(role);
        }
        self.engine.note(Some(node), [1, generation, 0], || What::Up {
            text: format!("run {generation} of its process"),
        });
        self.note_role(node);
        self.engine.schedule_in(Duration::ZERO, Event::Tick(node, generation));
        Ok(())
    }

    fn decision_config(&self, id: NodeId, generation: u64) -> DecisionConfig {
        DecisionConfig {
            id,
            group: GroupId::named("simulated"),
            members: self.members.clone(),
            quorums: self.script.quorums,
            retry: self.script.retry,
            pause_max: self.script.pause_max,
            seed: self.script.seed ^ id.number() << 32 ^ generation,
            #[cfg(feature = "mutants")]
            bug: self.plan.bug(),
        }
    }

    /// Records the phase and round of the role that serves callers, if they have changed.
    pub(crate) fn note_role(&mut self, node: NodeId) {
        let host = self.host(node);
        let standing = host.role(P::ASKED).process.as_ref().map(P::standing).unwrap_or_default();
        if std::mem::replace(&mut host.standing, standing) != standing {
            self.engine.terms.insert(standing.1);
            self.engine.note(Some(node), [2, standing.1, 0], || What::Role {
                role: standing.0.to_owned(),
                term: standing.1,
            });
        }
    }

    fn on_tick(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let period = self.script.retry / 3;
        self.engine.schedule_in(period, Event::Tick(node, generation));
        for seat in P::SEATS.iter().copied() {
            if self.host(node).machine.is_running(generation) {
                self.step(node, seat, Input::Tick)?;
            }
        }
        Ok(())
    }

    /// Passes an input to a role, and carries out the effects.
    pub(crate) fn step(
        &mut self,
        node: NodeId,
        seat: RoleId,
        input: Input<P>,
    ) -> Result<(), Failure> {
        self.judge.asked(node, &input);
        let now = self.engine.now;
        let host = self.host(node);
        let clock = host.machine.clock.now(now);
        let mut out = Effects::default();
        let process =
            host.role(seat).process.as_mut().expect("only a running process receives inputs");
        process.step(clock, input, &mut out);
        let role = self.hosts.get(&node).and_then(|host| host.roles.get(&seat));
        if let Some(process) = role.and_then(|role| role.process.as_ref()) {
            let verdict = self.judge.stepped(process, out.as_slice());
            self.check_verdict(verdict)?;
        }
        self.note_role(node);
        self.carry_out(node, seat, out)
    }

    // The network.

    /// Sends a message to another node, or to another role of the same node.
    pub(crate) fn send_message(
        &mut self,
        from: NodeId,
        to: Address,
        message: &P::Message,
    ) -> Result<(), Failure> {
        let verdict = self.judge.sent(from, message);
        self.check_verdict(verdict)?;
        let bytes = Bytes::from(message.encoded());
        let Transit { number, arrival, copy } =
            self.engine.send(from, to.node, &self.script.environment);
        let digest = twox_hash::XxHash3_64::oneshot(&bytes);
        let arrives = arrival.map(nanoseconds);
        self.engine.note(Some(from), [3, to.node.number(), digest], || What::Send {
            to: to.node.number(),
            message: number,
            text: P::describe_message(message),
            arrives,
        });
        let generation = (from == to.node).then(|| self.host(from).machine.generation);
        for at in arrival.into_iter().chain(copy) {
            self.engine.schedule(
                at,
                Event::Message { from, to, generation, number, bytes: bytes.clone() },
            );
        }
        Ok(())
    }

    fn on_message(
        &mut self,
        from: NodeId,
        to: Address,
        generation: Option<u64>,
        number: u64,
        bytes: Bytes,
    ) -> Result<(), Failure> {
        let sender_is_excluded = self.host(from).machine.is_excluded;
        let host = self.host(to.node);
        let is_of_other_run =
            generation.is_some_and(|generation| generation != host.machine.generation);
        if !host.machine.is_up() || sender_is_excluded || is_of_other_run {
            return Ok(());
        }
        self.engine.note(Some(to.node), [4, from.number(), number], || What::Receive {
            from: from.number(),
            message: number,
        });
        let message = P::Message::decode_all(bytes).map_err(|error| {
            let what = format!("{} cannot read a message of {from}: {error}", to.node);
            self.engine.failure(Flaw::Panic, what)
        })?;
        self.step(to.node, to.seat, Input::Receive { from, message })
    }

    // Callers.

    /// Notes how an operation of this decision ended.
    pub(crate) fn end(&mut self, node: NodeId, operation: usize, ended: Ended) {
        let number = operation as u64;
        let text = match &ended {
            Ended::Ok(value) => super::checker::describe_answer(value),
            Ended::NotApplied(why) | Ended::Unknown(why) => why.clone(),
            Ended::Applied(_) | Ended::Undone | Ended::Unanswered(_) => "nothing".to_owned(),
        };
        self.engine.note(Some(node), [12, number, 0], || What::Return { operation: number, text });
        let now = self.engine.now;
        self.engine.operations.end(operation, now, ended);
    }
}

impl<P: Deciding> Group for DecisionWorld<'_, P> {
    type Event = Event;

    fn engine(&mut self) -> &mut Engine<Event> {
        self.engine
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine<Event> {
        &mut self.host(node).machine
    }

    fn node_states(&self) -> Vec<String> {
        let told = self.hosts.iter().map(|(node, host)| {
            let (standing, clock) = host.standing;
            let up = host.machine.is_up();
            let knows = host.applied.is_some();
            format!("{node} up: {up}, knows the value: {knows}, {standing} in round {clock}")
        });
        told.collect()
    }

    fn handle(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            // These events concern one run of a process, and end with it.
            Event::Tick(node, generation)
            | Event::Commit(node, _, generation)
            | Event::Persisted(node, _, generation, _)
                if !self.host(node).machine.is_running(generation) => {}
            Event::Tick(node, generation) => self.on_tick(node, generation)?,
            Event::Message { from, to, generation, number, bytes } => {
                self.on_message(from, to, generation, number, bytes)?;
            }
            Event::Commit(node, seat, generation) => self.on_commit(node, seat, generation)?,
            Event::Persisted(node, seat, _, upto) => self.on_persisted(node, seat, upto)?,
            Event::Call(number) => self.on_call(number)?,
            Event::Deadline(operation) => self.on_deadline(operation),
            Event::FaultBegins(number) => self.on_fault_begins(number)?,
            Event::FaultEnds(number) => self.engine.mend_cut(number),
            Event::Restart(node, generation) => self.on_restart(node, generation)?,
            Event::Resume(node, generation) => self.on_resume(node, generation),
            Event::Mend => self.on_mend()?,
        }
        Ok(())
    }
}

/// Runs `plan`. Its time and its operations are divided among decisions. Each decision is about one
/// value, and has a group of its own.
pub fn decide<P: Deciding>(plan: &Plan) -> Report {
    run::<P>(plan, &script::draw(plan))
}

/// Shrinks a run that fails; returns `None` if it does not fail.
///
/// Decisions that the failure does not need are left out first, then faults and calls. The same
/// plan is always shrunk to the same run.
pub fn shrink_decisions<P: Deciding>(plan: &Plan) -> Option<Shrunk> {
    let script = script::draw(plan);
    let fails = |script: &Vec<DecisionScript>| run::<P>(plan, script).failure;
    let failure = fails(&script)?;
    let before = sizes(&script);
    let mut shrinking = Shrinking { failure, script, runs: 1, run: fails };
    shrinking.drop_parts(Vec::len, |script, from, to| {
        script.drain(from..to);
    });
    let simplifications: [fn(&mut DecisionScript); 4] = [
        |script| script.environment.loss = 0,
        |script| script.environment.duplication = 0,
        |script| script.environment.reordering = 0,
        |script| script.environment.drift.fill(0),
    ];
    for simplify in simplifications {
        let mut script = shrinking.script.clone();
        for decision in &mut script {
            simplify(decision);
        }
        shrinking.try_script(script);
    }
    let last =
        |script: &Vec<DecisionScript>| script.last().map_or(0, |script| script.fault_events.len());
    shrinking.drop_parts(last, |script, from, to| {
        script.last_mut().map(|script| script.fault_events.drain(from..to).count());
    });
    let last =
        |script: &Vec<DecisionScript>| script.last().map_or(0, |script| script.planned_calls.len());
    shrinking.drop_parts(last, |script, from, to| {
        script.last_mut().map(|script| script.planned_calls.drain(from..to).count());
    });

    let Shrinking { script, runs, .. } = shrinking;
    let after = sizes(&script);
    let report = run::<P>(&plan.recording(true), &script);
    let faults = (before.0, after.0);
    let operations = (before.1, after.1);
    Some(Shrunk { report, faults, operations, runs })
}

/// Returns the number of faults and the number of calls.
fn sizes(script: &[DecisionScript]) -> (usize, usize) {
    let fault_events = script.iter().map(|script| script.fault_events.len()).sum();
    let planned_calls = script.iter().map(|script| script.planned_calls.len()).sum();
    (fault_events, planned_calls)
}

fn run<P: Deciding>(plan: &Plan, script: &[DecisionScript]) -> Report {
    let mut engine = Engine::new(plan);
    let failure = script.iter().find_map(|script| run_one::<P>(plan, script, &mut engine).err());
    engine.into_report(plan, failure, Reads::default())
}

/// Runs one decision.
fn run_one<P: Deciding>(
    plan: &Plan,
    script: &DecisionScript,
    engine: &mut Engine<Event>,
) -> Result<(), Failure> {
    // A failed assertion in the code under test is reported as a failure of the run.
    let done = catch_unwind(AssertUnwindSafe(|| {
        let mut decision = DecisionWorld::<P>::new(plan, script.clone(), engine)?;
        decision.run()?;
        decision.check_results()
    }));
    done.unwrap_or_else(|panic| Err(Failure::of_panic(panic.as_ref(), engine.now)))
}
