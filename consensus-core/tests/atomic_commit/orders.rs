//! All orders in which messages, restarts and timeouts can happen in small clusters.
//!
//! Each protocol has two kinds of searches. In the first, coordinators get the answers that they
//! need to decide. In the second they get none after they have proposed a decision, and the search
//! counts these answers itself. This leaves time for more coordinators and restarts. With
//! `LONG_SEARCHES=1`, the tests search more, in about a minute of a release build.

use consensus_core::{
    RoleId,
    atomic_commit::{
        paxos_commit::{self, ACCEPTOR, LEADER},
        three_phase::{self, COORDINATOR, Termination},
    },
};

use crate::{
    protocol::Setup,
    search::{Found, Limits, RoleLimits, explore},
};

/// Whether the tests were built with `LONG_SEARCHES=1` in the environment.
const IS_LONG_SEARCH_DONE: bool = option_env!("LONG_SEARCHES").is_some();

fn role(node: u64, seat: RoleId) -> RoleLimits {
    RoleLimits { node, seat, timeouts: 0, restarts: 0 }
}

/// Returns two participants, three acceptors, and the leaders of two nodes. The first leader
/// begins, and the other may take over.
fn paxos_commit() -> (Setup, Limits<paxos_commit::Message>) {
    let participants = vec![1, 2];
    let acceptors = vec![1, 2, 3];
    let setup = Setup::new(1, participants, acceptors);
    let leaders = [1, 2].map(|node| role(node, LEADER));
    let participants = [1, 2].map(|node| role(node, paxos_commit::PARTICIPANT));
    let acceptors = [1, 2, 3].map(|node| role(node, ACCEPTOR));
    let limits = Limits {
        roles: [&leaders[..], &participants, &acceptors].concat(),
        successors: vec![2],
        early: |message| matches!(message, paxos_commit::Message::Prepare { .. }),
        lost: |_| false,
        unable: Vec::new(),
    };
    (setup, limits)
}

/// Returns three participants, and the coordinators of the first nodes. The first coordinator
/// begins, and the others may take over.
fn three_phase(coordinators: u64) -> (Setup, Limits<three_phase::Message>) {
    let participants = vec![1, 2, 3];
    let acceptors = Vec::new();
    let setup = Setup::new(1, participants, acceptors);
    let participants = (1..=3).map(|node| role(node, three_phase::PARTICIPANT));
    let limits = Limits {
        roles: (1..=coordinators).map(|node| role(node, COORDINATOR)).chain(participants).collect(),
        successors: (2..=coordinators).collect(),
        early: |_| false,
        lost: |_| false,
        unable: Vec::new(),
    };
    (setup, limits)
}

/// Checks that both decisions are possible, or only `Abort` if a participant cannot commit.
fn check(name: &str, found: &Found, commits: bool) {
    eprintln!("{name}: {} states", found.states);
    assert!(!found.is_broken, "{name}: some commit and others abort");
    assert_eq!((found.commits, found.aborts), (commits, true), "{name}");
}

// Goal: in whatever order messages arrive and timers fire, Paxos Commit has only one decision.
#[test]
fn no_order_splits_a_transaction_of_paxos_commit() {
    use paxos_commit::{Message, Role};

    let (setup, limits) = paxos_commit();
    let lost = |message: &Message| matches!(message, Message::Nack { .. } | Message::Ack);
    let two_ballots = Limits { lost, ..limits.clone() };
    check("two ballots", &explore::<Role>(&setup, &two_ballots), true);

    let mut restarts = Limits { lost: is_answer_to_leader, ..limits.clone() };
    restarts.roles.iter_mut().skip(2).for_each(|role| role.restarts = 1);
    check("restarts", &explore::<Role>(&setup, &restarts), true);

    let lost =
        |message: &Message| matches!(message, Message::Nack { .. } | Message::Decided { .. });
    let unable = Limits { lost, unable: vec![2], ..limits.clone() };
    check("one cannot commit", &explore::<Role>(&setup, &unable), false);

    if IS_LONG_SEARCH_DONE {
        check("two ballots, all messages", &explore::<Role>(&setup, &limits), true);
        let mut three_ballots = Limits { lost: is_answer_to_leader, ..limits };
        three_ballots.roles[0].timeouts = 1;
        check("three ballots", &explore::<Role>(&setup, &three_ballots), true);
    }
}

