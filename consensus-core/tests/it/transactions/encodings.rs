//! Entries, queries and answers read back as they were written, and damaged ones never panic.

use std::fmt::Debug;

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, WallTime,
    codec::{Decode, Encode},
    internal::{KeptReplies, KeyTask},
    replica::{GroupCommand, Rejection},
    sim::Random,
    transaction::{
        Answer, Call, Decision, Participant, TransactionCommand, TransactionId, TransactionKey,
        TransactionQuery,
    },
};

fn bytes(random: &mut Random) -> Bytes {
    let length = random.place(12);
    (0..length).map(|_| random.any() as u8).collect::<Vec<u8>>().into()
}

fn list<T>(random: &mut Random, item: fn(&mut Random) -> T) -> Vec<T> {
    let length = random.place(4);
    (0..length).map(|_| item(random)).collect()
}

fn id(random: &mut Random) -> TransactionId {
    TransactionId(u128::from(random.any()) << 64 | u128::from(random.any()))
}

fn decision(random: &mut Random) -> Decision {
    if random.happens(500_000) { Decision::Commit } else { Decision::Abort }
}

fn call(random: &mut Random) -> Call {
    if random.happens(500_000) { Call::Command(bytes(random)) } else { Call::Query(bytes(random)) }
}

fn participant(random: &mut Random) -> Participant {
    match random.below(2) {
        0 => Participant::Group(GroupId(random.any())),
        _ => Participant::Service(format!("é{}", random.any())),
    }
}

fn key(random: &mut Random) -> TransactionKey {
    TransactionKey { key: bytes(random), digest: id(random).0 }
}

fn command(random: &mut Random) -> TransactionCommand {
    let id_ = id(random);
    let expires = WallTime(random.any());
    let waits = random.happens(500_000);
    let id = id_;
    match random.below(8) {
        0 => {
            let home = GroupId(random.any());
            let calls = list(random, call);
            TransactionCommand::Prepare { reports_time: false, id, home, expires, waits, calls }
        }
        1 => TransactionCommand::Commit {
            id,
            expires,
            waits,
            key: random.happens(500_000).then(|| key(random)),
            calls: list(random, call),
            participants: list(random, participant),
            replies: bytes(random),
            procedure: None,
        },
        2 => TransactionCommand::Finish { id, decision: decision(random) },
        3 => TransactionCommand::Forget { ids: list(random, self::id) },
        4 => TransactionCommand::Resolve { id, expires },
        5 => TransactionCommand::Begin { id, key: key(random) },
        6 => TransactionCommand::Override { id, decision: decision(random) },
        _ => TransactionCommand::ForgetOverride { id },
    }
}

fn query(random: &mut Random) -> TransactionQuery {
    let queries = list(random, bytes);
    match random.below(2) {
        0 => TransactionQuery::Read(queries),
        _ => TransactionQuery::IsUnchanged { since: Index(random.any()), queries },
    }
}

fn answer(random: &mut Random) -> Answer {
    let replies = list(random, bytes);
    let call = random.any() as u32;
    match random.below(13) {
        0 => Answer::Accepted { replies },
        1 => Answer::Refused { call, reply: bytes(random) },
        2 => Answer::Failed { call, rejection: Rejection::Panicked },
        3 => Answer::Locked { by: id(random) },
        4 => Answer::Expired,
        5 => Answer::Full,
        6 => Answer::Repeated { replies, others: bytes(random) },
        7 => Answer::Superseded,
        8 => Answer::KeyReused,
        9 => Answer::Decided(random.happens(500_000).then(|| decision(random))),
        10 => Answer::Finished { overridden: random.happens(500_000).then(|| decision(random)) },
        11 => Answer::Done,
        _ => Answer::IsUnchanged(random.happens(500_000)),
    }
}

/// Checks values, and copies of their encodings with a changed byte, or without their end.
fn check<T: Encode + Decode + Debug + PartialEq>(draw: fn(&mut Random) -> T) {
    for seed in 0..2_000 {
        let mut random = Random::new(seed, 0);
        let value = draw(&mut random);
        let mut encoded = value.encoded();
        assert_eq!(T::decode_all(encoded.clone().into()).as_ref(), Ok(&value));
        let shorter = random.place(encoded.len());
        let cut = T::decode_all(Bytes::copy_from_slice(&encoded[..shorter]));
        assert!(cut.is_err(), "{value:?} is not complete in {shorter} bytes");
        let at = random.place(encoded.len());
        encoded[at] ^= 1 + random.below(255) as u8;
        // Another value may have this encoding. Then it is written in the same way.
        if let Ok(other) = T::decode_all(encoded.clone().into()) {
            assert_ne!(other, value);
            assert_eq!(other.encoded(), encoded);
        }
    }
}

// Goal: entries of transactions read back, on their own and as commands of the framework.
#[test]
fn entries_read_back() {
    check(command);
    check(|random| GroupCommand::Transaction(command(random)));
}

// Goal: the tasks for keys with a scope read back, also behind an entry.
#[test]
fn key_tasks_read_back() {
    let task = |random: &mut Random| match random.below(3) {
        0 => KeyTask::Check(key(random)),
        1 => KeyTask::KeepReplies,
        _ => KeyTask::Store(KeptReplies::new(list(random, bytes), bytes(random))),
    };
    check(task);
    let random = &mut Random::new(0, 0);
    for _ in 0..200 {
        let entry = GroupCommand::ScopedTransaction(command(random), task(random));
        assert_eq!(GroupCommand::decode_all(entry.encoded().into()), Ok(entry));
    }
}

// Goal: queries of transactions and all answers read back.
#[test]
fn queries_and_answers_read_back() {
    check(query);
    check(answer);
}

// Goal: the text of an id reads back, and no other text is one.
#[test]
fn ids_read_back_from_their_texts() {
    let id = TransactionId(0xabc);
    assert_eq!(id.to_string().parse(), Ok(id));
    for text in ["", "abc", "+0000000000000000000000000000abc", &format!("{id}0")] {
        assert!(text.parse::<TransactionId>().is_err(), "{text:?}");
    }
}
