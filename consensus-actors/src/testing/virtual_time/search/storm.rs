//! When the faults of a plan begin and end. Several of them may be in force at once.

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep};

use super::service::Service;
use crate::testing::virtual_time::{
    disk::PlannedFailure,
    faults::{Cluster, Fault, Outage, start_if_stopped},
    random::Random,
};

/// The faults of which a plan has some. The other kinds are milder forms of these.
pub(super) const FAULTS: [Fault; 22] = [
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
    Fault::LongAbsence,
    Fault::HalfCrash,
    Fault::OneLink,
    Fault::SlowLink,
    Fault::StalledDisk,
    Fault::AllClocksAhead,
];

/// The faults that a cluster has at present.
pub(super) struct Storm {
    service: Rc<Service>,
    random: Random,
    /// The outages that are to end, and when.
    ends: Vec<(Instant, Outage)>,
}

impl Storm {
    pub(super) fn new(service: &Rc<Service>, random: Random) -> Self {
        Self { service: Rc::clone(service), random, ends: Vec::new() }
    }

    /// Begins and ends random faults for some time. The last ones go on.
    pub(super) async fn rage(&mut self, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until {
            sleep(self.draw_time(100, 1_200)).await;
            self.plan_restarts();
            self.end_if(|due, _| due <= Instant::now());
            if self.random.chance(600) {
                self.strike();
            }
        }
    }

    /// Begins one fault of a random kind.
    pub(super) fn strike(&mut self) {
        if !self.service.plan.faults.is_empty() {
            let fault = self.random.pick(&self.service.plan.faults);
            let node = self.random.pick(&self.service.nodes());
            self.begin(fault, node);
        }
    }

    /// Lets the present faults last. Only those end that would let progress depend on luck: lost
    /// frames, planned crashes, and clocks that are all ahead. Some nodes that are down come back,
    /// also over slow links, and have to catch up under the remaining faults.
    pub(super) fn freeze(&mut self) {
        self.end_if(|_, outage| {
            matches!(outage, Outage::BadNetwork(_) | Outage::WrongClock { .. })
        });
        let service = Rc::clone(&self.service);
        service.machines.network.cut_both_ways();
        for node in service.nodes() {
            service.machines.disk(node).cancel_failure();
            if service.machines.process(node).is_none() && self.random.chance(400) {
                if service.plan.faults.contains(&Fault::SlowLink) && self.random.chance(700) {
                    self.begin(Fault::SlowLink, node);
                }
                tracing::info!(target: "fault", "n{node} returns");
                start_if_stopped(&service, node, false);
            }
        }
    }

    fn begin(&mut self, fault: Fault, node: u64) {
        // A node needs some time to notice these.
        let may_last_long = matches!(fault, Fault::FullDisk | Fault::SlowLink)
            && self.service.plan.faults.contains(&Fault::LongAbsence);
        let duration = match fault {
            Fault::LongAbsence => self.draw_time(10_000, 40_000),
            Fault::Pause => self.draw_time(40, 1_800),
            _ if may_last_long => self.draw_time(200, 30_000),
            _ => self.draw_time(200, 5_000),
        };
        for outage in fault.draw(&*self.service, node, &mut self.random) {
            outage.begin(&*self.service, duration);
            let needs_end = match outage {
                // `plan_restarts` draws a time for each of the other nodes that are down.
                Outage::Crash { .. } => fault == Fault::LongAbsence,
                // A single clock stays wrong.
                Outage::WrongClock { .. } => fault == Fault::AllClocksAhead,
                Outage::Pause { .. } | Outage::Reset { .. } | Outage::BadDisk { .. } => false,
                Outage::Partition { .. }
                | Outage::BadNetwork(_)
                | Outage::SlowLink { .. }
                | Outage::FullDisk { .. }
                | Outage::SlowDisk { .. } => true,
            };
            if needs_end {
                self.ends.push((Instant::now() + duration, outage));
            }
        }
    }

    /// Plans the start of each node that has crashed, or that its disk has ended.
    fn plan_restarts(&mut self) {
        for node in self.service.nodes() {
            let is_its_crash = |outage: &Outage| {
                let Outage::Crash { node: crashed, .. } = outage else { return false };
                *crashed == node
            };
            let is_planned = self.ends.iter().any(|(_, outage)| is_its_crash(outage));
            if self.service.machines.process(node).is_none() && !is_planned {
                let loses_power = self.random.chance(500);
                self.service.machines.crash(node, loses_power);
                let due = Instant::now() + self.draw_time(0, 3_000);
                self.ends.push((due, Outage::Crash { node, loses_power }));
            }
        }
    }

    fn end_if(&mut self, must_end: impl Fn(Instant, &Outage) -> bool) {
        for (_, outage) in self.ends.extract_if(.., |(due, outage)| must_end(*due, outage)) {
            tracing::info!(target: "fault", "{outage:?} ends");
            outage.end(&self.service);
        }
    }

    fn draw_time(&mut self, least: u64, most: u64) -> Duration {
        self.service.draw_time(least, most, &mut self.random)
    }
}
