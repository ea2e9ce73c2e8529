//! Simulated clusters. `consensus sim --protocol eventual` runs many more seeds.

use std::time::Duration;

use consensus_core::{
    mutants::Bug,
    sim::{Builder, Failure, Plan, eventual, eventual_faults},
};

fn run(builder: &Builder, seed: u64) -> Option<Failure> {
    let builder = builder.clone().nodes(3 + seed % 2 * 2).operations(400).faults(eventual_faults());
    let plan = builder.duration(Duration::from_secs(20)).build().unwrap();
    eventual(&plan.with_seed(seed), None).unwrap().failure
}

// Goal: replicas converge, and keep their promises, under all faults.
#[test]
fn seeds_pass() {
    for seed in 0..20 {
        assert_eq!(run(&Plan::builder(), seed), None, "seed {seed}");
    }
}

// Goal: the checks see each known bug. Method: seeds until the first failure.
#[test]
fn soak_finds_bugs() {
    for bug in Bug::of_eventual().filter(|bug| !bug.is_seldom()) {
        let builder = Plan::builder().bug(bug);
        let seed = (0..2_000).find(|seed| run(&builder, *seed).is_some());
        let seed = seed.unwrap_or_else(|| panic!("{bug} is not found"));
        assert_eq!(run(&Plan::builder(), seed), None, "seed {seed} fails without {bug} too");
    }
}
