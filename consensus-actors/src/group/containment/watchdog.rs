//! Acts for a replica that does not move, because of a call of the user's code or a read of its file.
//!
//! Its roles run on another thread and still send heartbeats, so no peer would notice. The watchdog
//! tells the peers, hands the leadership over, answers the callers, and keeps mail from piling up.
//! The replica goes on where it was when the call or the read returns. A call that exceeds
//! `call_time_max` ends the process, since nothing else frees its thread and its memory.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::{GroupId, NodeId};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    notices::{Notice, Phase, REPEAT_EVERY},
    tracker::{CallTracker, Running},
};
use crate::{
    base::runtime,
    group::status::GroupStatus,
    net::transport::{Item, Kind, Links},
    surroundings::Platform,
};

/// A replica hangs if it has not moved for so many election timeouts.
pub(crate) const TIMEOUTS_OF_HANG: u32 = 3;

/// A call is slow after this part of an election timeout. Clients repeat it after a whole one.
const SLOW_DIVISOR: u32 = 4;

/// A query is suspected if the process grows by so much while it runs.
const GROWTH_BYTES: u64 = 4 << 20;

/// How often the watchdog acts for a replica that hangs.
const ACT_EVERY: Duration = Duration::from_millis(200);

/// A look that is later than this counts as only so late. So a pause of the whole process does not
/// pass for a hang.
const LATENESS_MAX: Duration = Duration::from_millis(100);

/// Returns how long code may block a node that has `rank` others before it. Several nodes may block
/// at once. So each waits longer than the one before it, and the other groups keep their quorums.
pub(crate) fn time_limit_of_rank(call_time_max: Duration, rank: usize) -> Duration {
    call_time_max.saturating_add((call_time_max / 2).saturating_mul(rank as u32))
}

/// The way to the watchdog of a node. It looks only at the replicas that have work.
#[derive(Clone)]
pub(crate) struct Watchdog(mpsc::UnboundedSender<Weak<dyn Watchable>>);

impl Watchdog {
    /// Starts a watchdog on this thread.
    pub(crate) fn start(platform: &Arc<dyn Platform>) -> Self {
        let (sender, busy) = mpsc::unbounded_channel();
        runtime::spawn(watch_all(busy, Arc::clone(platform)));
        Self(sender)
    }

    /// Watches a replica until it is idle.
    pub(in crate::group) fn watch(&self, replica: Weak<dyn Watchable>) {
        self.0.send(replica).ok();
    }
}

/// A replica, as far as the watchdog can reach it while it hangs.
pub(in crate::group) trait Watchable: Send + Sync {
    /// Returns `None` for a replica that is never watched.
    fn watched(&self) -> Option<&Watched>;

    fn look(&self) -> Look;

    /// Acts for the replica, which has hung for `length`. It is called several times a second.
    fn on_hang(&self, length: Duration, is_in_call: bool);

    /// Takes back what `on_hang` has done.
    fn on_end_of_hang(self: Arc<Self>) {}
}

/// What a replica has done since the watchdog's last look.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::group) enum Look {
    /// It has had no work, and is no longer watched.
    Idle,
    Moving,
    /// It has work, and has finished none.
    Stalled,
}

async fn watch_all(
    mut busy: mpsc::UnboundedReceiver<Weak<dyn Watchable>>,
    platform: Arc<dyn Platform>,
) {
    let period = platform.watch_period();
    let mut watches: Vec<(Weak<dyn Watchable>, Stall)> = Vec::new();
    loop {
        if watches.is_empty() {
            let Some(replica) = busy.recv().await else { return };
            watches.push((replica, Stall::default()));
        }
        let began = Instant::now();
        sleep(period).await;
        platform.review_runners();
        let passed = began.elapsed().min(period + LATENESS_MAX);
        while let Ok(replica) = busy.try_recv() {
            watches.push((replica, Stall::default()));
        }
        watches.retain_mut(|(replica, stall)| {
            replica.upgrade().is_some_and(|replica| stall.look(&replica, passed))
        });
    }
}

/// What the watchdog needs of each replica.
pub(crate) struct Watched {
    pub(crate) watchdog: Watchdog,
    pub(crate) tracker: Arc<CallTracker>,
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    pub(crate) name: Arc<str>,
    pub(crate) links: Links,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) status: Arc<GroupStatus>,
    pub(crate) election_timeout: Duration,
    pub(crate) call_time_max: Duration,
    pub(crate) is_on_disk: bool,
}

/// The time in which a replica has not moved, and what has been done about it.
#[derive(Default)]
struct Stall {
    length: Duration,
    /// The bytes that the process has used at the first look at a query.
    first_memory: Option<u64>,
    /// The last notice, and the length at which it was sent.
    notice: Option<(Notice, Duration)>,
    /// The length at which the watchdog has last acted, if the replica hangs.
    acted_at: Option<Duration>,
    has_blamed: bool,
}

