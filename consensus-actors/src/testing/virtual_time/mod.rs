//! Tests of the whole actor layer: clusters in one thread under tokio's paused clock. The same seed
//! gives the same run.
//!
//! The nodes start as in production, with simulated [`Surroundings`](crate::surroundings::Surroundings).
//! Each thread of a node is a set of tasks here, and one thread polls all of them. So a node can be
//! paused, or crash, between any two of its steps. From the moment of a crash, its disk and its
//! network reject it.
//!
//! `search/` is the random search over everything that a node does. This file has long runs of a
//! single group: a hundred clusters under Raft and thirty under Multi-Paxos, for ten virtual minutes
//! each. Both use the parts in `simulator`:
//! * a network in memory that knows frames: it loses, delays and holds them, and cuts connections
//!   in the middle of a frame;
//! * a disk that loses what was not synced, fills up, fails and is slow;
//! * wall clocks that jump.
//!
//! The chronicle, which is the replicated state, lists all applied commands. The histories of the
//! callers are checked against it. A seed determines a run to the last byte (`same_seed_same_run`).
//! If a seed fails, the test prints how to run it alone:
//! `PAUSED_SEED=17 cargo test -p consensus-actors hundred_seeds`. At the end, without faults, every node
//! must answer calls, the cluster must answer calls without any minority, and all replicas must
//! have the same state. The test also fails if something happened too rarely over all seeds.
//!
//! `virtual_time/sagas.rs` runs sagas on the same clusters. Their steps call services that lose, delay
//! and duplicate requests. Each saga must end completely, and each effect must happen once.
//! `PAUSED_SAGA_SEEDS=100` runs more of these clusters.
//!
//! A disk in memory takes no time. So if something is reported before it is durable, this only
//! shows when the disk is full or the power fails. `journal/tests.rs` tests it directly. In the
//! same way, `virtual_time/single_cases.rs` tests cases that random faults rarely cause.

mod booking_sagas;
mod callers;
mod clocks;
mod faults;
mod handover;
mod history;
mod leases;
mod link_order;
mod name_list;
mod remote;
mod saga_cluster;
mod sagas;
mod search;
mod single_cases;
mod world;

use std::{
    cell::Cell,
    io::Write,
    rc::Rc,
    sync::{
        Once,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    task::spawn_local,
    time::{Instant, sleep},
};

pub(crate) use self::world::Inspect;
use self::{
    history::Ask,
    platform::paused,
    random::{Random, Trace},
    tally::Tally,
    world::World,
};
use super::simulator::{disk, machines, network, panics, platform, random, run_state, tally};
use crate::config::protocols::Protocol;

/// Simulated nodes never wait, so a large part of their time goes into allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How many clusters are run with random faults under Raft.
const SEEDS: u64 = 100;

/// How many clusters are run with random faults under Multi-Paxos.
const SEEDS_OF_MULTI_PAXOS: u64 = 30;

/// How long a cluster without faults may take until every node answers calls, and until all
/// replicas have the same state.
const RECOVERY: Duration = Duration::from_secs(60);

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Whether a seed has failed. If so, no further seeds are run.
static FAILED: AtomicBool = AtomicBool::new(false);

/// Prints which seed failed, even if an actor's panic ends the process.
fn print_failed_seed() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if let Some(seed) = SEED.get() {
                FAILED.store(true, Ordering::Relaxed);
                let text = format!(
                    "seed {seed} failed: {panic}\nto repeat only this seed, run the failed test \
                     with PAUSED_SEED={seed}\n"
                );
                std::io::stderr().write_all(text.as_bytes()).ok();
            }
            before(panic);
        }));
    });
}

/// Runs the cluster of `seed` with random faults, and checks the results.
fn run(seed: u64, protocol: Protocol) -> (Trace, Tally) {
    print_failed_seed();
    SEED.set(Some(seed));
    let seen = paused(async {
        let mut random = Random::new(seed);
        let world = World::new(random.pick(&[3, 3, 3, 5]), random.fork());
        world.protocol.set(protocol);
        for node in world.ids() {
            world.start(node).await;
        }
        let mut callers = Vec::new();
        for caller in 1..=6 {
            // The last two callers are external clients.
            let remote = if caller > 4 { Some(world.connect(caller).await) } else { None };
            let run = callers::run(Rc::clone(&world), caller, remote, random.fork());
            callers.push(spawn_local(run));
        }
        faults::inject_faults(&world, random.fork()).await;
        world.over.set(true);
        for caller in callers {
            caller.await.expect("a caller comes to an end");
        }

        check_recovery(&world, 1).await;
        check_without_minorities(&world).await;
        let names = check_recovery(&world, 2).await;
        world.ids().into_iter().for_each(|node| world.crash(node, true));
        faults::end_all_faults(&world).await;
        let after = check_recovery(&world, 3).await;
        assert!(after.starts_with(&names), "a restart of all nodes lost commands");
        world.history.borrow().check(&after);
        let batched = world.states().await[0].batched;
        world.ids().into_iter().for_each(|node| world.crash(node, true));
        let (trace, mut tally) = world.seen();
        tally.add("command applied in a batch", batched);
        (trace, tally)
    });
    SEED.set(None);
    seen
}

