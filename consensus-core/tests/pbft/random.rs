//! Random runs: lost, repeated and late messages, crashes, and replicas that lie.

use std::{env, time::Duration};

use crate::{
    bug,
    cluster::{Cluster, Plan},
};

/// The number of commands of a run.
const COMMANDS: u64 = 30;

/// The longest time that the replicas need once there are no more faults but the liars.
const PATIENCE: Duration = Duration::from_secs(120);

/// Returns the number of runs of a test.
#[expect(clippy::disallowed_methods, reason = "it is a setting of the tests")]
fn seeds() -> u64 {
    let seeds = env::var("PBFT_SEEDS").ok();
    seeds.map_or(20, |text| text.parse().expect("PBFT_SEEDS is a number"))
}

/// Runs a cluster. Its replicas must execute the same commands, and all of them in the end.
pub(crate) fn run(plan: Plan) -> Cluster {
    run_cluster(Cluster::new(plan), plan)
}

fn run_cluster(mut cluster: Cluster, plan: Plan) -> Cluster {
    for number in 0..COMMANDS {
        cluster.submit(number.wrapping_mul(plan.seed | 1));
        cluster.run(Duration::from_millis(100));
    }
    cluster.stop_faults();
    let mut waited = Duration::ZERO;
    // What a restarted replica has lost, its callers send again. Here a new command shows that the
    // group still works.
    cluster.run(Duration::from_secs(3));
    let executed = cluster.executed();
    cluster.submit(0);
    while !cluster.has_executed(executed + 1) {
        cluster.run(Duration::from_secs(1));
        waited += Duration::from_secs(1);
        assert!(waited < PATIENCE, "nothing is executed any more: {}", cluster.describe());
    }
    cluster
}

// Goal: up to a third of the replicas can do what they like. The others execute the same commands,
// go on, and accuse only liars.
#[test]
fn liars_change_nothing() {
    let mut accused = 0;
    for seed in 0..seeds() {
        let replicas = if seed.is_multiple_of(5) { 7 } else { 4 };
        let liars = (replicas - 1) / 3;
        let plan = Plan { seed, replicas, liars, has_faults: !seed.is_multiple_of(3) };
        let cluster = bug::with(None, || run(plan));
        let Ok(cluster) = cluster else { panic!("seed {seed} fails: {plan:?}") };
        let proven = cluster.accused();
        assert!(proven.iter().all(|replica| *replica <= liars), "{seed}: {proven:?}");
        accused += usize::from(!proven.is_empty());
    }
    assert!(accused > 0, "liars leave evidence");
}

// Goal: without liars nobody is accused, whatever the network and the disks do.
#[test]
fn honest_replicas_are_never_accused() {
    for seed in 0..seeds() / 3 {
        let plan = Plan { seed, replicas: 4, liars: 0, has_faults: true };
        assert!(run(plan).accused().is_empty(), "{seed}");
    }
}

// Goal: a replica that was away for longer than the others keep decisions gets their state, even if
// some of them send parts of another one.
#[test]
fn absent_replica_gets_the_state() {
    for (seed, replicas, liars) in [(1, 4, 0), (2, 7, 1), (3, 7, 1)] {
        let plan = Plan { seed, replicas, liars, has_faults: false };
        let mut cluster = Cluster::new(plan);
        cluster.stop(replicas, Duration::from_secs(4));
        assert!(run_cluster(cluster, plan).transfers > 0, "{plan:?}");
    }
}

// Goal: the checks see what liars can do: one more than a third breaks the agreement.
#[test]
fn too_many_liars_are_noticed() {
    let breaks = |seed| {
        let plan = Plan { seed, replicas: 4, liars: 2, has_faults: false };
        bug::with(None, || run(plan)).is_err()
    };
    assert!((0..20).any(breaks));
}
