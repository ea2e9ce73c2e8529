//! A simulated group that replicates a log: its nodes, its callers, and what each event does.

use std::time::Duration;

use bytes::Bytes;

use super::{
    effects::Observed,
    event::{Event, PeerReport},
    script::Script,
};
use crate::{
    base::{codec::Encode, sorted::SortedMap, time::Time},
    contract::{
        membership::{
            Membership,
            voters::{Members, NodeId},
        },
        process::GroupId,
    },
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{fault::Fault, incident::Incident, log::Judge},
    },
    server,
    sim::{
        Adversary, Failure, Flaw,
        common::{
            engine::{Engine, Transit},
            group::Group,
            machine::Machine,
            plan::Plan,
            served::Reads,
            trace::{What, nanoseconds},
        },
        faults::membership::RequestedChange,
        node::host::{Host, HostSettings},
        workloads::workload::AnyWorkload,
    },
    state::replica::{Reply, Versions},
};

/// The command at an index of the log, and its reply on the replica that applied it first.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) command: Option<Bytes>,
    pub(crate) reply: Option<Reply>,
}

/// A group that replicates a log, its environment and its callers.
pub(crate) struct World<'a, P: LogProtocol> {
    pub(crate) plan: &'a Plan,
    pub(crate) script: Script,
    pub(crate) group: GroupId,
    /// The first membership of the group.
    pub(crate) membership: Membership,
    /// The changes of membership that operators have requested and that have not ended.
    pub(crate) requested_changes: Vec<RequestedChange>,
    pub(crate) hosts: SortedMap<NodeId, Host<P>>,
    pub(crate) engine: Engine<Event>,
    pub(crate) judge: P::Judge,
    pub(crate) decided: Vec<Entry>,
    pub(crate) reads: Reads,
    /// The links that were cut when a leader changed the membership, the oldest first.
    pub(crate) splits: Vec<Vec<(NodeId, NodeId)>>,
    /// The versions that the group uses.
    pub(crate) versions: Versions,
    /// The length of the longest log when all faults were repaired.
    pub(crate) backlog: u64,
    /// When an entry was applied last.
    pub(crate) last_progress: Time,
    /// Until when a backup holds back new commands.
    pub(crate) paused_until: Time,
    pub(crate) observed: Observed,
    /// The first difference between digests. It is reported last, since other checks say more.
    pub(crate) divergence: Option<Failure>,
    pub(crate) workload: &'a dyn AnyWorkload,
}

/// How long a node may take to serve after all faults are repaired. Added to this are twenty
/// election timeouts, the time that all operations take one after the other, and twice the time
/// that it takes to send a whole log: first to the voters, then to new members.
const SERVICE_WITHIN: Duration = Duration::from_secs(10);
const OPERATION_TAKES: Duration = Duration::from_millis(5);
const LOGS_SENT: u32 = 2;

/// The deadlines of a run, and its limit of events.
struct Deadlines {
    /// The time from which each node must serve.
    serving: Time,
    /// The time from which all replicas must have the same state, or still make progress.
    settled: Time,
    events_max: u64,
}

/// How many copies of messages are kept for one node.
const LATE_COPIES_MAX: usize = 32;

/// The most events of a run: for each second of virtual time, for each operation, and in addition.
/// No run that makes progress has more. If a protocol answers each message with another, and some
/// are duplicated, events grow without limit.
const EVENTS_MAX: EventsMax = EventsMax { per_second: 10_000, per_operation: 500, base: 100_000 };

struct EventsMax {
    per_second: u64,
    per_operation: u64,
    base: u64,
}

