//! The releases that the members run: which calls they allow, and when the leader acts on them.

use std::{collections::BTreeSet, time::Duration};

use super::{Config, Effect, Effects, Event, Now, Refusal, Server};
use crate::{
    base::time::Time,
    contract::{log::Index, membership::voters::NodeId},
    state::{
        containment::Hold,
        releases::{Duty, Release, Releases, absent::SKIPPED_SNAPSHOTS_MAX},
        replica::{AnyReplica, GroupCommand, StopReason, Versions},
    },
};

/// The pause before the leader repeats a request that had no effect.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct MemberReleases {
    node: NodeId,
    known: Releases,
    key_lifetime: Duration,
    election_timeout: Duration,
    /// When the leader must check next whether it has to act.
    review_at: Option<Time>,
    /// The group's versions that the host knows of.
    reported: Versions,
    /// The members that were down when this node last skipped a snapshot.
    down_members: Vec<NodeId>,
    /// How many snapshots in a row it has skipped while exactly those members were down.
    skipped_snapshots: u32,
    /// The members that have not taken over from this stopped replica, as when they lag behind.
    failed_successors: BTreeSet<NodeId>,
}

impl MemberReleases {
    pub(super) fn new(config: &Config, replica: &AnyReplica) -> Self {
        let mut own_release = Release::of_type(replica.state_type(), replica.program())
            .with_key_lifetime(config.key_lifetime)
            .with_build(config.builds.as_ref().map(|builds| builds.own), replica.state_type())
            .with_framework(config.framework_version);
        own_release.is_behind = config.is_leaderless && own_release.build.is_some();
        let known = Releases::new(own_release, config.version_max)
            .tolerating(config.faulty_max.unwrap_or(0));
        Self {
            node: config.node,
            known,
            key_lifetime: config.key_lifetime,
            election_timeout: config.timeouts.retry_after,
            review_at: None,
            reported: Versions::FIRST,
            down_members: Vec::new(),
            skipped_snapshots: 0,
            failed_successors: BTreeSet::new(),
        }
    }

    pub(super) fn known(&self) -> &Releases {
        &self.known
    }

    pub(super) fn set_faulty_max(&mut self, faulty_max: usize) {
        self.known = self.known.clone().tolerating(faulty_max);
        self.review_soon();
    }

    /// Notes the release of a peer. Returns whether it is new.
    pub(super) fn hear(&mut self, peer: NodeId, release: Release) -> bool {
        self.known.check_absence(|member| member == peer);
        let is_new = self.known.of(peer) != Some(&release);
        if is_new {
            self.known.hear(peer, release);
            self.review_soon();
        }
        is_new
    }

    /// Notes that a snapshot was skipped, because the group is not raised yet.
    pub(super) fn on_skipped_snapshot(&mut self, now: Now<'_>) {
        self.watch_absence(now);
        self.known.on_skipped_snapshot();
        let is_down = |member: &NodeId| *member != self.node && !now.node.is_present(*member);
        let down_members = Vec::from_iter(now.node.possible_members().members().filter(is_down));
        if down_members != self.down_members {
            self.down_members = down_members;
            self.skipped_snapshots = 0;
        }
        self.skipped_snapshots = self.skipped_snapshots.saturating_add(1);
        self.review_at.get_or_insert(now.time);
    }

    /// Returns the command with which a follower asks to raise the group without absent members. The
    /// leader may have all the snapshots that it needs itself.
    pub(super) fn overdue_raise(
        &mut self,
        now: Now<'_>,
        replica: &AnyReplica,
    ) -> Option<GroupCommand> {
        if replica.is_saveable() {
            return None;
        }
        if !self.known.has_wait_ended() && !self.waits_only_for_leader(now) {
            return None;
        }
        let Duty::Raise(GroupCommand::Raise { mut to, fields }) = self.duty(now, replica, None)?
        else {
            return None;
        };
        let present = replica.versions();
        // A leader that has not heard from an absent member refuses a later version of the framework,
        // and with it the whole request.
        to.framework = present.lowest_raised_framework();
        (to.program > present.program).then_some(GroupCommand::Raise { to, fields })
    }

