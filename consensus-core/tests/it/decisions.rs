//! Tests of named decisions, under both protocols. Each process has several instances with several
//! roles.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, GroupId, Input, Members, NodeId, Process, Rng, Submission, Ticket, Time,
    Token,
    codec::{Decode, Encode},
    colocated_roles::Roles,
    decisions::{Control, Decides, Decisions, NAME_BYTES_MAX, Named, is_name},
    fast_paxos, paxos,
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

type Message<R> = <Decisions<R> as Process>::Message;

/// A protocol that makes decisions.
pub(crate) trait Deciding: Decides<Message: Encode + Decode> {
    const IS_FAST: bool = false;

    fn common(id: NodeId, members: Members) -> <Self as Roles>::Common;
}

impl Deciding for paxos::Role {
    fn common(id: NodeId, members: Members) -> paxos::Config {
        let config = paxos::Config::builder(id, GroupId(9), members).seed(id.number());
        config.build().expect("the values fit")
    }
}

impl Deciding for fast_paxos::Role {
    const IS_FAST: bool = true;

    fn common(id: NodeId, members: Members) -> fast_paxos::Config {
        let config = fast_paxos::Config::builder(id, GroupId(9), members).seed(id.number());
        config.build().expect("the values fit")
    }
}

under_both! {
    each_name_keeps_one_value,
    read_leaves_the_decision_open,
    finished_decision_causes_no_work,
    old_records_can_be_released,
    decisions_are_made_while_a_minority_is_down,
}

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("tests use positive ids")
}

/// A node and its disk.
struct Host<R: Deciding> {
    process: Decisions<R>,
    /// The records as a journal stores them, with their tokens. A crash may lose those from
    /// position `durable` on.
    records: Vec<(Token, Bytes)>,
    durable: usize,
    held: Vec<(Token, NodeId, Message<R>)>,
    compacted: Token,
}

/// Nodes whose messages arrive in any order, or are lost.
struct Cluster<R: Deciding> {
    random: ChaCha8Rng,
    now: Time,
    members: Members,
    hosts: BTreeMap<NodeId, Host<R>>,
    /// The nodes that are down. They do nothing and receive nothing.
    down: BTreeSet<NodeId>,
    network: Vec<(NodeId, NodeId, Message<R>)>,
    answers: BTreeMap<Ticket, Option<Bytes>>,
    tickets: u64,
}

impl<R: Deciding> Cluster<R> {
    fn new(seed: u64) -> Self {
        Self::of(3, seed)
    }

    fn of(nodes: u64, seed: u64) -> Self {
        let now = Time::ZERO;
        let hosts = BTreeMap::new();
        let random = ChaCha8Rng::seed_from_u64(seed);
        let network = Vec::new();
        let answers = BTreeMap::new();
        let members = Members::new((1..=nodes).map(node));
        let down = BTreeSet::new();
        let members = members.expect("tests have members");
        let mut cluster = Self { random, now, members, hosts, down, network, answers, tickets: 0 };
        for id in 1..=nodes {
            cluster.start(node(id), Vec::new(), Token::default());
        }
        cluster
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }

    fn start(&mut self, id: NodeId, records: Vec<(Token, Bytes)>, compacted: Token) {
        let common = R::common(id, self.members.clone());
        let read = |(token, bytes): &(Token, Bytes)| {
            (*token, Named::decode_all(bytes.clone()).expect("what was written can be read"))
        };
        let process = Decisions::recover(common, self.now, records.iter().map(read));
        let process = process.expect("what was written makes sense");
        let durable = records.len();
        self.hosts.insert(id, Host { process, records, durable, held: Vec::new(), compacted });
    }