impl<'a, P: LogProtocol> World<'a, P> {
    /// Starts the nodes with empty disks.
    pub(crate) fn new(
        plan: &'a Plan,
        script: Script,
        workload: &'a dyn AnyWorkload,
        mut adversaries: SortedMap<NodeId, Box<dyn Adversary<P>>>,
    ) -> Result<Self, Failure> {
        let nodes: Vec<NodeId> = (1..=plan.nodes()).filter_map(NodeId::new).collect();
        let members = Members::new(nodes.iter().copied()).expect("a plan has nodes");
        let mut membership = Membership::from(members);
        if let Some(last) = nodes.last()
            && script.environment.witness
        {
            membership = membership.with_witness(*last);
        }
        let mut world = Self {
            plan,
            group: GroupId::named("simulated"),
            membership,
            requested_changes: Vec::new(),
            hosts: SortedMap::new(),
            engine: Engine::new(plan),
            judge: P::Judge::default(),
            decided: Vec::new(),
            reads: Reads::default(),
            splits: Vec::new(),
            versions: script.versions,
            backlog: 0,
            last_progress: Time::ZERO,
            paused_until: Time::ZERO,
            observed: Observed::new(
                plan.seed(),
                !workload.state_type().effects.commands.is_empty(),
            ),
            divergence: None,
            workload,
            script,
        };
        world.engine.begin_group(plan.seed(), &nodes);
        for _ in world.script.environment.drift.iter().filter(|drift| **drift != 0) {
            world.engine.counts.count(Fault::Drift);
        }
        for node in nodes {
            world.add_host(node, adversaries.remove(&node));
            world.start(node)?;
        }
        for (number, call) in world.script.calls.iter().enumerate() {
            world.engine.schedule(call.at, Event::Call(number));
        }
        for (number, fault_event) in world.script.fault_events.iter().enumerate() {
            world.engine.schedule(fault_event.at, Event::FaultBegins(number));
        }
        for (number, planned) in world.script.planned_incidents.iter().enumerate() {
            world.engine.schedule(planned.at, Event::Incident(number));
        }
        world.engine.schedule(Time::ZERO + plan.duration(), Event::Mend);
        Ok(world)
    }

    /// Adds a node that was never started.
    pub(crate) fn add_host(&mut self, node: NodeId, adversary: Option<Box<dyn Adversary<P>>>) {
        let settings = HostSettings {
            group: self.group,
            node,
            seed: self.plan.seed(),
            state: self.workload.state_type(),
            program: self.script.program,
            versions: self.script.versions,
            #[cfg(feature = "mutants")]
            bug: self.plan.bug(),
        };
        self.hosts.insert(node, Host::new(settings, &self.script.environment, adversary));
        if self.script.has(Incident::ClockAhead) {
            self.host(node).peer_clocks = Some(SortedMap::new());
        }
        if self.script.has(Incident::OldDisk) {
            self.host(node).peer_disks = Some(Box::default());
        }
        let newcomer = self.initial_edition(node);
        self.set_release(node, newcomer);
    }

    pub(crate) fn host(&mut self, node: NodeId) -> &mut Host<P> {
        self.hosts.get_mut(&node).expect("every node of the group has a host")
    }

    /// Runs until the faults are over, and all nodes have served and have the same state.
    pub(crate) fn run(&mut self) -> Result<(), Failure> {
        let stall_max = self.script.environment.election_timeout * 20;
        let mut deadlines = self.deadlines();
        let mut events = 0_u64;
        loop {
            let was_mended = self.engine.mended;
            if !self.advance()? {
                let what = "no event is left, and the run has not ended";
                return Err(self.engine.failure(Flaw::Liveness, what));
            }
            if self.engine.mended && !was_mended {
                deadlines = self.deadlines();
            }
            events += 1;
            if events > deadlines.events_max {
                return Err(self.engine.failure(Flaw::Liveness, "the cluster makes no progress"));
            }
            if !self.engine.mended {
                continue;
            }
            if self.is_complete() {
                return Ok(());
            }
            if self.engine.now > deadlines.serving && !self.serves_everywhere() {
                let what = format!(
                    "a node does not serve {:?} after all faults were repaired",
                    self.service_within()
                );
                return Err(self.liveness_failure(&what));
            }
            let stalled = self.engine.now.since(self.last_progress);
            if self.engine.now > deadlines.settled && stalled > stall_max {
                let reason = if self.is_changing_members() {
                    "a membership change does not end"
                } else if self.observed.is_settled {
                    "the replicas do not converge"
                } else {
                    "timers do not fire, or messages are not delivered"
                };
                return Err(self.liveness_failure(reason));
            }
        }
    }

