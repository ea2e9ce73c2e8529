//! Idempotency keys that belong to one state of their transaction.

use bytes::Bytes;
use consensus_core::{
    GroupId, Submission, Ticket, Time,
    codec::{Decode, Encode},
    internal::{KeptReplies, KeyTask, scoped_key},
    replica::{Body, GroupCommand, Rejection, Replica},
    spans::{Action, Layout, Step},
    transaction::{
        Admission, Answer, Decision, KeyHome, LockQueue, Participant, TransactionCommand,
        TransactionId,
    },
};

use super::harness::{Group, ID, balances, commit, deposit, prepare_for, withdraw};
use crate::kv;

const RETRY: TransactionId = TransactionId(8);

fn check(account: &str, digest: u128) -> KeyTask {
    KeyTask::Check(scoped_key(account.as_bytes(), b"order", digest))
}

fn send(
    group: &mut Group,
    command: TransactionCommand,
    task: KeyTask,
) -> Result<Answer, Rejection> {
    let reply = group.apply(command.to_request_with(Some(&task)))?;
    Ok(Answer::decode_all(reply).expect("an answer"))
}

fn prepare(group: &mut Group, id: TransactionId) -> Result<Answer, Rejection> {
    let prepare = prepare_for(GroupId(2), id, vec![withdraw("a", 30)], true);
    send(group, prepare, check("a", 5))
}

fn pay_in(group: &mut Group, id: TransactionId, account: &str, digest: u128) -> Answer {
    send(group, commit(id, vec![deposit(account, 1)], Vec::new()), check(account, digest)).unwrap()
}

fn claim(group: &mut Group, id: TransactionId, digest: u128) -> Result<Answer, Rejection> {
    group.try_transact(TransactionCommand::Begin { id, key: scoped_key(b"a", b"order", digest) })
}

fn repeated(replies: Vec<Bytes>) -> Answer {
    Answer::Repeated { replies, others: Bytes::new() }
}

// Goal: a key commits once for each state without any claim, and only for the same calls.
#[test]
fn scope_answers_a_repeat() {
    let mut group = Group::new(1);
    assert_eq!(pay_in(&mut group, ID, "a", 5), Answer::Accepted { replies: balances([101]) });
    group.restore();
    assert_eq!(pay_in(&mut group, RETRY, "a", 5), repeated(balances([101])));
    assert_eq!(pay_in(&mut group, RETRY, "a", 6), Answer::KeyReused);
    assert_eq!(pay_in(&mut group, RETRY, "b", 6), Answer::Accepted { replies: balances([1]) });
    assert_eq!(group.balances(), [101, 1]);
}

// Goal: after the claim of a refused attempt, a late one fails, and a new claim frees the key.
#[test]
fn claim_fences_attempts_without_one() {
    let mut group = Group::new(1);
    assert_eq!(KeyHome::of(&claim(&mut group, RETRY, 5).unwrap()), Some(KeyHome::Own));
    assert_eq!(prepare(&mut group, ID), Ok(Answer::Superseded));
    assert_eq!(pay_in(&mut group, ID, "a", 6), Answer::Superseded);
    claim(&mut group, ID, 6).unwrap();
    assert_eq!(pay_in(&mut group, ID, "a", 6), Answer::Accepted { replies: balances([101]) });
}

// Goal: a claim gets no answer while an earlier attempt may still commit.
#[test]
fn claim_awaits_the_prepared_attempt() {
    let mut group = Group::new(1);
    prepare(&mut group, ID).unwrap();
    assert_eq!(claim(&mut group, RETRY, 5), Err(Rejection::Locked));
    group.finish(ID, Decision::Abort);
    assert_eq!(KeyHome::of(&claim(&mut group, RETRY, 5).unwrap()), Some(KeyHome::Own));
}

// Goal: without the coordinator, the home's replies still reach the key, also through snapshots.
#[test]
fn recovery_stores_the_key_with_all_replies() {
    let [mut payer, mut home] = [1, 2].map(Group::new);
    prepare(&mut payer, ID).unwrap();
    let decision = commit(ID, vec![deposit("b", 30)], vec![Participant::Group(payer.id)]);
    send(&mut home, decision, KeyTask::KeepReplies).unwrap();
    payer.restore();
    home.restore();

    let (decided, task) = home.demand(ID).unwrap().split_off_replies();
    assert_eq!(decided, Answer::Decided(Some(Decision::Commit)));
    let finish = TransactionCommand::Finish { id: ID, decision: Decision::Commit };
    send(&mut payer, finish, task.expect("the replies are kept")).unwrap();
    assert_eq!(prepare(&mut payer, RETRY), Ok(repeated(balances([30]))));
    assert_eq!(payer.balances(), [70, 0]);
}

// Goal: a transaction that an operator has decided is not committed again by a retry.
#[test]
fn forced_decision_stores_the_key() {
    for (decision, answer) in
        [(Decision::Commit, repeated(Vec::new())), (Decision::Abort, Answer::KeyReused)]
    {
        let mut group = Group::new(1);
        prepare(&mut group, ID).unwrap();
        group.transact(TransactionCommand::Override { id: ID, decision });
        assert_eq!(prepare(&mut group, RETRY), Ok(answer));
    }
}

// Goal: a claim that must wait does so at the leader, and does not enter the log again and again.
#[test]
fn waiting_claim_stays_out_of_the_log() {
    let mut group = Group::new(1);
    prepare(&mut group, ID).unwrap();
    let claim = TransactionCommand::Begin { id: RETRY, key: scoped_key(b"a", b"order", 5) };
    let body = Body::Keyed { key: "claim".into(), digest: 0, command: claim.to_request() };
    let submission = Submission { ticket: Ticket(1), command: kv::envelope(group.now, body) };
    let mut queue = LockQueue::default();
    assert_eq!(queue.admit(&group.replica, None, submission.clone(), Time::ZERO), Admission::Waits);
    group.finish(ID, Decision::Abort);
    assert_eq!(queue.take_ready(&group.replica), [submission]);
}

// Goal: a region without the state cannot know the key, so it must not call it free.
#[test]
fn only_the_owner_of_a_scope_takes_claims() {
    let mut group = Group::new(1);
    group.replica = Replica::new(group.id);
    group.raise();
    // Only a region without a span gets this as its first step.
    let step = Step { id: 1, layout: Layout::Range, action: Action::Discard };
    group.apply(GroupCommand::HandOver(step).encoded().into()).unwrap();
    assert_eq!(claim(&mut group, ID, 5), Err(Rejection::Moved));
}

// Goal: no branch holds a key while the snapshots of its group could not keep that.
#[test]
fn scopes_await_their_version() {
    let mut group = Group::of_framework(1, 7);
    assert_eq!(prepare(&mut group, ID), Err(Rejection::Malformed));
    group.raise();
    assert_eq!(prepare(&mut group, ID), Ok(Answer::Accepted { replies: balances([70]) }));
}

// Goal: long replies cannot make the entry that ends a transaction too large.
#[test]
fn long_replies_do_not_travel() {
    let kept = |bytes| KeptReplies::new(vec![vec![0; bytes].into()], Bytes::new());
    assert_ne!(kept(100 << 10), KeptReplies::default());
    assert_eq!(kept(101 << 10), KeptReplies::default());
}
