//! Tests with messages that no role sends, and with bytes that no encoder wrote.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, GroupId, Index, Input, Members, Membership, NodeId, Process, Read, ReadLevel,
    Submission, Ticket, Time, Token,
    colocated_roles::{Addressed, Entry},
    multi_paxos::{
        ACCEPTOR, Ballot, Config, Control, LEARNER, Message, MultiPaxos, PROPOSER, Record, Role,
        Value, Values, Vote,
    },
    paxos::Round,
    snapshot::{Order, Report, SnapshotId},
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    hostile::{boundary_value, check_any_bytes, check_damaged_encodings},
    runner::id,
};

const ROUNDS: u64 = 1_600;
const STEPS: u64 = 200;

fn number(rng: &mut ChaCha8Rng) -> u64 {
    boundary_value(rng, 8)
}

fn slot(rng: &mut ChaCha8Rng) -> Index {
    Index(number(rng))
}

fn flip(rng: &mut ChaCha8Rng) -> bool {
    rng.next_u64().is_multiple_of(2)
}

/// Draws a ballot. Its round is mostly close to `round`, since most others are outdated.
fn ballot(rng: &mut ChaCha8Rng, round: u64) -> Ballot {
    let node = NodeId::new(1 + rng.next_u64() % 4).expect("it is positive");
    let near = !rng.next_u64().is_multiple_of(4);
    let round = if near { round.saturating_add(rng.next_u64() % 3) } else { number(rng) };
    // Sometimes the ballot has a configuration that no node knows.
    let era = if rng.next_u64().is_multiple_of(200) { slot(rng) } else { Index::ZERO };
    Ballot { era, round: Round(round), node }
}

fn value(rng: &mut ChaCha8Rng) -> Value {
    let commands: [&'static [u8]; 3] = [b"", b"x", b"another value"];
    let command = Bytes::from_static(commands[(rng.next_u64() % 3) as usize]);
    match rng.next_u64() % 100 {
        // This is rare, since a node that was removed does not lead any more.
        0 => Value::Membership(membership(rng)),
        1..=50 => Value::NoOp,
        _ => Value::Command(command),
    }
}

fn membership(rng: &mut ChaCha8Rng) -> Membership {
    let members = (1..5).filter(|_| flip(rng)).filter_map(NodeId::new);
    Members::new(members).map_or_else(Membership::default, Membership::from)
}

fn values(rng: &mut ChaCha8Rng) -> Values {
    (0..rng.next_u64() % 4).map(|_| value(rng)).collect()
}

fn votes(rng: &mut ChaCha8Rng, round: u64) -> Vec<Vote> {
    let vote = |rng: &mut ChaCha8Rng| {
        let slot = slot(rng);
        let value = value(rng);
        Vote { slot, ballot: ballot(rng, round.saturating_sub(2)), value }
    };
    let mut votes: Vec<_> = (0..rng.next_u64() % 4).map(|_| vote(rng)).collect();
    if flip(rng) {
        votes.sort_by_key(|vote| vote.slot);
        votes.dedup_by_key(|vote| vote.slot);
    }
    votes
}

fn snapshot(rng: &mut ChaCha8Rng) -> SnapshotId {
    SnapshotId { index: slot(rng), term: number(rng), digest: number(rng) }
}

/// Draws a random message, between nodes or between the roles of one node.
fn message(rng: &mut ChaCha8Rng, round: u64) -> Message {
    let ballot = ballot(rng, round);
    let first = slot(rng);
    let chosen = slot(rng);
    match rng.next_u64() % 30 {
        0 => Message::Canvass { ballot },
        1 | 2 => {
            let transfer = flip(rng).then(|| self::ballot(rng, round));
            Message::Prepare { ballot, first, transfer }
        }
        3 | 4 => Message::Accept { ballot, first, values: values(rng), chosen },
        5 | 6 => Message::Heartbeat { ballot, round: number(rng), chosen },
        7 => Message::Support { ballot, chosen },
        8..=10 => {
            let upto = slot(rng);
            let last = slot(rng);
            let base = slot(rng);
            Message::Promise { ballot, first, votes: votes(rng, round), upto, last, base }
        }
        11 => Message::Nack { ballot, promised: self::ballot(rng, round) },
        12 | 13 => Message::Accepted { ballot, first, last: slot(rng) },
        14 => {
            let promise = flip(rng).then(|| Duration::from_nanos(number(rng)));
            Message::HeartbeatReply {
                ballot,
                round: number(rng),
                promise,
                known: chosen,
                base: first,
            }
        }
        15 => Message::ReadIndex { id: number(rng), lease: flip(rng) },
        16 => Message::ReadIndexReply { id: number(rng), index: first },
        17 => Message::TakeOver { ballot },
        18 => Message::Learn { first, state: flip(rng) },
        19 | 20 => Message::Learned { first, values: values(rng), chosen },
        21 => Message::Offer { snapshot: snapshot(rng) },
        22 => Message::Fetch { snapshot: snapshot(rng), part: number(rng) as u32 },
        23 => {
            let bytes = flip(rng).then(|| Bytes::from_static(b"part"));
            Message::Part { snapshot: snapshot(rng), part: number(rng) as u32, bytes }
        }
        24 => Message::Voted { ballot, first, values: values(rng), chosen },
        25 => Message::Chosen { ballot, upto: first },
        26 => {
            let tickets = vec![(first, Ticket(number(rng)))];
            Message::Settled { ballot, upto: chosen, tickets }
        }
        27 if flip(rng) => Message::Abreast { upto: first },
        27 => {
            let era = slot(rng);
            let membership = membership(rng);
            Message::Known { chosen, base: first, era, membership }
        }
        28 => Message::Recall { first },
        _ => Message::Forget { upto: first },
    }
}

fn record(rng: &mut ChaCha8Rng) -> Record {
    let ballot = ballot(rng, 1);
    let slot = slot(rng);
    match rng.next_u64() % 4 {
        0 => Record::Round(Round(number(rng))),
        1 => Record::Promised(ballot),
        2 => Record::Accepted { ballot, first: slot, values: values(rng), chosen: slot },
        _ => {
            let promised = flip(rng).then_some(ballot);
            Record::Forgotten { upto: slot, promised, chosen: vec![(ballot, slot)] }
        }
    }
}

fn config() -> Config {
    let members = Members::new((1..=3).map(id)).expect("three are some");
    let config = Config::builder(id(1), GroupId(1), members).lease(true).proposals_max(8);
    let config = config.accept_bytes_max(40).accept_window(4).snapshot_entries(6).tail_entries(2);
    config.build().expect("the values fit")
}

fn process() -> MultiPaxos {
    MultiPaxos::recover(config(), Time::ZERO, []).expect("nothing is wrong with nothing")
}

fn receive(process: &mut MultiPaxos, from: NodeId, message: Message) -> Effects<MultiPaxos> {
    let mut out = Effects::default();
    let message = Addressed { seat: message.seat(), message };
    process.step(Time::ZERO, Input::Receive { from, message }, &mut out);
    out
}

fn promised(process: &MultiPaxos) -> Option<Ballot> {
    match process.role(ACCEPTOR) {
        Some(Role::Acceptor(acceptor)) => acceptor.promised(),
        _ => unreachable!("there is one"),
    }
}

// Goal: every encoding is read back, other bytes are refused, and nothing panics.
// Method: random messages and records, whose encodings are cut, extended, or changed in one bit.
// Also random bytes.
#[test]
fn encodings_are_read_back_or_refused() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..4_000 {
        let message = message(&mut rng, 1);
        let record = record(&mut rng);
        let remote = !message.is_local();
        let message = Addressed { seat: message.seat(), message };
        if remote {
            check_damaged_encodings(&message, &mut rng);
        }
        let seat = [PROPOSER, ACCEPTOR, LEARNER][(rng.next_u64() % 3) as usize];
        check_damaged_encodings(&Entry { seat, token: Token(number(&mut rng)), record }, &mut rng);
        let length = rng.next_u64() % 60;
        let any: Vec<u8> = (0..length).map(|_| (rng.next_u64() % 30) as u8).collect();
        check_any_bytes::<Message>(&any);
        check_any_bytes::<Record>(&any);
    }
}