    /// Crashes and restarts a node. It may lose any number of its newest records that are not
    /// synced.
    fn crash(&mut self, id: NodeId) {
        let mut host = self.hosts.remove(&id).expect("it runs");
        let kept = host.durable + self.below(host.records.len() - host.durable + 1);
        host.records.truncate(kept);
        // A journal removes the oldest records first, and none from `compacted` on.
        let gone = host.records.iter().filter(|(token, _)| *token < host.compacted).count();
        let gone = self.below(gone + 1);
        self.start(id, host.records.split_off(gone), host.compacted);
    }

    fn step(&mut self, id: NodeId, input: Input<Decisions<R>>) {
        let mut out = Effects::default();
        let host = self.hosts.get_mut(&id).expect("it runs");
        host.process.step(self.now, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Persist { token, record } => {
                    host.records.push((token, Bytes::from(record.encoded())));
                }
                Effect::Send { to, message, after: Some(token) } => {
                    host.held.push((token, to.node, message));
                }
                Effect::Send { to, message, after: None } => {
                    self.network.push((id, to.node, message));
                }
                Effect::Apply(decided) => {
                    for decided in decided {
                        let ticket = decided.ticket.expect("it is told to who asks");
                        let before = self.answers.insert(ticket, decided.command);
                        assert_eq!(before, None, "{ticket:?} is answered once");
                    }
                }
                Effect::Compact { before } => host.compacted = before,
                other => panic!("{other:?} is none of a decision's"),
            }
        }
    }

    fn sync(&mut self, id: NodeId) {
        let host = self.hosts.get_mut(&id).expect("it runs");
        host.durable = host.records.len();
        let Some((upto, _)) = host.records.last() else { return };
        let upto = *upto;
        for (_, to, message) in host.held.extract_if(.., |(token, ..)| *token <= upto) {
            self.network.push((id, to, message));
        }
        self.step(id, Input::Persisted { upto });
    }

    /// Makes one random event happen.
    fn advance(&mut self, faults: bool) {
        self.now = self.now + Duration::from_millis(1);
        let id = node(self.below(self.hosts.len()) as u64 + 1);
        if self.down.contains(&id) {
            return;
        }
        match self.below(20) {
            0..10 if !self.network.is_empty() => {
                let at = self.below(self.network.len());
                let (from, to, message) = self.network.swap_remove(at);
                // Messages are encoded and decoded.
                let message = Named::decode_all(message.encoded().into()).expect("it is whole");
                if !self.down.contains(&to) && (!faults || self.below(5) > 0) {
                    self.step(to, Input::Receive { from, message });
                }
            }
            10..15 => self.sync(id),
            15 if faults && self.below(4) == 0 => self.crash(id),
            16 if self.below(4) == 0 => self.step(id, Input::Control(Control::MakeRoom)),
            _ => self.step(id, Input::Tick),
        }
    }

    fn ask(&mut self, id: NodeId, name: &str, value: Option<&str>) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let name = Arc::from(name);
        let control = match value {
            Some(value) => {
                let command = Bytes::copy_from_slice(value.as_bytes());
                Control::Decide(Named { name, what: Submission { ticket, command } })
            }
            None => Control::Read(Named { name, what: ticket }),
        };
        self.step(id, Input::Control(control));
        ticket
    }

    fn answer(&mut self, id: NodeId, name: &str, value: Option<&str>) -> Option<Bytes> {
        let ticket = self.ask(id, name, value);
        for _ in 0..200_000 {
            if let Some(answer) = self.answers.get(&ticket) {
                return answer.clone();
            }
            self.advance(false);
        }
        panic!("{name} is not answered at {id}")
    }
}

