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
    /// Returns the next step of `leader`, whose log has these `members`.
    pub fn next_step(
        &self,
        leader: ReplicaId,
        members: &Membership,
        reports: &Reports,
    ) -> Option<Step> {
        let all = || members.members().map(ReplicaId::from);
        let votes = |it: &ReplicaId| members.is_voter(it.member());
        let is_retired = |it: &ReplicaId| members.is_retired(it.member());
        let is_settled = self.moving.is_none()
            && self.replicas.iter().all(votes)
            && all().count() == self.replicas.len();
        if is_settled || members.is_joint() || all().any(|it| it.generation > self.generation) {
            return None;
        }
        let group = GroupId::named(&self.name);
        if self.wanted().any(|it| is_retired(&it)) {
            let removed = self.replicas.iter().copied().filter(is_retired).collect();
            return Some(commit(group, all().filter(votes).collect(), removed));
        }
        // The new replica of a cancelled move is added too, so that its removal stops late requests.
        let missing =
            self.replicas.iter().filter(|it| !members.is_member(it.member()) && !is_retired(it));
        let added = Vec::from_iter(
            missing.map(|it| Change::AddLearner { node: it.member(), contact: String::new() }),
        );
        if !added.is_empty() {
            return Some(Step::Change(Change::All(added), None));
        }
        let is_ready = |it: &ReplicaId| {
            reports.get(&it.node).is_some_and(|report| report.ready.contains(&(group, *it)))
        };
        if let Some(learner) = self.wanted().find(|it| !votes(it) && !is_ready(it)) {
            return Some(Step::Await(learner.node));
        }
        let wanted = Vec::from_iter(self.wanted());
        if wanted.contains(&leader) {
            let others =
                all().filter(|it| !self.replicas.contains(it)).chain(self.replicas.iter().copied());
            let removed = others.filter(|it| !wanted.contains(it)).collect();
            return Some(commit(group, wanted, removed));
        }
        // A leader that removed itself would leave the region without one for an election timeout.
        let up = self.wanted().filter(votes).filter_map(|it| Some((it, reports.get(&it.node)?)));
        match up
            .filter(|(_, it)| !it.behind.contains(&group) && it.families.contains_key(&self.family))
            .min_by_key(|(_, it)| it.led.len())
        {
            Some((successor, _)) => Some(Step::Transfer(successor)),
            None if wanted.iter().all(votes) => Some(Step::Await(wanted.first()?.node)),
            None => Some(Step::Change(Change::All(promote(&wanted).collect()), None)),
        }
    }
}

fn promote(voters: &[ReplicaId]) -> impl Iterator<Item = Change> {
    voters.iter().map(|it| Change::Promote { node: it.member() })
}

fn commit(group: GroupId, voters: Vec<ReplicaId>, removed: Vec<ReplicaId>) -> Step {
    let steps =
        promote(&voters).chain(removed.iter().map(|it| Change::Remove { node: it.member() }));
    Step::Change(Change::All(steps.collect()), Some(Command::Committed { group, voters, removed }))
}