/// Answers a request as a node without any state does.
fn answer(message: Message) -> Option<Message> {
    Some(match message {
        Message::Canvass { ballot } => Message::Support { ballot, chosen: Index::ZERO },
        Message::Prepare { ballot, first, .. } => {
            let votes = Vec::new();
            let base = Index::ZERO;
            Message::Promise { ballot, first, votes, upto: Index::ZERO, last: base, base }
        }
        Message::Accept { ballot, first, values, .. } => {
            let last = Index(first.0 + values.len() as u64 - 1);
            Message::Accepted { ballot, first, last }
        }
        Message::Heartbeat { ballot, round, .. } => {
            let promise = Some(Duration::from_secs(1));
            Message::HeartbeatReply {
                ballot,
                round,
                promise,
                known: Index::ZERO,
                base: Index::ZERO,
            }
        }
        _ => return None,
    })
}

/// Draws any input that a host may hand to a node. Messages come only from other nodes.
fn input(rng: &mut ChaCha8Rng, round: u64, written: Token) -> Input<MultiPaxos> {
    let ticket = Ticket(rng.next_u64());
    match rng.next_u64() % 24 {
        0..=3 => Input::Tick,
        4 | 5 => Input::Persisted { upto: Token(rng.next_u64() % (written.0 + 1)) },
        6 => {
            let command = Bytes::from_static(b"own");
            Input::Submit(vec![Submission { ticket, command }])
        }
        7 => {
            let level = if flip(rng) { ReadLevel::Lease } else { ReadLevel::Linearizable };
            Input::Control(Control::Read(vec![Read { ticket, level }]))
        }
        8 => Input::Control(Control::StorageFull(flip(rng))),
        9 => Input::Control(Control::Behind(flip(rng))),
        10 => Input::Control(if flip(rng) { Control::MakeRoom } else { Control::TakeSnapshot }),
        11 => Input::Snapshot(Report::Failed),
        _ => {
            let from = NodeId::new(2 + rng.next_u64() % 4).expect("it is positive");
            let mut message = message(rng, round);
            // Only the proposer to which a ballot belongs sends messages for it.
            if flip(rng)
                && let Message::Prepare { ballot, .. }
                | Message::Accept { ballot, .. }
                | Message::Canvass { ballot }
                | Message::Heartbeat { ballot, .. } = &mut message
            {
                ballot.node = from;
            }
            Input::Receive { from, message: Addressed { seat: message.seat(), message } }
        }
    }
}

