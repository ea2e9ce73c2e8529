//! Tests with messages that no role sends, and with bytes that no encoder wrote.

use bytes::Bytes;
use consensus_core::{
    GroupId, Members, NodeId, Process, RoleId, Time,
    codec::{Decode, DecodeError},
    paxos::{ACCEPTOR, Ballot, Config, Message, Proposal, Record, Role, Round},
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
    Proposal { ballot: ballot(rng), value }
}

fn message(rng: &mut ChaCha8Rng) -> Message {
    match rng.next_u64() % 8 {
        0 => Message::Prepare { ballot: ballot(rng) },
        1 => Message::Promise { ballot: ballot(rng), accepted: None },
        2 => Message::Promise { ballot: ballot(rng), accepted: Some(proposal(rng)) },
        3 => Message::Accept { proposal: proposal(rng) },
        4 => Message::Accepted { proposal: proposal(rng) },
        5 => Message::Nack { ballot: ballot(rng), promised: ballot(rng) },
        6 => Message::Ask,
        _ => Message::Chosen { proposal: proposal(rng) },
    }
}

fn record(rng: &mut ChaCha8Rng) -> Record {
    match rng.next_u64() % 4 {
        0 => Record::Round(Round(number(rng))),
        1 => Record::Promised(ballot(rng)),
        2 => Record::Accepted(proposal(rng)),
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
    bytes.extend(u32::MAX.to_le_bytes());
    let decoded = Message::decode_all(Bytes::from(bytes));
    assert_eq!(decoded, Err(DecodeError::Truncated));
    let mut bytes = vec![1];
    bytes.extend(1_u64.to_le_bytes());
    bytes.extend(0_u64.to_le_bytes());
    let decoded = Message::decode_all(Bytes::from(bytes));
    assert_eq!(decoded, Err(DecodeError::Invalid("node of a ballot")));
    for tag in [0, 8, 255] {
        let decoded = Message::decode_all(Bytes::from(vec![tag]));
        assert_eq!(decoded, Err(DecodeError::UnknownTag { what: "Paxos message", tag }));
        let decoded = Record::decode_all(Bytes::from(vec![tag]));
        assert_eq!(decoded, Err(DecodeError::UnknownTag { what: "Paxos record", tag }));
    }
}

// Goal: no message makes a role panic or contradict its earlier messages. A restart can read back
// the records that the role has written.
// Method: many random inputs, from members and from other nodes.
#[test]
fn no_input_panics_a_role_or_breaks_a_promise() {
    for (round, seat) in (0..ROUNDS).flat_map(|round| Role::SEATS.map(|seat| (round, seat))) {
        let mut role = role(seat);
        let mut said = (None, None);
        let (now, records) = run_random_inputs(&mut role, seat, round, message, |role| {
            if let Role::Acceptor(acceptor) = role {
                let accepted = acceptor.accepted().map(|accepted| accepted.ballot);
                let next = (acceptor.promised(), accepted);
                assert!(next.0 >= next.1 && next.0 >= said.0 && next.1 >= said.1);
                said = next;
            }
        });
        let config = (role.config().clone(), seat);
        let again = Role::recover(config, now, records).expect("it wrote this itself");
        match (&role, &again) {
            (Role::Proposer(role), Role::Proposer(again)) => assert!(again.round() <= role.round()),
            (Role::Acceptor(role), Role::Acceptor(again)) => {
                assert_eq!(
                    (role.promised(), role.accepted()),
                    (again.promised(), again.accepted())
                );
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

// Goal: only the proposer to which a ballot belongs can begin it, or propose a value in it.
#[test]
fn only_its_proposer_can_use_a_ballot() {
    let mut role = role(ACCEPTOR);
    let ballot = Ballot { round: Round(1), node: id(2) };
    let proposal = Proposal { ballot, value: Bytes::from_static(b"x") };
    let forged = [Message::Prepare { ballot }, Message::Accept { proposal }];
    for message in forged {
        assert!(receive(&mut role, id(3), message.clone()).is_empty());
        assert!(!receive(&mut role, id(2), message).is_empty());
    }
}

// Goal: PAX-P10, no message bypasses the protocol: the value that an acceptor has accepted is
// replaced only by a later proposal, whatever other messages the acceptor receives.
#[test]
fn only_proposals_change_what_is_accepted() {
    let mut rng = ChaCha8Rng::seed_from_u64(10);
    let mut role = role(ACCEPTOR);
    let proposal = Proposal {
        ballot: Ballot { round: Round(2), node: id(2) },
        value: Bytes::from_static(b"kept"),
    };
    receive(&mut role, id(2), Message::Accept { proposal: proposal.clone() });
    for _ in 0..2_000 {
        let message = message(&mut rng);
        if !matches!(message, Message::Accept { .. }) {
            let from = NodeId::new(1 + rng.next_u64() % 4).expect("it is positive");
            receive(&mut role, from, message);
        }
        // A faulty proposer may issue two proposals in one ballot. The accepted one is not
        // replaced.
        let other = Proposal { value: Bytes::from_static(b"other"), ..proposal.clone() };
        receive(&mut role, id(2), Message::Accept { proposal: other });
        let Role::Acceptor(acceptor) = &role else { unreachable!("it is one") };
        assert_eq!(acceptor.accepted(), Some(&proposal));
    }
}
