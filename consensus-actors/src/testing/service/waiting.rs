//! Waits until the cluster has finished its work, and skips the time in which it has none.

use std::{future::pending, rc::Rc, time::Duration};

use consensus_core::WallTime;
use tokio::time::{Instant, sleep};

use super::{options::Allowed, programs::TURN, world::World};
use crate::{
    node::{extensions::singletons, health::readiness::unready_reason},
    testing::pending_work,
};

/// How long a cluster without faults may make no progress. A sink that has failed is called
/// again within 30 s.
const PATIENCE: Duration = Duration::from_secs(90);
const RAISE_TIME_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A leader starts a singleton within this time, which includes its pause after a run.
const SINGLETON_START_MAX: Duration =
    singletons::RESTART_AFTER.saturating_add(Duration::from_millis(500));

/// How many pieces of unfinished work a failure names.
const NAMED_MAX: usize = 8;

/// `advance` looks for the end of a sleep at least this many times.
const STEPS: u32 = 400;

/// `advance` stops exactly at this many timers and sleeps. After that it makes at most
/// [`COARSE_STOPS`] more stops for each, because a short period would take for ever.
const EXACT_STOPS_FOR_TIMERS: u32 = 100;
const EXACT_STOPS_FOR_SLEEPS: u32 = 40;
const COARSE_STOPS: u32 = 20;

/// A task that has woken may sleep this many more times, briefly, before time jumps far again. A
/// jump in the middle of its work would make its timeouts expire.
const SHORT_SLEEPS_MAX: u32 = 6;

/// At a stop, the nodes run until the programs have done nothing for the first of these times, but
/// at most for the second.
const QUIET: Duration = Duration::from_millis(30);
const STOP_MAX: Duration = Duration::from_millis(500);

impl World {
    /// Fails the run unless `find_waiting` returns nothing in time.
    async fn wait_for(&self, what: &str, find_waiting: impl AsyncFn() -> Vec<String>) {
        let mut changed_at = Instant::now();
        let mut previous = Vec::new();
        loop {
            let waiting = find_waiting().await;
            if waiting.is_empty() {
                return;
            }
            if waiting != previous {
                changed_at = Instant::now();
            }
            let list = waiting[..waiting.len().min(NAMED_MAX)].join("\n  ");
            let cycle = self.outboxes.describe_cycle().unwrap_or_default();
            let message = format!("{what} still waits:\n  {list}{cycle}");
            if changed_at.elapsed() > PATIENCE {
                self.fail(what, format!("after {PATIENCE:?} without progress, {message}"), None);
                return pending().await;
            }
            self.current_wait.replace(message);
            previous = waiting;
            sleep(LOOK_EVERY.max(changed_at.elapsed() / 20)).await;
            self.current_wait.take();
        }
    }

    pub(super) async fn await_start_function(&self, node: u64) {
        let find_waiting = async || match self.started_host(node) {
            Some(_) => Vec::new(),
            None => vec![format!("the start function has not returned on n{node}")],
        };
        self.wait_for("the test", find_waiting).await;
    }

