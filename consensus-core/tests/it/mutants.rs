//! Known bugs, put back one at a time. The tests find each bug at the rule that it breaks.
//!
//! `cargo test -p consensus-core --test it mutants`

use std::collections::BTreeSet;

use consensus_core::{
    fast_paxos,
    multi_paxos::MultiPaxos,
    mutants::{Bug, UnknownBug},
    paxos, raft,
};

use crate::{
    active_bug,
    kv_host::KvHost,
    paxos::host::DecisionHost,
    runner::{self, Ending, Host},
};

// Goal: each bug has its own name, is found by that name, and breaks its own rule.
#[test]
fn names_and_rules_of_bugs_are_unique() {
    let names: BTreeSet<_> = Bug::all().map(Bug::name).collect();
    assert_eq!(names.len(), Bug::all().count());
    let rules: BTreeSet<_> = Bug::all().map(Bug::rule).collect();
    assert_eq!(rules.len(), Bug::all().count(), "each breaks a rule of its own");
    for bug in Bug::all() {
        assert_eq!(bug.name().parse(), Ok(bug));
        assert_eq!(bug.to_string(), bug.name());
    }
    assert_eq!("x".parse::<Bug>(), Err(UnknownBug { name: "x".into() }));
}

// Goal: each bug of Raft makes the golden script that it names fail.
// Method: with the bug put back, the script leaves another trace, or an invariant fails.
#[test]
fn scripts_find_raft_bugs() {
    find_all::<KvHost<raft::Raft>>("raft", raft::Mutant::ALL.iter().copied().map(Bug::Raft));
}

// Goal: so does each bug of Paxos.
#[test]
fn scripts_find_paxos_bugs() {
    find_all::<DecisionHost<paxos::Role>>("paxos", Bug::of_paxos());
}

// Goal: so does each bug of Fast Paxos.
#[test]
fn scripts_find_fast_paxos_bugs() {
    find_all::<DecisionHost<fast_paxos::Role>>("fast_paxos", Bug::of_fast_paxos());
}

// Goal: so does each bug of Multi-Paxos.
#[test]
fn scripts_find_multi_paxos_bugs() {
    find_all::<KvHost<MultiPaxos>>("multi_paxos", Bug::of_multi_paxos());
}

/// Checks that the script of each bug fails with it.
fn find_all<H: Host>(folder: &str, bugs: impl Iterator<Item = Bug>) {
    for bug in bugs {
        let script = bug.pinned_by();
        let ending = runner::run_with_bug::<H>(folder, script, bug);
        assert_ne!(ending, Ending::SameTrace, "{script} does not find {bug}");
    }
}

// Goal: each bug of replicas makes the test that it names fail.
#[test]
fn tests_find_bugs() {
    macro_rules! named {
        ($($part:ident::$test:ident),+) => { [$((stringify!($test), crate::$part::$test as fn())),+] };
    }
    let tests = named!(
        clocks::time_never_passes_a_majority_of_clocks,
        effects::message_is_applied_once_although_answers_are_lost,
        effects::stalled_leader_cannot_expire_a_renewed_lease,
        releases::unreadable_command_stops_the_replica,
        replica::key_is_valid_for_one_command,
        replica::request_of_a_session_applies_once,
        replica::snapshot_contains_the_sessions
    );
    for known in Bug::of_hosts() {
        let (name, test) = tests.iter().find(|(name, _)| *name == known.pinned_by()).unwrap();
        assert!(active_bug::with(Some(known), test).is_err(), "{name} does not find {known}");
    }
}