    /// Returns whether this node keeps skipping snapshots while a member is down for which it does
    /// not wait itself. Releases are kept only in memory, so the leader may not know that this member
    /// was updated before it went down.
    fn waits_only_for_leader(&self, now: Now<'_>) -> bool {
        self.skipped_snapshots >= SKIPPED_SNAPSHOTS_MAX
            && !self.known.awaits_absent()
            && self.down_members.iter().any(|member| !now.node.is_present(*member))
    }

    fn watch_absence(&mut self, now: Now<'_>) {
        self.known.watch_absence(
            (self.node, &now.node.possible_members()),
            now.time,
            self.election_timeout,
            |peer| now.node.is_present(peer),
        );
    }

    /// Notes whether this replica has stopped. Returns whether that has changed.
    pub(super) fn set_stopped(&mut self, is_stopped: bool) -> bool {
        self.known.set_stopped(is_stopped)
    }

    /// Notes where this replica holds. Returns whether that has changed.
    pub(super) fn set_hold(&mut self, hold: Option<Hold>) -> bool {
        self.known.set_hold(hold)
    }

    /// Notes which hold of a peer this replica has passed. Returns whether that has changed.
    pub(super) fn set_passed(&mut self, passed: Option<Index>) -> bool {
        self.known.set_passed(passed)
    }

    /// Notes the group's versions. Returns whether they have changed.
    #[inline]
    pub(super) fn set_versions(&mut self, versions: Versions) -> bool {
        std::mem::replace(&mut self.reported, versions) != versions
    }

    pub(super) fn review_soon(&mut self) {
        self.review_at = Some(Time::ZERO);
    }

    pub(super) fn review_later(&mut self, now: Time) {
        self.review_at = Some(now + RETRY);
    }

    /// Does the same, unless a review is due earlier.
    pub(super) fn review_within(&mut self, now: Time) {
        self.review_at.get_or_insert(now + RETRY);
    }

    pub(super) fn set_leaving(&mut self) {
        self.known.set_leaving();
        self.review_soon();
    }

    pub(super) fn assume_own_framework(&mut self, is_assumed: bool) {
        self.known.assumes_own_framework = is_assumed;
    }

    pub(super) fn has_review(&self) -> bool {
        self.review_at.is_some()
    }

    /// Returns whether a review is due, once for each.
    #[inline]
    pub(super) fn take_review(&mut self, now: Time) -> bool {
        self.review_at.take_if(|due| now >= *due).is_some()
    }

    /// Returns what the leader must do. If there is something, it is reviewed again later.
    ///
    /// A leader that can fail the call at which it is `held` hands over only to a member that has run
    /// it. Any other would hold too, and a transfer keeps the call from being failed.
    pub(super) fn duty(
        &mut self,
        now: Now<'_>,
        replica: &AnyReplica,
        held: Option<Index>,
    ) -> Option<Duty> {
        let is_present = |peer| now.node.is_present(peer);
        self.known.check_absence(is_present);
        if replica.is_saveable() {
            self.known.forget_absence();
        } else {
            self.watch_absence(now);
            self.review_later(now.time);
        }
        let passed_by = |peer| self.known.of(peer).and_then(|release| release.passed);
        let has_failed =
            |peer| self.known.own().is_stopped() && self.failed_successors.contains(&peer);
        let is_fit = |peer| is_present(peer) && passed_by(peer) >= held && !has_failed(peer);
        let duty = self.known.duty(replica, (self.node, &now.node.possible_members()), is_fit);
        if duty.is_none() && !self.failed_successors.is_empty() {
            // All have had their turn. They get another one after a pause.
            self.failed_successors.clear();
            self.review_later(now.time);
        }
        // A member with another key lifetime may go down, which no input reports.
        if duty.is_some() || replica.key_lifetime() != self.key_lifetime {
            self.review_at = Some(now.time + RETRY);
        }
        duty
    }

    pub(super) fn on_failed_transfer(&mut self, to: NodeId) {
        if self.known.own().is_stopped() {
            self.failed_successors.insert(to);
            self.review_soon();
        }
    }

