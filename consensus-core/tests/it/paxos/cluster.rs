//! Nodes with a proposer, an acceptor and a learner each, moved one event at a time.
//!
//! Messages wait on directed links, also those between roles of the same node, and records wait
//! before the disk of each role, until a test moves them. Every message and record is encoded and
//! decoded. After every step the protocol's invariants are checked, and that no caller is answered
//! twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    marker::PhantomData,
    mem,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Address, Effect, Effects, Index, Input, Members, NodeId, RoleId, Submission, Ticket, Time,
    Token,
    codec::{Decode, DecodeError, Encode, take_u8},
    paxos::CHOSEN,
    sim::{Broken, Deciding, DecisionJudge},
};

use super::trace;
use crate::{
    disk::{Disk, RecordView},
    links::Links,
    node::id,
};

/// A protocol with which proposers, acceptors and learners choose one value. It has the same roles
/// as Basic Paxos.
pub(crate) trait Tested:
    Deciding<
        Message: Encode + Decode + PartialEq,
        Record: Encode + Decode + PartialEq,
        Config = (Self::Settings, RoleId),
    >
{
    /// The configuration of its roles.
    type Settings: Clone + Debug;

    /// Makes the configuration of a node.
    fn settings(node: NodeId, acceptors: &Members, options: &Options) -> Self::Settings;

    /// Formats a message.
    fn message(message: &Self::Message) -> String;

    /// Formats a record.
    fn record(record: &Self::Record) -> String;

    /// Returns the role's state, for traces.
    fn describe(&self) -> String;
}

/// The options of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) acceptors: u64,
    /// The number of nodes that propose and learn, but do not accept.
    pub(crate) learners: u64,
    /// The quorum sizes of the two phases. Majorities by default.
    pub(crate) quorums: Option<(usize, usize)>,
    /// The size of a fast quorum, if the protocol has fast quorums. The smallest valid size by
    /// default.
    pub(crate) fast: Option<usize>,
    pub(crate) retry: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            acceptors: 3,
            learners: 0,
            quorums: None,
            fast: None,
            retry: Duration::from_millis(100),
        }
    }
}

impl Options {
    /// Returns all nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        (1..=self.acceptors + self.learners).map(id)
    }

    /// Returns the nodes that learn.
    pub(crate) fn learners(&self) -> Members {
        Members::new(self.nodes()).expect("there are some")
    }
}

/// A message in flight from one role to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoutedMessage<M> {
    from: RoleId,
    to: RoleId,
    message: M,
}

impl<M: Encode> Encode for RoutedMessage<M> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.from.0, self.to.0]);
        self.message.encode(out);
    }
}

impl<M: Decode> Decode for RoutedMessage<M> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let (from, to) = (RoleId(take_u8(input)?), RoleId(take_u8(input)?));
        Ok(Self { from, to, message: M::decode(input)? })
    }
}

/// Formats a message between two nodes. `how` is the arrow.
pub(crate) fn line<P: Tested>(
    routed: &RoutedMessage<P::Message>,
    from: NodeId,
    how: &str,
    to: NodeId,
) -> String {
    let from = trace::role_label(from, routed.from);
    let to = trace::role_label(to, routed.to);
    format!("{from} {how} {to} {}", P::message(&routed.message))
}

/// Stores nothing about the records. The observer checks them.
#[derive(Clone, Debug)]
pub(crate) struct NoView<R>(PhantomData<R>);

impl<R> Default for NoView<R> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<R: Encode + Decode + PartialEq + Debug> RecordView for NoView<R> {
    type Record = R;

    fn note(&mut self, _: &R) {}
}

/// A role and its disk.
#[derive(Debug)]
pub(crate) struct RoleWithDisk<P: Tested> {
    pub(crate) role: P,
    disk: Disk<NoView<P::Record>>,
    /// Messages that wait for a record to be durable.
    held: Vec<(Token, Address, P::Message)>,
}

#[derive(Debug)]
pub(crate) struct Node<P: Tested> {
    config: P::Settings,
    pub(crate) roles: BTreeMap<RoleId, RoleWithDisk<P>>,
    pub(crate) up: bool,
    /// The time since the node started. It differs between nodes.
    clock: Duration,
    /// The chosen value, if the node has learned it since its start.
    pub(crate) applied: Option<Bytes>,
    open: BTreeSet<Ticket>,
    /// Callers that wait until the node knows the value.
    ready: Vec<Ticket>,
}

impl<P: Tested> Node<P> {
    fn now(&self) -> Time {
        Time::after_start(self.clock)
    }
}

/// Nodes, their disks, and the links between them.
#[derive(Debug)]
pub(crate) struct Cluster<P: Tested> {
    nodes: BTreeMap<NodeId, Node<P>>,
    links: Links<RoutedMessage<P::Message>>,
    judge: P::Judge,
    tickets: u64,
    trace: Vec<String>,
}

