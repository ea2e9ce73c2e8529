//! Random runs of transactions with faults.

use std::time::Duration;

use consensus_core::sim::{
    Counts, Fault, Faults, Plan, TRANSACTION_FAULTS, TransactionTally, shrink_transactions,
    transactions, transactions_with_tally,
};

fn plan(faults: Faults) -> Plan {
    let plan = Plan::builder().operations(150).duration(Duration::from_secs(20)).faults(faults);
    plan.build().expect("the values fit")
}

// Goal: transactions are strictly serializable and end in all groups, even if messages are lost,
// coordinators fail, leaders change, and replicas are restored. All kinds of faults and results
// occur.
// Method: 300 random runs of 150 operations each.
#[test]
fn transactions_are_atomic_under_faults() {
    let plan = plan(TRANSACTION_FAULTS.into_iter().collect());
    let mut all = [0; 9];
    let mut counts = Counts::default();
    for seed in 0..300 {
        let (report, tally) = transactions_with_tally(&plan.with_seed(seed));
        assert_eq!(report.failure, None, "seed {seed}");
        counts.add(&report.counts);
        let TransactionTally { committed, refused, repeated, late, unknown, .. } = tally;
        let TransactionTally { answered_again, recovered, entries, messages, .. } = tally;
        let results = [committed, refused, repeated, late, unknown, answered_again, recovered];
        let tallies = results.into_iter().chain([entries, messages]);
        all.iter_mut().zip(tallies).for_each(|(sum, count)| *sum += count);
    }
    assert!(all.iter().all(|count| *count > 100), "{all:?}");
    assert_eq!(counts.missing(plan.faults(), 300), [] as [Fault; 0]);
}

// Goal: without faults every transaction commits at its first attempt.
#[test]
fn transactions_commit_without_faults() {
    for seed in 0..20 {
        let (report, tally) = transactions_with_tally(&plan(Faults::NONE).with_seed(seed));
        assert_eq!((report.failure, report.answered), (None, 150), "seed {seed}");
        let TransactionTally { refused, repeated, late, unknown, recovered, .. } = tally;
        assert_eq!([refused, repeated, late, unknown, recovered], [0; 5], "seed {seed}");
    }
}

// Goal: the same seed gives the same run.
#[test]
fn transaction_runs_repeat() {
    let plan = plan(TRANSACTION_FAULTS.into_iter().collect());
    let digest = |seed| transactions(&plan.with_seed(seed)).digest;
    (0..10).for_each(|seed| assert_eq!(digest(seed), digest(seed)));
    assert_ne!(digest(1), digest(2));
    assert!(shrink_transactions(&plan).is_none(), "nothing has failed");
}

// Goal: each known bug of transactions is found within a limited number of random runs, unless it
// is known to be rare.
#[cfg(feature = "mutants")]
#[test]
fn soak_finds_bugs_of_transactions() {
    use consensus_core::mutants::Bug;

    let builder = Plan::builder().operations(150).duration(Duration::from_secs(20));
    let builder = builder.faults(TRANSACTION_FAULTS.into_iter().collect());
    let correct = builder.clone().build().expect("it fits");
    let failure = |plan: &Plan, seed| transactions(&plan.with_seed(seed)).failure;
    for bug in Bug::of_transactions().filter(|bug| !bug.is_seldom()) {
        let mutated = builder.clone().bug(bug).build().expect("it fits");
        let seed = (0..1_000).find(|seed| failure(&mutated, *seed).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{bug} is not seen; the rule is: {}", bug.rule()));
        assert_eq!(failure(&correct, seed), None, "seed {seed} fails without {bug} too");
    }
}