/// Selects the answers to a leader that has proposed votes, and the decisions that follow.
fn is_answer_to_leader(message: &paxos_commit::Message) -> bool {
    use paxos_commit::Message;
    matches!(message, Message::Phase2b { .. } | Message::Nack { .. } | Message::Decided { .. })
}

// Goal: in whatever order messages arrive and timers fire, three-phase commit has only one
// decision. This shows that the rule of Keidar and Dolev is right, with up to two elections.
#[test]
fn no_order_splits_a_transaction_of_three_phase_commit() {
    use three_phase::{Message, Role};

    let (setup, mut limits) = three_phase(1);
    limits.roles[0].timeouts = 1;
    limits.lost = is_decision;
    check("late votes", &explore::<Role>(&setup, &limits), true);

    let (setup, limits) = three_phase(2);
    let one_election = Limits { lost: is_decision, ..limits.clone() };
    check("one election", &explore::<Role>(&setup, &one_election), true);
    let mut restarts = Limits { lost: is_answer_to_coordinator, ..limits.clone() };
    restarts.roles.iter_mut().skip(2).for_each(|role| role.restarts = 1);
    check("restarts", &explore::<Role>(&setup, &restarts), true);
    let unable = Limits { lost: is_decision, unable: vec![2], ..limits.clone() };
    check("one cannot commit", &explore::<Role>(&setup, &unable), false);

    if IS_LONG_SEARCH_DONE {
        check("one election, all messages", &explore::<Role>(&setup, &limits), true);
        let (setup, limits) = three_phase(3);
        let early =
            |message: &Message| matches!(message, Message::CanCommit { .. } | Message::Vote { .. });
        let two_elections = Limits { early, lost: is_answer_to_coordinator, ..limits };
        check("two elections", &explore::<Role>(&setup, &two_elections), true);
    }
}

/// Selects the refusals, and the reports of decisions.
fn is_decision(message: &three_phase::Message) -> bool {
    use three_phase::Message;
    matches!(message, Message::Nack { .. } | Message::DoCommit | Message::Abort)
}

/// Selects the answers to a coordinator that tries a decision, and the reports that follow.
fn is_answer_to_coordinator(message: &three_phase::Message) -> bool {
    is_decision(message) || matches!(message, three_phase::Message::AckPre { .. })
}

// Goal: with the timeouts of the textbook, some order splits the transaction, although no node
// fails and no message is lost.
#[test]
fn some_order_splits_a_transaction_of_the_textbook() {
    let (mut setup, mut limits) = three_phase(1);
    setup.termination = Termination::TextbookUnsafe;
    limits.roles.iter_mut().skip(1).for_each(|role| role.timeouts = 1);
    assert!(explore::<three_phase::Role>(&setup, &limits).is_broken);
}

// Goal: the searches are strong enough to find bugs that need a certain order of messages.
#[test]
fn orders_find_bugs() {
    use consensus_core::mutants::Bug;
    use paxos_commit::Mutant;

    let (setup, limits) = paxos_commit();
    let limits = Limits { lost: is_answer_to_leader, ..limits };
    for mutant in [Mutant::PromiseIgnored, Mutant::AcceptedIgnored] {
        let search = || explore::<paxos_commit::Role>(&setup, &limits).is_broken;
        let found = crate::active_bug::with(Some(Bug::PaxosCommit(mutant)), search);
        assert!(found.unwrap_or(true), "{} is not found", mutant.name());
    }

    use three_phase::Mutant as ThreePhaseMutant;
    let (setup, limits) = three_phase(2);
    let limits = Limits { lost: is_decision, ..limits };
    for mutant in [ThreePhaseMutant::EarlierEpochFollowed, ThreePhaseMutant::AttemptsIgnored] {
        let search = || explore::<three_phase::Role>(&setup, &limits).is_broken;
        let found = crate::active_bug::with(Some(Bug::ThreePhaseCommit(mutant)), search);
        assert!(found.unwrap_or(true), "{} is not found", mutant.name());
    }
}
