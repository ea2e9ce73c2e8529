//! Tests of idempotency keys: long replies, and the maximum number of keys.

use bytes::Bytes;
use consensus_core::{
    Cx, Decided, GroupId, Index, Interface, StateMachine, WallTime,
    codec::Encode,
    replica::{
        Body, GroupCommand, KEY_LIFETIME, LONG_REPLIES_BYTES_MAX, Rejection, Replica, Reply,
        SHORT_REPLY_BYTES, Versions,
    },
};
use serde::{Deserialize, Serialize};

use crate::{bug, kv};

const NOON: WallTime = WallTime(43_200_000);

/// Counts its commands, and replies with as many letters as requested.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pages {
    pub(crate) written: u64,
}

impl StateMachine for Pages {
    type Command = usize;
    type Reply = String;
    type Query = ();
    type Answer = u64;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, length: usize) -> String {
        self.written += 1;
        "x".repeat(length)
    }

    fn answer(&self, (): ()) -> u64 {
        self.written
    }
}

/// Stores the keys that its commands contain, for a day.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Orders {
    keys: std::collections::BTreeMap<u64, WallTime>,
}

impl StateMachine for Orders {
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, cx: &mut Cx, key: u64) {
        self.keys.insert(key, cx.time());
    }

    fn keys_kept(&self, now: WallTime) -> usize {
        self.keys.values().filter(|at| now.since(**at) <= KEY_LIFETIME).count()
    }

    fn brings_key(&self, key: &u64) -> bool {
        !self.keys.contains_key(key)
    }

    fn answer(&self, (): ()) {}
}

/// Returns a replica of a group that was raised to the framework version of this build.
fn raised() -> Replica<Pages> {
    let mut replica = bug::replica(Replica::new(GroupId(3)));
    let raise = GroupCommand::Raise { to: Versions::known(1), fields: Vec::new() };
    apply(&mut replica, "", NOON, raise.encoded().into()).expect("it is raised");
    replica
}

fn apply(replica: &mut Replica<Pages>, key: &str, at: WallTime, command: Bytes) -> Reply {
    let entry = Some(entry(key, at, command));
    let decided = Decided { index: replica.applied().next(), command: entry, ticket: None };
    replica.apply(&decided).expect("a command has a reply")
}

fn entry(key: &str, at: WallTime, command: Bytes) -> Bytes {
    let key = Bytes::copy_from_slice(key.as_bytes());
    kv::envelope(at, Body::Keyed { key, digest: command.len() as u128, command })
}

fn write(replica: &mut Replica<Pages>, key: &str, length: usize) -> Reply {
    apply(replica, key, NOON, kv::encode(&length))
}

// Goal: the memory for long replies is limited. A key is stored longer than its reply: a repeated
// command then gets the error that it was applied and its reply was dropped, also after a snapshot.
// Short replies are kept.
#[test]
pub(crate) fn key_outlives_its_reply() {
    const LONG: usize = 1 << 20;
    let mut replica = raised();
    let short = write(&mut replica, "short", SHORT_REPLY_BYTES / 2);
    let fit = LONG_REPLIES_BYTES_MAX / LONG;
    for number in 0..=fit {
        assert!(write(&mut replica, &number.to_string(), LONG).is_ok());
    }
    let mut saved = Vec::new();
    replica.save(&mut saved).expect("memory does not fail");
    assert!(saved.len() < LONG_REPLIES_BYTES_MAX + LONG, "{} bytes", saved.len());
    let restored = Replica::restore(GroupId(3), &mut saved.as_slice()).expect("it was just saved");
    let applied = 2 + fit as u64;
    for mut replica in [replica, bug::replica(restored)] {
        assert_eq!(write(&mut replica, "short", SHORT_REPLY_BYTES / 2), short);
        assert_eq!(write(&mut replica, "0", LONG), Err(Rejection::ReplyDropped));
        assert_eq!(write(&mut replica, "0", 7), Err(Rejection::KeyReused), "another body");
        assert!(write(&mut replica, &fit.to_string(), LONG).is_ok());
        assert_eq!(replica.machine().written, applied);
    }
}

// Goal: if the maximum number of keys is stored, a command with a new key is refused before it gets
// into the log. A command with a known key is accepted. Commands of the framework itself need no
// room.
#[test]
fn new_key_is_refused_when_the_table_is_full() {
    let mut replica = raised();
    write(&mut replica, "a", 1).unwrap();
    let lacks = |replica: &Replica<Pages>, key, at, command| {
        // The entry that raised the group has a key, too.
        replica.lacks_room_for_key(&entry(key, at, command), 2)
    };
    let command = kv::encode(&1_usize);
    assert!(lacks(&replica, "b", NOON, command.clone()));
    assert!(!lacks(&replica, "a", NOON, command.clone()));
    assert!(!lacks(&replica, r#""a""#, NOON, command.clone()), "it is the same key");
    let advance = GroupCommand::Advance { to: NOON }.encoded().into();
    assert!(!lacks(&replica, "b", NOON, advance));
    let later = NOON + KEY_LIFETIME + std::time::Duration::from_millis(1);
    assert!(!lacks(&replica, "b", later, command.clone()));
    let first = Replica::<Pages>::new(GroupId(3));
    assert!(!first.lacks_room_for_key(&entry("b", NOON, command), 0), "members may not know it");
}

// Goal: the same limit applies to the keys that a state stores itself.
#[test]
fn new_key_of_the_state_is_refused_at_the_limit() {
    let mut replica = Replica::<Orders>::new(GroupId(3));
    let order = |key: u64, at| entry("", at, kv::encode(&key));
    let decided = Decided { index: Index(1), command: Some(order(1, NOON)), ticket: None };
    assert!(replica.apply(&decided).is_some_and(|reply| reply.is_ok()));
    assert!(replica.lacks_room_for_key(&order(2, NOON), 1));
    assert!(!replica.lacks_room_for_key(&order(2, NOON), 2));
    assert!(!replica.lacks_room_for_key(&order(1, NOON), 1), "it is known");
    let later = NOON + KEY_LIFETIME + std::time::Duration::from_millis(1);
    assert!(!replica.lacks_room_for_key(&order(2, later), 1), "its day is over");
}

// Goal: a key in quotes, as in a header, equals the same key without quotes. This holds from the
// entry on at which all members support it, also for commands that were applied before.
#[test]
fn quoted_key_equals_the_unquoted_one() {
    let mut replica = bug::replica(Replica::<Pages>::new(GroupId(3)));
    let first = write(&mut replica, r#""a""#, 3);
    assert!(write(&mut replica, "a", 4).is_ok(), "another key to the first release");
    assert_eq!(write(&mut replica, r#""b""#, 5).map(|reply| reply.len()), Ok(6));
    let raise = GroupCommand::Raise { to: Versions::known(1), fields: Vec::new() };
    apply(&mut replica, "", NOON, raise.encoded().into()).expect("it is raised");
    assert_eq!(write(&mut replica, "b", 5).map(|reply| reply.len()), Ok(6));
    assert_eq!(write(&mut replica, r#""b""#, 5).map(|reply| reply.len()), Ok(6));
    assert_ne!(write(&mut replica, r#""a""#, 4), first);
    assert_eq!(replica.machine().written, 3);
}
