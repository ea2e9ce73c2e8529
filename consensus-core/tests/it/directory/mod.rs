//! Simulated clusters whose members change, around the directory. Its log is ideal here, since Raft
//! has its own simulation. But commands arrive late and twice, and each node's replica lags.
//!
//! `DIRECTORY_SEEDS=0..10000` runs more seeds.

mod acceptors;
mod origins;
mod protocols;

use consensus_core::{
    Change, Members, Membership, NodeId,
    atomic_commit::{Transactions, paxos_commit},
    decisions::Decisions,
    directory::{Command, DecisionVote, Directory, Mutant, Rank, Votes, members_of_groups},
    fast_paxos, paxos,
    sim::Random,
};

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("tests use positive ids")
}

fn voters(numbers: impl IntoIterator<Item = u64>) -> Members {
    numbers.into_iter().map(node).collect()
}

/// Adds the voter `new`, removes a voter, or does both. At most five are left.
fn changed(members: &Membership, new: NodeId, random: &mut Random) -> Membership {
    let mut voters: Vec<NodeId> = members.members().collect();
    let removes = voters.len() == 5 || random.below(3) > 0;
    let removed = removes.then(|| voters.remove(random.place(voters.len())));
    if !removes || voters.is_empty() || random.below(2) > 0 {
        voters.push(new);
    }
    Membership::from(Members::from_iter(voters)).with_retired(members.retired().chain(removed))
}

/// Checks that runs pass.
fn search(seed_count: u64, run: fn(u64, Option<Mutant>)) {
    let mut seeds = crate::seeds::chosen_seeds("DIRECTORY_SEEDS", 0..seed_count);
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(*seed, None)).is_err();
    assert_eq!(seeds.find(fails), None, "this seed fails");
}

/// Checks that each known bug that names `test` makes a run fail that passes without the bug.
fn hunt(test: &str, run: fn(u64, Option<Mutant>)) {
    let fails = |seed, mutant| std::panic::catch_unwind(|| run(seed, mutant)).is_err();
    let mutants = Vec::from_iter(Mutant::ALL.iter().filter(|mutant| mutant.test() == test));
    assert!(!mutants.is_empty(), "no bug names {test}");
    for mutant in mutants {
        let seed = (0..20_000).find(|seed| fails(*seed, Some(*mutant)));
        let seed = seed.unwrap_or_else(|| panic!("{mutant:?} is not found"));
        assert!(!fails(seed, None), "seed {seed} fails without {mutant:?} too");
    }
}

// Goal: all members start the directory, and each group, with the same first members.
#[test]
fn groups_have_one_origin() {
    search(500, origins::run);
}

// Goal: no value that Basic Paxos has chosen changes when acceptors are replaced.
#[test]
fn values_outlive_their_acceptors() {
    search(100, acceptors::run::<Decisions<paxos::Role>>);
}

// Goal: the same under Fast Paxos.
#[test]
fn fast_values_outlive_their_acceptors() {
    let run = acceptors::run::<Decisions<fast_paxos::Role>>;
    search(100, run);
}

// Goal: a transaction that is open when acceptors are replaced ends alike on all nodes.
#[test]
fn commits_outlive_their_acceptors() {
    let run = acceptors::run::<Transactions<paxos_commit::Role>>;
    search(100, run);
}

// Goal: random runs find each known bug in the choice of first members.
#[test]
fn soak_finds_bugs_of_origins() {
    hunt("soak_finds_bugs_of_origins", origins::run);
}

// Goal: random runs find each known bug in the replacement of acceptors under Basic Paxos.
#[test]
fn soak_finds_bugs_of_values() {
    hunt("soak_finds_bugs_of_values", acceptors::run::<Decisions<paxos::Role>>);
}

// Goal: the same under Fast Paxos.
#[test]
fn soak_finds_bugs_of_fast_values() {
    hunt("soak_finds_bugs_of_fast_values", acceptors::run::<Decisions<fast_paxos::Role>>);
}

// Goal: the same under Paxos Commit.
#[test]
fn soak_finds_bugs_of_commits() {
    hunt("soak_finds_bugs_of_commits", acceptors::run::<Transactions<paxos_commit::Role>>);
}

/// Returns a directory in which all `members` have enrolled.
fn enrolled(members: &Members, founders: &Members) -> Directory {
    let mut directory = Directory::default();
    for node in members.voters() {
        let founders = if founders.is_voter(node) { founders.clone() } else { Members::default() };
        let first = members.clone().into();
        directory.execute(Command::Enroll { node, first, founders, groups: Vec::new() });
    }
    directory
}

// Goal: a loss is accepted only after the remaining acceptors have reported, and keeps their votes.
// Method: one of three founders is left. Its report has several parts, and is interrupted once.
#[test]
fn accepted_loss_keeps_the_remaining_votes() {
    let mut directory = enrolled(&voters([1, 4, 5]), &voters(1..=3));
    directory.execute(Command::AcceptLoss(0));
    assert!(!directory.lacks_acceptors() && directory.acceptors().number() == 0);
    let [interrupted, whole] = [1, 2].map(|byte| {
        let value = vec![byte; 1 << 20].into();
        let decisions = vec![DecisionVote { name: "a".into(), rank: Rank::default(), value }];
        directory.acceptors().report(node(1), &Votes { decisions, ..Votes::default() })
    });
    for part in interrupted[..2].iter().chain(&whole[..3]).chain(&whole) {
        directory.execute(part.clone());
    }
    assert!(directory.lacks_acceptors() && directory.acceptors().values().is_empty());
    directory.execute(Command::AcceptLoss(0));
    assert!(directory.acceptors().values()["a"] == vec![2; 1 << 20]);
    assert_eq!(*directory.acceptors().members(), voters([1, 4, 5]));

    assert!(enrolled(&voters(4..=6), &voters(1..=3)).lacks_acceptors());
}

// Goal: the only acceptor stays in the directory's log until it has reported.
#[test]
fn replaced_acceptor_leaves_after_its_report() {
    let mut directory = enrolled(&voters([1]), &voters([1]));
    let mut log = directory.members().clone();
    let mut settle = |directory: &Directory| {
        while let Some(change) = directory.next_change(&log) {
            log = change.apply(&log).unwrap();
        }
        log.describe()
    };
    let change = Change::Replace { old: node(1), new: node(2), contact: "b:1".into() };
    directory.execute(directory.change(&change).unwrap().unwrap());
    assert_eq!(directory.change(&change), Ok(None));
    assert_eq!(settle(&directory), "2 +1");
    directory.execute(directory.acceptors().report(node(1), &Votes::default()).remove(0));
    assert_eq!(settle(&directory), "2");
}

// Goal: a replacement counts once all groups have made it, and an old view does not undo it.
#[test]
fn members_follow_the_slowest_group() {
    let mut directory = enrolled(&voters(1..=3), &voters(1..=3));
    let change = Change::Replace { old: node(3), new: node(4), contact: String::new() };
    let begun = change.apply(directory.members()).unwrap();
    let done = Change::Promote { node: node(4) }.apply(&begun).unwrap();
    for (slowest, expected) in [(&begun, "1 2 3 +4"), (&done, "1 2 4"), (&begun, "1 2 4")] {
        let view = members_of_groups(&[done.clone(), slowest.clone()]).unwrap();
        directory.execute(Command::Follow(view));
        assert_eq!(directory.members().describe(), expected);
    }
}
