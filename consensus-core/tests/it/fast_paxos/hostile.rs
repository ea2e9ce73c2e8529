//! Tests with messages that no role sends, and with bytes that no encoder wrote.

use bytes::Bytes;
use consensus_core::{
    Effects, GroupId, Input, Members, NodeId, Process, RoleId, Ticket, Time,
    codec::{Decode, DecodeError},
    fast_paxos::{
        ACCEPTOR, Ballot, Config, Control, Kind, Message, PROPOSER, Proposal, Record, Role, Round,
    },
    paxos,
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    runner::id,
    single_decree::{
        ROUNDS, ballot, check_encodings, check_strangers_are_ignored, number, receive,
        run_random_inputs,
    },
};

fn proposal(rng: &mut ChaCha8Rng) -> Proposal {
    let values: [&'static [u8]; 3] = [b"", b"x", b"another value"];
    let value = Bytes::from_static(values[(rng.next_u64() % 3) as usize]);
    let kind = if rng.next_u64() & 1 == 0 { Kind::Fast } else { Kind::Classic };
    Proposal { round: Round { ballot: ballot(rng), kind }, value }
}

fn message(rng: &mut ChaCha8Rng) -> Message {
    match rng.next_u64() % 11 {
        0 => Message::Prepare { ballot: ballot(rng) },
        1 => Message::Promise { ballot: ballot(rng), voted: None },
        2 => Message::Promise { ballot: ballot(rng), voted: Some(proposal(rng)) },
        3 => Message::Accept { proposal: proposal(rng) },
        4 => Message::Accepted { proposal: proposal(rng) },
        5 => Message::Nack { ballot: ballot(rng), promised: ballot(rng) },
        6 => Message::Ask,
        7 => Message::Any { ballot: ballot(rng) },
        8 => Message::Propose { value: proposal(rng).value },
        _ => Message::Chosen { proposal: proposal(rng) },
    }
}

fn record(rng: &mut ChaCha8Rng) -> Record {
    match rng.next_u64() % 4 {
        0 => Record::Round(paxos::Round(number(rng))),
        1 => Record::Promised(ballot(rng)),
        2 => Record::Voted(proposal(rng)),
        _ => Record::Chosen(proposal(rng)),
    }
}

/// Makes a role of node 1. The group has three acceptors, and a fourth node that only learns.
fn role(seat: RoleId) -> Role {
    let acceptors = Members::new((1..=3).map(id)).expect("three are some");
    let learners = Members::new((1..=4).map(id)).expect("four are some");
    let config = Config::builder(id(1), GroupId(1), acceptors).learners(learners);
    let config = config.waiting_max(8).build().expect("the values fit");
    Role::recover((config, seat), Time::ZERO, []).expect("nothing is wrong with nothing")
}

// Goal: every encoding is read back, other bytes are refused, and nothing panics.
// Method: random messages and records, whose encodings are cut, extended, or changed in one bit.
// Also random bytes.
#[test]
fn encodings_are_read_back_or_refused() {
    check_encodings(message, record);
}

// Goal: a length is compared with the available bytes before memory is allocated. A ballot without
// a node and an unknown tag are refused.
#[test]
fn invalid_encodings_are_refused() {
    let mut bytes = vec![3];
    bytes.extend(1_u64.to_le_bytes());
    bytes.extend(1_u64.to_le_bytes());
    bytes.push(1);
    bytes.extend(u32::MAX.to_le_bytes());
    let decoded = Message::decode_all(Bytes::from(bytes));
    assert_eq!(decoded, Err(DecodeError::Truncated));
    let mut bytes = vec![1];
    bytes.extend(1_u64.to_le_bytes());
    bytes.extend(0_u64.to_le_bytes());
    let decoded = Message::decode_all(Bytes::from(bytes));
    assert_eq!(decoded, Err(DecodeError::Invalid("node of a ballot")));
    for tag in [0, 10, 255] {
        let decoded = Message::decode_all(Bytes::from(vec![tag]));
        assert_eq!(decoded, Err(DecodeError::UnknownTag { what: "Fast Paxos message", tag }));
        let decoded = Record::decode_all(Bytes::from(vec![tag]));
        assert_eq!(decoded, Err(DecodeError::UnknownTag { what: "Fast Paxos record", tag }));
    }
}

// Goal: no message makes a role panic or contradict its earlier messages. A restart can read back
// the records that the role has written.
// Method: many random inputs, from members and from other nodes.
#[test]
fn no_input_panics_a_role_or_breaks_a_promise() {
    for (round, seat) in (0..ROUNDS).flat_map(|round| Role::SEATS.map(|seat| (round, seat))) {
        let mut role = role(seat);
        let mut said: Option<(Ballot, Option<Round>)> = None;
        let (now, records) = run_random_inputs(&mut role, seat, round, message, |role| {
            if let Role::Acceptor(acceptor) = role {
                let voted = acceptor.voted().map(|voted| voted.round);
                let next = (acceptor.promised(), voted);
                assert!(voted.is_none_or(|voted| next.0 >= voted.ballot));
                assert!(said.is_none_or(|said| next.0 >= said.0 && next.1 >= said.1));
                said = Some(next);
            }
        });
        let config = (role.config().clone(), seat);
        let again = Role::recover(config, now, records).expect("it wrote this itself");
        match (&role, &again) {
            (Role::Proposer(role), Role::Proposer(again)) => assert!(again.round() <= role.round()),
            (Role::Acceptor(role), Role::Acceptor(again)) => {
                assert_eq!((role.promised(), role.voted()), (again.promised(), again.voted()));
            }
            (Role::Learner(role), Role::Learner(again)) => {
                assert_eq!(role.chosen(), again.chosen());
            }
            _ => unreachable!("a seat has one role"),
        }
    }
}

// Goal: every role ignores all messages of nodes that are not members.
#[test]
fn messages_of_non_members_are_ignored() {
    check_strangers_are_ignored(Role::SEATS.map(role), message);
}

fn ballot_of(round: u64, node: u64) -> Ballot {
    Ballot { round: paxos::Round(round), node: id(node) }
}

// Goal: only the coordinator to which a ballot belongs can begin it, or one of its rounds. No
// coordinator can propose a value in a fast round.
#[test]
fn only_its_coordinator_can_use_a_ballot() {
    let mut role = role(ACCEPTOR);
    let ballot = ballot_of(1, 2);
    let value = Bytes::from_static(b"x");
    let fast = Proposal { round: Round::fast(ballot), value: value.clone() };
    assert!(receive(&mut role, id(2), Message::Accept { proposal: fast }).is_empty());
    receive(&mut role, id(2), Message::Prepare { ballot });
    receive(&mut role, id(1), Message::Propose { value: value.clone() });
    let proposal = Proposal { round: Round::classic(ballot), value };
    let forged =
        [Message::Prepare { ballot }, Message::Any { ballot }, Message::Accept { proposal }];
    for message in forged {
        assert!(receive(&mut role, id(3), message.clone()).is_empty());
        assert!(!receive(&mut role, id(2), message).is_empty());
    }
}

// Goal: an acceptor's vote is replaced only in a later round, whatever messages the acceptor
// receives.
#[test]
fn only_later_rounds_change_a_vote() {
    let mut rng = ChaCha8Rng::seed_from_u64(10);
    let mut role = role(ACCEPTOR);
    let ballot = ballot_of(2, 2);
    let value = Bytes::from_static(b"kept");
    let proposal = Proposal { round: Round::classic(ballot), value };
    receive(&mut role, id(2), Message::Accept { proposal: proposal.clone() });
    for _ in 0..2_000 {
        let message = message(&mut rng);
        if !matches!(message, Message::Accept { .. } | Message::Any { .. }) {
            let from = NodeId::new(1 + rng.next_u64() % 4).expect("it is positive");
            receive(&mut role, from, message);
        }
        // A faulty coordinator may propose twice in one round, or open the fast round before it.
        // The vote is not replaced.
        let other = Proposal { value: Bytes::from_static(b"other"), ..proposal.clone() };
        receive(&mut role, id(2), Message::Accept { proposal: other });
        receive(&mut role, id(2), Message::Any { ballot });
        let Role::Acceptor(acceptor) = &role else { unreachable!("it is one") };
        assert_eq!(acceptor.voted(), Some(&proposal));
    }
}

// Goal: a coordinator does not fail if promises of a quorum contain two values for one classic
// round. No correct coordinator can cause that.
#[test]
fn contradicting_promises_do_not_panic_a_coordinator() {
    let mut role = role(PROPOSER);
    let mut out = Effects::default();
    role.step(Time::ZERO, Input::Tick, &mut out);
    let round = Round::classic(ballot_of(1, 2));
    for (node, value) in [(2, &b"x"[..]), (3, b"y")] {
        let voted = Some(Proposal { round, value: Bytes::from_static(value) });
        receive(&mut role, id(node), Message::Promise { ballot: ballot_of(1, 3), voted });
    }
    // The present ballot is 1.1, in which no acceptor has voted. A read starts another one.
    role.step(Time::ZERO, Input::Control(Control::Read(vec![Ticket(1)])), &mut out);
    for node in [2, 3] {
        receive(&mut role, id(node), Message::Promise { ballot: ballot_of(1, 1), voted: None });
    }
    for (node, value) in [(2, &b"x"[..]), (3, b"y")] {
        let voted = Some(Proposal { round, value: Bytes::from_static(value) });
        receive(&mut role, id(node), Message::Promise { ballot: ballot_of(2, 1), voted });
    }
    let Role::Proposer(proposer) = &role else { unreachable!("it is one") };
    assert_eq!(proposer.phase(), ("accepting", Some(ballot_of(2, 1))));
}
