//! The entry that applies the reply of a sink, and the mark on the calls of sinks.

use bytes::Bytes;
use consensus_core::{
    WallTime,
    client::{Ask, Attempt, Attempted, Request},
    effects::{DEAD_LETTERS_LIMIT, EffectCommand},
    replica::{Body, Rejection},
    server::{Input, Server},
    transaction::{Call, Decision::Commit},
};

use super::{
    NONE,
    actor::{
        OUTBOX,
        Step::{self, Delete, Mail, Note, Require, Tell},
    },
    node::{Node, command, prepare},
};
use crate::kv;

/// Returns a leader whose state "a" has sent a message to a sink, and that message's revision.
fn with_message() -> (Node, u64) {
    let mut node = Node::new(1);
    node.route(1);
    node.run("a", [Mail(1)]);
    let revision = node.tables().counter();
    (node, revision)
}

fn reply(key: &str, revision: u64, steps: impl Into<Vec<Step>>) -> Bytes {
    EffectCommand::Complete { revision, command: command(key, steps) }.to_request()
}

// Goal: two leaders have called the sink, which has given different replies. The first one counts,
// although it finds its state deleted.
#[test]
fn only_the_first_reply_counts() {
    let (mut node, revision) = with_message();
    node.run("a", [Note(0), Delete]);
    node.commit(reply("a", revision, [Note(1)])).unwrap();
    node.restart(0);
    node.commit(reply("a", revision, [Note(2)])).unwrap();
    assert_eq!(node.notes("a"), [1]);
    assert!(node.tables().outbox().is_empty());
}

// Goal: a late reply finds another key's message at its revision, as after a merge, and does nothing.
#[test]
fn reply_completes_only_a_message_of_its_key() {
    let (mut node, revision) = with_message();
    node.commit(reply("b", revision, [Note(1)])).unwrap();
    assert_eq!(node.notes("b"), NONE);
    assert_eq!(node.tables().outbox().len(), 1);
}

// Goal: a reply that meets a transaction's lock leaves its message, so that its repeat counts.
#[test]
fn reply_waits_for_a_lock() {
    let (mut node, revision) = with_message();
    node.prepare(1, "a", [Note(1)]);
    assert_eq!(node.commit(reply("a", revision, [Note(2)])), Err(Rejection::Locked));
    node.call(Ask::Command(reply("a", revision, [Note(2)])));
    node.finish(1, Commit);
    assert_eq!(node.notes("a"), [1, 2]);
}

// Goal: the reply is kept for an operator's retry, and the sink is not called again.
#[test]
fn refused_reply_becomes_a_dead_letter() {
    let (mut node, revision) = with_message();
    node.commit(reply("a", revision, [Require, Note(2)])).unwrap();
    assert!(node.tables().outbox().is_empty());
    let letter = node.tables().dead_letters().first().unwrap().revision();
    node.run("a", [Note(1)]);
    assert_eq!(node.order(EffectCommand::RetryLetter(letter)), 1);
    assert_eq!(node.notes("a"), [1, 2]);
}

// Goal: a full outbox refuses a caller and admits a reply. A reply that sends one message does not
// make it grow.
#[test]
fn full_outbox_admits_a_reply() {
    let (mut node, revision) = with_message();
    node.run("a", vec![Mail(2); OUTBOX - 1]);
    node.run("a", [Note(1)]);
    node.call(Ask::Command(reply("a", revision, [Note(2), Mail(3)])));
    assert_eq!(node.notes("a"), [2]);
    assert_eq!(node.tables().outbox().len(), OUTBOX);
}

// Goal: while no further dead letter could be kept, the message stays, and the entry says so.
#[test]
fn reply_waits_for_room_among_the_dead_letters() {
    let (mut node, revision) = with_message();
    let mut other = Node::new(2);
    other.run("x", vec![Tell("b".into(), vec![Require]); DEAD_LETTERS_LIMIT.items]);
    other.deliver_all(&mut node);
    let completion = EffectCommand::Complete { revision, command: command("a", [Require]) };
    assert_eq!(node.order(completion), 0);
    assert_eq!(node.tables().outbox().len(), 1);
}

// Goal: a sink's transaction may exceed the largest command by as much as any other transaction.
#[test]
fn marked_transaction_keeps_its_higher_size_limit() {
    let mut node = Node::new(1);
    let mut config = node.server.config().clone();
    config.command_bytes_max = 100;
    node.server = Server::new(config, node.saved(), &mut Vec::new());
    node.route(1);
    let prepare = prepare(1, vec![Call::Command(command("a", [Note(1)])); 100]);
    let body = Body::Keyed { key: "k".into(), digest: 0, command: prepare.to_request() };
    let mut marked = kv::envelope(WallTime(0), body).to_vec();
    marked[0] |= 0x20;
    let request = Request::Propose(marked.into());
    node.step(Input::Request((), Attempted { attempt: Attempt(1), request }));
    node.finish(1, Commit);
    assert_eq!(node.notes("a").len(), 100);
}

// Goal: after an operator has dropped a failing message, the next one does not wait out its pause.
#[test]
fn pause_ends_with_its_dropped_message() {
    let (mut node, failing) = with_message();
    node.run("a", [Mail(2)]);
    for _ in 0..12 {
        node.wait(30_000);
        let id = node.deliveries.remove(0).id;
        node.step(Input::Delivered { id, upto: 0 });
    }
    node.order(EffectCommand::Acknowledge(vec![failing]));
    node.wait(3_000);
    let revisions = Vec::from_iter(node.deliveries.iter().map(|sent| sent.last.revision()));
    assert_eq!(revisions, [failing + 1]);
}
