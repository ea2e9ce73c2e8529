//! Numbered scenarios: a transaction with its coordinator and its groups, which fail at chosen
//! points.

use consensus_core::{
    replica::Rejection,
    transaction::{
        Answer, Call, Decision, Effect, Event, Role, TransactionId, Verdict, Vote, WaitsFor,
    },
};

use super::harness::{
    EXPIRES, Group, ID, LATER, Part, Run, balances, commit, deposit, query, withdraw,
};

/// The balances of a transfer that took effect, and of one that did not.
const PAID: [[u64; 2]; 3] = [[70, 0], [70, 0], [100, 60]];
const UNPAID: [[u64; 2]; 3] = [[100, 0]; 3];

fn is_commit(effect: &Effect) -> bool {
    matches!(effect, Effect::Commit)
}

// Goal: if the coordinator fails before the decision, no group commits, and all locks are released.
// Method: it fails before each of its effects up to the request to commit.
#[test]
fn coordinator_fails_before_the_decision() {
    for steps in 0..=2 {
        let mut run = Run::transfer();
        for _ in 0..steps {
            assert!(run.step().is_some_and(|effect| !is_commit(&effect)));
        }
        run.recover();
        assert_eq!(run.balances(), UNPAID, "after {steps} steps");
    }
}

// Goal: if the coordinator fails after the decision, all groups commit.
// Method: it fails before any, one or all participants are told.
#[test]
fn coordinator_fails_after_the_decision() {
    for told in 0..=2 {
        let mut run = Run::transfer();
        run.run_until(|effect| matches!(effect, Effect::Finish(..)));
        for _ in 0..told {
            assert!(matches!(run.step(), Some(Effect::Finish(_, Decision::Commit))));
        }
        run.recover();
        assert_eq!(run.balances(), PAID, "{told} were told");
    }
}

// Goal: groups that are restored from snapshots between any two steps end in the same state, and
// the decision is carried out once, however often it arrives.
#[test]
fn restored_participants_converge() {
    let mut run = Run::transfer();
    while let Some(effect) = run.effects.front().copied() {
        run.groups.iter_mut().for_each(Group::restore);
        run.step();
        if matches!(effect, Effect::Finish(..)) {
            run.carry_out(effect);
        }
    }
    assert_eq!(
        (run.verdict, run.balances()),
        (Some(Verdict::Committed), PAID.map(Vec::from).into())
    );
}

// Goal: a lost vote aborts the transaction. The late branch is aborted, too, a repeated request
// gets the same vote, and a commit of an unknown transaction changes nothing.
#[test]
fn lost_and_late_votes() {
    let mut run = Run::transfer();
    let [first, second] = [0, 1].map(|_| run.effects.pop_front().expect("both are asked"));
    let vote = run.carry_out(first).expect("it votes");
    assert_eq!(run.carry_out(first), Some(vote), "the vote is repeated");
    run.on(Event::Voted(0, Vote::Lost));
    assert_eq!(run.run(), Some(Verdict::TimedOut(Some(0))));
    // The order to abort has overtaken this request.
    let late = run.carry_out(second).expect("it votes");
    assert_eq!(late, Event::Voted(1, Vote::Yes));
    run.on(late);
    run.run();
    assert!(run.is_done());
    run.groups[0].finish(TransactionId(99), Decision::Commit);
    assert_eq!(run.balances(), UNPAID);
}

// Goal: if one participant refuses, or the home does, no group commits.
#[test]
fn one_refusal_aborts_all() {
    for refuses in 0..3 {
        let amount = |group| if group == refuses { 101 } else { 30 };
        let part = |group, role| -> Part { (group, role, vec![withdraw("a", amount(group))]) };
        let parts = vec![part(0, Role::Group), part(1, Role::Group), part(2, Role::Home)];
        let mut run = Run::new(3, parts);
        assert_eq!(run.run(), Some(Verdict::Refused(Some(refuses))));
        assert_eq!(run.balances(), UNPAID);
    }
}

// Goal: a transaction with one participant is a single entry.
#[test]
fn single_participant_commits_with_one_entry() {
    let calls = vec![withdraw("a", 30), deposit("b", 30)];
    let mut run = Run::new(1, vec![(0, Role::Home, calls)]);
    assert_eq!(run.step(), Some(Effect::Commit));
    assert_eq!(run.run(), Some(Verdict::Committed));
    assert_eq!((run.home().entries, run.messages), (1, 2));
    assert_eq!(run.balances(), [[70, 30]]);
}

