//! Random runs of sagas with faults.

use std::time::Duration;

use consensus_core::sim::{Fault, Faults, Plan, SAGA_FAULTS, SagaTally, sagas, sagas_with_tally};

fn plan(faults: Faults) -> Plan {
    let plan = Plan::builder().operations(40).duration(Duration::from_secs(4)).faults(faults);
    plan.build().expect("the values fit")
}

// Goal: each saga is completed or undone and each effect happens once, even if messages are lost or
// duplicated and executors are killed or replaced. All kinds of faults and results occur.
// Method: 400 random runs of forty sagas each. In half of the runs, sagas hold keys and have nested
// sagas.
#[test]
fn sagas_end_completed_or_undone_under_faults() {
    let plan = plan(SAGA_FAULTS.into_iter().collect());
    let mut all = [0; 7];
    let mut counts = consensus_core::sim::Counts::default();
    for seed in 0..400 {
        let (report, tally) = sagas_with_tally(&plan.with_seed(seed));
        assert_eq!(report.failure, None, "seed {seed}");
        counts.add(&report.counts);
        let SagaTally { completed, compensated, helped, refused, nested, waited, denied } = tally;
        let tallies = [completed, compensated, helped, refused, nested, waited, denied];
        all.iter_mut().zip(tallies).for_each(|(sum, count)| *sum += count);
    }
    assert!(all.iter().all(|count| *count > 100), "{all:?}");
    assert_eq!(counts.missing(plan.faults(), 400), [] as [Fault; 0]);
}

// Goal: without faults every saga completes, including nested ones.
#[test]
fn sagas_complete_without_faults() {
    for seed in 0..20 {
        let (report, tally) = sagas_with_tally(&plan(Faults::NONE).with_seed(seed));
        assert_eq!((report.failure, tally.completed), (None, 40 + tally.nested), "seed {seed}");
    }
}

// Goal: the same seed gives the same run.
#[test]
fn saga_runs_repeat() {
    let plan = plan(SAGA_FAULTS.into_iter().collect());
    let digest = |seed| sagas(&plan.with_seed(seed)).digest;
    (0..20).for_each(|seed| assert_eq!(digest(seed), digest(seed)));
    assert_ne!(digest(1), digest(2));
}

// Goal: each known bug of sagas is found within a limited number of random runs.
#[cfg(feature = "mutants")]
#[test]
fn soak_finds_bugs_of_sagas() {
    use consensus_core::mutants::Bug;

    let builder = Plan::builder().operations(40).duration(Duration::from_secs(4));
    let builder = builder.faults(SAGA_FAULTS.into_iter().collect());
    let correct = builder.clone().build().expect("it fits");
    let failure = |plan: &Plan, seed| sagas(&plan.with_seed(seed)).failure;
    for bug in Bug::of_sagas() {
        let mutated = builder.clone().bug(bug).build().expect("it fits");
        let seed = (0..500).find(|seed| failure(&mutated, *seed).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{bug} is not seen; the rule is: {}", bug.rule()));
        assert_eq!(failure(&correct, seed), None, "seed {seed} fails without {bug} too");
    }
}
