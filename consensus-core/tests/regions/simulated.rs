//! Random runs of the [`World`]. `REGION_SEEDS=0..10000` runs other seeds than those of CI.

use std::panic::catch_unwind;

use consensus_core::{LogProtocol, multi_paxos::MultiPaxos, raft::Raft, regions::Mutant, zab::Zab};

use crate::{seeds::chosen_seeds, world::World};

fn run<P: LogProtocol>() {
    let seeds = chosen_seeds("REGION_SEEDS", 0..20);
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
fn soak_finds_bugs() {
    // Goal: for each bug without a scripted test, some seed fails with it and passes without it.
    let fails =
        |seed, bug, range_bug| catch_unwind(|| World::<Raft>::run(seed, bug, range_bug)).is_err();
    let hunt = |name: &str, bug, range_bug| {
        let seed = (0..300).find(|seed| fails(*seed, bug, range_bug));
        let seed = seed.unwrap_or_else(|| panic!("{name} is not found"));
        assert!(!fails(seed, None, None), "seed {seed} fails without {name} too");
    };
    for bug in Mutant::ALL.iter().filter(|bug| bug.test() == "soak_finds_bugs") {
        hunt(bug.name(), Some(*bug), None);
    }
    let range_bugs = consensus_core::spans::Mutant::ALL;
    for bug in range_bugs.iter().filter(|bug| bug.test() == "soak_finds_bugs") {
        hunt(bug.name(), None, Some(*bug));
    }
}
