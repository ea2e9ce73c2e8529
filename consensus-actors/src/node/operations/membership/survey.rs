//! Asks all nodes how their groups stand, before and after a change of the members.
//!
//! A node alone knows only which peers are connected. It does not know which groups they host, nor
//! whether they have the data.

use std::time::Duration;

use consensus_core::{Membership, NodeId, sorted::SortedMap};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::request::MembershipRequest;
use crate::{
    base::runtime,
    config::table::ELECTION_TIMEOUT,
    group::{
        eventual::actor::{DataReport, ReportData},
        hosted::Group,
    },
    node::{
        Shared,
        directory::has_begun,
        peer_questions::{Question, ask_each},
    },
    storage::journal::STALLED_AFTER,
};

/// A group whose members are those of the cluster, as one node has it.
#[derive(Serialize, Deserialize)]
pub(in crate::node) struct GroupReport {
    members: Membership,
    has_leader: bool,
    has_begun: bool,
    /// Whether the replica serves nothing, for example because its state has diverged.
    is_stopped: bool,
    /// Only an eventual group has this.
    data: Option<DataReport>,
}

type Answer = SortedMap<String, GroupReport>;

/// The answers of this node, and of the peers that are up and know the question.
pub(super) struct Survey {
    answers: SortedMap<NodeId, Answer>,
    /// Whether the cluster has keys, so that a node may lie.
    has_keys: bool,
    /// No two answers were given further apart than this.
    pub(super) duration: Duration,
}

/// A group that lacks a change, and a node that hosts it.
pub(super) struct LackingGroup<'a> {
    pub(super) name: &'a str,
    pub(super) host: NodeId,
}

impl Survey {
    /// Asks the nodes, and tells them that the member `leaving` is about to be removed.
    pub(super) async fn take(node: &Shared, leaving: Option<NodeId>) -> Self {
        let began = Instant::now();
        let limit = node.settings.lock().get(&ELECTION_TIMEOUT);
        let question = Question::Survey { leaving };
        let answered = ask_each::<Answer>(node, surveyed_peers(node), &question, limit).await;
        let mut answers = SortedMap::from_iter(answered);
        answers.insert(node.id, own_answer(node, leaving).await);
        Self { answers, has_keys: node.identity.auth.is_some(), duration: began.elapsed() }
    }

    pub(super) fn data_of(&self, member: NodeId, group: &Group) -> Option<&DataReport> {
        self.answers.get(&member)?.get(&group.name)?.data.as_ref()
    }

    /// Returns whether a member has answered that it takes no part in the quorums of a group.
    pub(super) fn is_idle(&self, member: NodeId, group: &Group) -> bool {
        let Some(answer) = self.answers.get(&member) else { return false };
        let Some(report) = answer.get(&group.name) else { return true };
        // Under PBFT, a node without the keys in force is connected, but follows no primary.
        let is_left_out = group.protocol.is_byzantine() && !report.has_leader;
        // A stopped replica still votes, but a group of such replicas serves nothing.
        let is_stopped = report.is_stopped;
        is_left_out || is_stopped || report.data.as_ref().is_some_and(|data| !data.is_counted)
    }

    /// Returns whether a member has answered that it has never seen a group serve.
    pub(super) fn is_blank(&self, member: NodeId, group: &Group) -> bool {
        let report = self.answers.get(&member).and_then(|answer| answer.get(&group.name));
        report.is_some_and(|report| !report.has_begun)
    }

