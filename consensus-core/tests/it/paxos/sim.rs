//! Simulations of decisions with every fault, from seeds, under both protocols.

use std::time::Duration;

use consensus_core::sim::{
    Asked, Counts, DECISION_FAULTS, Deciding, Ended, Fault, Faults, Plan, decide, shrink_decisions,
};

under_both! {
    no_fault_chooses_a_second_value,
    same_seed_gives_same_decisions,
    decisions_without_faults_answer_every_caller,
    run_without_failure_is_not_shrunk,
}

fn plan(seed: u64) -> Plan {
    let builder = Plan::builder().seed(seed).nodes(3 + seed % 2 * 2);
    builder.operations(160).duration(Duration::from_secs(8)).build().expect("the values fit")
}

// Goal: with every fault each decision has one value, every fault happens, and most callers get a
// result.
// Method: seeded runs of twenty decisions each. The command `consensus sim` runs many more.
fn no_fault_chooses_a_second_value<P: Deciding>() {
    let runs = 40;
    let mut counts = Counts::default();
    let mut asked = 0;
    let mut told = 0;
    for seed in 0..runs {
        let report = decide::<P>(&plan(seed));
        let failure = report.failure.map(|failure| (failure.to_string(), failure.evidence));
        assert_eq!(failure, None, "seed {seed}");
        counts.add(&report.counts);
        asked += report.operations;
        told += report.answered;
    }
    let promised: Faults = DECISION_FAULTS.into_iter().collect();
    assert_eq!(counts.missing(promised, runs), []);
    assert!(told * 10 > asked * 6, "{told} of {asked} were told");
}

// Goal: a seed determines a run, so that a failure can be reproduced, with or without a recorded
// trace.
fn same_seed_gives_same_decisions<P: Deciding>() {
    for seed in 0..4 {
        let recorded = decide::<P>(&plan(seed).recording(true));
        let again = decide::<P>(&plan(seed).recording(true));
        assert!(!recorded.trace.is_empty());
        assert_eq!(recorded.trace, again.trace, "seed {seed}");
        assert_eq!(recorded.digest, decide::<P>(&plan(seed)).digest, "seed {seed}");
    }
    assert_ne!(decide::<P>(&plan(1)).digest, decide::<P>(&plan(3)).digest);
}

// Goal: without faults all callers get a result, and no fault is counted.
fn decisions_without_faults_answer_every_caller<P: Deciding>() {
    for seed in 0..5 {
        let plan = Plan::builder().seed(seed).operations(80).faults(Faults::NONE);
        let plan = plan.duration(Duration::from_secs(8)).build().expect("the values fit");
        let report = decide::<P>(&plan);
        assert_eq!(report.failure, None);
        let is_told = |asked: &Asked| matches!(asked.ended(), Some(Ended::Ok(_)));
        assert!(report.history.iter().all(is_told), "seed {seed}");
        assert!(Fault::ALL.into_iter().all(|fault| report.counts.of(fault) == 0), "seed {seed}");
    }
}

// Goal: a run without a failure is not shrunk.
fn run_without_failure_is_not_shrunk<P: Deciding>() {
    assert!(shrink_decisions::<P>(&plan(0)).is_none());
}

mod mutants {
    use consensus_core::{fast_paxos, mutants::Bug, paxos, sim::Flaw};

    use super::*;

    under_both! {
        soak_finds_bugs,
        soak_shrinks_failing_decisions,
    }

    /// A protocol with known bugs.
    trait Known: Deciding {
        /// A bug that a few seeds are enough to find.
        const OWN_VALUE_FIRST: Bug;

        fn bugs() -> Vec<Bug>;
    }

    impl Known for paxos::Role {
        const OWN_VALUE_FIRST: Bug = Bug::Paxos(paxos::Mutant::OwnValueFirst);

        fn bugs() -> Vec<Bug> {
            Bug::of_paxos().collect()
        }
    }

    impl Known for fast_paxos::Role {
        const OWN_VALUE_FIRST: Bug = Bug::FastPaxos(fast_paxos::Mutant::OwnValueFirst);

        fn bugs() -> Vec<Bug> {
            Bug::of_fast_paxos().collect()
        }
    }

    fn plan_with(bug: Bug, seed: u64) -> Plan {
        let builder = Plan::builder().seed(seed).nodes(3 + seed % 2 * 2).bug(bug);
        let builder = builder.operations(160).duration(Duration::from_secs(8));
        builder.build().expect("the values fit")
    }

    /// Returns the first plan that fails with a bug. Its seed must pass without the bug.
    fn catching_plan<P: Known>(bug: Bug) -> Plan {
        let seed = (0..300).find(|seed| decide::<P>(&plan_with(bug, *seed)).failure.is_some());
        let seed = seed.unwrap_or_else(|| panic!("{bug} is not found"));
        assert_eq!(decide::<P>(&plan(seed)).failure, None, "seed {seed} fails without {bug} too");
        plan_with(bug, seed)
    }

    // Goal: random runs find each bug that is put back.
    fn soak_finds_bugs<P: Known>() {
        for bug in P::bugs() {
            catching_plan::<P>(bug);
        }
    }

    // Goal: a failing run is shrunk to one decision with few faults and callers.
    fn soak_shrinks_failing_decisions<P: Known>() {
        let failing = catching_plan::<P>(P::OWN_VALUE_FIRST);
        let shrunk = shrink_decisions::<P>(&failing).expect("it fails again");
        let failure = shrunk.report.failure.expect("it fails still");
        assert_eq!(failure.flaw, Flaw::Invariant, "{failure}");
        assert!(!failure.evidence.is_empty() && !shrunk.report.trace.is_empty());
        assert_eq!(shrunk.operations.0, 160);
        assert!(shrunk.operations.1 <= 4, "a few callers are enough: {:?}", shrunk.operations);
        assert!(shrunk.faults.1 <= 3, "a few faults are enough: {:?}", shrunk.faults);
    }
}
