//! Many transactions on the same nodes, with random faults. Each node has a journal, and a database
//! whose prepared changes survive a crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, Input, NodeId, Process, Ticket, Time, Token,
    atomic_commit::{
        CommitRole, Decision, HostControl, Report, Transaction, TransactionId, Transactions, Vote,
        paxos_commit, three_phase,
    },
    codec::{Decode, Encode},
};

use crate::{
    protocol::{Protocol, Setup, id, members},
    random::Random,
};

const NODES: u64 = 4;
const TICK: Duration = Duration::from_millis(50);

/// What a node notes with its vote to commit.
const NOTE: &[u8] = b"work";

/// The time in which everything must end after the faults.
const TIME_LIMIT: Duration = Duration::from_secs(120);

type Message<P> = <Transactions<P> as Process>::Message;

/// A node with its journal and its database.
struct Host<P: CommitRole> {
    process: Transactions<P>,
    /// The records with their tokens. A crash may lose those from position `durable` on.
    journal: Vec<(Token, Bytes)>,
    durable: usize,
    /// Messages that wait for a record.
    held: Vec<(Token, NodeId, Message<P>)>,
    compacted: Token,
    /// The prepared changes, and those for which the node may still vote.
    prepared: BTreeSet<TransactionId>,
    unvoted: BTreeSet<TransactionId>,
    /// How transactions ended in the database.
    ended: BTreeMap<TransactionId, Decision>,
}

struct Cluster<P: CommitRole> {
    random: Random,
    now: Time,
    hosts: BTreeMap<NodeId, Host<P>>,
    network: Vec<(NodeId, NodeId, Message<P>)>,
    /// The transaction to which a ticket belongs, and the node that resolves it; `None` for the
    /// caller.
    tickets: Vec<(TransactionId, Option<NodeId>)>,
}

fn setup() -> Setup {
    let nodes: Vec<u64> = (1..=NODES).collect();
    let coordinator = 1;
    let acceptors = nodes.iter().copied().take(3).collect();
    Setup::new(coordinator, nodes, acceptors)
}

impl<P: CommitRole + Protocol> Cluster<P> {
    fn new(seed: u64) -> Self {
        let hosts = (1..=NODES).map(|node| (id(node), Host::start(id(node), Time::ZERO, vec![])));
        let random = Random::new(seed);
        let now = Time::ZERO;
        Self { random, now, hosts: hosts.collect(), network: Vec::new(), tickets: Vec::new() }
    }

    fn host(&mut self, node: NodeId) -> &mut Host<P> {
        self.hosts.get_mut(&node).expect("it is there")
    }

    fn any_node(&mut self) -> NodeId {
        id(1 + self.random.below(NODES as usize) as u64)
    }

    /// Begins a transaction that some of the nodes have prepared.
    fn begin(&mut self) {
        let transaction = TransactionId(self.tickets.len() as u128 + 1);
        let coordinator = self.any_node();
        let participants: BTreeSet<NodeId> =
            (0..1 + self.random.below(3)).map(|_| self.any_node()).collect();
        for node in &participants {
            // Now and then the work is missing.
            if !self.random.one_in(10) {
                let host = self.host(*node);
                host.prepared.insert(transaction);
                host.unvoted.insert(transaction);
            }
        }
        let numbers: Vec<u64> = participants.iter().map(|node| node.number()).collect();
        let nodes = Transaction::new(coordinator, members(&numbers)).expect("there are some");
        let ticket = Ticket(self.tickets.len() as u64);
        self.tickets.push((transaction, None));
        let begin = HostControl::Begin { id: transaction, ticket, transaction: nodes };
        self.step(coordinator, Input::Control(begin));
    }