impl Stall {
    /// Looks at a replica after some time has `passed`. Returns false if it is idle.
    fn look(&mut self, watchable: &Arc<dyn Watchable>, passed: Duration) -> bool {
        let Some(replica) = watchable.watched() else { return false };
        let look = watchable.look();
        if look != Look::Stalled {
            std::mem::take(self).end(replica, watchable);
            return look == Look::Moving;
        }
        self.length += passed;
        let running = replica.tracker.running();
        // In memory, the framework's own work takes long only with the user's large states.
        let is_in_call = running.is_some() || !replica.is_on_disk;
        if is_in_call {
            self.tell_peers(replica, running);
        }
        if let Some(running) = running
            && self.length >= replica.call_time_max
            && self.length >= replica.time_limit()
            && !std::mem::replace(&mut self.has_blamed, true)
        {
            replica.end_process_for(running);
        }
        let is_due = self.acted_at.is_none_or(|acted_at| self.length >= acted_at + ACT_EVERY);
        if self.is_hang(replica) && is_due {
            self.report_hang(replica, is_in_call);
            watchable.on_hang(self.length, is_in_call);
        }
        true
    }

    fn is_hang(&self, replica: &Watched) -> bool {
        self.length >= replica.election_timeout * TIMEOUTS_OF_HANG
    }

    /// Sends a notice of the running call, if there is news or the last one is old.
    fn tell_peers(&mut self, replica: &Watched, running: Option<Running>) {
        let query = match running {
            Some(Running::Query(hash)) => Some(hash),
            Some(Running::Call(_)) | None => None,
        };
        // A query has ended, and the replica has begun other work since the last look.
        if let Some((ended, _)) = self.notice.take_if(|(notice, _)| notice.query != query) {
            replica.send(Notice { phase: Phase::Ended, ..ended });
        }
        let told = self.notice.map(|(notice, _)| notice.phase);
        let phase = if self.is_hang(replica) {
            Phase::Hanging
        } else if told == Some(Phase::Growing) || (query.is_some() && self.has_grown(replica)) {
            Phase::Growing
        } else if self.length >= replica.election_timeout / SLOW_DIVISOR {
            Phase::Slow
        } else {
            return;
        };
        let notice = Notice { query, phase };
        let is_known =
            |(sent, at): (Notice, Duration)| sent == notice && self.length < at + REPEAT_EVERY;
        if !self.notice.is_some_and(is_known) {
            self.notice = Some((notice, self.length));
            replica.send(notice);
        }
    }

    fn has_grown(&mut self, replica: &Watched) -> bool {
        let used = replica.platform.used_memory();
        used >= *self.first_memory.get_or_insert(used) + GROWTH_BYTES
    }

    fn report_hang(&mut self, replica: &Watched, is_in_call: bool) {
        let Watched { node, name: group, status, .. } = replica;
        status.hangs_in_call.store(is_in_call, Relaxed);
        status.is_hanging.store(true, Relaxed);
        if self.acted_at.replace(self.length).is_none() {
            tracing::error!(%node, %group, "{}", status.cause_of_hang());
        }
    }

    /// Takes back what was done, because the replica has moved.
    fn end(self, replica: &Watched, watchable: &Arc<dyn Watchable>) {
        if let Some((notice, _)) = self.notice {
            replica.send(Notice { phase: Phase::Ended, ..notice });
        }
        if self.acted_at.is_none() {
            return;
        }
        let Watched { node, name: group, status, .. } = replica;
        tracing::info!(%node, %group, "the replica no longer hangs");
        status.is_hanging.store(false, Relaxed);
        status.hangs_in_call.store(false, Relaxed);
        Arc::clone(watchable).on_end_of_hang();
    }
}

impl Watched {
    /// Sends a notice to the other members, as far as their releases know notices.
    fn send(&self, notice: Notice) {
        let bytes = rmp_serde::to_vec(&notice).expect("it has plain values");
        let item = Item { group: self.group, kind: Kind::Notice, bytes: bytes.into() };
        for (peer, versions) in self.status.release().members {
            if peer != self.node && versions.is_some_and(|versions| versions.has_quarantine()) {
                self.links.send(peer, vec![item.clone()]);
            }
        }
    }

    fn time_limit(&self) -> Duration {
        let rank = self.status.membership().members().filter(|member| *member < self.node).count();
        time_limit_of_rank(self.call_time_max, rank)
    }

    fn end_process_for(&self, running: Running) {
        let what = match running {
            Running::Call(place) => format!("a call in entry {}", place.index),
            Running::Query(_) => "a call".to_owned(),
        };
        let reason = format!(
            "{what} of {:?} has not returned within `call_time_max`, which is {:?}",
            self.name, self.call_time_max
        );
        let tracker = Arc::clone(&self.tracker);
        let platform = Arc::clone(&self.platform);
        self.platform.run_blocking(Box::new(move || {
            if tracker.blame(running) {
                platform.end_process_for_call(&reason);
            }
        }));
    }
}
