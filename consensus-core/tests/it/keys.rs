//! Tests of idempotency keys: long replies, and the maximum number of keys.

use bytes::Bytes;
use consensus_core::{
    Cx, GroupId, Interface, Members, StateMachine, WallTime,
    codec::{Decode, Encode},
    releases::{Duty, Release, Releases},
    replica::{
        Batch, BatchReplies, Body, GroupCommand, KEY_LIFETIME, LONG_REPLIES_BYTES_MAX, Rejection,
        Replica, Reply, SHORT_REPLY_BYTES, Versions,
    },
};
use serde::{Deserialize, Serialize};

use crate::{bug, kv, runner::id};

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
    apply(&mut replica, "", NOON, kv::raise(Versions::known(1))).expect("it is raised");
    replica
}

fn apply(replica: &mut Replica<Pages>, key: &str, at: WallTime, command: Bytes) -> Reply {
    kv::apply(replica, entry(key, at, command)).expect("a command has a reply")
}

fn entry(key: &str, at: WallTime, command: Bytes) -> Bytes {
    let key = Bytes::copy_from_slice(key.as_bytes());
    kv::envelope(
        at,
        Body::Keyed { key, digest: twox_hash::XxHash3_128::oneshot(&command), command },
    )
}

fn write(replica: &mut Replica<Pages>, key: &str, length: usize) -> Reply {
    apply(replica, key, NOON, kv::encode(&length))
}

// Goal: the memory for long replies is limited. A key is stored longer than its reply: a repeated
// command then gets the error that it was applied and its reply was dropped, also after a snapshot.
// Short replies are kept.
#[test]
fn key_outlives_its_reply() {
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
    assert!(kv::apply(&mut replica, order(1, NOON)).is_some_and(|reply| reply.is_ok()));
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
    apply(&mut replica, "", NOON, kv::raise(Versions::known(1))).expect("it is raised");
    assert_eq!(write(&mut replica, "b", 5).map(|reply| reply.len()), Ok(6));
    assert_eq!(write(&mut replica, r#""b""#, 5).map(|reply| reply.len()), Ok(6));
    assert_ne!(write(&mut replica, r#""a""#, 4), first);
    assert_eq!(replica.machine().written, 3);
}

fn batch(calls: &[(&str, usize)]) -> Bytes {
    let (keys, commands): (Vec<_>, Vec<_>) = calls
        .iter()
        .map(|(key, length)| (Bytes::from(key.to_string()), kv::encode(length)))
        .unzip();
    Batch::encode_with_keys(&commands, &keys)
}

// Goal: a key in a batch is the same key as in another batch, in the same one, or in no batch. It
// also counts for the limit.
#[test]
fn keys_count_in_batches() {
    let mut replica = raised();
    write(&mut replica, "a", 1).unwrap();
    let calls = batch(&[("a", 1), ("b", 2), ("", 3), ("b", 2), ("b", 9), ("", 4)]);
    assert!(replica.lacks_room_for_key(&entry("a", NOON, calls.clone()), 2));
    for (name, written) in [("first", 4), ("second", 6)] {
        let replies = apply(&mut replica, name, NOON, calls.clone()).unwrap();
        let lengths = Vec::from_iter(
            BatchReplies::new(&replies).map(|result| result.map(|reply| reply.len() - 1)),
        );
        assert_eq!(lengths, [Ok(1), Ok(2), Ok(3), Ok(2), Err(Rejection::KeyReused), Ok(4)]);
        assert_eq!(write(&mut replica, "b", 2), Ok(kv::encode(&"xx")));
        assert_eq!(replica.machine().written, written);
    }
    assert!(!replica.lacks_room_for_key(&entry("a", NOON, calls), 2));
}

// Goal: a replica applies no entry that a member with the previous release could not read.
#[test]
fn new_entries_need_all_members() {
    for command in [batch(&[("a", 1)]), GroupCommand::KeyLifetime(KEY_LIFETIME).encoded().into()] {
        let mut replica = bug::replica(Replica::<Pages>::new(GroupId(3)));
        let mut to = Versions::known(1);
        to.framework = 4;
        apply(&mut replica, "", NOON, kv::raise(to)).unwrap();
        assert!(replica.check(&entry("k", NOON, command.clone())).is_err());
        let reply = kv::apply(&mut replica, entry("k", NOON, command));
        assert!(reply.is_none_or(|reply| reply.is_err()));
    }
}

// Goal: a new lifetime holds for the stored keys, also after a snapshot of many keys. The forecast
// follows the last minute.
#[test]
fn keys_expire_by_the_lifetime_in_the_log() {
    let mut replica = raised();
    let mut saved = Vec::new();
    let hour = KEY_LIFETIME / 24;
    for key in 0..4_998 {
        _ = write(&mut replica, &key.to_string(), key % 200);
    }
    apply(&mut replica, "set", NOON, GroupCommand::KeyLifetime(hour).encoded().into()).unwrap();
    replica.save(&mut saved).unwrap();
    for mut replica in [replica, Replica::restore(GroupId(3), &mut &*saved).unwrap()] {
        let usage = [NOON, NOON + hour, NOON + hour * 2].map(|time| replica.key_usage(time));
        assert_eq!(
            usage.map(|usage| (usage.kept, usage.forecast)),
            [(5_000, 300_000), (5_000, 0), (0, 0)]
        );
        for key in 0..4_998 {
            let reply =
                apply(&mut replica, &key.to_string(), NOON + hour, kv::encode(&(key % 200)));
            assert_eq!(reply, Ok(kv::encode(&"x".repeat(key % 200))));
        }
        assert_eq!(replica.machine().written, 4_998);
        apply(&mut replica, "0", WallTime((NOON + hour).0 + 1), kv::encode(&0)).unwrap();
        assert_eq!(replica.machine().written, 4_999);
    }
}

// Goal: the leader sets a lifetime only if a majority, and each member that is up, has the setting.
#[test]
fn key_lifetime_changes_when_members_agree() {
    let replica = raised();
    let day = KEY_LIFETIME;
    let hour = KEY_LIFETIME / 24;
    let release = |lifetime| Release::of::<Pages>(replica.program()).with_key_lifetime(lifetime);
    let members = Members::new([1, 2, 3].map(id)).unwrap().into();
    for (peers, up_to, is_set) in [
        ([hour, hour], 3, true),
        ([hour, day], 3, false),
        ([hour, day], 2, true),
        ([day, day], 1, false),
    ] {
        let mut releases = Releases::new(release(hour), u32::MAX);
        for (peer, lifetime) in (2..).zip(peers) {
            releases
                .hear(id(peer), Release::decode_all(release(lifetime).encoded().into()).unwrap());
        }
        let duty = releases.duty(&replica, (id(1), &members), |node| node <= id(up_to));
        assert_eq!(duty, is_set.then_some(Duty::Raise(GroupCommand::KeyLifetime(hour))));
    }
}