    /// Returns the deadlines of the run, as far as they are known.
    fn deadlines(&self) -> Deadlines {
        let environment = &self.script.environment;
        let serving = self.plan.duration() + environment.by_slowest_clock(self.service_within());
        let settled = serving + environment.by_slowest_clock(environment.election_timeout * 40);
        let EventsMax { per_second, per_operation, base } = EVENTS_MAX;
        let events = per_second * settled.as_secs() + per_operation * self.plan.operations() as u64;
        Deadlines {
            serving: Time::ZERO + serving,
            settled: Time::ZERO + settled,
            events_max: events + base,
        }
    }

    /// Sends a message of the protocol. A faulty replica may send others instead.
    pub(crate) fn send_message(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &P::Message,
    ) -> Result<(), Failure> {
        let Some(liar) = &mut self.host(from).liar else { return self.transmit(from, to, message) };
        let mut told = Vec::new();
        if let Some(lie) = liar.send(to, message.clone(), &mut told) {
            self.engine.counts.count_incident(lie);
        }
        told.iter().try_for_each(|(to, message)| self.transmit(from, *to, message))
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, message: &P::Message) -> Result<(), Failure> {
        if self.host(from).is_checked() {
            let verdict = self.judge.sent(from, to, message);
            self.check_verdict(verdict)?;
        }
        let bytes = Bytes::from(message.encoded());
        let report = self.peer_report(from);
        let Transit { number, arrival, copy } = if self.is_refused(from, to) {
            self.engine.refuse()
        } else {
            self.engine.send(from, to, &self.script.environment)
        };
        let digest = twox_hash::XxHash3_64::oneshot(&bytes);
        let arrives = arrival.map(nanoseconds);
        self.engine.note(Some(from), [1, to.number(), digest], || What::Send {
            to: to.number(),
            message: number,
            text: P::describe_message(message),
            arrives,
        });
        if arrival.is_some() {
            self.keep_late_copy(from, to, number, &bytes);
        }
        for at in arrival.into_iter().chain(copy) {
            self.engine
                .schedule(at, Event::Message { from, to, number, report, bytes: bytes.clone() });
        }
        Ok(())
    }

    /// Returns what a node reports of its clocks and its journal with each message.
    fn peer_report(&mut self, node: NodeId) -> PeerReport {
        let now = self.engine.now;
        let host = self.host(node);

        let clocks = host.peer_clocks.is_some().then(|| host.machine.clock.reading(now));
        PeerReport {
            clocks,
            journal: host.peer_disks.is_some().then(|| host.journal_disk.batches()),
        }
    }

    /// Keeps copies of some messages. They are delivered when the receiver becomes the leader.
    fn keep_late_copy(&mut self, from: NodeId, to: NodeId, number: u64, bytes: &Bytes) {
        let odds = self.script.environment.duplication;
        if odds == 0 || self.engine.mended {
            return;
        }
        let host = self.host(to);
        if host.machine.random.happens(odds * 2) {
            host.late_copies.push_back((from, number, bytes.clone()));
            if host.late_copies.len() > LATE_COPIES_MAX {
                host.late_copies.pop_front();
            }
        }
    }

    /// Delivers the copies that were kept for a node, which has just become the leader.
    pub(crate) fn deliver_late_copies(&mut self, node: NodeId) {
        // Some arrive at once, before the new leader has sent a message, and some later.
        let latest =
            [self.script.environment.transit.1, self.script.environment.election_timeout * 2];
        let mended = self.engine.mended;
        let is_excluded = self.host(node).machine.is_excluded;
        for (from, number, bytes) in std::mem::take(&mut self.host(node).late_copies) {
            if mended || is_excluded || self.host(from).machine.is_excluded {
                continue;
            }
            self.engine.counts.count(Fault::Duplication);
            let random = &mut self.host(node).machine.random;
            let latest = random.pick(&latest).copied().unwrap_or_default();
            let pause = random.between(Duration::ZERO, latest);
            // Each frame has the sender's clocks. Without a leader, one message can make a node propose.
            let report = PeerReport { journal: None, ..self.peer_report(from) };
            self.engine
                .schedule_in(pause, Event::Message { from, to: node, number, report, bytes });
        }
    }