// Goal: the entries and messages are those of presumed abort (Mohan, Lindsay and Obermarck, 1986,
// table 2), with these differences:
// * The home is the last participant. One entry is its vote, the decision and its effect, so it
//   needs two messages instead of four. The entry that forgets the decision needs one more, which
//   can be sent later, with others. The paper's coordinator writes both records locally.
// * A refusal leaves an entry in the log, since a log has the request before the group votes.
// * A group that is only read is asked once more, at the end, because it locks nothing (TPC-P08).
#[test]
fn cost_is_that_of_presumed_abort() {
    let costs = |run: &Run| (run.groups.iter().map(|group| group.entries).collect(), run.messages);
    let mut committed = Run::transfer();
    committed.run();
    let per_participant = (2, 4);
    let home = (2, 2 + 1);
    let entries = vec![per_participant.0, per_participant.0, home.0];
    assert_eq!(costs(&committed), (entries, 2 * per_participant.1 + home.1));

    // The second participant refuses. The coordinator writes nothing and waits for no answer.
    let parts = [30, 101].into_iter().enumerate();
    let parts = parts.map(|(at, amount)| (at, Role::Group, vec![withdraw("a", amount)]));
    let home: Part = (2, Role::Home, vec![deposit("b", 131)]);
    let mut aborted = Run::new(3, parts.chain([home]).collect());
    aborted.run_until(|effect| matches!(effect, Effect::Finish(..)));
    assert!(aborted.is_done());
    aborted.run();
    assert_eq!(costs(&aborted), (vec![2, 1, 0], 3 + 2));

    let read = |group| (group, Role::Reader, vec![Call::Query(query("a"))]);
    let mut read_only = Run::new(2, vec![read(0), read(1)]);
    assert_eq!(read_only.run(), Some(Verdict::Committed));
    assert_eq!(costs(&read_only), (vec![0, 0], 2 * (2 + 2)));
}

// Goal: a participant in doubt stays in doubt and visible while the home does not answer.
#[test]
fn participant_in_doubt_is_visible() {
    let mut run = Run::transfer();
    run.run_until(is_commit);
    let participant = &mut run.groups[0];
    participant.now = LATER;
    participant.restore();
    let home = consensus_core::GroupId(3);
    let expires = EXPIRES;
    let unfinished: Vec<_> =
        participant.replica.unfinished().map(|open| (open.id, open.waits_for)).collect();
    assert_eq!(unfinished, [(ID, WaitsFor::Decision { home, expires })]);
    assert_eq!(participant.read("a"), Err(Rejection::Locked));
}

// Goal: leaders that look after a live transaction do not abort it.
// Method: a participant asks for the decision directly before the home commits.
#[test]
fn recovery_does_not_abort_a_live_transaction() {
    let mut run = Run::transfer();
    run.run_until(is_commit);
    run.home().now = EXPIRES;
    assert_eq!(run.home().resolve(ID), None);
    assert_eq!(run.run(), Some(Verdict::Committed));
    assert_eq!(run.balances(), PAID);
}

// Goal: a branch that arrives after the abort is refused, or aborted later.
#[test]
fn branch_after_the_abort_ends_aborted() {
    for now in [EXPIRES, LATER] {
        let mut run = Run::transfer();
        let prepare = run.effects.pop_front().expect("it asks for a vote");
        run.groups[0].finish(ID, Decision::Abort);
        run.groups[0].now = now;
        let expected = if now == LATER { Vote::Expired } else { Vote::Yes };
        assert_eq!(run.carry_out(prepare), Some(Event::Voted(0, expected)));
        run.recover();
        assert_eq!(run.balances(), UNPAID);
    }
}

// Goal: transfers never change the total, whether they commit, abort, or are left by their
// coordinator at any point.
#[test]
fn total_is_constant() {
    for amount in [30, 101] {
        let transfer = || {
            let pay = vec![withdraw("a", amount)];
            let receive = vec![deposit("b", amount)];
            Run::new(2, vec![(0, Role::Group, pay), (1, Role::Home, receive)])
        };
        for steps in 0..6 {
            let mut run = transfer();
            for _ in 0..steps {
                run.step();
            }
            run.recover();
            let total: u64 = run.balances().into_iter().flatten().sum();
            assert_eq!(total, 200, "{amount} after {steps} steps");
        }
    }
}

// Goal: a home that has prepared its own part commits it with the decision, and returns the replies
// that it had promised. If the coordinator fails before that, the home asks itself, and aborts.
#[test]
fn home_commits_what_it_has_prepared() {
    let prepared = || {
        let reads = vec![Call::Query(query("a"))];
        let parts = vec![(0, Role::Reader, reads), (1, Role::Home, vec![deposit("b", 1)])];
        let mut run = Run::new(2, parts);
        run.run_until(is_commit);
        assert_eq!(run.home().read("b"), Err(Rejection::Locked));
        run
    };
    let answer = prepared().home().transact(commit(ID, vec![], vec![]));
    assert_eq!(answer, Answer::Accepted { replies: balances([1]) });
    let mut committed = prepared();
    assert_eq!(committed.run(), Some(Verdict::Committed));
    assert_eq!(committed.balances(), [[100, 0], [100, 1]]);
    let mut failed = prepared();
    failed.recover();
    assert_eq!(failed.balances(), [[100, 0], [100, 0]]);
}
