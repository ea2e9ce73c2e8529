//! What a group does with the entries of transactions: it locks, votes, and carries out decisions.

use std::time::Duration;

use consensus_core::{
    ForKey, GroupId, Index, Time,
    codec::Encode,
    replica::{Batch, BatchReplies, GroupCommand, Program, Rejection},
    transaction::{
        Action, Answer, Call, Decision, Heuristic, Recovery, TransactionCommand, TransactionId,
        TransactionQuery,
    },
};

use super::harness::{
    Command, EXPIRES, Group, ID, LATER, balances, commit, deposit, prepare, query, withdraw,
};
use crate::kv;

const OTHER: TransactionId = TransactionId(8);

// Goal: a transaction that needs a locked account waits or gets a conflict, as requested. Others
// are not affected.
#[test]
fn locked_part_is_refused_or_waited_for() {
    let mut group = Group::new(1);
    assert_eq!(
        group.prepare(ID, vec![deposit("a", 1)]),
        Answer::Accepted { replies: balances([101]) }
    );
    assert_eq!(group.prepare(OTHER, vec![deposit("a", 2)]), Answer::Locked { by: ID });
    let waiting = prepare(OTHER, vec![deposit("a", 2)], true);
    assert_eq!(group.try_transact(waiting.clone()), Err(Rejection::Locked));
    assert_eq!(
        group.transact(commit(OTHER, vec![withdraw("a", 1)], vec![])),
        Answer::Locked { by: ID }
    );
    assert!(matches!(
        group.prepare(TransactionId(9), vec![deposit("b", 2)]),
        Answer::Accepted { .. }
    ));
    group.finish(ID, Decision::Commit);
    assert_eq!(group.transact(waiting), Answer::Accepted { replies: balances([103]) });
}

// Goal: a command without a transaction waits until the account is free, and is applied then.
#[test]
fn command_waits_for_the_decision() {
    let mut group = Group::new(1);
    group.prepare(ID, vec![withdraw("a", 100)]);
    assert_eq!(group.command("a", Command::Withdraw { amount: 1 }), Err(Rejection::Locked));
    assert!(group.command("b", Command::Credit { amount: 1 }).is_ok(), "it is another account");
    group.finish(ID, Decision::Commit);
    assert_eq!(
        group.command("a", Command::Withdraw { amount: 1 }),
        Ok(kv::encode(&Err::<u64, u64>(0)))
    );
}

// Goal: a batch ends before a command whose account is locked, and its reply says so.
#[test]
fn batch_ends_at_a_locked_command() {
    let mut group = Group::new(1);
    group.prepare(ID, vec![withdraw("a", 100)]);
    let credit = |account: &str| kv::encode(&ForKey(account.into(), Command::Credit { amount: 1 }));
    let reply = group.apply(Batch::encode(&["b", "a", "b"].map(credit))).expect("it has a reply");
    assert_eq!(BatchReplies::new(&reply).collect::<Vec<_>>(), [Ok(&balances([1])[0][..])]);
    assert_eq!(group.balances(), [100, 1]);
}

// Goal: a caller never reads a state that a transaction is about to change.
#[test]
fn query_waits_for_the_decision() {
    let mut group = Group::new(1);
    group.prepare(ID, vec![withdraw("a", 100)]);
    assert_eq!((group.read("a"), group.read("b")), (Err(Rejection::Locked), Ok(0)));
    let read = TransactionQuery::Read(vec![query("b"), query("a")]);
    assert_eq!(group.ask(&read), Err(Rejection::Locked));
    group.finish(ID, Decision::Commit);
    assert_eq!(group.read("a"), Ok(0));
}

// Goal: a prepared branch changes nothing until the decision, and an abort changes nothing at all.
#[test]
fn prepared_branch_has_no_effect() {
    for (decision, after) in [(Decision::Abort, [100, 0]), (Decision::Commit, [70, 30])] {
        let mut group = Group::new(1);
        let calls = vec![withdraw("a", 30), deposit("b", 30)];
        assert_eq!(group.prepare(ID, calls), Answer::Accepted { replies: balances([70, 30]) });
        assert_eq!(group.balances(), [100, 0]);
        group.finish(ID, decision);
        assert_eq!(group.balances(), after);
    }
}

// Goal: commands get the same context when they are tried and when they take effect, so the state
// agrees with the replies.
#[test]
fn branch_has_the_effect_that_was_promised() {
    let mut group = Group::new(1);
    let tried_at = group.replica.applied().next();
    group.prepare(ID, vec![deposit("a", 1)]);
    group.command("b", Command::Credit { amount: 1 }).expect("it is free");
    group.finish(ID, Decision::Commit);
    let changed_at = group.replica.machine().states().get("a").map(|account| account.changed_at);
    assert_eq!(changed_at.map(Index), Some(tried_at));
}

