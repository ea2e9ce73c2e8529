//! Holds back new commands and transactions while a backup or a moment looks for its cut. A backup
//! pauses all groups of a node, and a moment only its families.
//!
//! A pause ends by itself, and pauses get only a share of the time. So neither a backup that fails
//! nor an eager reader can block the cluster.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use consensus_core::sorted::SortedMap;
use tokio::time::{Instant, sleep};

use crate::{base::sync::lock, config::sharding::family_or_own_name};

/// The default limit of a pause. It is below the default deadline of calls.
pub(crate) const PAUSE_DEFAULT: Duration = Duration::from_secs(2);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(60);

/// In the long run, backups pause a node for one of so many seconds at most.
pub(crate) const INTERVAL_FACTOR: u32 = 5;

/// How far a node may be ahead of that rate, so that short pauses can follow each other.
const BURST: Duration = Duration::from_secs(5);

/// How often those who wait look whether a pause has ended.
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(2);

/// The rate and the burst of the pauses that moments make in one family.
const MOMENT_INTERVAL_FACTOR: u32 = 20;
const MOMENT_BURST: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct WritePause {
    /// Lets commands skip the lock and the clock.
    may_be_on: AtomicBool,
    pauses: Mutex<Pauses>,
}

#[derive(Default)]
struct Pauses {
    last_of_backup: Option<Pause>,
    by_family: SortedMap<String, FamilyPauses>,
}

/// The pauses that moments make in one family.
struct FamilyPauses {
    /// The end of each pause, by its id.
    ends: SortedMap<u64, Instant>,
    /// When the rate allows the next one.
    due: Instant,
}

#[derive(Clone, Copy)]
struct Pause {
    start: Instant,
    end: Instant,
    /// When the rate would have allowed it.
    due: Instant,
}

impl WritePause {
    /// Begins the pause of a backup, unless there is one or there were too many.
    pub(crate) fn begin(&self, limit: Duration) {
        let now = Instant::now();
        let last = &mut lock(&self.pauses).last_of_backup;
        let due = last
            .map_or(now, |pause| now.max(pause.due + (pause.end - pause.start) * INTERVAL_FACTOR));
        let is_within_rate = due <= now + BURST;
        let has_last_ended = last.is_none_or(|pause| pause.end <= now);
        if is_within_rate && has_last_ended {
            *last = Some(Pause { start: now, end: now + limit, due });
            self.may_be_on.store(true, Ordering::Relaxed);
        }
    }

    /// Ends the pause of a backup.
    pub(crate) fn end(&self) {
        if let Some(last) = &mut lock(&self.pauses).last_of_backup {
            last.end = Instant::now().min(last.end);
        }
    }

    /// Returns for how long a moment must wait before it asks the nodes to pause a family.
    pub(crate) fn wait_for_moment(&self, family: &str) -> Duration {
        let due = lock(&self.pauses).by_family.get(family).map(|pauses| pauses.due);
        // Nodes accept twice the burst, since their accounts differ a little from this one.
        let latest = Instant::now() + MOMENT_BURST;
        due.map_or(Duration::ZERO, |due| due.saturating_duration_since(latest))
    }

    /// Pauses a family for a moment, unless it has paused too much.
    pub(crate) fn begin_for_moment(&self, id: u64, family: &str, limit: Duration) {
        let now = Instant::now();
        let by_family = &mut lock(&self.pauses).by_family;
        let never_paused = || FamilyPauses { ends: SortedMap::new(), due: now };
        let FamilyPauses { ends, due } =
            by_family.entry(family.into()).or_insert_with(never_paused);
        if *due <= now + 2 * MOMENT_BURST {
            ends.retain(|_, end| *end > now);
            ends.insert(id, now + limit);
            *due = now.max(*due) + limit * MOMENT_INTERVAL_FACTOR;
            self.may_be_on.store(true, Ordering::Relaxed);
        }
    }

    /// Ends the pause of a moment. The time that it has not used does not count.
    pub(crate) fn end_for_moment(&self, id: u64) {
        for FamilyPauses { ends, due } in lock(&self.pauses).by_family.values_mut() {
            if let Some(end) = ends.remove(&id) {
                *due -= end.saturating_duration_since(Instant::now()) * MOMENT_INTERVAL_FACTOR;
            }
        }
    }

    /// Returns whether the new writes of a group must wait.
    #[inline]
    pub(crate) fn holds(&self, group: &str) -> bool {
        self.may_be_on.load(Ordering::Relaxed)
            && self.holds_by_clock(Some(family_or_own_name(group)))
    }

    /// Without a family, only the pause of a backup counts.
    fn holds_by_clock(&self, family: Option<&str>) -> bool {
        let now = Instant::now();
        let pauses = lock(&self.pauses);
        let is_for_backup = pauses.last_of_backup.is_some_and(|pause| now < pause.end);
        let is_on = |of_family: &FamilyPauses| of_family.ends.values().any(|end| now < *end);
        let is_any_on = is_for_backup || pauses.by_family.values().any(is_on);
        self.may_be_on.store(is_any_on, Ordering::Relaxed);
        is_for_backup || family.and_then(|family| pauses.by_family.get(family)).is_some_and(is_on)
    }

    /// Returns whether a backup pauses all groups.
    pub(crate) fn holds_all(&self) -> bool {
        self.may_be_on.load(Ordering::Relaxed) && self.holds_by_clock(None)
    }

    /// Waits until no backup pauses the node.
    pub(crate) async fn wait_for_end(&self) {
        while self.holds_all() {
            sleep(POLL_EVERY).await;
        }
    }

    /// Waits until neither a backup nor a moment pauses a group.
    pub(crate) async fn wait_for_end_in(&self, group: &str) {
        while self.holds(group) {
            sleep(POLL_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a peer cannot stop the writes for good. Method: it asks for a pause all the time.
    #[tokio::test(start_paused = true)]
    async fn pauses_take_a_fifth_of_the_time_at_most() {
        let pause = WritePause::default();
        let mut paused = 0;
        for _ in 0..100 {
            pause.begin(PAUSE_DEFAULT);
            paused += u32::from(pause.holds_all());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(paused, 20 + PAUSE_DEFAULT.as_secs() as u32);
    }

    // Goal: a moment pauses only its family, only its own message ends that, and eager readers get
    // a twentieth of the time, after a burst.
    #[tokio::test(start_paused = true)]
    async fn moments_pause_their_families_for_a_twentieth_of_the_time() {
        let pause = WritePause::default();
        let second = Duration::from_secs(1);
        pause.begin_for_moment(1, "bank", second);
        pause.end_for_moment(2);
        pause.end();
        assert!(pause.holds("bank.2-of-4") && !pause.holds("shop.1-of-4") && !pause.holds_all());
        pause.end_for_moment(1);
        assert!(!pause.holds("bank.2-of-4"));

        let mut paused = 0;
        for id in 0..1_000 {
            pause.begin_for_moment(id, "bank", second);
            paused += u32::from(pause.holds("bank.1-of-4"));
            tokio::time::advance(second).await;
        }
        assert_eq!(paused, 50 + 2);
        assert!(pause.wait_for_moment("bank") > second && pause.wait_for_moment("shop").is_zero());
    }
}
