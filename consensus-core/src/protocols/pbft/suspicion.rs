//! When a replica suspects its primary, and when it leaves its view (section 4.5.2).
//!
//! A replica cannot return to a view that it has left. So a replica whose timer expires only tells
//! the others, and still votes. It leaves once `f + 1` replicas want to, and passes their
//! statements on, so that all correct replicas leave with it.
//!
//! These statements are not stored, so after a crash one replica may be the only one that has left.
//! The others then follow it after some time.

use std::time::Duration;

use super::{
    Pbft,
    message::{Message, Signed, Suspect, View},
    state::State,
};
use crate::{
    base::{
        sorted::{self, SortedMap},
        time::Time,
    },
    contract::{membership::voters::NodeId, process::Effects},
};

/// The longest timeout is the request timeout times two to this power: by default, 18 hours.
const DOUBLINGS_MAX: u32 = 16;

/// The timeout shrinks only after so many request timeouts without a slow request.
const CALM_TIMEOUTS: u32 = 10;

/// After so many request timeouts, a replica follows a peer that has left the view alone.
const ALONE_TIMEOUTS: u32 = 20;

/// A faulty replica may leave each view alone, so each peer is followed only once in this time.
const FOLLOWED_ONCE_IN: Duration = Duration::from_secs(24 * 3_600);

#[derive(Clone, Debug, Default)]
pub(super) struct Suspicion {
    /// The latest statement of each replica, and when it was last sent or received.
    suspects: SortedMap<NodeId, (Signed<Suspect>, Time)>,
    /// The peers that the host does not reach, and since when. A later epoch may add any of them.
    absent: SortedMap<NodeId, Time>,
    /// Grows with each view change, and shrinks with each quick decision.
    pub(super) failed_views: u32,
    /// When a request last waited for a large part of the timeout.
    slow_at: Option<Time>,
    /// The last view in which each primary proposed a time that is far from this replica's clock.
    wrong_times: SortedMap<NodeId, View>,
    /// The peers that have left a view in which this replica still is, with that view and since when.
    gone_ahead: SortedMap<NodeId, (View, Time)>,
    /// The view up to which this replica follows each peer, and since when.
    followed: SortedMap<NodeId, (View, Time)>,
}

impl Suspicion {
    /// Forgets the views of an epoch that has ended.
    pub(super) fn forget_views(&mut self) {
        *self = Self { absent: std::mem::take(&mut self.absent), ..Self::default() };
    }

    /// Returns the statements that want this view or a later one.
    pub(super) fn wanting(&self, view: View) -> impl Iterator<Item = &Signed<Suspect>> {
        let suspects = self.suspects.values().map(|(suspect, _)| suspect);
        suspects.filter(move |suspect| suspect.body.0 >= view)
    }
}

impl State {
    /// Returns how long to wait for a view to begin, and in it for a request. It doubles with each
    /// failed view, so it becomes long enough for any network.
    pub(super) fn view_timeout(&self) -> Duration {
        let doublings = self.suspicion.failed_views.saturating_sub(1).min(DOUBLINGS_MAX);
        self.config.request_timeout().saturating_mul(1 << doublings)
    }

    /// Notes that the time of a proposal was refused. If that happens with more than `f` primaries in
    /// turn, the views fail because of clocks. A longer timeout would then only delay the first view
    /// after the clocks are corrected.
    pub(super) fn on_wrong_time(&mut self) {
        let primary = self.primary();
        let view = self.view;
        let keyring = self.config.keyring();
        let Suspicion { wrong_times, failed_views, .. } = &mut self.suspicion;
        wrong_times.insert(primary, view);
        wrong_times.retain(|_, at| view.0.saturating_sub(at.0) < keyring.replicas().len() as u64);
        if wrong_times.len() > keyring.faulty_max() {
            *failed_views = 0;
        }
    }

    /// Halves the timeout if a decision took a small part of it. An overloaded group has quick
    /// decisions too, between its stalls. So no request may have been slow lately.
    pub(super) fn adapt_timeout(&mut self, took: Duration) {
        let calm_time = self.config.request_timeout() * CALM_TIMEOUTS;
        let is_calm = self.suspicion.slow_at.is_none_or(|at| self.now.since(at) >= calm_time);
        if is_calm && took < self.view_timeout() / 4 {
            self.suspicion.failed_views = self.suspicion.failed_views.saturating_sub(1);
        }
    }

    pub(super) fn on_presence(&mut self, peer: NodeId, present: bool) {
        if present {
            self.suspicion.absent.remove(&peer);
        } else {
            self.suspicion.absent.entry(peer).or_insert(self.now);
        }
    }

    pub(super) fn reaches_quorum(&self) -> bool {
        let is_present = |replica: &NodeId| !self.suspicion.absent.contains_key(replica);
        let present_count = self.config.keyring().replicas().filter(is_present).count();
        present_count >= self.config.quorum() && self.is_voter() && !self.waits_to_join()
    }

