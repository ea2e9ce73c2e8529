//! Completes an update that converts the state, although a member is lost.
//!
//! A release that converts the state takes no snapshots until the group is raised, because the
//! earlier release could not read them. A lost member would prevent that for ever. Meanwhile the log
//! grows, a replica with a damaged snapshot cannot catch up, and Multi-Paxos and EPaxos cannot
//! replace the member.
//!
//! So a node that keeps skipping snapshots asks the leader to raise the group without the
//! members that are down. The leader agrees if it has long missed these members too. The node
//! also asks if it knows that they were updated, because the leader may not know that.
//!
//! If such a member returns with the earlier release, its replica stops at the entry that raises the
//! group, and continues when the member is updated.

use std::time::Duration;

use super::{Releases, duties::members_with_commands};
use crate::{
    base::time::Time,
    contract::membership::{Membership, voters::NodeId},
};

/// The wait ends when so many snapshots were skipped, and so many election timeouts have passed.
/// The restart of the last node in a rolling update should not end it.
pub(crate) const SKIPPED_SNAPSHOTS_MAX: u32 = 10;
const WAIT_TIMEOUTS: u32 = 30;

/// The wait for members that are down, and are the only ones without this node's program.
#[derive(Clone, Debug)]
pub(super) struct Absence {
    members: Vec<NodeId>,
    since: Time,
    skipped_snapshots: u32,
    /// Whether it has lasted for [`WAIT_TIMEOUTS`].
    is_long: bool,
}

impl Releases {
    /// Notes whether all members without this node's program are down, and for how long.
    pub fn watch_absence(
        &mut self,
        (here, membership): (NodeId, &Membership),
        now: Time,
        election_timeout: Duration,
        is_reached: impl Fn(NodeId) -> bool,
    ) {
        let knows_program = |member: NodeId| {
            let release = if member == here { Some(&self.own) } else { self.of(member) };
            release.is_some_and(|release| release.versions.program >= self.own.versions.program)
        };
        let outdated = Vec::from_iter(
            members_with_commands(membership).filter(|member| !knows_program(*member)),
        );
        let is_any_up = outdated.iter().any(|member| is_reached(*member));
        // Replicas that may lie do not accept one node's word that a member is down. They leave
        // out only the members whose removal their owners have approved.
        if outdated.is_empty() || is_any_up || self.faulty_max > 0 {
            self.forget_absence();
            return;
        }
        self.absence.take_if(|absence| absence.members != outdated);
        let absence = self.absence.get_or_insert(Absence {
            members: outdated,
            since: now,
            skipped_snapshots: 0,
            is_long: false,
        });
        absence.is_long = now.since(absence.since) >= election_timeout * WAIT_TIMEOUTS;
    }

    /// Ends the wait, because no conversion depends on absent members.
    pub(crate) fn forget_absence(&mut self) {
        self.absence = None;
    }

    /// Notes that this node has skipped a snapshot, because the group is not raised yet.
    pub fn on_skipped_snapshot(&mut self) {
        if let Some(absence) = &mut self.absence {
            absence.skipped_snapshots = absence.skipped_snapshots.saturating_add(1);
        }
    }

    /// Returns whether only members that are down keep the group from this node's program.
    pub(crate) fn awaits_absent(&self) -> bool {
        self.absence.is_some() && self.own.versions.program <= self.limit
    }

    /// Returns whether this node wants the group to be raised without the absent members.
    pub(crate) fn has_wait_ended(&self) -> bool {
        let absence = self.absence.as_ref();
        absence.is_some_and(|absence| {
            absence.is_long && absence.skipped_snapshots >= SKIPPED_SNAPSHOTS_MAX
        })
    }

    /// Returns whether this node would agree to that, but has no need for it itself.
    pub(super) fn prefers_to_wait(&self) -> bool {
        self.absence.as_ref().is_some_and(|absence| absence.is_long) && !self.has_wait_ended()
    }

    /// Waits for all members again if one of the absent ones is back.
    pub(crate) fn check_absence(&mut self, is_reached: impl Fn(NodeId) -> bool) {
        self.absence.take_if(|absence| absence.members.iter().any(|member| is_reached(*member)));
    }

    /// Returns whether the program's version may be raised without this member.
    pub(super) fn is_left_out(&self, member: NodeId) -> bool {
        let absence = self.absence.as_ref();
        absence.is_some_and(|absence| absence.is_long && absence.members.contains(&member))
    }
}
