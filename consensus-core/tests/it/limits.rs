//! Tests of replicas with malicious commands, long replies and fast clocks.

use bytes::Bytes;
use consensus_core::{
    Cx, GroupId, Index, Interface, Outcome, StateMachine, WallTime,
    replica::{Body, Envelope, REPLY_BYTES_MAX, Rejection, Replica, Reply},
};
use serde::{Deserialize, Deserializer, Serialize};

use crate::kv;

/// Replies with as many bytes as requested.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Echo;

/// A length. Decoding it panics if it is zero.
#[derive(Serialize)]
struct Length(usize);

impl<'de> Deserialize<'de> for Length {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let length = usize::deserialize(deserializer)?;
        assert!(length > 0, "a length is positive");
        Ok(Self(length))
    }
}

impl StateMachine for Echo {
    type Command = Length;
    type Reply = String;
    type Query = Length;
    type Answer = String;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, Length(length): Length) -> String {
        "x".repeat(length)
    }

    fn answer(&self, Length(length): Length) -> String {
        "x".repeat(length)
    }
}

fn envelope(at: WallTime, command: Bytes) -> Bytes {
    kv::envelope(at, Body::Keyed { key: command.clone(), digest: 0, command })
}

fn apply(replica: &mut Replica<Echo>, length: usize) -> Reply {
    kv::apply(replica, envelope(WallTime(1), kv::encode(&length))).expect("a command has a reply")
}

// Goal: if decoding a command panics, that is the outcome of this command. The replica continues.
#[test]
fn panic_in_decoding_is_the_result_of_the_command() {
    let mut replica = Replica::<Echo>::new(GroupId(1));
    assert_eq!(apply(&mut replica, 0), Err(Rejection::Panicked));
    assert_eq!(replica.query(&kv::encode(&0_usize)), Err(Rejection::Panicked));
    assert!(apply(&mut replica, 1).is_ok());
    assert_eq!(replica.applied(), Index(2));
}

// Goal: a reply that is too long for a frame is refused where it is created. Its command is
// reported as applied.
#[test]
fn long_reply_is_refused() {
    let mut replica = Replica::<Echo>::new(GroupId(1));
    assert_eq!(apply(&mut replica, REPLY_BYTES_MAX), Err(Rejection::ReplyTooLarge));
    assert_eq!(replica.query(&kv::encode(&REPLY_BYTES_MAX)), Err(Rejection::ReplyTooLarge));
    assert_eq!(Rejection::ReplyTooLarge.outcome(), Outcome::Applied);
    assert!(apply(&mut replica, REPLY_BYTES_MAX - 5).is_ok());
}

// Goal: if a command from another node has a later time than the leader's clock, the leader
// replaces it by its own time. It changes nothing else.
#[test]
fn time_later_than_the_leaders_is_replaced() {
    let noon = WallTime(43_200_000);
    let fast = envelope(WallTime(u64::MAX), kv::encode(&7_usize));
    assert_eq!(Envelope::no_later_than(fast, noon), envelope(noon, kv::encode(&7_usize)));
    let slow = envelope(WallTime(5), kv::encode(&7_usize));
    assert_eq!(Envelope::no_later_than(slow.clone(), noon), slow);
    for length in 0..10 {
        let short = Bytes::from(vec![0xff; length]);
        assert_eq!(Envelope::no_later_than(short.clone(), noon).len(), length);
    }
}