    /// Suspects the primary of a view that has begun, if a request has waited too long.
    pub(super) fn watch_requests(&mut self, out: &mut Effects<Pbft>) {
        // The request may be in a batch that this replica has yet to execute. After a stop, it waits
        // for the next epoch.
        if self.is_paused()
            || !self.checkpoints.has_state()
            || self.executed < self.low_position()
            || self.has_executed_stop()
        {
            self.restart_timers();
        }
        if self.pool.overdue(self.now, self.view_timeout() / 4).is_some() {
            self.suspicion.slow_at = Some(self.now);
        }
        let is_late = self.pool.overdue(self.now, self.view_timeout()).is_some()
            || self.is_stop_overdue(self.view_timeout());
        let follows_peer = self.follows_lone_peer();
        self.watch_primary(is_late || follows_peer, out);
    }

    /// Returns whether to leave this view because a peer has long been waiting for a later one. That
    /// peer does not vote until then, so the group tolerates one fault less.
    fn follows_lone_peer(&mut self) -> bool {
        if self.view_changes.is_empty() {
            return false;
        }
        let limit = self.config.request_timeout() * ALONE_TIMEOUTS;
        let Suspicion { gone_ahead, followed, .. } = &mut self.suspicion;
        gone_ahead.retain(|_, (view, _)| *view == self.view);
        followed.retain(|_, (_, at)| self.now.since(*at) < FOLLOWED_ONCE_IN);
        // The peer may be several views ahead. A faulty one gets at most one turn of all primaries.
        let replicas = self.config.keyring().replicas().len() as u64;
        let furthest = View(self.view.0.saturating_add(replicas));
        for change in self.view_changes.values().filter(|change| change.body.view > self.view) {
            let (_, since) = *gone_ahead.entry(change.signer).or_insert((self.view, self.now));
            if self.now.since(since) >= limit {
                followed.entry(change.signer).or_insert((change.body.view.min(furthest), self.now));
            }
        }
        followed.values().any(|(view, _)| *view > self.view)
    }

    /// Suspects the primary if it is late, unreachable, or proven to be faulty.
    pub(super) fn watch_primary(&mut self, is_late: bool, out: &mut Effects<Pbft>) {
        let primary = self.primary();
        let id = self.config.id();
        let wanted = Suspect(self.view.next());
        let absent_for = self.suspicion.absent.get(&primary).map(|since| self.now.since(*since));
        let is_absent = absent_for.is_some_and(|time| time >= self.config.request_timeout() / 2);
        // With evidence against more than `f` replicas, the views might change without end.
        let is_faulty = self.evidence.contains_key(&primary)
            && self.evidence.len() <= self.config.keyring().faulty_max();
        if !(is_late || is_absent || is_faulty) || !self.reaches_quorum() {
            return;
        }
        let suspect = match self.suspicion.suspects.get(&id).filter(|(own, _)| own.body == wanted) {
            Some((_, sent)) if self.now.since(*sent) < self.config.log.heartbeat => return,
            Some((own, _)) => own.clone(),
            None => self.config.sign(wanted),
        };
        self.send_all(&Message::Suspect(suspect.clone()), out);
        self.suspicion.suspects.insert(id, (suspect, self.now));
    }

    pub(super) fn on_suspect(&mut self, suspect: Signed<Suspect>) {
        let known = self.suspicion.suspects.get(&suspect.signer).map(|(known, _)| known);
        if suspect.body.0 > self.view
            && (known == Some(&suspect) || self.config.is_signed(&suspect))
        {
            // A statement for an earlier view renews the known one. Otherwise an expired statement
            // of a faulty replica would hide the one that has made another replica leave.
            let latest = match known {
                Some(known) if known.body.0 > suspect.body.0 => known.clone(),
                Some(_) | None => suspect,
            };
            self.suspicion.suspects.insert(latest.signer, (latest, self.now));
        }
    }

    /// Returns the latest view that a correct replica wants, if it is later than this replica's
    /// (PBFT-P22). A suspicion that is not repeated expires.
    pub(super) fn view_to_join(&self) -> Option<View> {
        let wanted_by = |replica: NodeId| {
            let suspect = self.suspicion.suspects.get(&replica);
            let suspect = suspect.filter(|(_, at)| self.now.since(*at) < self.view_timeout());
            let changed = self.view_changes.get(&replica).map(|change| change.body.view);
            let asked_for = suspect.map(|(suspect, _)| suspect.body.0);
            changed.max(asked_for).filter(|view| *view > self.view)
        };
        let mut wanted: Vec<View> =
            self.config.keyring().replicas().filter_map(wanted_by).collect();
        sorted::sort(&mut wanted);
        let faulty = self.config.keyring().faulty_max();
        wanted.into_iter().nth_back(faulty)
    }
}