// Goal: a command that refuses, or a call that fails, leaves no change of the whole transaction,
// neither in a participant nor in the home.
#[test]
fn refused_call_changes_nothing() {
    let mut group = Group::new(1);
    let calls = || vec![deposit("b", 5), withdraw("a", 101)];
    let refused = Answer::Refused { call: 1, reply: kv::encode(&Err::<u64, u64>(100)) };
    assert_eq!(group.prepare(ID, calls()), refused);
    assert_eq!(group.transact(commit(ID, calls(), vec![])), refused);
    let unreadable = vec![deposit("b", 5), Call::Query(kv::encode(&"?"))];
    let failed = Answer::Failed { call: 1, rejection: Rejection::Malformed };
    assert_eq!(group.prepare(ID, unreadable.clone()), failed);
    assert_eq!(group.transact(commit(ID, unreadable, vec![])), failed);
    assert_eq!(group.balances(), [100, 0]);
    assert!(!group.replica.has_locks());
}

// Goal: a participant that has voted yes keeps its branch and its locks, however late it is
// (TPC-P02).
#[test]
fn prepared_branch_never_decides_alone() {
    let mut group = Group::new(1);
    group.prepare(ID, vec![deposit("a", 1)]);
    group.now = LATER;
    assert_eq!(group.command("a", Command::Credit { amount: 1 }), Err(Rejection::Locked));
    group.finish(ID, Decision::Commit);
    assert_eq!(group.balances(), [101, 0]);
}

// Goal: a snapshot contains prepared branches with their locks, so that a replica restored from it
// can carry out the decision (TPC-P03).
#[test]
fn snapshot_contains_prepared_branches() {
    let mut group = Group::new(1);
    let vote = group.prepare(ID, vec![withdraw("a", 30)]);
    group.restore();
    assert_eq!(group.read("a"), Err(Rejection::Locked));
    assert_eq!(group.prepare(ID, vec![withdraw("a", 30)]), vote, "the vote stays the same");
    group.finish(ID, Decision::Commit);
    assert_eq!(group.balances(), [70, 0]);
}

/// Returns whether a group reports that an account is unchanged since an index.
fn is_unchanged(group: &Group, since: Index, account: &str) -> bool {
    let query = TransactionQuery::IsUnchanged { since, queries: vec![query(account)] };
    match group.ask(&query) {
        Ok(Answer::IsUnchanged(is_unchanged)) => is_unchanged,
        other => panic!("{other:?} does not answer the question"),
    }
}

// Goal: a read counts as changed after any change of the account, by a command or by a transaction,
// and when the group begins to use another version, which may change fields.
#[test]
fn changes_of_what_was_read_are_found() {
    let mut group = Group::new(1);
    let since = group.replica.applied();
    group.command("b", Command::Credit { amount: 1 }).expect("it is free");
    assert!(is_unchanged(&group, since, "a") && !is_unchanged(&group, since, "b"));
    for id in [ID, OTHER] {
        let since = group.replica.applied();
        if id == ID {
            group.prepare(ID, vec![deposit("a", 1)]);
            group.finish(ID, Decision::Commit);
        } else {
            group.transact(commit(OTHER, vec![deposit("a", 1)], vec![]));
        }
        assert!(is_unchanged(&group, since, "b") && !is_unchanged(&group, since, "a"));
    }
    let since = group.replica.applied();
    group.raise();
    assert!(!is_unchanged(&group, since, "b"));
}

// Goal: a read of an account that another transaction has locked counts as changed. That
// transaction may be committed already, and then its caller knows it.
#[test]
fn locked_read_counts_as_changed() {
    let mut group = Group::new(1);
    let since = group.replica.applied();
    group.prepare(ID, vec![deposit("a", 1)]);
    assert!(!is_unchanged(&group, since, "a"));
    group.finish(ID, Decision::Abort);
    assert!(is_unchanged(&group, since, "a"));
}

// Goal: a replica that was restored from a snapshot does not know the changes before it. So it
// reports earlier reads as changed, and later ones as unchanged.
#[test]
fn read_before_a_restore_counts_as_changed() {
    let mut group = Group::new(1);
    let since = group.replica.applied();
    group.command("a", Command::Credit { amount: 1 }).expect("it is free");
    group.restore();
    assert!(!is_unchanged(&group, since, "a"));
    assert!(is_unchanged(&group, group.replica.applied(), "a"));
}

// Goal: an operator's decision for a branch in doubt is carried out, and stays visible until the
// operator forgets it. If the home has decided otherwise, the group reports that (TPC-P09).
#[test]
fn operators_decision_is_kept_until_it_is_forgotten() {
    use consensus_core::transaction::WaitsFor;

    let mut group = Group::new(1);
    group.prepare(ID, vec![withdraw("a", 30)]);
    let decide = TransactionCommand::Override { id: ID, decision: Decision::Abort };
    assert_eq!(group.transact(decide.clone()), Answer::Done);
    assert_eq!(group.transact(decide), Answer::Expired, "nothing is in doubt any more");
    assert_eq!(group.read("a"), Ok(100), "the account is free");
    let overridden = Some(Decision::Abort);
    assert_eq!(group.finish(ID, Decision::Commit), Answer::Finished { overridden });
    // An answer of the home that was on its way for long: the home has forgotten the transaction.
    assert_eq!(group.finish(ID, Decision::Abort), Answer::Finished { overridden: None });
    group.restore();
    let decision = Decision::Abort;
    let actual = Some(Decision::Commit);
    let home = GroupId(9);
    let expires = EXPIRES;
    let waits_for = WaitsFor::Operator { decision, actual, home, expires };
    let unfinished: Vec<_> =
        group.replica.unfinished().map(|open| (open.id, open.waits_for)).collect();
    assert_eq!(unfinished, [(ID, waits_for)]);
    group.transact(TransactionCommand::ForgetOverride { id: ID });
    assert!(group.replica.has_finished_all());
}

