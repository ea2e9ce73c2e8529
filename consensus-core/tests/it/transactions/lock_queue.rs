//! The requests that wait for locks at a leader.

use std::time::Duration;

use consensus_core::{
    Submission, Ticket, Time, WallTime,
    codec::Encode,
    replica::{Envelope, GroupCommand},
    transaction::{
        Admission, Answer, Call, Decision, LockQueue, TransactionCommand, TransactionId,
    },
};

use super::harness::{self, Group, ID, NOON, commit, deposit};
use crate::kv;

const OTHER: TransactionId = TransactionId(8);

/// Encodes a request as it arrives at the leader.
fn submission(ticket: u64, command: TransactionCommand) -> Submission {
    let command = kv::entry(ticket, NOON, GroupCommand::Transaction(command).encoded());
    Submission { ticket: Ticket(ticket), command }
}

fn prepare(ticket: u64, id: TransactionId, waits: bool) -> Submission {
    submission(ticket, harness::prepare(id, vec![deposit("a", 1)], waits))
}

fn admit(queue: &mut LockQueue, group: &Group, submission: &Submission) -> Admission {
    queue.admit(&group.replica, None, submission.clone(), Time::ZERO)
}

// Goal: a leader holds back what needs a locked account, from the moment when it proposes the entry
// that locks it. What waits continues in order when the account is free.
#[test]
fn requests_wait_in_order() {
    let mut queue = LockQueue::default();
    let mut group = Group::new(1);
    let first = prepare(1, ID, true);
    assert_eq!(admit(&mut queue, &group, &first), Admission::Propose(first));
    let waiting = [prepare(2, OTHER, true), submission(3, commit_that_waits())];
    for waiter in waiting.iter() {
        assert_eq!(admit(&mut queue, &group, waiter), Admission::Waits);
    }
    let refused = admit(&mut queue, &group, &prepare(4, OTHER, false));
    assert_eq!(refused, Admission::Answered(Ticket(4), Answer::Locked { by: ID }));

    group.prepare(ID, vec![deposit("a", 1)]);
    queue.on_finished(Ticket(1));
    assert_eq!((queue.take_ready(&group.replica), queue.len()), (vec![], 2));
    group.finish(ID, Decision::Commit);
    assert_eq!(queue.take_ready(&group.replica), waiting[..1], "the first one locks the account");
    let limit = Duration::from_secs(1);
    assert_eq!(queue.take_expired(Time::ZERO, limit), []);
    assert_eq!(queue.take_expired(Time::ZERO + limit, limit), [Ticket(3)]);
    queue.clear();
    assert!(queue.is_empty());
}

// Goal: the oldest request follows the entry that ends its lock, even if it was sent again last.
#[test]
fn oldest_request_follows_the_end_of_its_lock() {
    let mut queue = LockQueue::default();
    let mut group = Group::new(1);
    group.prepare(ID, vec![deposit("a", 1)]);
    let mut repeated = prepare(2, TransactionId(9), true);
    repeated.command = Envelope::no_later_than(repeated.command, WallTime(NOON.0 - 1));
    for waiter in [&prepare(1, OTHER, true), &repeated] {
        assert_eq!(admit(&mut queue, &group, waiter), Admission::Waits);
    }
    let finish = submission(3, TransactionCommand::Finish { id: ID, decision: Decision::Commit });
    assert_eq!(admit(&mut queue, &group, &finish), Admission::Propose(finish));
    assert_eq!(queue.take_ready(&group.replica), [repeated]);
    // Both entries are lost, so the lock holds again.
    queue.on_finished(Ticket(3));
    queue.on_finished(Ticket(2));
    assert_eq!(queue.take_ready(&group.replica), []);
}

fn commit_that_waits() -> TransactionCommand {
    match commit(ID, vec![deposit("a", 1)], vec![]) {
        TransactionCommand::Commit { id, expires, key, calls, participants, replies, .. } => {
            let waits = true;
            TransactionCommand::Commit {
                id,
                expires,
                waits,
                key,
                calls,
                participants,
                replies,
                procedure: None,
            }
        }
        other => other,
    }
}

// Goal: a repeated request is not refused because of the lock of its own transaction. The log has
// the first vote.
#[test]
fn transaction_does_not_wait_for_itself() {
    let mut queue = LockQueue::default();
    let mut group = Group::new(1);
    for waits in [false, true] {
        let again = prepare(2, ID, waits);
        assert_eq!(admit(&mut queue, &group, &again), Admission::Propose(again.clone()));
        assert_eq!(admit(&mut queue, &group, &again), Admission::Propose(again.clone()));
        group.prepare(ID, vec![deposit("a", 1)]);
        assert_eq!(admit(&mut queue, &group, &again), Admission::Propose(again));
    }
}

// Goal: only the log refuses a request to commit. An earlier copy of the request may be in the log,
// and commit later.
#[test]
fn commit_is_refused_by_the_log_only() {
    let mut queue = LockQueue::default();
    let mut group = Group::new(1);
    group.prepare(OTHER, vec![deposit("a", 1)]);
    let impatient = submission(1, commit(ID, vec![deposit("a", 1)], vec![]));
    assert_eq!(admit(&mut queue, &group, &impatient), Admission::Propose(impatient));
}

// Goal: a commit that must not wait for long goes ahead of older requests when the lock ends. If the
// lock lasts, it enters the log all the same.
#[test]
fn impatient_commit_waits_briefly() {
    let moment = Duration::from_millis(25);
    let mut queue = LockQueue::with_brief_wait(moment);
    let mut group = Group::new(1);
    group.prepare(OTHER, vec![deposit("a", 1)]);
    let older = prepare(1, TransactionId(9), true);
    let impatient = submission(2, commit(ID, vec![deposit("a", 1)], vec![]));
    for waiter in [&older, &impatient] {
        assert_eq!(admit(&mut queue, &group, waiter), Admission::Waits);
    }
    assert_eq!(queue.end_brief_waits(Time::ZERO + moment / 2), []);
    assert_eq!(queue.clone().end_brief_waits(Time::ZERO + moment), vec![impatient.clone()]);
    group.finish(OTHER, Decision::Commit);
    assert_eq!(queue.take_ready(&group.replica), [impatient, older]);
}

// Goal: an aborted transaction leaves the queue, and does not take the lock that it waited for.
#[test]
fn abort_cancels_the_waiting_request() {
    let mut queue = LockQueue::default();
    let mut group = Group::new(1);
    group.prepare(ID, vec![deposit("a", 1)]);
    let next = prepare(2, TransactionId(9), true);
    for waiter in [&prepare(1, OTHER, true), &next] {
        assert_eq!(admit(&mut queue, &group, waiter), Admission::Waits);
    }
    let abort = submission(3, TransactionCommand::Finish { id: OTHER, decision: Decision::Abort });
    assert_eq!(admit(&mut queue, &group, &abort), Admission::Propose(abort));
    assert_eq!(queue.take_cancelled(), [Ticket(1)]);
    group.finish(ID, Decision::Commit);
    assert_eq!(queue.take_ready(&group.replica), [next]);
}

// Goal: a call that nobody can read locks everything, and does no harm.
#[test]
fn unreadable_call_uses_the_whole_state() {
    let mut queue = LockQueue::default();
    let group = Group::new(1);
    let calls = vec![Call::Command(kv::encode(&"?"))];
    let unreadable = submission(1, harness::prepare(ID, calls, true));
    assert_eq!(admit(&mut queue, &group, &unreadable), Admission::Propose(unreadable));
    assert_eq!(admit(&mut queue, &group, &prepare(2, OTHER, true)), Admission::Waits);
}
