//! Tests of how a client that is not a member finds the leader, and finds the next one.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    Argument, Interface, NodeId, Operation, Time,
    client::{BACKOFF, ClusterInfo, FORGET, LeaderDiscovery, Move, WATCH},
    codec::{Decode, DecodeError, Encode},
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::runner::id;

/// A [`LeaderDiscovery`] and its clock.
struct TestClient {
    discovery: LeaderDiscovery,
    now: Time,
}

impl TestClient {
    fn new(seeds: &[u64]) -> Self {
        let seeds = seeds.iter().map(|node| address(*node)).collect();
        Self { discovery: LeaderDiscovery::new(seeds, 1), now: Time::ZERO }
    }

    /// Makes a client that is connected to the leader, node 1 of three.
    fn at_leader() -> Self {
        let mut client = Self::new(&[1, 2]);
        assert_eq!(client.wait_until_due(), [call(1)]);
        assert_eq!(client.told(1, Some(1)), [Move::Route(Some(id(1)))]);
        client
    }

    fn pass(&mut self, time: Duration) -> Vec<Move> {
        self.now = self.now + time;
        let mut out = Vec::new();
        self.discovery.tick(self.now, &mut out);
        out
    }

    /// Lets time pass until the next move is due.
    fn wait_until_due(&mut self) -> Vec<Move> {
        let due = self.discovery.due().expect("something is due");
        self.pass(due.since(self.now))
    }

    fn told(&mut self, at: u64, leader: Option<u64>) -> Vec<Move> {
        let mut out = Vec::new();
        self.discovery.told(self.now, id(at), info(leader), &mut out);
        out
    }

    fn lost(&mut self) -> Vec<Move> {
        let mut out = Vec::new();
        self.discovery.lost(self.now, &mut out);
        out
    }
}

fn address(node: u64) -> String {
    format!("node-{node}:4800")
}

fn call(node: u64) -> Move {
    Move::Call(address(node))
}

fn info(leader: Option<u64>) -> ClusterInfo {
    let members = (1..=3).map(|node| (id(node), address(node))).collect();
    ClusterInfo { leader: leader.map(id), members }
}

// Goal: a client that knows one address finds a leader at another one, since each member names the
// leader (6.2).
#[test]
fn any_member_redirects_to_the_leader() {
    let mut client = TestClient::new(&[2]);
    assert_eq!(client.wait_until_due(), [call(2)]);
    assert_eq!(client.told(2, Some(3)), [call(3)]);
    assert_eq!(client.told(3, Some(3)), [Move::Route(Some(id(3)))]);
    assert_eq!(client.discovery.due(), None, "who is with the leader waits for nothing");
}

// Goal: if no address answers, the client tries all of them in turn. The pauses grow up to a
// maximum.
#[test]
fn every_address_is_tried_in_turn() {
    let mut client = TestClient::new(&[1, 2, 3]);
    let mut longest = Duration::ZERO;
    for turn in 0..60 {
        let before = client.now;
        assert_eq!(client.wait_until_due(), [call(1 + turn % 3)]);
        longest = longest.max(client.now.since(before));
        assert_eq!(client.lost(), [], "there was no route");
    }
    assert!(longest > BACKOFF.longest / 4 && longest <= BACKOFF.longest, "{longest:?}");
}

// Goal: clients that lost the same leader do not reconnect at the same time.
#[test]
fn pauses_differ_from_client_to_client() {
    let pause = |seed| {
        let mut discovery = LeaderDiscovery::new(vec![address(1)], seed);
        discovery.tick(Time::ZERO, &mut Vec::new());
        discovery.lost(Time::ZERO, &mut Vec::new());
        discovery.due().expect("it rests")
    };
    let pauses: std::collections::BTreeSet<Time> = (0..50).map(pause).collect();
    assert!(pauses.len() > 40, "{pauses:?}");
    assert!(pauses.iter().all(|due| due.since(Time::ZERO) <= BACKOFF.first));
}

// Goal: if the client loses the leader, it sends no more calls to it. It connects to the same node
// once more, since only the connection may have failed. Then it connects to other members, and
// ignores their outdated reports that this node leads.
#[test]
fn lost_leader_is_retried_once_then_others_are_tried() {
    let mut client = TestClient::at_leader();
    assert_eq!(client.lost(), [Move::Route(None)]);
    assert_eq!(client.wait_until_due(), [call(1)]);
    assert_eq!(client.lost(), []);
    let Ok([Move::Call(at)]) = <[Move; 1]>::try_from(client.wait_until_due()) else {
        panic!("one call")
    };
    let at = if at == address(2) { 2 } else { 3 };
    assert_ne!(Move::Call(address(at)), call(1));
    assert_eq!(client.told(at, Some(1)), [], "the word of who does not know yet is not followed");
    let other = 5 - at;
    assert_eq!(client.told(at, Some(other)), [call(other)], "the word of who knows is");
    assert_eq!(client.told(other, Some(other)), [Move::Route(Some(id(other)))]);
}

