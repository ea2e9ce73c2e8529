//! A cluster under virtual time, with faults of the network, crashes, and replicas that lie.
//!
//! After each command that a correct replica executes, it is compared with what the others have
//! executed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, Input, Membership, Process, Rng, Submission, Ticket, Time, Token,
    codec::Decode,
    pbft::{Config, Control, Message, Pbft, Record, Sequence},
    replica::{Body, Envelope},
    snapshot::{Cut, Order, Report, SnapshotId},
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

use crate::{
    group::{NOW, command, config_with, id},
    liar::{Liar, Plot},
    states::States,
};

/// How often a replica gets a tick.
const TICK: Duration = Duration::from_millis(20);

/// Replicas of a run, and its faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) replicas: u64,
    /// The replicas from 1 to this number lie.
    pub(crate) liars: u64,
    pub(crate) has_faults: bool,
}

struct Node {
    config: Config,
    /// `None` while the replica is down.
    process: Option<Pbft>,
    run: u64,
    records: Vec<(Token, Record)>,
    durable: Token,
    held: Vec<(Token, u64, Message)>,
    /// The executed commands.
    log: Vec<Bytes>,
    states: States,
    liar: Option<Liar>,
}

enum Event {
    Tick(u64),
    Deliver { to: u64, from: u64, message: Box<Message> },
    Persisted { node: u64, run: u64, upto: Token },
    Save { node: u64, run: u64, cut: Cut, commands: Vec<Bytes> },
    Snapshot { node: u64, run: u64, report: Report },
    Restart(u64),
}

pub(crate) struct Cluster {
    plan: Plan,
    nodes: BTreeMap<u64, Node>,
    events: BTreeMap<(Time, u64), Event>,
    number: u64,
    now: Time,
    random: ChaCha8Rng,
    has_faults: bool,
    plot: Plot,
    /// What correct replicas have executed, in order.
    agreed: Vec<Bytes>,
    submitted: BTreeSet<String>,
    /// How many states were restored from other replicas.
    pub(crate) transfers: usize,
}

/// Returns the name of a command.
fn name(command: &Bytes) -> String {
    match Envelope::decode_all(command.clone()).expect("it is an envelope").body {
        Body::Keyed { key, .. } => String::from_utf8_lossy(&key).into_owned(),
        other => panic!("no caller has sent {other:?}"),
    }
}