/// Returns after how many seconds the leader of a group in doubt decides alone, and how.
fn lonely_decision(group: &Group, heuristic: Option<Heuristic>) -> Option<(u64, Decision)> {
    let recovery = Recovery::default();
    let mut recovery = match heuristic {
        Some(heuristic) => recovery.with_heuristic(group.id, heuristic),
        None => recovery,
    };
    (0..600).find_map(|second| {
        let now = Time::after_start(Duration::from_secs(second));
        let actions = recovery.due_actions(now, group.replica.unfinished());
        actions.into_iter().find_map(|action| match action {
            Action::Override { id: ID, decision } => Some((second, decision)),
            _ => None,
        })
    })
}

// Goal: a group in doubt decides alone only if the operator has configured that, and not before the
// configured time (TPC-P09).
#[test]
fn group_decides_alone_only_if_configured() {
    let mut group = Group::new(1);
    group.prepare(ID, vec![withdraw("a", 30)]);
    assert_eq!(lonely_decision(&group, None), None);
    let heuristic = Heuristic { decision: Decision::Abort, after: Duration::from_secs(60) };
    let decided = lonely_decision(&group, Some(heuristic)).expect("it decides");
    assert!((60..=90).contains(&decided.0) && decided.1 == Decision::Abort, "{decided:?}");
    // The home does not decide for itself in this way.
    let mut home = Group::new(9);
    home.prepare(ID, vec![withdraw("a", 30)]);
    assert_eq!(lonely_decision(&home, Some(heuristic)), None);
}

// Goal: an operator cannot override a branch of the home, which decides by itself. Otherwise the
// home could commit a transaction without its own part.
#[test]
fn home_is_not_overridden() {
    let mut home = Group::new(9);
    home.prepare(ID, vec![withdraw("a", 30)]);
    let decide = TransactionCommand::Override { id: ID, decision: Decision::Abort };
    assert_eq!(home.transact(decide), Answer::Expired);
    let committed = home.transact(commit(ID, vec![], vec![]));
    assert_eq!(committed, Answer::Accepted { replies: balances([70]) });
    assert_eq!(home.balances(), [70, 0]);
}

// Goal: the decision of one transaction does not affect another one, and an unknown transaction is
// ignored (TPC-P10).
#[test]
fn foreign_transactions_are_ignored() {
    let mut group = Group::new(1);
    group.prepare(ID, vec![deposit("a", 1)]);
    for decision in [Decision::Commit, Decision::Abort] {
        assert_eq!(group.finish(OTHER, decision), Answer::Finished { overridden: None });
    }
    group.transact(TransactionCommand::Forget { ids: vec![OTHER] });
    assert_eq!((group.read("a"), group.balances()), (Err(Rejection::Locked), vec![100, 0]));
    group.finish(ID, Decision::Commit);
    assert_eq!(group.balances(), [101, 0]);
}

// Goal: a replica whose program cannot read a prepared call stops at the decision to commit, and
// does not go on without the call.
// Method: an earlier release gets the branch in a snapshot.
#[test]
fn unreadable_branch_stops_the_replica() {
    for decision in [Decision::Commit, Decision::Abort] {
        let mut group = Group::new(1);
        group.prepare(ID, vec![withdraw("a", 30)]);
        group.restore();
        let mut replica = group.replica.with_program(Program::former(1, &["Withdraw"]));
        let finish = GroupCommand::Transaction(TransactionCommand::Finish { id: ID, decision });
        kv::apply(&mut replica, kv::entry("finish", group.now, finish.encoded()));
        assert_eq!(replica.stopped().is_some(), decision == Decision::Commit);
        assert_eq!(replica.has_locks(), decision == Decision::Commit);
    }
}

// Goal: a branch in doubt asks for the decision every second, however long its timeout is.
#[test]
fn branch_in_doubt_keeps_asking() {
    let mut group = Group::new(1);
    let mut recovery = Recovery::default();
    group.prepare(ID, vec![withdraw("a", 30)]);
    for second in 0..60 {
        let now = Time::after_start(Duration::from_secs(second));
        let actions = recovery.due_actions(now, group.replica.unfinished());
        assert_eq!(actions.len(), usize::from(second > 0), "after {second} s");
    }
}
