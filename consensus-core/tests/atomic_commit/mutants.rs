//! Known bugs, put back one at a time. Each is found by the test of the rule that it breaks, and
//! by random runs.
//!
//! `cargo test -p consensus-core --test atomic_commit mutants`

use consensus_core::{
    atomic_commit::{paxos_commit, three_phase},
    mutants::Bug,
};

use crate::{active_bug, random};

/// The maximum number of seeds until random runs find a bug.
const SEEDS_MAX: u64 = 10_000;

/// Returns all bugs of atomic commit, each with the random runs of its protocol.
fn bugs() -> impl Iterator<Item = (Bug, fn(u64))> {
    let paxos_commit = paxos_commit::Mutant::ALL
        .iter()
        .map(|mutant| (Bug::PaxosCommit(*mutant), random::run::<paxos_commit::Role> as fn(u64)));
    let three_phase = three_phase::Mutant::ALL.iter().map(|mutant| {
        (Bug::ThreePhaseCommit(*mutant), random::run::<three_phase::Role> as fn(u64))
    });
    paxos_commit.chain(three_phase)
}

// Goal: each rule is tested by the test that its bug names, which fails if the rule is broken.
#[test]
fn tests_find_bugs() {
    for (bug, _) in bugs() {
        let name = bug.pinned_by();
        let test = test(bug);
        assert!(active_bug::with(None, test).is_ok(), "{name} passes");
        assert!(active_bug::with(Some(bug), test).is_err(), "{name} does not find {bug}");
    }
}

// Goal: random runs are strong enough to find the bugs.
#[test]
fn soak_finds_bugs() {
    for (bug, run) in bugs() {
        let seed = (0..SEEDS_MAX).find(|seed| active_bug::with(Some(bug), || run(*seed)).is_err());
        let seed = seed.unwrap_or_else(|| panic!("{bug} is not found"));
        assert!(
            active_bug::with(None, || run(seed)).is_ok(),
            "seed {seed} fails without {bug} too"
        );
    }
}

/// Returns the test of the rule that a bug breaks.
fn test(bug: Bug) -> fn() {
    use crate::{paxos_commit, three_phase};

    match bug.pinned_by() {
        "vote_survives_a_crash" => paxos_commit::vote_survives_a_crash,
        "late_vote_does_not_count" => paxos_commit::late_vote_does_not_count,
        "next_leader_finds_the_votes" => paxos_commit::next_leader_finds_the_votes,
        "answered_state_survives_a_crash" => three_phase::answered_state_survives_a_crash,
        "resumed_coordinator_is_ignored" => three_phase::resumed_coordinator_is_ignored,
        "next_coordinator_finds_the_attempt" => three_phase::next_coordinator_finds_the_attempt,
        other => panic!("{other} is no test"),
    }
}