    /// Tells whether two nodes refuse each other's messages, because one of them has lost its disk.
    fn is_refused(&self, from: NodeId, to: NodeId) -> bool {
        let is_excluded = |node| self.hosts.get(&node).is_some_and(|host| host.machine.is_excluded);
        from != to && (is_excluded(from) || is_excluded(to))
    }

    /// Returns when a message that is sent now arrives; `None` if it is lost or refused.
    pub(crate) fn arrival(&mut self, from: NodeId, to: NodeId) -> Option<Time> {
        if self.is_refused(from, to) {
            return None;
        }
        self.engine.arrival(from, to, &self.script.environment)
    }

    /// Returns how long a node may take to serve after all faults are repaired.
    pub(crate) fn service_within(&self) -> Duration {
        let environment = &self.script.environment;
        let load = OPERATION_TAKES * self.plan.operations() as u32;
        let sending = environment.time_per_entry() * self.backlog as u32 * LOGS_SENT;
        SERVICE_WITHIN + environment.election_timeout * 20 + load + sending
    }
}

impl<P: LogProtocol> Group for World<'_, P> {
    type Event = Event;

    fn engine(&mut self) -> &mut Engine<Event> {
        &mut self.engine
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine<Event> {
        &mut self.host(node).machine
    }

    fn node_states(&self) -> Vec<String> {
        self.hosts.iter().map(|(node, host)| format!("{node} {}", host.describe_state())).collect()
    }

    fn handle(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            // These events concern one run of a process, and end with it.
            Event::Tick(node, generation)
            | Event::Commit(node, generation)
            | Event::Persisted(node, generation, _)
            | Event::Apply(node, generation)
            | Event::SnapshotJob(node, generation)
            | Event::StartCalls(node, generation)
            | Event::Submit(node, generation)
            | Event::Announce { node, generation, .. }
            | Event::Delivered { node, generation, .. }
                if !self.host(node).machine.is_running(generation) => {}
            Event::Tick(node, generation) => self.on_tick(node, generation)?,
            Event::Message { from, to, number, report, bytes } => {
                self.on_message(from, to, number, report, bytes)?;
            }
            Event::Request { from, to, attempt, bytes } => {
                self.on_request(from, to, attempt, bytes)?;
            }
            Event::Response { to, bytes, seen, .. } => self.on_response(to, bytes, seen)?,
            Event::Commit(node, _) => self.on_commit(node)?,
            Event::Persisted(node, _, upto) => self.on_persisted(node, upto)?,
            Event::Apply(node, _) => self.on_apply(node)?,
            Event::SnapshotJob(node, generation) => self.on_snapshot_job(node, generation)?,
            Event::Call(call) => self.on_call(call),
            Event::FaultBegins(fault_event) => self.on_fault_begins(fault_event)?,
            Event::FaultEnds(fault_event) => self.on_fault_ends(fault_event),
            Event::Restart(node, generation) => self.on_restart(node, generation)?,
            Event::Resume(node, generation) => self.on_resume(node, generation),
            Event::Probe(node, body, deadline) => self.on_probe(node, body, deadline),
            Event::CutOff(fault_event, node) => self.on_cut_off(fault_event, node),
            Event::StartCalls(node, _) => self.on_start_calls(node)?,
            Event::Submit(node, _) => self.on_submit(node)?,
            Event::Digest { from, to, report } => {
                self.serve(to, server::Input::PeerDigest(from, report))?;
            }
            Event::Heartbeat { from, to, generation } => {
                self.note_contact(to, from, Some(generation))?;
            }
            Event::RestartAgain(node, until) => self.on_restart_again(node, until)?,
            Event::ConnectionLost { node, peer } => self.on_connection_lost(node, peer)?,
            Event::SplitsMended => self.on_splits_mended(),
            Event::Release { from, to, report_id, bytes } => {
                self.on_release(from, to, report_id, bytes)?;
            }
            Event::Announce { node, to, .. } => self.announce_to(node, to),
            Event::Incident(number) => self.on_incident(number)?,
            Event::Delivered { node, id, upto, .. } => {
                self.serve(node, server::Input::Delivered { id, upto })?;
            }
            Event::Mend => self.on_mend()?,
        }
        Ok(())
    }
}
