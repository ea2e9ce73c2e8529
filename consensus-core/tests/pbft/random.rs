//! Simulated clusters with faults, in which some replicas lie. `consensus sim` runs more seeds.

use std::time::Duration;

use consensus_core::{
    pbft::Pbft,
    sim::{
        Builder, Counts, Fault, Faults, Incident, Plan, Profile, Report, Store, StoreWorkload,
        What, run,
    },
};

fn plan(nodes: u64, faults: Faults) -> Builder {
    Plan::builder().nodes(nodes).faults(faults).operations(100).duration(Duration::from_secs(20))
}

fn report(plan: Builder, seed: u64, recording: bool) -> Report {
    let plan = plan.seed(seed).build().expect("it is valid").recording(recording);
    run::<Pbft, Store>(&plan, &StoreWorkload).expect("the store has operations")
}

// Goal: up to a third of the replicas can tell every kind of lie. The others agree, serve their
// callers, fetch snapshots, change their members, and accuse only liars.
#[test]
fn soak_liars_change_nothing() {
    let mut counts = Counts::default();
    for (seed, nodes) in (0..40).zip([4, 4, 4, 5, 7].into_iter().cycle()) {
        let report = report(plan(nodes, Faults::byzantine()), seed, false);
        assert!(report.failure.is_none(), "seed {seed}, {nodes} nodes: {:?}", report.failure);
        counts.add(&report.counts);
    }
    assert_eq!(counts.missing_incidents(Faults::lies(), 40), []);
    assert!(counts.of(Fault::SnapshotInstalled) > 0);
    assert!(counts.of(Fault::MembershipChange) > 0);
}

// Goal: without liars no replica is accused, whatever the network and the disks do. A seed always
// gives the same run.
#[test]
fn correct_replicas_are_never_accused() {
    for seed in 0..10 {
        let [first, again] = [(); 2].map(|()| report(plan(4, Profile::All.faults()), seed, false));
        assert!(first.failure.is_none(), "seed {seed}: {:?}", first.failure);
        assert_eq!(first.digest, again.digest);
    }
}

// Goal: the checks see what liars can do: two of four break the agreement. The two decisions name
// both liars, and a correct replica has stored evidence.
#[test]
fn too_many_liars_break_the_agreement() {
    let plan = plan(4, Faults::NONE.with_incident(Incident::Equivocation)).faulty(2);
    let is_evidence =
        |what: &What| matches!(what, What::Persist { text, .. } if text.starts_with("evidence"));
    let is_broken = |report: Report| {
        let Some(failure) = report.failure else { return false };
        let accused: Vec<_> =
            failure.evidence.iter().filter(|line| line.contains("signed two commits")).collect();
        let is_correct =
            |node: u64| !accused.iter().any(|line| line.starts_with(&format!("n{node} ")));
        failure.what.contains("another replica has decided")
            && accused.len() == 2
            && report
                .trace
                .iter()
                .any(|line| line.node.is_some_and(is_correct) && is_evidence(&line.what))
    };
    assert!((0..20).any(|seed| is_broken(report(plan.clone(), seed, true))));
}