    /// Waits until all nodes are ready, and all groups have leaders.
    pub(super) async fn await_service(&self) {
        for node in self.nodes() {
            self.await_start_function(node).await;
        }
        self.wait_for("the test", async || self.unready_nodes()).await;
        // With the setting `version_max`, a group is never raised. So this wait does not fail.
        let began = Instant::now();
        while self.is_raise_pending() && began.elapsed() < RAISE_TIME_MAX {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Returns whether all nodes run one release, and some group does not use its version yet.
    fn is_raise_pending(&self) -> bool {
        let updated = self.updated.borrow().len() as u64;
        let is_uniform = updated == 0 || updated == self.plan.options.nodes;
        let groups = self.shared().into_iter().flat_map(|node| node.groups.all().into_values());
        let mut routed = groups.filter(|group| !group.is_eventual() && group.is_routed());
        is_uniform
            && routed.any(|group| {
                group.log.status.versions().program < group.kind.state.program.version()
            })
    }

    fn unready_nodes(&self) -> Vec<String> {
        let reason_of = |node: u64| {
            let Some(host) = self.started_host(node) else {
                return Some(format!("n{node} is down"));
            };
            if host.process.run_state.is_paused() {
                return Some(format!("n{node} is paused"));
            }
            let reason = unready_reason(&host.shared(), None)?;
            Some(format!("n{node} is not ready: {reason}"))
        };
        self.nodes().into_iter().filter_map(reason_of).collect()
    }

    pub(super) fn wall(&self) -> WallTime {
        self.machines.true_wall()
    }

    /// Ends the faults, and completes an update that has begun.
    async fn recover(self: &Rc<Self>) {
        self.heal().await;
        self.await_service().await;
        while self.storm.has_been_on.get() && self.update_next_node().await {
            self.await_service().await;
        }
    }

    pub(super) async fn settle(self: &Rc<Self>) {
        self.record("test", "settle");
        self.recover().await;
        let now = self.wall();
        let find_waiting = async || {
            let unready = self.unready_nodes();
            if unready.is_empty() { pending_work::all(&self.shared(), now).await } else { unready }
        };
        self.wait_for("`settle`", find_waiting).await;
        self.outboxes.on_empty();
        if !self.allows(Allowed::StuckSagas)
            && let Some(node) = self.shared().first()
            && let Some(stuck) = pending_work::stuck_saga(node).await
        {
            let message = format!("{stuck}\nIf that is intended, add `allow(stuck_sagas)`.");
            self.fail("stuck saga", message, None);
            pending().await
        }
        #[cfg(feature = "workflows")]
        self.check_runs().await;
    }

    /// Fails if a run of a workflow is stuck, or if the present release cannot replay one.
    #[cfg(feature = "workflows")]
    async fn check_runs(&self) {
        let Some(node) = self.shared().pop() else { return };
        if self.allows(Allowed::StuckRuns) {
            return;
        }
        let find_obstacle = async || match crate::testing::runs::find_stuck(&node).await {
            Ok(None) => Vec::new(),
            Ok(Some(stuck)) => {
                let message = format!("{stuck}\nIf that is intended, add `allow(stuck_runs)`.");
                self.fail("stuck run", message, None);
                pending().await
            }
            Err(error) => vec![error.to_string()],
        };
        self.wait_for("the check of the workflows' runs", find_obstacle).await;
    }

    pub(super) async fn advance(self: &Rc<Self>, duration: Duration) {
        self.record("test", format!("advance by {}", humantime::format_duration(duration)));
        self.recover().await;
        let end = self.wall() + duration;
        // The nodes stand still while time is skipped, so a singleton could not start then.
        if self.has_singletons() {
            sleep(SINGLETON_START_MAX.min(duration)).await;
        }
        let mut timer_stops = Stops::new(EXACT_STOPS_FOR_TIMERS, duration);
        let mut sleep_stops = Stops::new(EXACT_STOPS_FOR_SLEEPS, duration);
        let mut short_sleeps = 0;
        loop {
            let next_timer = self.run_until_quiet().await;
            if self.wall() >= end {
                #[cfg(feature = "workflows")]
                self.check_runs().await;
                return;
            }
            let timer_stop = next_timer.map_or(end, |due| due.max(timer_stops.not_before).min(end));
            let step_max = duration / STEPS;
            let soon = self.wall() + step_max;
            if short_sleeps < SHORT_SLEEPS_MAX
                && self.skip(timer_stop.min(soon), TURN, step_max).await
            {
                short_sleeps += 1;
                continue;
            }
            if short_sleeps == SHORT_SLEEPS_MAX {
                // This task never sleeps for long, so its short sleeps count too.
                (0..short_sleeps).for_each(|_| sleep_stops.count(self.wall()));
            }
            short_sleeps = 0;
            let first_step = sleep_stops.not_before.since(self.wall()).max(TURN);
            let has_woken = self.skip(timer_stop, first_step, step_max).await;
            let is_for_sleep = has_woken && self.wall() < timer_stop;
            let stops = if is_for_sleep { &mut sleep_stops } else { &mut timer_stops };
            stops.count(self.wall());
        }
    }

    fn has_singletons(&self) -> bool {
        let mut groups = self.shared().into_iter().flat_map(|node| node.groups.all().into_values());
        groups.any(|group| group.log.status.has_singletons())
    }

    /// Moves the clocks to `until`, while the nodes' own time stands still. If a program becomes
    /// active, it stops there and returns true.
    ///
    /// tokio does not tell when its next timer is due, so the clocks move in steps that double.
    async fn skip(&self, until: WallTime, mut step: Duration, step_max: Duration) -> bool {
        let activity_before = self.activity.get();
        while self.wall() < until {
            let skipped =
                Duration::from_millis(step.as_millis() as u64).min(until.since(self.wall()));
            self.programs.skipped.update(|total| total + skipped);
            self.machines.skip(skipped);
            self.programs.turn_wanted.notify_one();
            self.programs.turn_taken.notified().await;
            // The futures that the turn has woken are polled now.
            tokio::task::yield_now().await;
            if self.activity.get() != activity_before {
                return true;
            }
            step = (2 * step).min(step_max).max(TURN);
        }
        false
    }

    /// Runs the nodes until the due timers have fired and their messages have arrived. Returns when
    /// the next timer is due.
    async fn run_until_quiet(&self) -> Option<WallTime> {
        let now = self.wall();
        let began = Instant::now();
        loop {
            let activity_before = self.activity.get();
            sleep(QUIET).await;
            let is_active = self.activity.get() != activity_before
                || self.open_calls.borrow().is_any_unanswered();
            if !is_active || began.elapsed() >= STOP_MAX {
                break;
            }
        }
        let next_timer = std::cell::Cell::new(None);
        let find_waiting = async || {
            let nodes = self.shared();
            if nodes.is_empty() {
                return self.unready_nodes();
            }
            let work = pending_work::of_groups(&nodes, now).await;
            next_timer.set(work.next_timer);
            work.waiting
        };
        self.wait_for("`advance`", find_waiting).await;
        self.outboxes.on_empty();
        next_timer.get()
    }
}

/// Limits how often `advance` stops for one reason.
struct Stops {
    exact_left: u32,
    coarse_spacing: Duration,
    not_before: WallTime,
}

impl Stops {
    fn new(exact: u32, whole: Duration) -> Self {
        Self { exact_left: exact, coarse_spacing: whole / COARSE_STOPS, not_before: WallTime(0) }
    }

    fn count(&mut self, now: WallTime) {
        self.exact_left = self.exact_left.saturating_sub(1);
        if self.exact_left == 0 {
            self.not_before = now + self.coarse_spacing;
        }
    }
}
