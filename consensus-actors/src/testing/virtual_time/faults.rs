//! Faults of a cluster: crashes, network partitions, bad disks, wrong clocks, and paused nodes.

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    disk::PlannedFailure,
    network::{Odds, PartitionMode},
    random::Random,
    run_state::Thread,
    world::{World, is_client},
};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Crash,
    PowerLoss,
    AllCrash,
    BadDisk(PlannedFailure),
    LeaderIsolated,
    Split,
    OneWay,
    BadNetwork,
    Cut,
    FullDisk,
    SlowDisk,
    ClockJump,
    Pause,
}

const ALL: [Fault; 16] = [
    Fault::Crash,
    Fault::PowerLoss,
    Fault::AllCrash,
    Fault::BadDisk(PlannedFailure::FailedWrite),
    Fault::BadDisk(PlannedFailure::FailedSync),
    Fault::BadDisk(PlannedFailure::PowerBeforeSync),
    Fault::BadDisk(PlannedFailure::PowerAfterSync),
    Fault::LeaderIsolated,
    Fault::Split,
    Fault::OneWay,
    Fault::BadNetwork,
    Fault::Cut,
    Fault::FullDisk,
    Fault::SlowDisk,
    Fault::ClockJump,
    Fault::Pause,
];

/// How a fault ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Start(u64),
    Heal,
    GoodNetwork,
    Room(u64),
    /// The power fails while the disk is full. Everything that did not fit is lost.
    PowerLoss(u64),
    RoomForAll,
    AllLosePower,
    FastDisk(u64),
}

/// The greatest error of a wall clock. It is too small for sessions and keys to expire, so if one
/// does, there is a bug.
const CLOCK_ERROR_MAX: u64 = 6 * 3_600 * 1_000;

/// How long a cluster has faults.
const FAULTS_LAST: Duration = Duration::from_secs(600);

/// Causes random faults for ten minutes, and then ends all of them.
pub(super) async fn inject_faults(world: &Rc<World>, mut random: Random) {
    // Each run has only some kinds of faults, since one kind can hide the effects of another.
    let kinds: Vec<Fault> = ALL.into_iter().filter(|_| random.chance(600)).collect();
    let until = Instant::now() + FAULTS_LAST;
    let mut ends: Vec<(Instant, End)> = Vec::new();
    while Instant::now() < until {
        sleep(Duration::from_millis(random.between(500, 6_000))).await;
        for node in world.stopped_nodes() {
            if !ends.iter().any(|(_, end)| *end == End::Start(node)) {
                world.crash(node, random.chance(500));
                ends.push((after(&mut random, 0, 15_000), End::Start(node)));
            }
        }
        let now = Instant::now();
        let (due, later) = ends.into_iter().partition(|(due, _)| *due <= now);
        ends = later;
        for (_, end) in due {
            end_fault(world, end).await;
        }
        if !kinds.is_empty() && random.chance(600) {
            let fault = random.pick(&kinds);
            let last = after(&mut random, 1_000, 25_000);
            ends.extend(begin(world, fault, &mut random).map(|end| (last, end)));
        }
    }
    end_all_faults(world).await;
}

/// Ends all faults, and starts all nodes that are not running.
pub(super) async fn end_all_faults(world: &Rc<World>) {
    end_fault(world, End::Heal).await;
    end_fault(world, End::GoodNetwork).await;
    for node in world.ids() {
        end_fault(world, End::Room(node)).await;
        end_fault(world, End::FastDisk(node)).await;
        world.disk(node).cancel_failure();
    }
    for node in world.stopped_nodes() {
        world.crash(node, true);
        end_fault(world, End::Start(node)).await;
    }
}

fn after(random: &mut Random, least: u64, most: u64) -> Instant {
    Instant::now() + Duration::from_millis(random.between(least, most))
}