    fn step(&mut self, node: NodeId, input: Input<Transactions<P>>) {
        let now = self.now;
        let mut out = Effects::default();
        self.host(node).process.step(now, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Persist { token, record } => {
                    let bytes = Bytes::from(record.encoded());
                    self.host(node).journal.push((token, bytes));
                }
                Effect::Send { to, message, after: Some(token) } => {
                    self.host(node).held.push((token, to.node, message));
                }
                Effect::Send { to, message, after: None } => {
                    self.network.push((node, to.node, message));
                }
                Effect::Compact { before } => self.host(node).compacted = before,
                Effect::Apply(reports) => {
                    for report in &reports {
                        let report = Report::read(report).expect("it can be read");
                        self.on_report(node, report);
                    }
                }
                other => panic!("transactions have no {other:?}"),
            }
        }
    }

    fn on_report(&mut self, node: NodeId, report: Report) {
        match report {
            Report::VoteRequested(id) => {
                let can_commit = self.host(node).unvoted.remove(&id);
                let vote = if can_commit { Vote::Prepared } else { Vote::Aborted };
                let note = if can_commit { Bytes::from_static(NOTE) } else { Bytes::new() };
                self.step(node, Input::Control(HostControl::Vote { id, vote, note }));
            }
            Report::Decided(id, decision, note) => {
                assert!(decision == Decision::Abort || note == NOTE, "the note of {id} is lost");
                self.end(node, id, decision);
                self.step(node, Input::Control(HostControl::CarriedOut { id }));
            }
            Report::Answer(ticket, decision) => {
                let (id, resolver) = self.tickets[ticket.0 as usize];
                match (resolver, decision) {
                    (Some(node), Some(decision)) => self.end(node, id, decision),
                    (Some(_), None) => {}
                    (None, decision) => self.check(id, decision.expect("the caller is told it")),
                }
            }
        }
    }

    /// Ends a transaction in the database of a node.
    fn end(&mut self, node: NodeId, transaction: TransactionId, decision: Decision) {
        let host = self.host(node);
        let was_prepared = host.prepared.remove(&transaction);
        host.unvoted.remove(&transaction);
        let before = host.ended.get(&transaction).copied();
        if was_prepared {
            assert_eq!(before, None, "{transaction} ends once in a database");
            host.ended.insert(transaction, decision);
            return self.check(transaction, decision);
        }
        // An old message may repeat a decision, or tell a node to abort what it does not know.
        let is_known = before == Some(decision) || decision == Decision::Abort;
        assert!(is_known, "{node} must commit {transaction}, which it has not prepared");
    }

    /// Checks that a transaction has ended in the same way everywhere.
    fn check(&self, id: TransactionId, decision: Decision) {
        for (node, host) in &self.hosts {
            let other = host.ended.get(&id).is_some_and(|other| *other != decision);
            assert!(!other, "{node} does not {decision:?} {id}");
        }
    }

    fn sync(&mut self, node: NodeId) {
        let host = self.host(node);
        host.durable = host.journal.len();
        let Some((upto, _)) = host.journal.last() else { return };
        let upto = *upto;
        let (ready, held) =
            std::mem::take(&mut host.held).into_iter().partition(|(token, ..)| *token <= upto);
        host.held = held;
        let ready: Vec<_> = ready;
        self.network.extend(ready.into_iter().map(|(_, to, message)| (node, to, message)));
        self.step(node, Input::Persisted { upto });
    }

    /// Restarts a node. It loses some of the records that are not durable, and the journal has
    /// removed some of those that are not needed.
    fn restart(&mut self, node: NodeId) {
        let mut host = self.hosts.remove(&node).expect("it runs");
        let kept = host.durable + self.random.below(host.journal.len() - host.durable + 1);
        host.journal.truncate(kept);
        let gone = host.journal.iter().filter(|(token, _)| *token < host.compacted).count();
        let journal = host.journal.split_off(self.random.below(gone + 1));
        let Host { prepared, ended, compacted, .. } = host;
        let started = Host::start(node, self.now, journal);
        self.hosts.insert(node, Host { prepared, ended, compacted, ..started });
    }

    /// Asks for the decisions of changes for which the node cannot vote any more.
    fn resolve(&mut self, node: NodeId) {
        let host = self.host(node);
        let waiting: Vec<_> = host.prepared.difference(&host.unvoted).copied().collect();
        for id in waiting {
            let ticket = Ticket(self.tickets.len() as u64);
            self.tickets.push((id, Some(node)));
            self.step(node, Input::Control(HostControl::Resolve { id, ticket }));
        }
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.step(node, Input::Tick));
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let at = self.random.below(self.network.len());
        let (from, to, message) = self.network.swap_remove(at);
        let decoded = Message::<P>::decode_all(message.encoded().into());
        assert_eq!(decoded.as_ref(), Ok(&message));
        if self.random.one_in(20) {
            self.network.push((from, to, message.clone()));
        }
        if !self.random.one_in(20) {
            self.step(to, Input::Receive { from, message });
        }
    }

    fn event(&mut self) {
        let node = self.any_node();
        match self.random.below(40) {
            0 => self.restart(node),
            1 => self.resolve(node),
            2 => self.step(node, Input::Control(HostControl::MakeRoom)),
            3..6 => self.begin(),
            6..12 => self.sync(node),
            12..16 => self.tick(),
            _ => self.deliver(),
        }
    }

    /// Describes the transactions that each node keeps.
    fn describe(&self) -> Vec<String> {
        let hosts = self.hosts.iter();
        let described = hosts.flat_map(|(node, host)| {
            let prepared =
                host.prepared.iter().map(move |id| format!("{node}: {id:?} is prepared"));
            let kept = host
                .process
                .ids()
                .map(move |id| format!("{node}: {id:?} is {:?}", host.process.standing(id)));
            prepared.chain(kept)
        });
        described.collect()
    }

    /// Lets time pass without faults until all transactions are deleted.
    fn settle(&mut self) {
        let end = self.now + TIME_LIMIT;
        let is_open =
            |host: &Host<P>| !host.prepared.is_empty() || host.process.ids().next().is_some();
        while self.hosts.values().any(is_open) {
            assert!(self.now < end, "transactions are left: {:#?}", self.describe());
            self.tick();
            for node in (1..=NODES).map(id) {
                // The callers have given up.
                self.host(node).unvoted.clear();
                self.resolve(node);
                self.sync(node);
            }
            for (from, to, message) in std::mem::take(&mut self.network) {
                self.step(to, Input::Receive { from, message });
            }
        }
    }
}

