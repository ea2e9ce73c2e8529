//! Processes with their disks and links. Nothing happens unless the test says so, and the protocol's
//! invariants are checked after each step.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, Index, Input, LogConfig, LogProtocol, NodeId, StoredLog, Time, Token,
    codec::{Decode, Encode},
    sim::{Broken, Judge},
    snapshot::{Cut, Order, Report, Saved, SnapshotId},
};

/// A protocol that scripts can run.
pub(crate) trait Scripted: LogProtocol<Judge: Clone> {
    fn hash_state(&self, out: &mut DefaultHasher);

    /// Returns the entry for a command's text. It ends with a space and that text.
    fn entry(text: &str) -> Bytes {
        format!(" {text}").into()
    }

    /// Returns the input for a verb that only this protocol has.
    fn input(verb: &str, _: &[&str]) -> Input<Self> {
        panic!("{verb} is no verb")
    }
}

#[derive(Clone)]
pub(crate) struct Node<P> {
    config: Rc<LogConfig>,
    pub(crate) process: P,
    now: Time,
    records: Vec<(Token, Bytes)>,
    durable: Token,
    /// Whether records wait for [`Cluster::sync`].
    pub(crate) is_slow: bool,
    /// Whether its snapshots fail.
    pub(crate) cannot_save: bool,
    held: Vec<(Token, u64, Bytes)>,
    snapshots: Vec<Saved>,
    /// Whether the node has had its old snapshots deleted.
    pub(crate) has_pruned: bool,
    /// The state machine: all commands that were applied.
    pub(crate) applied: Vec<String>,
    /// The state that the last read has seen.
    pub(crate) seen: Option<String>,
    fingerprint: OnceCell<u64>,
}

impl<P: Scripted> Node<P> {
    pub(crate) fn is_blank(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn stored_log(&self) -> StoredLog {
        let records = self
            .records
            .iter()
            .map(|(token, bytes)| (*token, P::Record::decode_all(bytes.clone()).unwrap()));
        P::stored_log(P::configure(&self.config).unwrap(), records.collect()).unwrap()
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| {
            let mut out = DefaultHasher::new();
            self.process.hash_state(&mut out);
            (self.now, &self.applied, &self.held, self.is_slow).hash(&mut out);
            out.finish()
        })
    }
}

#[derive(Clone)]
pub(crate) struct Cluster<P: Scripted> {
    pub(crate) nodes: BTreeMap<u64, Rc<Node<P>>>,
    pub(crate) links: BTreeMap<(u64, u64), VecDeque<Bytes>>,
    snapshots: BTreeMap<SnapshotId, Rc<(Saved, Vec<String>)>>,
    judge: P::Judge,
    /// The number of all messages so far.
    pub(crate) sent: usize,
    pub(crate) trace: Option<Vec<String>>,
}

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node).unwrap()
}

fn check(verdict: Result<(), Broken>) {
    verdict.unwrap_or_else(|violation| panic!("{}: {:?}", violation.what, violation.evidence));
}

impl<P: Scripted> Cluster<P> {
    pub(crate) fn new(configs: impl Iterator<Item = LogConfig>) -> Self {
        let mut nodes = BTreeMap::new();
        let mut judge = P::Judge::default();
        for config in configs {
            let process =
                P::recover(P::configure(&config).unwrap(), Time::ZERO, Vec::new()).unwrap();
            check(judge.recovered(&process));
            let node = Node {
                config: config.into(),
                process,
                now: Time::ZERO,
                records: Vec::new(),
                durable: Token(0),
                is_slow: false,
                cannot_save: false,
                held: Vec::new(),
                snapshots: Vec::new(),
                has_pruned: false,
                applied: Vec::new(),
                seen: None,
                fingerprint: OnceCell::new(),
            };
            nodes.insert(node.config.id.number(), Rc::new(node));
        }
        Self {
            nodes,
            links: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            judge,
            sent: 0,
            trace: None,
        }
    }

    pub(crate) fn node(&mut self, node: u64) -> &mut Node<P> {
        let node = Rc::make_mut(self.nodes.get_mut(&node).unwrap());
        node.fingerprint.take();
        node
    }