/// Starts a fault. Returns how to end it, if it does not end by itself.
fn begin(world: &Rc<World>, fault: Fault, random: &mut Random) -> Option<End> {
    let ids = world.ids();
    let node = random.pick(&ids);
    match fault {
        Fault::Crash | Fault::PowerLoss => {
            world.running_node(node)?;
            world.count(if fault == Fault::Crash { "crash" } else { "power loss" });
            world.crash(node, fault == Fault::PowerLoss);
            None
        }
        // After this fault all logs are read again from their beginning. This takes time, so the
        // fault is made less often.
        Fault::AllCrash if random.chance(500) => None,
        Fault::AllCrash => {
            world.count("crash of all nodes");
            let machines = random.chance(500);
            ids.iter().for_each(|node| world.crash(*node, machines));
            None
        }
        Fault::BadDisk(trap) => {
            world.disk(node).plan_failure(trap, random.between(1, 8));
            None
        }
        Fault::LeaderIsolated | Fault::Split | Fault::OneWay => partition(world, fault, random),
        Fault::BadNetwork => {
            world.count("bad network");
            world.network.set_odds(Odds {
                loss: random.between(0, 150),
                delay: random.between(0, 400),
                delay_max: random.between(10, 5_000),
            });
            Some(End::GoodNetwork)
        }
        Fault::Cut => {
            let other = random.pick(&world.endpoints());
            if random.chance(500) {
                world.network.cut(node, other);
            } else if other != node {
                world.network.cut_within_frame(node, other);
            }
            None
        }
        Fault::FullDisk if random.chance(300) => {
            world.count("all disks filled");
            ids.iter().for_each(|node| world.disk(*node).set_full(true));
            Some(if random.chance(500) { End::RoomForAll } else { End::AllLosePower })
        }
        Fault::FullDisk => {
            world.count("disk filled");
            world.disk(node).set_full(true);
            Some(if random.chance(500) { End::Room(node) } else { End::PowerLoss(node) })
        }
        Fault::SlowDisk => {
            let sync_delay = Duration::from_millis(random.between(20, 1_500));
            world.disk(node).set_sync_delay(sync_delay);
            Some(End::FastDisk(node))
        }
        Fault::ClockJump => {
            world.count("clock jump");
            let offset = random.between(0, 2 * CLOCK_ERROR_MAX) as i64 - CLOCK_ERROR_MAX as i64;
            world.set_wall(node, offset);
            None
        }
        Fault::Pause => {
            let running = world.running_node(node)?;
            world.count("pause");
            let pause = Duration::from_millis(random.between(200, 9_000));
            running.run_state.pause_thread(Thread::Actors, pause);
            running.run_state.pause_thread(Thread::Journal, pause);
            None
        }
    }
}

fn partition(world: &Rc<World>, fault: Fault, random: &mut Random) -> Option<End> {
    let ends = world.endpoints();
    let mut side: Vec<u64> = match fault {
        // Some clients are isolated together with the leader. They use it for as long as it
        // considers itself the leader.
        Fault::LeaderIsolated => ends.iter().copied().filter(|end| is_client(*end)).collect(),
        _ => ends.clone(),
    };
    side.retain(|_| random.chance(500));
    if fault == Fault::LeaderIsolated {
        side.push(world.leader()?);
    }
    let others: Vec<u64> = ends.into_iter().filter(|end| !side.contains(end)).collect();
    let mut pairs = Vec::new();
    for one in &side {
        for other in &others {
            pairs.push((*one, *other));
            if fault != Fault::OneWay {
                pairs.push((*other, *one));
            }
        }
    }
    world.count(match fault {
        Fault::LeaderIsolated => "leader isolated",
        Fault::OneWay => "parted one way",
        _ => "split",
    });
    let mode = if random.chance(500) { PartitionMode::Lose } else { PartitionMode::Hold };
    world.network.partition(&pairs, mode);
    Some(End::Heal)
}

async fn end_fault(world: &Rc<World>, end: End) {
    match end {
        End::Start(node) => world.start(node).await,
        End::Heal => world.network.heal(),
        End::GoodNetwork => world.network.set_odds(Odds::default()),
        End::PowerLoss(node) => {
            world.crash(node, true);
            world.disk(node).set_full(false);
        }
        End::RoomForAll => {
            world.ids().into_iter().for_each(|node| world.disk(node).set_full(false));
        }
        End::AllLosePower => {
            for node in world.ids() {
                world.crash(node, true);
                world.disk(node).set_full(false);
            }
        }
        End::Room(node) => world.disk(node).set_full(false),
        End::FastDisk(node) => world.disk(node).set_sync_delay(Duration::ZERO),
    }
}
