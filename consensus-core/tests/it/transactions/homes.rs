//! What the home of a transaction does: it decides, remembers the decision, and answers questions.

use bytes::Bytes;
use consensus_core::{
    GroupId,
    transaction::{
        Answer, Decision, Participant, TransactionCommand, TransactionId, TransactionKey,
    },
};

use super::harness::{EXPIRES, Group, ID, LATER, MUCH_LATER, balances, commit, deposit, withdraw};

fn others() -> Vec<Participant> {
    vec![Participant::Group(GroupId(1)), Participant::Service("bank".to_owned())]
}

// Goal: once participants may have been told to abort, a transaction is never committed, although
// its coordinator asks for it.
#[test]
fn expired_transaction_never_commits() {
    let mut home = Group::new(9);
    home.now = LATER;
    assert_eq!(home.resolve(ID), Some(Decision::Abort));
    home.now = EXPIRES;
    assert_eq!(home.transact(commit(ID, vec![deposit("a", 1)], others())), Answer::Expired);
    assert_eq!((home.resolve(ID), home.balances()), (Some(Decision::Abort), vec![100, 0]));
}

// Goal: a transaction that its home does not know counts as aborted only after it has expired
// (TPC-P06).
// Method: a participant asks while the coordinator is about to commit (scenario 47).
#[test]
fn abort_is_presumed_after_expiry_only() {
    let mut home = Group::new(9);
    home.now = EXPIRES;
    assert_eq!(home.resolve(ID), None);
    let committed = home.transact(commit(ID, vec![deposit("a", 1)], others()));
    assert_eq!(committed, Answer::Accepted { replies: balances([101]) });
    home.now = LATER;
    assert_eq!(home.resolve(ID), Some(Decision::Commit));
}

// Goal: a snapshot contains the decisions that participants have not carried out (TPC-P01).
#[test]
fn snapshot_contains_decisions() {
    let mut home = Group::new(9);
    home.transact(commit(ID, vec![deposit("a", 1)], others()));
    home.now = LATER;
    home.restore();
    assert_eq!(home.resolve(ID), Some(Decision::Commit));
    home.transact(TransactionCommand::Forget { ids: vec![ID] });
    assert!(home.replica.has_finished_all());
}

// Goal: after a demand, a transaction whose expiry is hours away can be committed for ten seconds
// only. The home then calls it aborted, and keeps its word after a restart.
#[test]
fn demand_ends_a_transaction_early() {
    let commit_with_late_expiry = |id| {
        let mut command = commit(id, vec![deposit("a", 1)], others());
        if let TransactionCommand::Commit { expires, .. } = &mut command {
            *expires = MUCH_LATER;
        }
        command
    };
    let in_time = TransactionId(8);
    let mut home = Group::new(9);
    assert_eq!(home.demand(ID), Ok(Answer::Decided(None)));
    assert_eq!(home.demand(in_time), Ok(Answer::Decided(None)));

    home.now.0 += 10_000;
    assert_eq!(home.demand(ID), Ok(Answer::Decided(None)));
    home.transact(commit_with_late_expiry(in_time));

    home.now.0 += 1;
    assert_eq!(home.demand(in_time), Ok(Answer::Decided(Some(Decision::Commit))));
    assert_eq!(home.demand(ID), Ok(Answer::Decided(Some(Decision::Abort))));
    home.restore();
    assert_eq!(home.transact(commit_with_late_expiry(ID)), Answer::Expired);
    assert_eq!(home.read("a"), Ok(101));
}

// Goal: a group with members of the previous release stores no cutoff.
#[test]
fn demand_needs_all_members_updated() {
    assert!(Group::of_framework(9, 5).demand(ID).is_err());
}

pub(super) fn begin(home: &mut Group, id: TransactionId, key: &TransactionKey) -> Answer {
    home.transact(TransactionCommand::Begin { id, key: key.clone() })
}

/// Commits an attempt with an idempotency key.
pub(super) fn commit_with_key(home: &mut Group, id: TransactionId, key: &TransactionKey) -> Answer {
    let mut command = commit(id, vec![withdraw("a", 60)], vec![]);
    let TransactionCommand::Commit { key: sent_key, .. } = &mut command else { unreachable!() };
    *sent_key = Some(key.clone());
    home.transact(command)
}

pub(super) fn key(key: &'static str, digest: u128) -> TransactionKey {
    TransactionKey { key: Bytes::from_static(key.as_bytes()), digest }
}

// Goal: of all attempts with an idempotency key only the latest can commit. So after it has failed,
// no earlier one takes effect. A committed attempt is never repeated, and its replies are returned.
// Method: an attempt on one group only. Its request to commit arrives late.
#[test]
fn later_attempt_supersedes_earlier_ones() {
    let mut home = Group::new(9);
    let first = TransactionId(1);
    let second = TransactionId(2);
    let third = TransactionId(3);

    let order = key("order", 5);
    assert_eq!(begin(&mut home, first, &order), Answer::Done);
    assert_eq!(begin(&mut home, second, &order), Answer::Done);
    home.transact(commit(TransactionId(4), vec![withdraw("a", 50)], vec![]));
    assert!(matches!(commit_with_key(&mut home, second, &order), Answer::Refused { .. }));
    home.transact(commit(TransactionId(5), vec![deposit("a", 50)], vec![]));
    assert_eq!(commit_with_key(&mut home, first, &order), Answer::Superseded);

    assert_eq!(begin(&mut home, third, &order), Answer::Done);
    let replies = balances([40]);
    let committed = Answer::Accepted { replies: replies.clone() };
    assert_eq!(commit_with_key(&mut home, third, &order), committed);
    home.restore();
    let repeated = Answer::Repeated { replies, others: Bytes::new() };
    assert_eq!(begin(&mut home, first, &order), repeated);
    assert_eq!(commit_with_key(&mut home, second, &order), repeated);
    assert_eq!(begin(&mut home, first, &key("\"order\"", 5)), repeated, "quotes do not matter");
    assert_eq!(begin(&mut home, first, &key("order", 6)), Answer::KeyReused);
    assert_eq!(home.balances(), [40, 0]);
}