    /// Checks that all members know a user's command, so that its caller learns why it is refused.
    #[inline]
    pub(super) fn check_call(
        &self,
        now: Now<'_>,
        replica: &AnyReplica,
        command: &[u8],
    ) -> Result<(), Refusal> {
        if GroupCommand::is_encoded_in(command) {
            return replica.check_version_of_transaction(command).map_err(Refusal::UnknownCommand);
        }
        let membership = || now.node.possible_members();
        self.known.accept(replica, membership, command).map_err(Refusal::UnknownCommand)
    }

    pub(super) fn are_all_stopped(&self, now: Now<'_>) -> bool {
        self.known.are_all_stopped(self.node, now.node.membership().voters().voters())
    }
}

impl<C, R> Server<C, R> {
    /// Returns the releases of the members.
    pub fn releases(&self) -> &Releases {
        self.releases.known()
    }

    pub(super) fn on_peer_release(
        &mut self,
        peer: NodeId,
        release: Release,
        out: &mut Effects<C, R>,
    ) {
        if self.releases.hear(peer, release) {
            // The peer may have started after this node sent its report to all peers.
            out.extend([Effect::SendRelease(Some(peer)), Effect::Note(Event::ReleasesChanged)]);
        }
    }

    pub(super) fn on_peer_reachable(&mut self, peer: NodeId, out: &mut Effects<C, R>) {
        self.releases.review_soon();
        out.push(Effect::SendRelease(Some(peer)));
        if peer != self.config.node {
            self.repeat_digest_of_update(out);
        }
    }

    /// In a group without a leader, tells the peers whether this node could write the receipts. One
    /// with a full disk cannot, and all commands would wait for it.
    pub(super) fn report_if_behind(&mut self, out: &mut Effects<C, R>) {
        let may_confirm = self.config.is_leaderless && self.releases().own().build.is_some();
        let is_serving = self.reads.has_caught_up() && self.leads();
        if self.releases.known.set_behind(may_confirm && !is_serving) {
            self.releases.review_soon();
            out.push(Effect::SendRelease(None));
        }
    }

    /// Reports a change of the group's versions, and reviews the releases if that is due.
    #[inline]
    pub(super) fn check_releases(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if self.releases.set_versions(self.rules().versions()) {
            // The review proposes the entries that the new versions allow.
            self.releases.review_soon();
            out.push(Effect::Note(Event::ReleasesChanged));
        }
        if self.releases.take_review(now.time) {
            self.review_releases(now, out);
        }
    }

    /// Lets a leader raise the group's versions, or pass on the leadership. A follower that has
    /// stopped because an entry was passed over discards its state, so that it gets a snapshot.
    fn review_releases(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        self.review_claims(now, out);
        self.review_holds(now, out);
        if !self.leads() {
            let reason = self.replica.stopped().map(|stopped| &stopped.reason);
            if matches!(reason, Some(StopReason::PassedOver { .. })) && !self.is_restoring() {
                out.push(Effect::DiscardState);
            }
            if let Some(raise) = self.releases.overdue_raise(now, &self.replica)
                && self.has_tried_upcast()
            {
                self.call_group(now.time, &raise);
            }
        } else {
            let held = self.failable_place().map(|place| place.index);
            match self.releases.duty(now, &self.replica, held) {
                Some(Duty::HandOver(to)) => self.transfer(Some(to)),
                Some(Duty::Raise(raise)) if self.may_propose_raise() => {
                    self.call_group(now.time, &raise)
                }
                Some(Duty::Raise(_)) | None => {}
            }
            self.propose_missing_layout(now);
            self.propose_number_jump(now);
            // Without a leader, no entry marks the moment at which an outgoing member has left.
            if self.config.is_leaderless && now.node.membership().is_joint() {
                self.releases.review_later(now.time);
            }
        }
    }

    pub(super) fn may_propose_raise(&self) -> bool {
        self.replica.may_raise() && !self.awaits_span() && self.has_tried_upcast()
    }

    /// After the raise, there is no way back to the previous release. So the node that proposes it
    /// must know that all states can be converted. Its result holds for the other replicas too.
    fn has_tried_upcast(&self) -> bool {
        !self.replica.is_checking_upcast()
    }
}