impl Cluster {
    pub(crate) fn new(plan: Plan) -> Self {
        let mut cluster = Self {
            plan,
            nodes: BTreeMap::new(),
            events: BTreeMap::new(),
            number: 0,
            now: Time::ZERO,
            random: ChaCha8Rng::seed_from_u64(plan.seed),
            has_faults: plan.has_faults,
            plot: Plot::default(),
            agreed: Vec::new(),
            submitted: BTreeSet::new(),
            transfers: 0,
        };
        for number in 1..=plan.replicas {
            let config = config_with(number, plan.replicas, 4);
            let liar = (number <= plan.liars).then(|| Liar::new(config.clone()));
            let (records, held, log) = (Vec::new(), Vec::new(), Vec::new());
            let durable = Token::default();
            let (process, states) = (None, States::default());
            let node = Node { config, process, run: 0, records, durable, held, log, states, liar };
            cluster.nodes.insert(number, node);
            cluster.restart(number);
            cluster.after(TICK, Event::Tick(number));
        }
        cluster
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn after(&mut self, pause: Duration, event: Event) {
        self.number += 1;
        self.events.insert((self.now + pause, self.number), event);
    }

    fn restart(&mut self, number: u64) {
        let now = self.now;
        let node = self.nodes.get_mut(&number).expect("it is known");
        let records = node.records.clone();
        let process = Pbft::recover(node.config.clone(), now, records).expect("records agree");
        // The host restores the state at the stable checkpoint.
        let (Sequence(stable), _) = process.state().executed();
        let restored = node.states.at(stable);
        assert!(stable == 0 || restored.is_some(), "the state at the stable checkpoint is kept");
        let (log, told) = restored.unzip();
        node.log = log.unwrap_or_default();
        node.process = Some(process);
        node.run += 1;
        let wall = NOW + now.since(Time::ZERO);
        let inputs = [Some(Control::Clock(wall)), told];
        inputs.into_iter().flatten().for_each(|input| self.step(number, Input::Control(input)));
    }

    fn crash(&mut self, number: u64) {
        let pause = Duration::from_millis(self.below(2_000));
        self.stop(number, pause);
    }

    /// Kills a replica, and starts it again after a pause.
    pub(crate) fn stop(&mut self, number: u64, pause: Duration) {
        let node = self.nodes.get_mut(&number).expect("it is known");
        node.process = None;
        let durable = node.durable;
        node.records.retain(|(token, _)| *token <= durable);
        node.held.clear();
        self.after(pause, Event::Restart(number));
    }

    /// Submits a command at a replica that is up.
    pub(crate) fn submit(&mut self, number: u64) {
        let name = format!("command {}", self.submitted.len());
        let up: Vec<u64> =
            self.correct().filter(|(_, it)| it.process.is_some()).map(|(it, _)| it).collect();
        let Some(node) = up.get(number as usize % up.len().max(1)).copied() else { return };
        let submission = Submission { ticket: Ticket(number), command: command(&name) };
        self.submitted.insert(name);
        self.step(node, Input::Submit(vec![submission]));
    }

    fn correct(&self) -> impl Iterator<Item = (u64, &Node)> {
        self.nodes.iter().filter(|(_, node)| node.liar.is_none()).map(|(number, it)| (*number, it))
    }

    /// Returns whether all correct replicas have executed all commands of callers.
    ///
    /// A command of a caller whose replica was restarted may be lost: then its caller repeats it.
    pub(crate) fn has_executed(&self, commands: usize) -> bool {
        let names = |node: &Node| node.log.iter().map(name).collect::<BTreeSet<_>>().len();
        self.correct().all(|(_, node)| names(node) >= commands)
    }

    /// Returns the largest number of different commands that a correct replica has executed.
    pub(crate) fn executed(&self) -> usize {
        self.agreed.iter().map(name).collect::<BTreeSet<_>>().len()
    }

    /// Returns the replicas that correct ones can prove to be faulty.
    pub(crate) fn accused(&self) -> BTreeSet<u64> {
        let up = self.correct().filter_map(|(_, node)| node.process.as_ref());
        up.flat_map(|process| process.state().evidence().map(|it| it.replica().number())).collect()
    }

    pub(crate) fn stop_faults(&mut self) {
        self.has_faults = false;
    }

    /// Runs the cluster for some time.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((now, _), event) = entry.remove_entry();
            self.now = now;
            self.handle(event);
        }
        self.now = end;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(node) => {
                self.after(TICK, Event::Tick(node));
                if self.has_faults && self.below(400) == 0 && self.nodes[&node].process.is_some() {
                    self.crash(node);
                } else {
                    self.step(node, Input::Tick);
                }
            }
            Event::Deliver { to, from, message } => {
                self.step(to, Input::Receive { from: id(from), message: *message });
            }
            Event::Persisted { node, run, upto } if self.is_running(node, run) => {
                let host = self.nodes.get_mut(&node).expect("it is known");
                host.durable = host.durable.max(upto);
                let held = std::mem::take(&mut host.held);
                for (token, to, message) in held {
                    self.send_after(node, (to, message), Some(token));
                }
                self.step(node, Input::Persisted { upto });
            }
            Event::Save { node, run, cut, commands } if self.is_running(node, run) => {
                let host = self.nodes.get_mut(&node).expect("it is known");
                let told = host.states.save(&cut, commands);
                self.step(node, Input::Control(told));
            }
            Event::Snapshot { node, run, report } if self.is_running(node, run) => {
                self.step(node, Input::Snapshot(report));
            }
            Event::Persisted { .. } | Event::Save { .. } | Event::Snapshot { .. } => {}
            Event::Restart(node) => self.restart(node),
        }
    }

    fn step(&mut self, number: u64, input: Input<Pbft>) {
        let now = self.now;
        let node = self.nodes.get_mut(&number).expect("it is known");
        let Some(process) = &mut node.process else { return };
        let mut out = Effects::default();
        process.step(now, input, &mut out);
        let run = node.run;
        let mut written = None;
        for effect in out.drain() {
            match effect {
                Effect::Persist { token, record } => {
                    self.nodes.get_mut(&number).expect("it is known").records.push((token, record));
                    written = Some(token);
                }
                Effect::Send { to, message, after } => {
                    self.send_after(number, (to.node.number(), message), after);
                }
                Effect::Apply(entries) => {
                    for entry in entries {
                        let command = entry.command.expect("batches have commands");
                        self.apply(number, entry.index.0, command);
                    }
                }
                Effect::Snapshot(order) => self.carry_out(number, run, order),
                Effect::Compact { before } => {
                    let node = self.nodes.get_mut(&number).expect("it is known");
                    node.records.retain(|(token, _)| *token >= before);
                }
                other => panic!("unexpected: {other:?}"),
            }
        }
        if let Some(upto) = written {
            let pause = Duration::from_millis(1 + self.below(10));
            self.after(pause, Event::Persisted { node: number, run, upto });
        }
    }

    fn is_running(&self, number: u64, run: u64) -> bool {
        let node = &self.nodes[&number];
        node.run == run && node.process.is_some()
    }

    /// Carries out an order about saved states.
    fn carry_out(&mut self, number: u64, run: u64, order: Order) {
        let pause = Duration::from_millis(self.below(50));
        let is_liar = self.nodes[&number].liar.is_some();
        let node = self.nodes.get_mut(&number).expect("it is known");
        match order {
            Order::Take(cut) => {
                let commands = node.log.clone();
                assert_eq!(commands.len() as u64, cut.index.0);
                self.after(pause, Event::Save { node: number, run, cut, commands });
            }
            Order::Restore(snapshot) => {
                node.log = node.states.restore(snapshot);
                let is_agreed = self.agreed.starts_with(&node.log);
                assert!(is_liar || is_agreed, "replica {number} restores the agreed state");
                self.transfers += 1;
            }
            Order::Fetch { to, snapshot, part } => {
                let report = node.states.fetch(to, snapshot, part);
                self.after(pause, Event::Snapshot { node: number, run, report });
            }
            Order::Store { from, snapshot, part, bytes } => {
                let SnapshotId { index, term, .. } = snapshot;
                let cut = Cut { index, term, membership: Membership::default() };
                let (report, whole) = node.states.store((from, &cut), (part, bytes));
                if let Some(report) = report {
                    self.after(pause, Event::Snapshot { node: number, run, report });
                }
                if let Some(whole) = whole {
                    self.step(number, Input::Control(whole));
                }
            }
            Order::Prune { used } => node.states.prune(&used),
            Order::Decline => panic!("nobody has asked for a snapshot"),
        }
    }

    /// Checks that a correct replica executes what the others have executed there, and only
    /// commands of callers.
    fn apply(&mut self, number: u64, index: u64, command: Bytes) {
        let node = self.nodes.get_mut(&number).expect("it is known");
        node.log.push(command.clone());
        assert_eq!(node.log.len() as u64, index, "replica {number} executes in order");
        if node.liar.is_some() {
            return;
        }
        let name = name(&command);
        let is_known = self.submitted.contains(&name) || name.starts_with("liar");
        assert!(is_known, "replica {number} executes {name:?}, which no client has sent");
        match self.agreed.get(index as usize - 1) {
            Some(agreed) => assert_eq!(agreed, &command, "replica {number} at {index} differs"),
            None => self.agreed.push(command),
        }
    }

    fn send_after(&mut self, from: u64, (to, message): (u64, Message), after: Option<Token>) {
        let node = self.nodes.get_mut(&from).expect("it is known");
        if let Some(token) = after.filter(|token| *token > node.durable) {
            node.held.push((token, to, message));
            return;
        }
        let told = match &mut node.liar {
            Some(liar) => liar.tell(&mut self.plot, &mut self.random, (to, message)),
            None => vec![message],
        };
        for message in told {
            self.send(from, to, message);
        }
    }

    fn send(&mut self, from: u64, to: u64, message: Message) {
        let copies = match self.has_faults.then(|| self.below(20)) {
            Some(0 | 1) => 0,
            Some(2) => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let late = if self.has_faults && self.below(50) == 0 { 800 } else { 0 };
            let pause = Duration::from_millis(1 + self.below(10) + late);
            self.after(pause, Event::Deliver { to, from, message: message.clone().into() });
        }
    }

    /// Returns a description of the run for a failed assertion.
    pub(crate) fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|(number, node)| {
            let state = node.process.as_ref().map(|process| {
                let state = process.state();
                (state.view(), state.executed(), state.stable().sequence())
            });
            format!("{number}: {state:?}")
        });
        format!("{:?}\n{}", self.plan, nodes.collect::<Vec<_>>().join("\n"))
    }
}