impl<P: CommitRole + Protocol> Host<P> {
    fn start(node: NodeId, now: Time, journal: Vec<(Token, Bytes)>) -> Self {
        let records = journal.iter().map(|(token, bytes)| {
            let record = <Transactions<P> as Process>::Record::decode_all(bytes.clone());
            (*token, record.expect("what was written can be read"))
        });
        let process = Transactions::recover(P::common(node, &setup()), now, records);
        Self {
            process: process.expect("the records make sense"),
            durable: journal.len(),
            journal,
            held: Vec::new(),
            compacted: Token::default(),
            prepared: BTreeSet::new(),
            unvoted: BTreeSet::new(),
            ended: BTreeMap::new(),
        }
    }
}

fn run<P: CommitRole + Protocol>(seed: u64) -> usize {
    let mut cluster = Cluster::<P>::new(seed);
    (0..1_500).for_each(|_| cluster.event());
    cluster.settle();
    // A restart does not bring deleted transactions back for good.
    (1..=NODES).for_each(|node| cluster.restart(id(node)));
    cluster.settle();
    let ended = cluster.hosts.values().flat_map(|host| host.ended.values());
    ended.filter(|decision| **decision == Decision::Commit).count()
}

// Goal: many transactions at once are atomic, whichever node fails. When all nodes know the
// decisions, the transactions are deleted everywhere, and their records can be released.
#[test]
fn transactions_are_atomic_and_deleted() {
    let mut paxos = 0;
    let mut three_phase = 0;
    for seed in 0..100 {
        paxos += run::<paxos_commit::Role>(seed);
        three_phase += run::<three_phase::Role>(seed);
    }
    assert!(paxos > 1_000 && three_phase > 1_000, "{paxos} and {three_phase} commits");
}