impl<P: Tested> Cluster<P> {
    /// Starts a cluster whose disks are empty.
    pub(crate) fn new(options: &Options) -> Self {
        let acceptors = Members::new((1..=options.acceptors).map(id)).expect("there are some");
        let mut nodes = BTreeMap::new();
        for node in options.nodes() {
            let config = P::settings(node, &acceptors, options);
            let roles = P::SEATS.iter().map(|seat| {
                let role = P::recover((config.clone(), *seat), Time::ZERO, []);
                let role = role.expect("nothing is wrong with nothing");
                (*seat, RoleWithDisk { role, disk: Disk::default(), held: Vec::new() })
            });
            let node_and_host = Node {
                roles: roles.collect(),
                config,
                up: true,
                clock: Duration::ZERO,
                applied: None,
                open: BTreeSet::new(),
                ready: Vec::new(),
            };
            nodes.insert(node, node_and_host);
        }
        let mut judge = P::Judge::default();
        for entry in nodes.values().flat_map(|node: &Node<P>| node.roles.values()) {
            holds(judge.recovered(&entry.role));
        }
        Self { nodes, links: Links::default(), judge, tickets: 0, trace: Vec::new() }
    }

    /// Returns the nodes in order.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, &Node<P>)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    fn node_mut(&mut self, node: NodeId) -> &mut Node<P> {
        self.nodes.get_mut(&node).expect("the test names a node of the cluster")
    }

    fn role_mut(&mut self, node: NodeId, seat: RoleId) -> &mut RoleWithDisk<P> {
        self.node_mut(node).roles.get_mut(&seat).expect("a node has all seats")
    }

    fn role(&self, node: NodeId, seat: RoleId) -> &RoleWithDisk<P> {
        &self.nodes[&node].roles[&seat]
    }

    /// Returns and removes the lines that were written since the last call.
    pub(crate) fn take_trace(&mut self) -> Vec<String> {
        mem::take(&mut self.trace)
    }

    pub(crate) fn note(&mut self, line: String) {
        self.trace.push(line);
    }

    // Inputs.

    /// Advances the clock of one node, and sends its roles a tick.
    pub(crate) fn tick(&mut self, node: NodeId, passed: Duration) {
        self.node_mut(node).clock += passed;
        if self.nodes[&node].up {
            P::SEATS.iter().for_each(|seat| self.step(node, *seat, Input::Tick));
        }
    }

    /// Submits a value to a node's proposer.
    pub(crate) fn propose(&mut self, node: NodeId, value: &str) {
        let ticket = self.ticket(node);
        let command = Bytes::copy_from_slice(value.as_bytes());
        let input = Input::Submit(vec![Submission { ticket, command }]);
        self.step(node, P::ASKED, input);
    }

    /// Asks a node's proposer for the chosen value.
    pub(crate) fn read(&mut self, node: NodeId) {
        let ticket = self.ticket(node);
        self.step(node, P::ASKED, P::read(ticket));
    }

    fn ticket(&mut self, node: NodeId) -> Ticket {
        assert!(self.nodes[&node].up, "{node} is down and takes nothing");
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.node_mut(node).open.insert(ticket);
        ticket
    }

    // The network.

    /// Returns the links with the messages in flight.
    pub(crate) fn links(&self) -> &Links<RoutedMessage<P::Message>> {
        &self.links
    }

    /// Returns the links, so that a test can cut them, or drop and duplicate messages.
    pub(crate) fn links_mut(&mut self) -> &mut Links<RoutedMessage<P::Message>> {
        &mut self.links
    }

    /// Delivers the message at position `at` of a link.
    pub(crate) fn deliver(&mut self, from: NodeId, to: NodeId, at: usize) {
        let routed = self.links.take(from, to, at);
        if !self.nodes[&to].up {
            self.note(format!("{to} is down: lost {}", P::message(&routed.message)));
            return;
        }
        let seat = trace::role_label(to, routed.to);
        let sender = trace::role_label(from, routed.from);
        self.note(format!("{seat} <- {sender} {}", P::message(&routed.message)));
        self.step(to, routed.to, Input::Receive { from, message: routed.message });
    }

    fn put(&mut self, from: (NodeId, RoleId), to: Address, message: P::Message) {
        holds(self.judge.sent(from.0, &message));
        let routed = RoutedMessage { from: from.1, to: to.seat, message };
        let arrow = if self.links.put(from.0, to.node, &routed) { "->" } else { "-x" };
        self.note(line::<P>(&routed, from.0, arrow, to.node));
    }

    // Disks, crashes and restarts.

    /// Makes the oldest `count` waiting records of a role durable, sends the messages that waited
    /// for them, and reports the records to the role. Returns how many there were.
    pub(crate) fn persist(&mut self, node: NodeId, seat: RoleId, count: usize) -> usize {
        let mut written = 0;
        while written < count
            && let Some(token) = self.role_mut(node, seat).disk.write()
        {
            written += 1;
            holds(self.judge.durable(node, seat, token));
            self.note(format!("{} durable #{}", trace::role_label(node, seat), token.0));
            let free = |held: &mut (Token, Address, P::Message)| held.0 == token;
            let free: Vec<_> = self.role_mut(node, seat).held.extract_if(.., free).collect();
            for (_, to, message) in free {
                self.put((node, seat), to, message);
            }
        }
        if written > 0 {
            let upto = self.role(node, seat).disk.upto();
            self.step(node, seat, Input::Persisted { upto });
        }
        written
    }

    /// Stops a node. Records that are not durable are lost.
    pub(crate) fn crash(&mut self, node: NodeId) {
        self.note(format!("{node} crashes"));
        let host = self.node_mut(node);
        host.up = false;
        host.applied = None;
        host.open.clear();
        host.ready.clear();
        for entry in host.roles.values_mut() {
            entry.disk.crash();
            entry.held.clear();
        }
    }

    /// Starts a node from the contents of its disks.
    pub(crate) fn restart(&mut self, node: NodeId) {
        let host = self.node_mut(node);
        assert!(!host.up, "{node} runs");
        host.up = true;
        host.clock = Duration::ZERO;
        for seat in P::SEATS.iter().copied() {
            let config = (self.nodes[&node].config.clone(), seat);
            let records = self.role(node, seat).disk.records();
            let role = P::recover(config, Time::ZERO, records);
            let role = role.expect("a disk that lost nothing durable recovers");
            holds(self.judge.recovered(&role));
            let line = format!("{} restarts: {}", trace::role_label(node, seat), role.describe());
            self.note(line);
            self.role_mut(node, seat).role = role;
        }
    }

    // Steps.

    fn step(&mut self, node: NodeId, seat: RoleId, input: Input<P>) {
        assert!(self.nodes[&node].up, "{node} is down and steps no more");
        self.judge.asked(node, &input);
        let now = self.nodes[&node].now();
        let mut out = Effects::default();
        self.role_mut(node, seat).role.step(now, input, &mut out);
        let role = &self.nodes[&node].roles[&seat].role;
        holds(self.judge.stepped(role, out.as_slice()));
        for effect in out.drain() {
            self.carry_out(node, seat, effect);
        }
    }

    fn carry_out(&mut self, node: NodeId, seat: RoleId, effect: Effect<P>) {
        let role_label = trace::role_label(node, seat);
        match effect {
            Effect::Persist { token, record } => {
                self.note(format!("{role_label} persists #{} {}", token.0, P::record(&record)));
                self.role_mut(node, seat).disk.push(token, &record);
            }
            Effect::Send { to, message, after } => {
                let wait = after.filter(|token| *token > self.role(node, seat).disk.upto());
                let Some(token) = wait else { return self.put((node, seat), to, message) };
                let routed = RoutedMessage { from: seat, to: to.seat, message };
                let held = line::<P>(&routed, node, "..", to.node);
                self.note(format!("{held} after #{}", token.0));
                self.role_mut(node, seat).held.push((token, to, routed.message));
            }
            Effect::Apply(decided) => {
                for entry in decided {
                    assert_eq!(entry.index, CHOSEN, "a group decides once");
                    let value = entry.command.expect("a value is chosen");
                    self.note(format!("{role_label} learns {}", trace::value(&value)));
                    let before = self.node_mut(node).applied.replace(value);
                    assert_eq!(before, None, "a life learns it once");
                }
                let ready = mem::take(&mut self.node_mut(node).ready);
                ready.into_iter().for_each(|ticket| self.answer(node, ticket));
            }
            Effect::ReadReady { ticket, at: Index::ZERO } => {
                self.close(node, ticket);
                self.note(format!("{role_label} answers t{}: nothing", ticket.0));
            }
            Effect::ReadReady { ticket, .. } => self.answer(node, ticket),
            Effect::Answer { ticket, error } => {
                self.close(node, ticket);
                self.note(format!("{role_label} refuses t{}: {error}", ticket.0));
            }
            Effect::Compact { before } => {
                self.note(format!("{role_label} compacts before #{}", before.0));
                self.role_mut(node, seat).disk.compact(before);
            }
            Effect::Done { .. } | Effect::Route { .. } | Effect::Snapshot(_) => {
                panic!("no role of Paxos asks for that")
            }
        }
    }

    /// Answers a caller with the chosen value, as soon as the node knows it.
    fn answer(&mut self, node: NodeId, ticket: Ticket) {
        let Some(value) = self.nodes[&node].applied.clone() else {
            return self.node_mut(node).ready.push(ticket);
        };
        self.close(node, ticket);
        self.note(format!("{node} answers t{}: {}", ticket.0, trace::value(&value)));
    }

    fn close(&mut self, node: NodeId, ticket: Ticket) {
        let open = self.node_mut(node).open.remove(&ticket);
        assert!(open, "t{} was asked of {node} and is answered once", ticket.0);
    }
}

fn holds(judged: Result<(), Broken>) {
    if let Err(broken) = judged {
        panic!("{}", broken.what);
    }
}
