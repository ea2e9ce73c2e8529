//! Tests of sagas whose nodes crash, are separated from the others, and hand over. Each effect must
//! happen once.

use std::{rc::Rc, time::Duration};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::run;
use crate::{
    config::protocols::Protocol,
    saga::{Saga, StepId},
    testing::virtual_time::{
        disk::PlannedFailure,
        faults::{Cluster, Outage, end_all_faults},
        random::Random,
        search::{
            callers::Callers,
            name_calls::RECOVERY,
            plan::Plan,
            program::SAGAS,
            rest::{await_service, check_names_and_trips, within},
            service::Service,
            trip_orders::{self, Order, TRIP_TIME_MAX},
            trips::{EmptySaga, STEPS, UNDONE},
        },
    },
};

/// Runs a scenario on three nodes that host only sagas.
fn with_trips(protocol: Protocol, scenario: impl AsyncFnOnce(Rc<Service>, Random) + 'static) {
    run(Plan { protocol, has_trips: true, has_name_list: false, ..Plan::lean(3) }, scenario);
}

/// Orders trips from the leader, without waiting for any of them.
async fn order_many(service: &Service, count: usize, random: &mut Random) {
    for _ in 0..count {
        let Order { key, trip, .. } = Order::place(service, random);
        let sagas = service.running(service.await_leader(SAGAS).await).sagas();
        drop(sagas.start_once(&key, trip).await.expect("the cluster serves"));
    }
}

/// Waits until a node lists no more sagas.
async fn await_end(service: &Service, node: u64) {
    let sagas = service.running(node).sagas();
    within(TRIP_TIME_MAX, "the end of all sagas", async || {
        let left = sagas.list(None).await.map_err(|error| error.to_string())?;
        if left.is_empty() { Ok(()) } else { Err(format!("{} are left", left.len())) }
    })
    .await;
}

// Goal: if the leader changes during every step and every compensation, each effect happens once.
// Method: transfer the lead all the time, until two nodes have requested every step and every
// compensation.
#[test]
fn leader_changes_in_every_step() {
    for protocol in Protocol::ALL {
        with_trips(protocol, async move |service, mut random| {
            let tasks = trip_orders::start(&service, 4, Duration::from_millis(1_500), &mut random);
            let actions = (0..STEPS).map(|step| (StepId(step), false));
            let all = actions.chain((0..UNDONE).map(|step| (StepId(step), true))).collect();
            let due = Instant::now() + Duration::from_secs(3_600);
            while service.agency.handed_over() != all {
                assert!(Instant::now() < due, "only {:?}", service.agency.handed_over());
                sleep(Duration::from_secs(1)).await;
            }
            tasks.iter().for_each(JoinHandle::abort);
            trip_orders::check(&service, &mut random).await;
        });
    }
}

// Goal: nested sagas end with their parents, and keys keep sagas apart, while the leader changes.
#[test]
fn tours_take_turns() {
    with_trips(Protocol::Raft, async |service, mut random| {
        let callers = Callers::start(&service, random.fork());
        sleep(Duration::from_secs(120)).await;
        callers.stop().await;
        check_names_and_trips(&service, &mut random).await;
        let (_, tally) = service.machines.seen();
        assert!(tally.of("tour completed") > 0 && tally.of("tour undone") > 0, "{tally:?}");
    });
}