// Goal: each name gets one value, which was proposed under that name, although nodes propose
// different values, messages are lost and reordered, and processes crash and lose records that are
// not synced. All nodes report the same value, also after they have all crashed.
// Method: 300 seeds. A restarted node has the records that a journal may have kept.
fn each_name_keeps_one_value<R: Deciding>() {
    for seed in 0..300 {
        let mut cluster = Cluster::<R>::new(seed);
        let names = ["a", "b", "c"];
        let mut asked = BTreeMap::new();
        for round in 0..4 {
            for name in names {
                let id = node(cluster.below(3) as u64 + 1);
                let value = format!("{name}{round}");
                asked.insert(cluster.ask(id, name, Some(&value)), name);
            }
            for _ in 0..150 {
                cluster.advance(true);
            }
        }
        let mut told: BTreeMap<&str, Bytes> = BTreeMap::new();
        for (ticket, answer) in cluster.answers.clone() {
            let name = asked[&ticket];
            let value = answer.expect("it was proposed");
            assert!(value.starts_with(name.as_bytes()), "seed {seed}: {value:?} of {name}");
            assert_eq!(told.entry(name).or_insert_with(|| value.clone()), &value, "seed {seed}");
        }
        for name in names {
            for id in (1..=3).map(node) {
                let value = cluster.answer(id, name, Some("none of them"));
                let value = value.expect("it was proposed");
                assert_eq!(told.entry(name).or_insert_with(|| value.clone()), &value);
            }
        }
        for id in 1..=3 {
            cluster.crash(node(id));
        }
        for (name, value) in told {
            let read = cluster.answer(node(2), name, None);
            assert_eq!(read, Some(value), "seed {seed}: {name} after all crashed");
        }
    }
}

// Goal: a read of a name without a decision returns no value, and leaves the decision open.
fn read_leaves_the_decision_open<R: Deciding>() {
    let mut cluster = Cluster::<R>::new(1);
    assert_eq!(cluster.answer(node(1), "shards", None), None);
    assert_eq!(cluster.answer(node(2), "shards", Some("16")), Some(Bytes::from("16")));
    assert_eq!(cluster.answer(node(3), "shards", Some("32")), Some(Bytes::from("16")));
    assert_eq!(cluster.answer(node(1), "shards", None), Some(Bytes::from("16")));
}

// Goal: a decision causes no more work once it is made, or if no caller waits for it.
fn finished_decision_causes_no_work<R: Deciding>() {
    let mut cluster = Cluster::<R>::new(2);
    cluster.answer(node(1), "shards", Some("16"));
    cluster.answer(node(2), "open", None);
    for _ in 0..200_000 {
        cluster.advance(false);
    }
    for host in cluster.hosts.values() {
        assert!(host.process.is_at_rest());
    }
    assert!(cluster.network.is_empty());
}

// Goal: names that are empty, too long, or contain a line break are invalid. A message with an
// invalid name is refused.
#[test]
fn invalid_names_are_refused() {
    assert!(is_name("shards/eu 1") && is_name(&"x".repeat(NAME_BYTES_MAX)));
    assert!(!is_name("") && !is_name("a\nb") && !is_name(&"x".repeat(NAME_BYTES_MAX + 1)));
    let named = Named { name: Arc::from("a\nb"), what: paxos::Message::Ask };
    let read = Named::<paxos::Message>::decode_all(named.encoded().into());
    assert!(read.is_err());
}

// Goal: the state of all decisions can be written again at any time, so that the journal can remove
// all older records, whether the decisions are made or not. Nothing is lost by that.
fn old_records_can_be_released<R: Deciding>() {
    let mut cluster = Cluster::<R>::new(3);
    cluster.answer(node(1), "shards", Some("16"));
    cluster.answer(node(2), "open", None);
    for _ in 0..3 {
        for id in (1..=3).map(node) {
            cluster.sync(id);
            let last = cluster.hosts[&id].records.last().expect("it has some").0;
            cluster.step(id, Input::Control(Control::MakeRoom));
            assert!(cluster.hosts[&id].compacted <= last, "nothing is given up before the sync");
            cluster.sync(id);
            assert_eq!(cluster.hosts[&id].compacted, last.next());
        }
    }
    for id in 1..=3 {
        cluster.crash(node(id));
    }
    assert_eq!(cluster.answer(node(3), "shards", Some("32")), Some(Bytes::from("16")));
    assert_eq!(cluster.answer(node(1), "open", None), None);
}

