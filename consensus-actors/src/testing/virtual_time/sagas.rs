//! Tests of sagas on clusters under a paused clock, with faults from seeds. The nodes that run the
//! sagas crash, are separated from the others, are paused, and hand over. Each effect must happen
//! once.

use std::{rc::Rc, time::Duration};

use tokio::{
    task::spawn_local,
    time::{Instant, sleep},
};

use super::{
    RECOVERY, SEED,
    booking_sagas::{EmptySaga, STEPS, UNDONE},
    disk::PlannedFailure,
    faults,
    network::PartitionMode,
    paused, print_failed_seed,
    random::{Random, Trace},
    saga_cluster::SagaCluster,
    tally::Tally,
};
use crate::{
    config::protocols::Protocol,
    saga::{Saga, StepId},
};

/// How many clusters run sagas under each protocol. `PAUSED_SAGA_SEEDS` sets another number.
const SEEDS: u64 = 2;

/// Runs trips on the cluster of `seed` with random faults.
fn run(seed: u64, protocol: Protocol) -> (Trace, Tally) {
    print_failed_seed();
    SEED.set(Some(seed));
    let seen = paused(async {
        let mut random = Random::new(seed);
        let cluster = SagaCluster::open(random.pick(&[3, 3, 5]), protocol, random.fork()).await;
        let callers = (0..4).map(|caller| spawn_local(Rc::clone(&cluster).call(caller)));
        let mut tasks: Vec<_> = callers.collect();
        tasks.push(spawn_local(Rc::clone(&cluster).transfer(60_000)));
        faults::inject_faults(&cluster.world, random.fork()).await;
        cluster.over.set(true);
        for task in tasks {
            task.await.expect("it comes to an end");
        }
        cluster.check_end().await;
        cluster.stop()
    });
    SEED.set(None);
    seen
}

/// Runs the clusters of some seeds with random faults, or only that of `PAUSED_SEED`.
fn run_seeds(protocol: Protocol) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("it is a number"));
    let mut tally = Tally::default();
    match number("PAUSED_SEED") {
        Some(seed) => tally.merge(&run(seed, protocol).1),
        None => {
            let seeds = 0..number("PAUSED_SAGA_SEEDS").unwrap_or(SEEDS);
            for seed in seeds {
                tally.merge(&run(seed, protocol).1);
            }
            for (what, least) in ENOUGH {
                assert!(tally.of(what) >= least, "{what}: not {least} times; all: {tally:#?}");
            }
        }
    }
}

/// How often each event must have happened in all runs together, at least.
const ENOUGH: [(&str, u64); 9] = [
    ("caller gone", 100),
    ("caller told", 200),
    ("request doubled", 200),
    ("request lost", 100),
    ("reply lost", 100),
    ("request too late", 10),
    ("trip completed", 200),
    ("trip refused", 100),
    ("transfer", 10),
];

// Goal: whatever happens to the nodes that run sagas (crashes, partitions, pauses, bad disks, wrong
// clocks, transfers), each saga ends completely, each effect happens once, no deadline is early,
// and all replicas have the same state. A saga is not affected if its caller stops waiting.
// Method: clusters of three or five nodes for ten virtual minutes each, from seeds.
#[test]
fn sagas_end_whole_under_faults() {
    run_seeds(Protocol::Raft);
}

// Goal: the same holds under Multi-Paxos.
#[test]
fn sagas_end_whole_under_faults_of_multi_paxos() {
    run_seeds(Protocol::MultiPaxos);
}

// Goal: the seed also determines a run with sagas.
#[test]
fn same_seed_same_sagas() {
    assert_eq!(run(7, Protocol::Raft), run(7, Protocol::Raft));
}