// Goal: if wall clocks jump by an hour in either direction, no deadline comes earlier and no leader
// loses its lead. All trips end as without the jumps.
// Method: the clocks of all nodes jump every second. This lasts so long that a deadline by these
// clocks would have passed.
#[test]
fn clock_jumps_change_nothing() {
    for protocol in Protocol::ALL {
        with_trips(protocol, async move |service, mut random| {
            let leader = service.await_leader(SAGAS).await;
            order_many(&service, 40, &mut random).await;
            for second in 0..60 {
                for node in service.nodes() {
                    let hour = [0, 3_600_000, -3_600_000][((second + node) % 3) as usize];
                    service.machines.set_wall(node, hour);
                }
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(service.await_leader(SAGAS).await, leader);
            trip_orders::check(&service, &mut random).await;
            let tally = service.machines.seen().1;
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
        with_trips(protocol, async move |service, mut random| {
            for node in [2, 3] {
                service.reconfigure(node, |setup| setup.release.lacks_trips = true).await;
                await_service(&service).await;
            }
            let knows = service.running(1).sagas();
            knows.transfer(Some(2)).deadline("60s").await.expect("it is fit to lead");
            let Order { key, trip, .. } = Order::place(&service, &mut random);
            let run = knows.start_once(&key, trip).await.expect("it serves");
            let told = run.wait().await.expect("it serves");
            let Saga::Stuck { step: None, cause, .. } = told else { panic!("{told:?}") };
            assert!(cause.contains("on the executor; register the type"), "{cause}");
            let stuck = knows.stuck(None).await.expect("it serves");
            assert_eq!(stuck.iter().map(|saga| saga.id).collect::<Vec<_>>(), [run.id()]);
            await_end(&service, 1).await;
            assert_eq!(service.await_leader(SAGAS).await, 1);

            order_many(&service, 9, &mut random).await;
            service.machines.crash(1, true);
            let without_trips = service.running(service.await_leader(SAGAS).await).sagas();
            while without_trips.stuck(None).await.map_or(0, |stuck| stuck.len()) == 0 {
                sleep(Duration::from_secs(1)).await;
            }
            let restart_with_trips = async |node| {
                service.machines.crash(node, false);
                service.reconfigure(node, |setup| setup.release.lacks_trips = false).await;
                service.await_host(node).await;
            };
            restart_with_trips(3).await;
            await_end(&service, 3).await;
            service.bring_back(1).await;
            restart_with_trips(2).await;
            trip_orders::check(&service, &mut random).await;
        });
    }
}

// Goal: a single saga of three steps on three nodes costs what the documentation says: commands to
// the group of the logs, syncs of each disk, frames between nodes.
// Method: start the saga on the leader. Its steps do nothing.
#[test]
fn saga_costs_what_is_documented() {
    for protocol in Protocol::ALL {
        with_trips(protocol, async move |service, _| {
            let leader = service.await_leader(SAGAS).await;
            let sagas = service.running(leader).sagas();
            let run_empty_saga = async || {
                let run = sagas.start(EmptySaga).await.expect("it serves");
                assert_eq!(run.wait().await.expect("it ends"), Saga::Completed(2));
            };
            run_empty_saga().await;
            let seen = || {
                let committed = service.status(leader, SAGAS).expect("it is running").committed.0;
                let disks = service.nodes().into_iter();
                let disks = disks.map(|node| service.machines.disk(node).seen().1.of("sync"));
                let frames = service.machines.seen().1.of("frame");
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
            // last step. The first two are sent together. Two nodes answer each time, and once more
            // when they are told of the last commit. Now and then two answers share a frame, or two
            // writes a sync, so this takes the most frequent cost.
            let usual =
                costs.chunk_by(|one, other| one == other).max_by_key(|same| same.len()).unwrap();
            assert_eq!(usual[0], [5, 20, 4, 4, 4], "{protocol:?}: {costs:?}");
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
        with_trips(protocol, async move |service, mut random| {
            order_many(&service, 40, &mut random).await;
            let old = service.await_leader(SAGAS).await;
            Outage::isolation(&*service, old).begin(&*service, Duration::MAX);
            sleep(Duration::from_secs(1)).await;
            let stale = service.running(old).sagas();
            let then = (service.agency.asked_by(old), stale.replica().await);
            sleep(Duration::from_secs(30)).await;
            let leader = service.await_leader(SAGAS).await;
            assert_ne!(leader, old, "the majority goes on");
            order_many(&service, 20, &mut random).await;
            sleep(Duration::from_secs(90)).await;
            let sagas = service.running(leader).sagas();
            assert_eq!(sagas.list(None).await.expect("it serves"), [], "the majority ended all");
            assert!(then == (service.agency.asked_by(old), stale.replica().await));
            assert!(!then.0.is_empty(), "it was at work");
            service.machines.network.heal();
            trip_orders::check(&service, &mut random).await;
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
        with_trips(protocol, async move |service, mut random| {
            order_many(&service, 40, &mut random).await;
            let old = service.await_leader(SAGAS).await;
            service.machines.disk(old).plan_failure(PlannedFailure::FailedSync, sync);
            let due = Instant::now() + RECOVERY;
            while service.host(old).is_some() {
                assert!(Instant::now() < due, "its disk did not fail");
                sleep(Duration::from_millis(100)).await;
            }
            assert!(service.machines.disk(old).has_failed());
            assert_ne!(service.await_leader(SAGAS).await, old);
            await_end(&service, service.await_leader(SAGAS).await).await;
            end_all_faults(&service);
            trip_orders::check(&service, &mut random).await;
            let (_, tally) = service.machines.seen();
            assert_eq!(tally.of("sync failed"), 1);
        });
    }
}
