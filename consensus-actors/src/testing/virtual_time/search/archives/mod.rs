//! Archivers that follow the cluster through its faults, and have faults of their own.
//!
//! Random points are then replayed, and compared with what the callers have seen. A new cluster
//! may start from one of them. `rules.rs` has a fixed sequence for each safety rule.

mod mishaps;
mod rules;
pub(super) mod station;

use std::{rc::Rc, time::Duration};

use tokio::{task::JoinHandle, time::sleep};

use self::station::{Running, SCHEDULE, Station};
use super::{operator::Operator, plan::Ending, service::Service};
use crate::{
    archive::archiver::Schedule,
    testing::virtual_time::{platform::spawn, random::Random},
};

/// So many random points are compared with the history.
const CHECKED_POINTS: usize = 5;

pub(super) struct Archivers {
    station: Station,
    schedule: Schedule,
    troubled: JoinHandle<()>,
    twin: Option<Running>,
}

impl Archivers {
    pub(super) fn start(service: &Rc<Service>, random: &mut Random) -> Self {
        let station = Station::new(service);
        let full_every = Duration::from_secs(random.pick(&[6, 3_600]));
        let schedule = Schedule { full_every, keep: Some(4 * full_every), ..SCHEDULE };
        let twin = random.chance(200).then(|| station.start(schedule));
        let troubled = spawn(keep_troubling(station.clone(), schedule, random.fork()));
        Self { station, schedule, troubled, twin }
    }

    /// Stops the archivers, and checks some of their points. Unless the cluster is about to be lost
    /// amid its faults, these end, and a further point must follow.
    pub(super) async fn finish(self, operator: &mut Operator, random: &mut Random) -> Station {
        let Self { station, schedule, troubled, twin } = self;
        troubled.abort();
        troubled.await.ok();
        drop(twin);
        station.disk().set_full(false);
        station.disk().set_congested(false);
        if station.service.plan.ending != Ending::Recover {
            tracing::info!(target: "phase", "all faults end, and the archive gets a last point");
            let _archiver = station.start(Schedule { keep: None, ..schedule });
            operator.return_to_normal().await;
            station.await_point().await;
        }
        let mut points = station.points();
        random.shuffle(&mut points);
        for point in points.iter().take(CHECKED_POINTS) {
            station.check(point);
        }
        station
    }
}

/// Gives the cluster up, and founds a new one from some point.
pub(super) fn restore(station: &Station, random: &mut Random) -> Rc<Service> {
    let plan = &station.service.plan;
    // Only the program that has applied the entries of the meters may replay them. For runs, the
    // upgrade notes ask for a backup from after the update.
    let needs_latest = plan.has_meters || (plan.has_workflows && plan.begins_outdated);
    let mut points = station.points();
    if !needs_latest {
        random.shuffle(&mut points);
    }
    station.restore(points.last().expect("the archive has a last point"))
}

/// Runs an archiver whose machine loses its power, and whose archive is often full or slow.
async fn keep_troubling(station: Station, schedule: Schedule, mut random: Random) {
    loop {
        let _archiver = station.start(schedule);
        for _ in 0..random.between(1, 8) {
            station.disk().set_full(random.chance(100));
            station.disk().set_congested(random.chance(100));
            sleep(Duration::from_millis(random.between(100, 4_000))).await;
        }
        tracing::info!(target: "fault", "the archiver loses its power");
        station.disk().apply_crash(true);
    }
}