// Goal: a leader that could not be reached once is tried again later.
#[test]
fn unreachable_leader_is_retried_later() {
    let mut client = TestClient::at_leader();
    client.lost();
    client.wait_until_due();
    client.lost();
    client.wait_until_due();
    assert_eq!(client.told(2, Some(1)), []);
    client.now = client.now + FORGET;
    assert_eq!(client.told(2, Some(1)), [call(1)]);
}

// Goal: clients of a deposed leader are sent to its successor. While there is no leader, calls are
// sent to no node.
#[test]
fn client_moves_from_a_deposed_leader_to_its_successor() {
    let mut client = TestClient::at_leader();
    assert_eq!(client.told(1, Some(2)), [Move::Route(None), call(2)]);
    assert_eq!(client.told(2, Some(2)), [Move::Route(Some(id(2)))]);
    assert_eq!(client.told(2, None), [Move::Route(None)]);
    assert_eq!(client.told(2, Some(2)), [Move::Route(Some(id(2)))], "it was elected again");
}

// Goal: a report that names the same leader again does not cause calls to be sent again.
#[test]
fn repeated_report_of_the_same_leader_changes_nothing() {
    let mut client = TestClient::at_leader();
    assert_eq!(client.told(1, Some(1)), []);
}

// Goal: an isolated member never learns of a leader, so the client leaves it after a while and
// tries another one.
#[test]
fn member_without_a_leader_is_left_after_a_while() {
    let mut client = TestClient::new(&[1]);
    client.wait_until_due();
    assert_eq!(client.told(1, None), []);
    assert_eq!(client.pass(WATCH - Duration::from_millis(1)), []);
    assert_eq!(client.told(1, None), [], "to hear the same again prolongs nothing");
    let mut called = vec![client.pass(Duration::from_millis(1))];
    for _ in 0..2 {
        assert_eq!(client.told(1, None), []);
        called.push(client.pass(WATCH));
    }
    called.sort_by_key(|moves| format!("{moves:?}"));
    assert_eq!(called, [[call(1)], [call(2)], [call(3)]], "each member is asked");
}

// Goal: while the client waits at a member that knows no leader, queries may be sent to that
// member. While the client connects to a leader, or has found one, there is no such member.
#[test]
fn watched_is_the_connected_follower() {
    let mut client = TestClient::new(&[1]);
    client.wait_until_due();
    assert_eq!(client.discovery.watched(), None, "nobody has answered");
    client.told(1, None);
    assert_eq!(client.discovery.watched(), Some(id(1)));
    client.told(1, Some(2));
    assert_eq!(client.discovery.watched(), None, "the leader is called");
    client.told(2, Some(2));
    assert_eq!(client.discovery.watched(), None, "the leader is asked");
    client.told(2, None);
    assert_eq!(client.discovery.watched(), Some(id(2)), "it leads no more");
    client.lost();
    assert_eq!(client.discovery.watched(), None);
}

// Goal: if members redirect the client to each other, it stops following them and pauses.
#[test]
fn redirects_in_a_loop_end() {
    let mut client = TestClient::new(&[1]);
    assert_eq!(client.wait_until_due(), [call(1)]);
    let mut at = 1;
    let mut hops = 0;
    while client.told(at, Some(3 - at)) == [call(3 - at)] {
        at = 3 - at;
        hops += 1;
        assert!(hops < 10, "it runs in circles");
    }
    assert_eq!(client.pass(WATCH / 2), []);
    assert_ne!(client.pass(WATCH / 2), [], "it goes on after a pause");
}

// Goal: if all members have moved, the client tries its configured addresses again.
#[test]
fn configured_addresses_are_tried_again() {
    let mut client = TestClient::new(&[9]);
    client.wait_until_due();
    client.told(1, None);
    let mut called = Vec::new();
    for _ in 0..8 {
        called.extend(client.wait_until_due());
        client.lost();
    }
    for node in [1, 2, 3, 9] {
        assert!(called.contains(&call(node)), "{called:?}");
    }
}

// Goal: whatever members report and whichever connections are lost, calls are sent only to a node
// whose latest report says that it leads. There is always a next step.
// Method: seeded members that send wrong reports, fall silent and disappear. The test tracks the
// connected member.
#[test]
fn calls_go_only_to_a_node_that_reports_to_lead() {
    let mut found = 0;
    for seed in 0..300 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut client = TestClient::new(&[1, 2]);
        let mut connected = None;
        let mut called = None::<String>;
        let mut route = None;
        for _ in 0..300 {
            let leader = Some(rng.next_u64() % 5).filter(|leader| (1..=4).contains(leader));
            let moves = match (rng.next_u64() % 4, connected, called.take()) {
                (0, _, Some(_)) => client.lost(),
                (_, _, Some(address)) => {
                    let at = (1..=3).find(|node| address == self::address(*node)).expect("known");
                    connected = Some(at);
                    client.told(at, leader)
                }
                (0, Some(_), None) => {
                    connected = None;
                    client.lost()
                }
                (1, Some(at), None) => client.told(at, leader),
                (..) => client.pass(Duration::from_millis(rng.next_u64() % 700)),
            };
            for made in moves {
                match made {
                    Move::Call(address) => {
                        assert_eq!(route, None, "seed {seed}: who is routed to is not left");
                        connected = None;
                        called = Some(address);
                    }
                    Move::Route(to) => {
                        found += u64::from(to.is_some());
                        route = to;
                    }
                }
            }
            assert!(route.is_none() || route.map(NodeId::number) == connected, "seed {seed}");
            let watched = client.discovery.watched().map(NodeId::number);
            assert!(watched.is_none() || watched == connected && route.is_none(), "seed {seed}");
            let waits = client.discovery.due().is_some();
            assert!(waits || called.is_some() || route.is_some(), "seed {seed}: nothing goes on");
        }
    }
    assert!(found > 3_000, "leaders are found: {found}");
}

