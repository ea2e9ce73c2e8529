//! The list of the cluster's members.

use std::collections::{BTreeMap, BTreeSet};

use consensus_core::{Index, Membership, NodeId, Status, sorted::SortedMap};

use crate::{
    answers::{Member, MemberInGroup, Members, WaitingNode},
    config::constants::DIRECTORY,
    node::Shared,
};

/// Returns the members with their groups, and the state of this node's contact with each.
pub(crate) async fn describe_members(node: &Shared) -> Members {
    let mut groups = Vec::new();
    for (name, group) in node.groups.on_all_nodes() {
        let status = group.status();
        let is_led_here = status.role == "leader";
        let followers = if is_led_here { group.followers().await } else { Vec::new() };
        let followers = followers.into_iter().collect();
        groups.push(GroupView { name, status, followers });
    }
    if groups.iter().all(|group| group.status.membership.is_empty()) {
        let status = node.directory.as_ref().and_then(|directory| directory.status());
        let name = DIRECTORY.to_owned();
        groups.extend(status.map(|status| GroupView { name, status, followers: SortedMap::new() }));
    }
    describe(node, &groups)
}

/// A group as this node sees it.
struct GroupView {
    name: String,
    status: Status,
    /// How far the log of each follower is known to match, if this node leads.
    followers: SortedMap<NodeId, Index>,
}

fn describe(node: &Shared, groups: &[GroupView]) -> Members {
    let peer_table = &node.identity.peer_table;
    let peers = peer_table.peers();
    let refusals = peer_table.refusals();
    let failure_detector = &node.identity.failure_detector;
    let memberships = || groups.iter().map(|group| &group.status.membership);
    let members: BTreeSet<NodeId> = memberships().flat_map(Membership::members).collect();
    let removed: BTreeSet<NodeId> = memberships().flat_map(Membership::retired).collect();
    let describe = |member: &NodeId| {
        let is_here = *member == node.id;
        let address = if is_here {
            node.identity.address.as_deref()
        } else {
            peers.get(member).map(|peer| &*peer.address)
        };
        let parts = groups
            .iter()
            .filter(|group| group.status.membership.is_member(*member))
            .map(|group| describe_role(group, *member))
            .collect();
        let last_frame_age = failure_detector.last_frame_age(*member);
        Member {
            id: member.number(),
            address: address.filter(|address| !address.is_empty()).map(Into::into),
            answers_here: is_here,
            up: is_here || failure_detector.is_present(*member),
            heard_ms_ago: last_frame_age.map(|age| age.as_millis() as u64),
            refusal: refusals.get(member).map(|refusal| refusal.reason.to_string()),
            is_misconfigured: refusals.get(member).is_some_and(|refusal| refusal.is_mistaken()),
            groups: parts,
        }
    };
    let waiting: BTreeMap<NodeId, String> = peer_table.waiting();
    let waiting = waiting.iter().filter(|(id, _)| !members.contains(id));
    Members {
        cluster: node.cluster.to_string(),
        node: node.id.number(),
        standing: peer_table.standing().name().into(),
        members: members.iter().map(describe).collect::<Vec<_>>(),
        waiting: waiting
            .map(|(id, address)| WaitingNode { id: id.number(), address: address.clone() })
            .collect::<Vec<_>>(),
        removed: removed
            .iter()
            .filter(|id| !members.contains(id))
            .map(|id| id.number())
            .collect::<Vec<_>>(),
    }
}

/// Describes the role of a member in a group.
fn describe_role(group: &GroupView, member: NodeId) -> MemberInGroup {
    let GroupView { name, status, followers } = group;
    let membership = &status.membership;
    let matched = followers.get(&member);
    let joining = membership.joining().find(|(node, _)| *node == member);
    MemberInGroup {
        group: name.clone(),
        role: role(membership, member).into(),
        leads: status.leader == Some(member),
        matched: matched.map(|matched| matched.0),
        behind: matched.map(|matched| status.last.0.saturating_sub(matched.0)),
        joining: joining.is_some(),
        replaces: joining.and_then(|(_, replaced)| replaced).map(NodeId::number),
    }
}

/// Returns the role of a member in a group. In a joint configuration, this is its role after the
/// change.
pub(crate) fn role(membership: &Membership, member: NodeId) -> &'static str {
    if membership.is_witness(member) {
        "witness"
    } else if membership.voters().is_voter(member) {
        "voter"
    } else if membership.outgoing().is_voter(member) {
        "leaving"
    } else {
        "learner"
    }
}