    /// Returns a running group that lacks a change, and that only other nodes can change. That
    /// happens during an update that adds or drops a group.
    pub(super) fn foreign_group(
        &self,
        node: &Shared,
        request: &MembershipRequest,
    ) -> Option<LackingGroup<'_>> {
        // Without a leader, a group that only a few nodes still host could never make the change.
        let lacking = self.groups_lacking(request, |report| report.has_leader);
        lacking.into_iter().find(|group| node.groups.find(group.name).is_none())
    }

    /// Returns a group of the node `here` in which no replica has made a change. A request misses a
    /// group that has not started on its node yet, unless the directory shows that it runs elsewhere.
    pub(super) fn missed_group(&self, here: NodeId, request: &MembershipRequest) -> Option<&str> {
        let change = request.change();
        let is_changed_anywhere = |name: &str| {
            let mut reports = self.answers.values().filter_map(|answer| answer.get(name));
            reports.any(|report| change.is_done(&report.members))
        };
        let lacking = self.groups_lacking(request, |report| report.has_begun);
        let mut names = lacking.into_iter().map(|group| group.name);
        names.find(|name| self.hosts(here, name) && !is_changed_anywhere(name))
    }

    /// Returns the groups that lack a change, once for each report that says so and that `counts`.
    fn groups_lacking(
        &self,
        request: &MembershipRequest,
        counts: impl Fn(&GroupReport) -> bool,
    ) -> Vec<LackingGroup<'_>> {
        // A faulty node could invent a group to prevent its removal.
        if self.has_keys {
            return Vec::new();
        }
        let change = request.change();
        let mut lacking = Vec::new();
        for (host, answer) in &self.answers {
            for (name, report) in answer {
                let members = &report.members;
                let lacks_change = !change.is_done(members) && change.apply(members).is_ok();
                let can_join = request.new_node().is_none_or(|(new, _)| self.hosts(new, name));
                if counts(report) && lacks_change && can_join {
                    lacking.push(LackingGroup { name, host: *host });
                }
            }
        }
        lacking
    }

    pub(super) fn hosts(&self, member: NodeId, group: &str) -> bool {
        self.answers.get(&member).is_some_and(|answer| answer.contains_key(group))
    }
}

/// Lets all members write to their disks, because an idle node does not notice a stall. They report
/// the result with each frame that they send afterwards.
pub(super) async fn probe_disks(node: &Shared) {
    let limit = STALLED_AFTER + node.settings.lock().get(&ELECTION_TIMEOUT);
    let probe = |member| async move {
        if member == node.id {
            probe_own_disk(node).await;
        } else {
            node.questions.ask_within::<()>(member, &Question::ProbeDisk, limit).await;
        }
    };
    let members = surveyed_peers(node).into_iter().chain([node.id]);
    runtime::join_all(members.map(probe)).await;
}

pub(in crate::node) async fn probe_own_disk(node: &Shared) {
    let data = node.data();
    node.records.probe_disk(&data).await;
}

/// Returns the members that are up, and know the questions about changes.
pub(super) fn surveyed_peers(node: &Shared) -> Vec<NodeId> {
    let members = node.identity.peer_table.peer_ids();
    let mut peers = node.identity.present_peers();
    peers.retain(|peer| members.contains(peer));
    peers
}

pub(in crate::node) async fn own_answer(node: &Shared, leaving: Option<NodeId>) -> Answer {
    let mut answer = Answer::new();
    for (name, group) in node.groups.on_all_nodes() {
        let data = match group.eventual() {
            Some(inbox) => inbox.actor.send(ReportData { here: node.id, leaving }).await.ok(),
            None => None,
        };
        let status = group.status();
        let has_leader = status.leader.is_some();
        let is_stopped = group.log.status.is_stopped();
        let has_begun = has_begun(&group);
        let members = status.membership;
        answer.insert(name, GroupReport { members, has_leader, has_begun, is_stopped, data });
    }
    answer
}

#[cfg(test)]
mod tests {
    use consensus_core::Members;

    use super::*;
    use crate::node::operations::membership::request::MemberRole;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    /// Creates a survey in which the nodes 1, 2 and 3 report these voters for the group `pages`.
    /// It has no leader, as just after a restart.
    fn survey(voters_by_node: [&[u64]; 3]) -> Survey {
        let answer = |voters: &[u64]| {
            let has_begun = !voters.is_empty();
            let members = Members::new(voters.iter().copied().map(node));
            let members = members.map(Membership::from).unwrap_or_default();
            let report = GroupReport {
                members,
                has_leader: false,
                has_begun,
                is_stopped: false,
                data: None,
            };
            Answer::from_iter([("pages".to_owned(), report)])
        };
        let answers = (1..).map(node).zip(voters_by_node.map(answer)).collect();
        Survey { answers, has_keys: false, duration: Duration::ZERO }
    }

    // Goal: the addition of node 3 is not done while a group lacks it, whether or not that group has
    // started on node 3. A replica that only lags holds nothing up.
    #[test]
    fn group_without_the_change_is_found() {
        let addition = MembershipRequest::Add {
            node: node(3),
            address: String::new(),
            role: MemberRole::Voter,
        };
        let before: &[u64] = &[1, 2];
        for on_new_node in [&[], before] {
            let unchanged = survey([before, before, on_new_node]);
            assert_eq!(
                unchanged.missed_group(node(3), &addition),
                Some("pages"),
                "the group is not found"
            );
        }
        let changed = survey([&[1, 2, 3], before, before]);
        assert_eq!(changed.missed_group(node(3), &addition), None);
    }
}