// Goal: the encoding of [`ClusterInfo`] is fixed to the byte, and other bytes are refused.
#[test]
fn cluster_info_has_one_encoding() {
    let members = [(id(2), "b:1".to_owned()), (id(7), String::new())].into();
    let told = ClusterInfo { leader: Some(id(7)), members };
    let bytes = [
        &[7, 0, 0, 0, 0, 0, 0, 0][..],
        &[2, 0, 0, 0],
        &[2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, b'b', b':', b'1'],
        &[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
    ]
    .concat();
    assert_eq!(told.encoded(), bytes);
    assert_eq!(ClusterInfo::decode_all(bytes.clone().into()), Ok(told));
    for length in 0..bytes.len() {
        let cut = Bytes::copy_from_slice(&bytes[..length]);
        assert_eq!(ClusterInfo::decode_all(cut), Err(DecodeError::Truncated));
    }
    let many = [&[0; 8][..], &[0xff; 4]].concat();
    assert_eq!(ClusterInfo::decode_all(many.into()), Err(DecodeError::Truncated));
    let mut nobody = bytes.clone();
    nobody[12] = 0;
    assert_eq!(ClusterInfo::decode_all(nobody.into()), Err(DecodeError::Invalid("node id")));
    let mut no_text = bytes;
    no_text[24] = 0xff;
    assert_eq!(ClusterInfo::decode_all(no_text.into()), Err(DecodeError::Invalid("address")));
}

// Goal: two programs agree on an operation if they agree on its kind, name and arguments. Its
// documentation does not matter.
#[test]
fn fingerprints_identify_operations() {
    let add = |kind, doc| Operation { name: "add", arguments: kind, doc };
    const I64: &[Argument] = &[Argument { name: "by", kind: "i64" }];
    const U64: &[Argument] = &[Argument { name: "by", kind: "u64" }];
    let of = |command: Operation| {
        let commands = vec![command].leak();
        let interface = Interface { commands, queries: &[] };
        interface.fingerprints().next().expect("there is one")
    };
    assert_eq!(of(add(I64, "")), of(add(I64, "Adds.")));
    assert_ne!(of(add(I64, "")), of(add(U64, "")));
    assert_ne!(of(add(I64, "")), of(add(&[], "")));
    let query = Interface { commands: &[], queries: vec![add(I64, "")].leak() };
    assert_ne!(query.fingerprints().next(), Some(of(add(I64, ""))));
    assert_eq!(add(I64, "").to_string(), "add(by: i64)");
}

// Goal: programs can communicate if only one of them knows an optional argument. Any other
// difference is detected.
// Method: what a caller needs must be in what a state machine accepts. The same is checked for the
// full fingerprint, the only one that callers of the first release send.
#[test]
fn programs_may_differ_in_optional_arguments() {
    const BY: Argument = Argument { name: "by", kind: "i64" };
    const NOTE: Argument = Argument { name: "note", kind: "String" };
    const TAG: Argument = Argument { name: "tag", kind: "u8" };
    let with = |arguments: &'static [Argument]| {
        let commands = vec![Operation { name: "add", arguments, doc: "" }].leak();
        Interface { commands, queries: &[] }
    };
    let optional = |_: &str| -> &'static [&'static str] { &["note", "tag"] };
    let none = |_: &str| -> &'static [&'static str] { &[] };
    let forms = [&[BY][..], &[BY, NOTE], &[TAG, BY], &[TAG, BY, NOTE], &[BY, TAG]].map(with);
    for (caller, called) in forms.iter().flat_map(|of| forms.iter().map(move |to| (of, to))) {
        let needed = caller.needed(optional).next().expect("there is one");
        assert!(called.accepted(optional).contains(&needed.0), "{caller:?} {called:?}");
        assert_eq!(needed.1, caller.commands[0].arguments.len() > 1);
        let full = caller.fingerprints().next().expect("there is one");
        let mut known = called.commands[0].arguments.iter();
        let is_part = caller.commands[0]
            .arguments
            .iter()
            .all(|argument| known.any(|known| known == argument));
        assert_eq!(called.accepted(optional).contains(&full), is_part, "{caller:?} {called:?}");
        assert_eq!(called.accepted(none), called.fingerprints().collect());
    }
    let other = with(&[NOTE]).needed(none).next().expect("there is one");
    assert!(!forms[3].accepted(optional).contains(&other.0));
}