// Goal: if the leader changes during every step and every compensation, each effect happens once.
// Method: transfer the lead all the time, until two nodes have requested every step and every
// compensation.
#[test]
fn leader_changes_in_every_step() {
    for protocol in Protocol::ALL {
        paused(async {
            let cluster = SagaCluster::open(3, protocol, Random::new(35)).await;
            let callers = (0..4).map(|caller| spawn_local(Rc::clone(&cluster).call(caller)));
            let mut tasks: Vec<_> = callers.collect();
            tasks.push(spawn_local(Rc::clone(&cluster).transfer(1_500)));
            let actions = (0..STEPS).map(|step| (StepId(step), false));
            let all = actions.chain((0..UNDONE).map(|step| (StepId(step), true))).collect();
            let due = Instant::now() + Duration::from_secs(3_600);
            while cluster.services.handed_over() != all {
                assert!(Instant::now() < due, "only {:?}", cluster.services.handed_over());
                sleep(Duration::from_secs(1)).await;
            }
            cluster.over.set(true);
            for task in tasks {
                task.await.expect("it comes to an end");
            }
            cluster.check_end().await;
            cluster.stop();
        });
    }
}

// Goal: if wall clocks jump by an hour in either direction, no deadline comes earlier and no leader
// loses its lead. All trips end as without the jumps.
// Method: the clocks of all nodes jump every second. This lasts so long that a deadline by these
// clocks would have passed.
#[test]
fn clock_jumps_change_nothing() {
    for protocol in Protocol::ALL {
        paused(async {
            let cluster = SagaCluster::open(3, protocol, Random::new(37)).await;
            let leader = cluster.leader().await;
            cluster.order_many(0..40).await;
            for second in 0..60 {
                for node in cluster.world.ids() {
                    let hour = [0, 3_600_000, -3_600_000][((second + node) % 3) as usize];
                    cluster.world.set_wall(node, hour);
                }
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(cluster.leader().await, leader);
            cluster.check_end().await;
            let tally = cluster.stop().1;
            assert_eq!(tally.of("trip completed") + tally.of("trip refused"), 40);
            assert_eq!(tally.of("trip too late"), 0);
        });
    }
}

// Goal: sagas whose types the leader has not registered are reported as stuck. They continue by
// themselves as soon as a node leads that has registered all of them, whether it was running before
// or is started later.
// Method: a node with the types hands over to nodes without them. Then it crashes while trips are
// running, and another node is restarted with the types.
#[test]
fn node_with_the_types_takes_over() {
    for protocol in Protocol::ALL {
        paused(async {
            let cluster = SagaCluster::open_but(3, &[2, 3], protocol, Random::new(14)).await;
            let knows = cluster.sagas_of(1).expect("it is running");
            knows.transfer(Some(2)).deadline("60s").await.expect("it is fit to lead");
            let run = knows.start_once("0", cluster.order(0)).await.expect("it serves");
            let told = run.wait().await.expect("it serves");
            let Saga::Stuck { step: None, cause, .. } = told else { panic!("{told:?}") };
            assert!(cause.contains("on the executor; register the type"), "{cause}");
            let stuck = knows.stuck(None).await.expect("it serves");
            assert_eq!(stuck.iter().map(|saga| saga.id).collect::<Vec<_>>(), [run.id()]);
            cluster.await_end(1).await;
            assert_eq!(cluster.leader().await, 1);

            cluster.order_many(1..10).await;
            cluster.world.crash(1, true);
            let without_trips = cluster.sagas_of(cluster.leader().await).expect("it is running");
            while without_trips.stuck(None).await.map_or(0, |stuck| stuck.len()) == 0 {
                sleep(Duration::from_secs(1)).await;
            }
            cluster.without_trips.borrow_mut().clear();
            cluster.world.crash(3, false);
            cluster.world.start(3).await;
            cluster.await_end(3).await;
            cluster.world.start(1).await;
            cluster.world.crash(2, false);
            cluster.world.start(2).await;
            cluster.check_end().await;
            cluster.stop();
        });
    }
}

// Goal: a single saga of three steps on three nodes costs what the documentation says: commands to
// the group of the logs, syncs of each disk, frames between nodes.
// Method: start the saga on the leader. Its steps do nothing.
#[test]
fn saga_costs_what_is_documented() {
    for (protocol, seed) in Protocol::ALL.into_iter().zip([2, 3]) {
        paused(async {
            let cluster = SagaCluster::open(3, protocol, Random::new(seed)).await;
            let leader = cluster.leader().await;
            let sagas = cluster.sagas_of(leader).expect("it is running");
            let run_empty_saga = async || {
                let run = sagas.start(EmptySaga).await.expect("it serves");
                assert_eq!(run.wait().await.expect("it ends"), Saga::Completed(2));
            };
            run_empty_saga().await;
            let seen = || {
                let committed = cluster.world.status(leader).expect("it is running").committed.0;
                let disks = cluster.world.ids().into_iter();
                let disks = disks.map(|node| cluster.world.disk(node).seen().1.of("sync"));
                let frames = cluster.world.seen().1.of("frame");
                [committed, frames].into_iter().chain(disks).collect::<Vec<u64>>()
            };
            let mut costs = Vec::new();
            for _ in 0..99 {
                sleep(Duration::from_secs(5)).await;
                let before = seen();
                run_empty_saga().await;
                // The last write reaches the other nodes after the answer was returned.
                sleep(Duration::from_millis(40)).await;
                let spent = seen().into_iter().zip(before).map(|(after, before)| after - before);
                costs.push(spent.collect::<Vec<_>>());
            }
            costs.sort();
            // There is one write for the start of the saga, one before each step, and one after the
            // last step. The first two are sent together. Two nodes answer each time. Now and then
            // two answers share a frame, or two writes a sync, so this takes the most frequent cost.
            let usual =
                costs.chunk_by(|one, other| one == other).max_by_key(|same| same.len()).unwrap();
            assert_eq!(usual[0], [5, 16, 4, 4, 4], "{protocol:?}: {costs:?}");
            cluster.stop();
        });
    }
}

// Goal: a leader that is separated from the majority makes no progress, and requests nothing that
// it had not requested before. The other nodes end its sagas and the new ones. When the separation
// ends, all replicas reach the same state.
// Method: isolate the leader during forty trips. Compare its requests and the state of its replica
// after one second and after two minutes.
#[test]
fn partitioned_executor_requests_nothing_new() {
    for protocol in Protocol::ALL {
        paused(async {
            let cluster = SagaCluster::open(3, protocol, Random::new(36)).await;
            cluster.order_many(0..40).await;
            let old = cluster.leader().await;
            let others = cluster.world.ids().into_iter().filter(|node| *node != old);
            let pairs = others.flat_map(|node| [(old, node), (node, old)]).collect::<Vec<_>>();
            cluster.world.network.partition(&pairs, PartitionMode::Lose);
            sleep(Duration::from_secs(1)).await;
            let stale = cluster.sagas_of(old).expect("it is running");
            let then = (cluster.services.asked_by(old), stale.replica().await);
            sleep(Duration::from_secs(30)).await;
            let leader = cluster.leader().await;
            assert_ne!(leader, old, "the majority goes on");
            cluster.order_many(40..60).await;
            sleep(Duration::from_secs(90)).await;
            let sagas = cluster.sagas_of(leader).expect("it is running");
            assert_eq!(sagas.list(None).await.expect("it serves"), [], "the majority ended all");
            assert!(then == (cluster.services.asked_by(old), stale.replica().await));
            assert!(!then.0.is_empty(), "it was at work");
            cluster.world.network.heal();
            cluster.check_end().await;
            cluster.stop();
        });
    }
}

// Goal: a failed sync ends the node that runs the sagas. Another node continues, and each effect
// happens once. What the failed node later finds on its disk does not contradict this.
// Method: the leader's disk fails at some sync during forty trips. The node is restarted only when
// all trips have ended.
#[test]
fn failed_sync_ends_the_executor() {
    for (sync, protocol) in
        [1, 3, 7].into_iter().flat_map(|sync| Protocol::ALL.map(|protocol| (sync, protocol)))
    {
        paused(async {
            let cluster = SagaCluster::open(3, protocol, Random::new(12 + sync)).await;
            cluster.order_many(0..40).await;
            let old = cluster.leader().await;
            cluster.world.disk(old).plan_failure(PlannedFailure::FailedSync, sync);
            let due = Instant::now() + RECOVERY;
            while cluster.world.running_node(old).is_some() {
                assert!(Instant::now() < due, "its disk did not fail");
                sleep(Duration::from_millis(100)).await;
            }
            assert!(cluster.world.disk(old).has_failed());
            assert_ne!(cluster.leader().await, old);
            cluster.await_end(cluster.leader().await).await;
            faults::end_all_faults(&cluster.world).await;
            cluster.check_end().await;
            let (_, tally) = cluster.stop();
            assert_eq!(tally.of("sync failed"), 1);
        });
    }
}