// Goal: decisions are made as long as a majority of the nodes runs, whichever nodes are down. If
// too few nodes run for a fast quorum, classic rounds are used. A node that comes back learns the
// values.
// Method: of three nodes, each one is down in turn. Of five nodes, each two neighbours are down in
// turn.
fn decisions_are_made_while_a_minority_is_down<R: Deciding>() {
    for (nodes, missing) in [(3, 1), (5, 2)] {
        for first in 1..=nodes {
            let mut cluster = Cluster::<R>::of(nodes, first);
            cluster.down = (0..missing).map(|next| node((first + next - 1) % nodes + 1)).collect();
            let mut up = (1..=nodes).map(node).filter(|id| !cluster.down.contains(id));
            let one = up.next().expect("most are");
            let other = up.next_back().expect("most are");
            assert_eq!(cluster.answer(one, "a", None), None);
            assert_eq!(cluster.answer(one, "a", Some("x")), Some(Bytes::from("x")));
            assert_eq!(cluster.answer(other, "b", Some("y")), Some(Bytes::from("y")));
            let back = std::mem::take(&mut cluster.down);
            for id in back {
                assert_eq!(cluster.answer(id, "a", Some("z")), Some(Bytes::from("x")));
                assert_eq!(cluster.answer(id, "b", None), Some(Bytes::from("y")));
            }
        }
    }
}

/// Makes each node in `asking` propose a value at the same time. Returns the number of message
/// delays until all of them have the result, and the value. Disks and messages between the roles of
/// one node take no time.
fn delays<R: Deciding>(nodes: u64, asking: &[u64]) -> (u32, Bytes) {
    let mut cluster = Cluster::<R>::of(nodes, 1);
    let ask = |id: &u64| cluster.ask(node(*id), "shards", Some(&id.to_string()));
    let tickets: Vec<Ticket> = asking.iter().map(ask).collect();
    for delays in 0..100 {
        for id in 1..=nodes {
            cluster.sync(node(id));
        }
        let told: Vec<Bytes> =
            tickets.iter().filter_map(|ticket| cluster.answers.get(ticket)?.clone()).collect();
        if told.len() == tickets.len() {
            assert!(told.iter().all(|value| *value == told[0]), "{told:?}");
            return (delays, told[0].clone());
        }
        for (from, to, message) in std::mem::take(&mut cluster.network) {
            cluster.step(to, Input::Receive { from, message });
        }
    }
    panic!("nobody is told")
}

// Goal: with Fast Paxos, a caller on any node gets the result after two message delays: its value
// goes to the acceptors, and their votes come back. With Basic Paxos it takes four: Prepare,
// Promise, Accept and Accepted.
// Method: all messages in flight are delivered at once. This counts as one delay.
#[test]
fn fast_paxos_takes_two_delays_and_basic_paxos_four() {
    for nodes in [3, 5] {
        for asking in 1..=nodes {
            let value = Bytes::from(asking.to_string());
            assert_eq!(delays::<fast_paxos::Role>(nodes, &[asking]), (2, value.clone()));
            assert_eq!(delays::<paxos::Role>(nodes, &[asking]), (4, value));
        }
    }
}

// Goal: if callers propose different values at the same time, the values collide, and all callers
// get the same result after three delays. The votes reach the coordinator after one delay, since
// each node's acceptor receives the value of its own caller first. The classic round takes two
// more.
#[test]
fn colliding_proposals_take_three_delays() {
    for nodes in [3, 5] {
        let all: Vec<u64> = (1..=nodes).collect();
        let (delays, value) = delays::<fast_paxos::Role>(nodes, &all);
        assert_eq!(delays, 3);
        assert!(all.iter().any(|id| id.to_string() == value));
    }
}
