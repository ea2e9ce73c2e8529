//! How the leader of a region makes its members those of the map.
//!
//! Its map may be old, and its requests may arrive late. So a request that removes a member also
//! names all voters that stay, and fails if one of them is gone.

use super::{Command, Region, ReplicaId, Reports};
use crate::contract::{
    membership::{Membership, change::Change, voters::NodeId},
    process::GroupId,
};

/// What the leader of a region does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait until this node has copied the state.
    Await(NodeId),
    /// Transfer the leadership.
    Transfer(ReplicaId),
    /// Change the members. Once that is committed, send the command to the directory.
    Change(Change, Option<Command>),
}

impl Region {
    /// Returns the next step of `leader`, whose log has these `members`. A move adds the new
    /// replica as a learner, waits until it has the state, and then promotes it and removes the old
    /// one. Returns `None` if the members match the map, or if the leader must wait for the end of
    /// a joint configuration or for a newer map.
    pub fn next_step(
        &self,
        leader: ReplicaId,
        members: &Membership,
        reports: &Reports,
    ) -> Option<Step> {
        let in_log = || members.members().map(ReplicaId::from);
        let is_voter = |replica: &ReplicaId| members.is_voter(replica.member());
        let is_retired = |replica: &ReplicaId| members.is_retired(replica.member());

        let is_settled = self.moving.is_none()
            && self.replicas.iter().all(is_voter)
            && in_log().count() == self.replicas.len();
        let is_map_outdated = in_log().any(|replica| replica.generation > self.generation);
        if is_settled || members.is_joint() || is_map_outdated {
            return None;
        }

        // A removed member never returns. If the map still wants one, it must learn of the removal.
        let group = GroupId::named(&self.name);
        if self.wanted().any(|replica| is_retired(&replica)) {
            let removed = self.replicas.iter().copied().filter(is_retired).collect();
            return Some(commit(group, in_log().filter(is_voter).collect(), removed));
        }

        let additions = self.missing_learners(members);
        if !additions.is_empty() {
            return Some(Step::Change(Change::All(additions), None));
        }

        let has_state = |replica: &ReplicaId| {
            let report = reports.get(&replica.node);
            report.is_some_and(|report| report.ready.contains(&(group, *replica)))
        };
        let still_copying = self.wanted().find(|replica| !is_voter(replica) && !has_state(replica));
        if let Some(learner) = still_copying {
            return Some(Step::Await(learner.node));
        }

        let wanted = Vec::from_iter(self.wanted());
        if wanted.contains(&leader) {
            let only_in_log = in_log().filter(|replica| !self.replicas.contains(replica));
            let leaving = self.replicas.iter().copied().filter(|replica| !wanted.contains(replica));
            let removed = only_in_log.chain(leaving).collect();
            return Some(commit(group, wanted, removed));
        }

        // A leader that removed itself would leave the region without one for an election timeout.
        match self.successor(group, members, reports) {
            Some(successor) => Some(Step::Transfer(successor)),
            None if wanted.iter().all(is_voter) => Some(Step::Await(wanted.first()?.node)),
            // The new replica can succeed the leader once it votes.
            None => Some(Step::Change(Change::All(promote(&wanted).collect()), None)),
        }
    }

    /// Returns the changes that add those replicas of the map which the log has never had.
    ///
    /// The new replica of a cancelled move is added too, so that its removal stops late requests.
    fn missing_learners(&self, members: &Membership) -> Vec<Change> {
        self.replicas
            .iter()
            .map(|replica| replica.member())
            .filter(|member| !members.is_member(*member) && !members.is_retired(*member))
            .map(|node| Change::AddLearner { node, contact: String::new() })
            .collect()
    }

    /// Chooses the next leader: of the voters that stay and can lead, the one whose node leads the
    /// fewest groups.
    fn successor(
        &self,
        group: GroupId,
        members: &Membership,
        reports: &Reports,
    ) -> Option<ReplicaId> {
        let voters = self.wanted().filter(|replica| members.is_voter(replica.member()));
        let up = voters.filter_map(|replica| Some((replica, reports.get(&replica.node)?)));
        let able_to_lead = up.filter(|(_, report)| {
            !report.behind.contains(&group) && report.families.contains_key(&self.family)
        });
        let (successor, _) = able_to_lead.min_by_key(|(_, report)| report.led.len())?;
        Some(successor)
    }
}

fn promote(voters: &[ReplicaId]) -> impl Iterator<Item = Change> {
    voters.iter().map(|replica| Change::Promote { node: replica.member() })
}

/// Returns the step that promotes and removes members in one change, and then tells the map.
fn commit(group: GroupId, voters: Vec<ReplicaId>, removed: Vec<ReplicaId>) -> Step {
    let removals = removed.iter().map(|replica| Change::Remove { node: replica.member() });
    let change = Change::All(promote(&voters).chain(removals).collect());
    Step::Change(change, Some(Command::Committed { group, voters, removed }))
}
