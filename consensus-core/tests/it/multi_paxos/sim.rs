//! Simulations of groups under Multi-Paxos with every fault, from seeds.

use std::time::Duration;

use consensus_core::{
    LogProtocol,
    colocated_roles::ColocatedRoles,
    multi_paxos::Role,
    replica::Rejection,
    sim::{Counts, Ended, Fault, Faults, Plan, Profile, Report, Store, StoreWorkload, run},
};

type MultiPaxos = ColocatedRoles<Role>;

fn plan(seed: u64) -> Plan {
    let builder = Plan::builder().seed(seed).nodes(3 + seed % 3);
    builder.operations(300).duration(Duration::from_secs(20)).build().expect("the values fit")
}

fn report(plan: &Plan) -> Report {
    run::<MultiPaxos, Store>(plan, &StoreWorkload).expect("operations can be made up")
}

// Goal: a node of the former release may stop at the entry that raises the group, if it was removed
// before that entry.
// Method: a seed in which this happens.
#[test]
fn removed_node_of_the_former_release_may_stop() {
    let plan = Plan::builder().seed(734).nodes(3).operations(400);
    let plan = plan.faults(Profile::All.faults().within(MultiPaxos::faults()));
    let plan = plan.duration(Duration::from_secs(20)).build().expect("the values fit");
    assert_eq!(report(&plan).failure.map(|failure| failure.to_string()), None);
}

// Goal: a leader that has made itself a learner follows the next leader, even if that one was
// elected before the learner's own last ballot was durable.
// Method: a seed in which this happens. If the rule is broken, the node stays a candidate for ever.
#[test]
fn former_acceptor_gives_up_its_last_ballot() {
    let plan = Plan::builder().seed(7_492).nodes(5).operations(400);
    let plan = plan.faults(Profile::All.faults().within(MultiPaxos::faults()));
    let plan = plan.duration(Duration::from_secs(20)).build().expect("the values fit");
    assert_eq!(report(&plan).failure.map(|failure| failure.to_string()), None);
}

// Goal: no fault breaks an invariant, every fault that the protocol supports happens, and most
// operations are answered.
// Method: seeded runs. The command `consensus sim` runs many more.
#[test]
fn faults_break_nothing() {
    let runs = 60;
    let mut counts = Counts::default();
    let mut asked = 0;
    let mut answered = 0;
    for seed in 0..runs {
        let report = report(&plan(seed));
        let failure = report.failure.map(|failure| (failure.to_string(), failure.evidence));
        assert_eq!(failure, None, "seed {seed}");
        counts.add(&report.counts);
        asked += report.operations;
        answered += report.answered;
    }
    let promised = Profile::All.faults().within(MultiPaxos::faults());
    assert_eq!(counts.missing(promised, runs), []);
    assert_eq!(counts.missing_incidents(promised, runs), []);
    assert!(answered * 10 > asked * 7, "{answered} of {asked} were answered");
}

// Goal: a group continues if its acceptors still have the chosen values, although the only node
// that knew that they were chosen has discarded them, and its disk has lost the snapshot.
// Method: two seeds in which this happens. If the rule is broken, no node becomes the leader.
#[test]
fn values_lost_by_one_node_are_recovered_from_others() {
    for seed in [6_548, 9_730] {
        let plan = Plan::builder().seed(seed).nodes(3).operations(400);
        // The seeds lead to this case only without membership changes.
        let plan = plan.faults(Profile::All.faults().without(Fault::MembershipChange));
        let plan = plan.duration(Duration::from_secs(20)).build().expect("the values fit");
        let failure = report(&plan).failure.map(|failure| failure.to_string());
        assert_eq!(failure, None, "seed {seed}");
    }
}

// Goal: a node that has become the only voter, and has not received that change, asks the other
// nodes and then leads.
// Method: a seed in which this happens. The other nodes know of the change, and cannot campaign.
#[test]
fn only_voter_learns_of_its_role_and_leads() {
    let plan = Plan::builder().seed(4_664).nodes(3).operations(400).faults(Profile::All.faults());
    let plan = plan.duration(Duration::from_secs(20)).build().expect("the values fit");
    let failure = report(&plan).failure.map(|failure| failure.to_string());
    assert_eq!(failure, None);
}

// Goal: a seed determines a run, so that a failure can be reproduced, with or without a recorded
// trace.
#[test]
fn same_seed_gives_same_trace() {
    for seed in 0..4 {
        let recorded = report(&plan(seed).recording(true));
        let again = report(&plan(seed).recording(true));
        assert!(!recorded.trace.is_empty());
        assert_eq!(recorded.trace, again.trace, "seed {seed}");
        assert_eq!(recorded.digest, report(&plan(seed)).digest, "seed {seed}");
    }
    assert_ne!(report(&plan(1)).digest, report(&plan(4)).digest);
}

// Goal: without faults every operation is answered, and nothing is counted except the snapshots
// that replicas take.
#[test]
fn run_without_faults_answers_every_operation() {
    for seed in 0..5 {
        let plan = Plan::builder().seed(seed).operations(100).duration(Duration::from_secs(5));
        let report = report(&plan.faults(Faults::NONE).build().expect("the values fit"));
        assert_eq!(report.failure, None);
        let is_fine = |ended: Option<&Ended>| match ended {
            Some(Ended::Ok(_) | Ended::Undone) => true,
            // Under an earlier framework, a command that panics is applied without a reply.
            Some(Ended::Applied(why)) => *why == Rejection::Panicked,
            Some(Ended::Unanswered(_) | Ended::NotApplied(_) | Ended::Unknown(_)) | None => false,
        };
        assert!(report.history.iter().all(|asked| is_fine(asked.ended())), "seed {seed}");
        let there_were = |fault: &Fault| report.counts.of(*fault) > 0;
        let mut counted = Fault::ALL.into_iter().filter(there_were);
        assert!(counted.all(|fault| fault == Fault::SnapshotTaken), "seed {seed}");
    }
}