/// The effects of a node so far.
#[derive(Default)]
struct NodeHistory {
    records: Vec<(Token, Entry<Record>)>,
    written: Token,
    promised: Option<Ballot>,
    applied: Index,
    /// The last message that it sent.
    asked: Option<Message>,
}

impl NodeHistory {
    fn note(&mut self, effect: Effect<MultiPaxos>) {
        match effect {
            Effect::Persist { token, record } => {
                assert_eq!(token, self.written.next(), "records are numbered without gaps");
                self.written = token;
                self.promised = match &record.record {
                    Record::Promised(ballot) | Record::Accepted { ballot, .. } => {
                        assert!(self.promised <= Some(*ballot), "a promise is broken");
                        Some(*ballot)
                    }
                    Record::Forgotten { promised, .. } => *promised,
                    Record::Round(_) | Record::Snapshot(_) => self.promised,
                };
                self.records.push((token, record));
            }
            Effect::Send { message, after, .. } => {
                assert!(after <= Some(self.written), "it waits for a record that there is");
                self.asked = Some(message.message);
            }
            Effect::Apply(decided) => {
                for entry in decided {
                    assert_eq!(entry.index, self.applied.next(), "slots come in their order");
                    self.applied = entry.index;
                }
            }
            Effect::Snapshot(Order::Restore(_)) => panic!("no snapshot ever came whole"),
            _ => {}
        }
    }
}

// Goal: no message makes a node panic or break a promise. The node promises nothing without a
// record, and a restart can read back the records that it has written.
// Method: many random inputs, from members and from other nodes. Some are valid answers to the
// node's requests, so that it becomes the leader in some runs.
#[test]
fn no_input_panics_a_node_or_breaks_a_promise() {
    let mut steps_by_role = BTreeMap::new();
    for round in 0..ROUNDS {
        let mut rng = ChaCha8Rng::seed_from_u64(round);
        let mut process = process();
        let mut now = Time::ZERO;
        let mut said = NodeHistory::default();
        for _ in 0..STEPS {
            now = now + Duration::from_millis(rng.next_u64() % 300);
            let answer = said.asked.take().filter(|_| flip(&mut rng)).and_then(answer);
            let term = process.status().term;
            let input = match answer {
                Some(message) => {
                    let message = Addressed { seat: message.seat(), message };
                    Input::Receive { from: id(2), message }
                }
                None => input(&mut rng, term, said.written),
            };
            let mut out = Effects::default();
            process.step(now, input, &mut out);
            *steps_by_role.entry(process.status().role).or_insert(0) += 1;
            assert!(out.as_slice().len() < 200, "one input asks for little");
            out.drain().for_each(|effect| said.note(effect));
            assert_eq!(promised(&process), said.promised, "what is promised is written");
        }
        let again = MultiPaxos::recover(config(), now, said.records);
        assert_eq!(promised(&again.expect("it wrote this itself")), said.promised);
    }
    let is_tried = steps_by_role.len() == 4 && steps_by_role.values().all(|steps| *steps > 500);
    assert!(is_tried, "every role was tried: {steps_by_role:?}");
}

// Goal: answers from a node that is not a member do not count.
// Method: such a node answers every request of a node that campaigns.
#[test]
fn answers_of_non_members_do_not_count() {
    let mut process = process();
    let mut now = Time::ZERO;
    for _ in 0..200 {
        now = now + Duration::from_millis(700);
        let mut out = Effects::default();
        process.step(now, Input::Tick, &mut out);
        let mut written = process.last();
        while !out.as_slice().is_empty() {
            let mut asked = Vec::new();
            for effect in out.drain() {
                match effect {
                    Effect::Send { message, .. } => asked.extend(answer(message.message)),
                    Effect::Persist { token, .. } => written = token,
                    _ => {}
                }
            }
            process.step(now, Input::Persisted { upto: written }, &mut out);
            for message in asked {
                let message = Addressed { seat: message.seat(), message };
                process.step(now, Input::Receive { from: id(5), message }, &mut out);
            }
        }
        assert!(["follower", "pre-candidate"].contains(&process.status().role));
    }
}

// Goal: messages that only roles of the same node send are ignored if they come from another node.
#[test]
fn local_messages_from_other_nodes_are_ignored() {
    let mut rng = ChaCha8Rng::seed_from_u64(8);
    let mut process = process();
    for _ in 0..2_000 {
        let message = message(&mut rng, 1);
        if message.is_local() {
            assert!(receive(&mut process, id(2), message).is_empty());
        }
    }
    assert_eq!(process.status().committed, Index::ZERO);
}
