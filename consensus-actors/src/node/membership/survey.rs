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
    base::{known_bugs::KnownBug, runtime},
    config::table::ELECTION_TIMEOUT,
    group::{
        eventual::actor::{DataReport, ReportData},
        hosted::Group,
    },
    net::transport::Feature,
    node::{
        Shared,
        directory::has_begun,
        peer_questions::{Question, answering_peers, ask_each},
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
    /// No two answers were given further apart than this.
    pub(super) duration: Duration,
}

/// A group that needs a change, but that this node does not host.
pub(super) struct ForeignGroup<'a> {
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
        Self { answers, duration: began.elapsed() }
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
        let is_stopped = report.is_stopped && !KnownBug::StoppedReplicaCounts.is_back();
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
    ) -> Option<ForeignGroup<'_>> {
        // With keys, a faulty node could invent a group to prevent its removal.
        if node.identity.auth.is_some() || KnownBug::ChangeMissesGroup.is_back() {
            return None;
        }
        let change = request.change();
        for (host, answer) in &self.answers {
            for (name, GroupReport { members, has_leader, .. }) in answer {
                let lacks_change = !change.is_done(members) && change.apply(members).is_ok();
                let can_join = request.new_node().is_none_or(|(new, _)| self.hosts(new, name));
                if *has_leader && lacks_change && can_join && node.groups.find(name).is_none() {
                    return Some(ForeignGroup { name, host: *host });
                }
            }
        }
        None
    }

    pub(super) fn hosts(&self, member: NodeId, group: &str) -> bool {
        self.answers.get(&member).is_some_and(|answer| answer.contains_key(group))
    }
}

/// Lets all members write to their disks, because an idle node does not notice a stall. They report
/// the result with each frame that they send afterwards.
pub(super) async fn probe_disks(node: &Shared) {
    if KnownBug::IdleDiskUnprobed.is_back() {
        return;
    }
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
    let mut peers = answering_peers(node);
    peers.retain(|peer| members.contains(peer) && !is_older(node, *peer));
    peers
}

/// Returns whether the release of a peer does not know the question.
pub(super) fn is_older(node: &Shared, peer: NodeId) -> bool {
    node.identity.features.has(peer, Feature::Surveys) == Some(false)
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
