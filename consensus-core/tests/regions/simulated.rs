//! Random runs of the [`World`]. `REGION_SEEDS=0..10000` runs other seeds than those of CI.

use std::panic::catch_unwind;

use consensus_core::{LogProtocol, multi_paxos::MultiPaxos, raft::Raft, regions::Mutant, zab::Zab};

use crate::world::World;

fn run<P: LogProtocol>() {
    #[expect(clippy::disallowed_methods, reason = "it chooses the seeds")]
    let seeds = std::env::var("REGION_SEEDS").unwrap_or_else(|_| "0..60".into());
    let (first, end) = seeds.split_once("..").unwrap();
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    let mut deleted = 0;
    let mut answered = 0;
    let mut released = 0;
    for seed in seeds.clone() {
        let world = catch_unwind(|| World::<P>::run(seed, None, None))
            .unwrap_or_else(|_| panic!("seed {seed} fails"));
        deleted += world.deleted.len();
        answered += world.shared.borrow().history.answered;
        released += world.groups.decided.values().flatten().count();
    }
    assert!(
        released >= 3 * seeds.clone().count()
            && deleted >= 3 * seeds.clone().count()
            && answered >= 50 * seeds.count(),
        "{deleted} moves, {released} hand-overs, {answered} answers"
    );
}

#[test]
fn regions_move_under_raft() {
    // Goal: the invariants hold under all faults, and the cluster then comes to rest.
    run::<Raft>();
}

#[test]
fn regions_move_under_multi_paxos() {
    // Goal: the same for Multi-Paxos.
    run::<MultiPaxos>();
}

#[test]
fn regions_move_under_zab() {
    // Goal: the same for Zab.
    run::<Zab>();
}

#[test]
fn known_bugs_are_found() {
    // Goal: some seed fails with each bug.
    for bug in Mutant::ALL.iter().filter(|bug| bug.test() == "known_bugs_are_found") {
        assert!(
            (0..300)
                .any(|seed| catch_unwind(|| World::<Raft>::run(seed, Some(*bug), None)).is_err()),
            "{bug:?} is not found"
        );
    }
    for bug in consensus_core::ranges::Mutant::ALL
        .iter()
        .filter(|bug| bug.test() == "known_bugs_are_found")
    {
        assert!(
            (0..300)
                .any(|seed| catch_unwind(|| World::<Raft>::run(seed, None, Some(*bug))).is_err()),
            "{bug:?} is not found"
        );
    }
}