/// Checks that every node answers calls, and that all replicas reach the same state. Returns the
/// names in this state.
async fn check_recovery(world: &Rc<World>, round: u64) -> Vec<u64> {
    let began = Instant::now();
    for node in world.ids() {
        let running_node = world.running_node(node).expect("all nodes were started");
        let ask = Ask::Note(1 << 60 | round << 8 | node);
        let answered = callers::call(world, running_node.clone(), ask, RECOVERY).await;
        assert!(answered, "node {node} does not answer a command");
        let ask = Ask::Query(node);
        let answered = callers::call(world, running_node, ask, RECOVERY).await;
        assert!(answered, "node {node} does not answer a query");
    }
    loop {
        let states = world.states().await;
        if states.len() == world.ids().len() && states.iter().all(|state| *state == states[0]) {
            return states[0].names().to_vec();
        }
        assert!(began.elapsed() < RECOVERY, "the replicas do not converge");
        sleep(Duration::from_secs(1)).await;
    }
}

/// Checks that the cluster answers calls without any minority of its nodes. So each node's disk and
/// vote are needed once.
async fn check_without_minorities(world: &Rc<World>) {
    let ids = world.ids();
    for first in 0..ids.len() {
        let away = |place: usize| (place + ids.len() - first) % ids.len() < (ids.len() - 1) / 2;
        let gone: Vec<u64> = (0..ids.len()).filter(|at| away(*at)).map(|at| ids[at]).collect();
        gone.iter().for_each(|node| world.crash(*node, false));
        let there = ids.iter().find_map(|node| world.running_node(*node));
        let there = there.expect("a majority is running");
        let ask = Ask::Note(1 << 61 | first as u64);
        assert!(callers::call(world, there, ask, RECOVERY).await, "it serves without {gone:?}");
        faults::end_all_faults(world).await;
    }
}

/// How often each event must have happened in all runs together, at least.
const ENOUGH: [(&str, u64); 30] = [
    ("call answered", 40_000),
    ("call not applied", 2_000),
    ("call of unknown outcome", 2_000),
    ("call whose caller died", 1_000),
    ("command applied in a batch", 2_000),
    ("all disks filled", 50),
    ("bad network", 200),
    ("clock jump", 200),
    ("connection attempt between parted nodes", 2_000),
    ("connection cut", 300),
    ("crash", 200),
    ("crash of all nodes", 200),
    ("death at the start", 20),
    ("disk found full", 100),
    ("frame delayed", 2_000),
    ("frame held back and delivered", 2_000),
    ("frame lost", 1_000),
    ("frame lost between parted nodes", 2_000),
    ("frame torn", 100),
    ("leader isolated", 200),
    ("parted one way", 200),
    ("pause", 200),
    ("power loss", 200),
    ("power lost after a sync", 200),
    ("power lost before a sync", 200),
    ("remote call answered", 10_000),
    ("remote read after a token", 500),
    ("sync failed", 200),
    ("sync slow", 1_000),
    ("write torn", 50),
];

// Goal: under every fault that a service must survive, all results are true, commands are applied
// once, and histories are linearizable. When the faults are over, every node answers calls, and all
// replicas have the same state.
// Method: a hundred clusters of three or five nodes for ten virtual minutes each, from seeds, on
// two threads. Faults that did not happen often enough count as not tested.
#[test]
fn hundred_seeds() {
    let tally = run_seeds(Protocol::Raft, SEEDS);
    for (what, least) in ENOUGH {
        let times = tally.of(what);
        let all = only_seed().is_some() || times >= least;
        assert!(all, "{what}: {times} times, and not {least}; all: {tally:#?}");
    }
}

// Goal: the same holds under Multi-Paxos. The roles share one actor in one run of a node, and have
// an actor each in its next run.
#[test]
fn thirty_seeds_under_multi_paxos() {
    let tally = run_seeds(Protocol::MultiPaxos, SEEDS_OF_MULTI_PAXOS);
    let share = SEEDS / SEEDS_OF_MULTI_PAXOS * 2;
    for (what, least) in ENOUGH {
        let times = tally.of(what);
        let least = least / share;
        let all = only_seed().is_some() || times >= least;
        assert!(all, "{what}: {times} times, and not {least}; all: {tally:#?}");
    }
}

/// Returns the seed of `PAUSED_SEED`, if it is set.
fn only_seed() -> Option<u64> {
    std::env::var("PAUSED_SEED").ok().map(|seed| seed.parse().expect("it is a number"))
}

/// Runs clusters with random faults under a protocol: those of the first seeds, or only that of
/// `PAUSED_SEED`.
fn run_seeds(protocol: Protocol, seeds_max: u64) -> Tally {
    if let Some(seed) = only_seed() {
        let (trace, tally) = run(seed, protocol);
        eprintln!("{trace:#?}");
        return tally;
    }
    let next = AtomicU64::new(0);
    let work = || {
        let mut tally = Tally::default();
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let seeds = seeds.take_while(|seed| *seed < seeds_max && !FAILED.load(Ordering::Relaxed));
        seeds.for_each(|seed| tally.merge(&run(seed, protocol).1));
        tally
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(work);
        let mut tally = work();
        tally.merge(&other.join().expect("every seed passes"));
        tally
    })
}

// Goal: a seed determines a run to the last byte in the network and on disks. Otherwise no failure
// could be reproduced.
// Method: run some seeds twice, the second time in another thread and in another order.
#[test]
fn same_seed_same_run() {
    let runs = [[1, 2], [2, 1]].map(|seeds| {
        std::thread::spawn(move || seeds.map(|seed| (seed, run(seed, Protocol::Raft).0)))
    });
    let [first, mut second] = runs.map(|thread| thread.join().expect("every seed passes"));
    second.reverse();
    assert_eq!(first, second);
}