    pub(crate) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line());
        }
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        let mut out = DefaultHasher::new();
        for node in self.nodes.values() {
            node.fingerprint().hash(&mut out);
        }
        for link in self.links.iter().filter(|(_, queue)| !queue.is_empty()) {
            link.hash(&mut out);
        }
        out.finish()
    }

    pub(crate) fn step(&mut self, node: u64, input: Input<P>) {
        let mut out = Effects::default();
        let mut reports = Vec::new();
        let Node { process, now, .. } = self.node(node);
        process.step(*now, input, &mut out);
        check(self.judge.stepped(&self.nodes[&node].process, out.as_slice()));
        for effect in out.drain() {
            let own = self.node(node);
            match effect {
                Effect::Persist { token, record } => {
                    own.records.push((token, record.encoded().into()))
                }
                Effect::Send { to, message, after: Some(token) } if token > own.durable => {
                    own.held.push((token, to.node.number(), message.encoded().into()));
                }
                Effect::Send { to, message, .. } => {
                    self.send(node, to.node.number(), message.encoded().into())
                }
                Effect::Apply(entries) => {
                    for command in entries.iter().filter_map(|entry| entry.command.as_ref()) {
                        let text =
                            String::from_utf8_lossy(command).rsplit(' ').next().unwrap().to_owned();
                        self.note(|| format!("n{node} applies {text}"));
                        self.node(node).applied.push(text);
                    }
                }
                Effect::ReadReady { .. } => own.seen = Some(own.applied.join(" ")),
                Effect::Answer { error, .. } => self.note(|| format!("n{node} answers: {error}")),
                Effect::Done { .. } => self.note(|| format!("n{node} answers: done")),
                Effect::Route { leader } => self.note(|| format!("n{node} routes to {leader:?}")),
                Effect::Compact { before } => own.records.retain(|(token, _)| *token >= before),
                Effect::Snapshot(order) => reports.extend(self.order(node, order)),
            }
        }
        if !self.nodes[&node].is_slow {
            self.sync(node);
        }
        for report in reports {
            self.step(node, Input::Snapshot(report));
        }
    }

    fn send(&mut self, from: u64, to: u64, bytes: Bytes) {
        check(self.judge.sent(id(from), id(to), &P::Message::decode_all(bytes.clone()).unwrap()));
        self.links.entry((from, to)).or_default().push_back(bytes);
        self.sent += 1;
    }

    fn order(&mut self, node: u64, order: Order) -> Option<Report> {
        match order {
            Order::Take(_) if self.nodes[&node].cannot_save => return Some(Report::Failed),
            Order::Take(cut) => {
                let id = SnapshotId { index: cut.index, term: cut.term, digest: node };
                let saved = Saved { id, cut, parts: 1, length: 0 };
                self.snapshots
                    .insert(id, (saved.clone(), self.nodes[&node].applied.clone()).into());
                self.node(node).snapshots.push(saved.clone());
                return Some(Report::Saved(saved));
            }
            Order::Fetch { to, snapshot, part } => {
                return Some(Report::Fetched { to, snapshot, part, bytes: Some(Bytes::new()) });
            }
            Order::Store { from, snapshot, .. } => {
                let saved = self.snapshots[&snapshot].0.clone();
                self.node(node).snapshots.push(saved.clone());
                return Some(Report::Stored { from, snapshot, next: 1, whole: Some(saved) });
            }
            Order::Restore(snapshot) => {
                self.note(|| format!("n{node} restores {snapshot}"));
                self.node(node).applied = self.snapshots[&snapshot].1.clone();
            }
            Order::Prune { .. } => self.node(node).has_pruned = true,
            Order::Decline => {}
        }
        None
    }

    /// Makes all records of a node durable.
    pub(crate) fn sync(&mut self, node: u64) {
        let own = self.node(node);
        let Some(&(upto, _)) = own.records.last().filter(|(token, _)| *token > own.durable) else {
            return;
        };
        own.durable = upto;
        check(self.judge.durable(id(node), upto));
        for (_, to, bytes) in std::mem::take(&mut self.node(node).held) {
            self.send(node, to, bytes);
        }
        self.step(node, Input::Persisted { upto });
    }

    /// Ends a process, and starts it from its durable records and its snapshots.
    pub(crate) fn restart(&mut self, node: u64) {
        let own = self.node(node);
        own.records.retain(|(token, _)| *token <= own.durable);
        let read = |(token, bytes): &(Token, Bytes)| {
            (*token, P::Record::decode_all(bytes.clone()).unwrap())
        };
        let records = Vec::from_iter(own.records.iter().map(read));
        own.process = P::recover(P::configure(&own.config).unwrap(), own.now, records).unwrap();
        own.held = Vec::new();
        own.applied = Vec::new();
        own.is_slow = false;
        let first = own.process.snapshot().map_or(Index::ZERO, |Cut { index, .. }| index);
        let snapshots = own.snapshots.clone();
        check(self.judge.recovered(&self.nodes[&node].process));
        for saved in snapshots.into_iter().filter(|saved| saved.id.index >= first) {
            if saved.id.index == first {
                self.order(node, Order::Restore(saved.id));
            }
            self.step(node, Input::Snapshot(Report::Saved(saved)));
        }
    }

    pub(crate) fn tick(&mut self, node: u64, milliseconds: u64) {
        let own = self.node(node);
        own.now = own.now + Duration::from_millis(milliseconds);
        self.step(node, Input::Tick);
    }

    /// Delivers the first message of a link, unless its description contains `stop`.
    pub(crate) fn deliver(&mut self, (from, to): (u64, u64), stop: Option<&str>) -> bool {
        let Some(link) = self.links.get_mut(&(from, to)).filter(|link| !link.is_empty()) else {
            return false;
        };
        let message = P::Message::decode_all(link[0].clone()).unwrap();
        if stop.is_some_and(|pattern| P::describe_message(&message).contains(pattern)) {
            return false;
        }
        link.pop_front();
        self.note(|| format!("n{from} -> n{to} {}", P::describe_message(&message)));
        self.step(to, Input::Receive { from: id(from), message });
        true
    }

    /// Delivers messages between these nodes until none is left.
    pub(crate) fn settle(&mut self, nodes: &[u64], stop: Option<&str>) {
        let links =
            Vec::from_iter(nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to))));
        let ends = (0..10_000)
            .any(|_| links.iter().filter(|link| self.deliver(**link, stop)).count() == 0);
        assert!(ends, "messages cause each other without end");
    }

    /// Lets time pass for these nodes. Their messages to other nodes are lost.
    pub(crate) fn run(&mut self, nodes: &[u64], milliseconds: u64, stop: Option<&str>) {
        for _ in 0..milliseconds / 100 {
            for node in nodes.iter() {
                self.tick(*node, 100);
            }
            self.settle(nodes, stop);
        }
        self.links.retain(|(from, to), _| !nodes.contains(from) || nodes.contains(to));
    }
}
