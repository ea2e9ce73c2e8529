//! When a change of the members may be reported as done.
//!
//! An operator who reads "done" switches the old machine off, and goes on to the next one. So it is
//! not enough that the groups have committed the change. The new node must serve.

use consensus_core::NodeId;

use super::{
    eventual,
    request::MembershipRequest,
    survey::{LackingGroup, Survey},
};
use crate::{
    base::known_bugs::KnownBug,
    group::hosted::Group,
    net::transport::{Standing, query_obstacle},
    node::{
        Shared,
        directory::{has_begun, is_pending},
    },
};

/// Returns why a change is not done, although the groups of this node have committed it.
pub(super) async fn why_unfinished(
    node: &Shared,
    request: &MembershipRequest,
    only: Option<&str>,
) -> Option<String> {
    if KnownBug::DoneBeforeNodeServes.is_back() {
        return None;
    }
    // A removed node has no links. Its eventual groups had a quorum before it left.
    if node.identity.peer_table.standing() != Standing::Removed
        && let Some(reason) = why_groups_lag(node, request, only).await
    {
        return Some(reason);
    }
    let member = request.incoming_member()?;
    let obstacle = obstacle_of(node, request, member, only).await?;
    Some(format!("{member} does not serve yet: {obstacle}"))
}

async fn why_groups_lag(
    node: &Shared,
    request: &MembershipRequest,
    only: Option<&str>,
) -> Option<String> {
    let survey = Survey::take(node, None).await;
    if only.is_none()
        && let Some(LackingGroup { name, host }) = survey.foreign_group(node, request)
    {
        return Some(format!("this node does not host {name:?}; repeat the request at {host}"));
    }
    if only.is_none()
        && let Some(name) = survey.missed_group(node.id, request)
    {
        return Some(format!("{name:?} has not made the change yet; repeat the request"));
    }
    for (name, group) in node.groups.on_all_nodes() {
        if let Some(reason) = why_members_are_assumed(request, &group, &survey) {
            return Some(reason);
        }
        let is_concerned = group.is_eventual()
            && only.is_none_or(|wanted| name == wanted)
            && group.status().membership.is_member(node.id)
            && !is_pending(node, &name, &group);
        if is_concerned && !eventual::has_quorum(request, &group, &survey) {
            return Some(format!(
                "the voters of {name:?} are copying its data; if this lasts, start those that are \
                 down"
            ));
        }
    }
    None
}

/// Under PBFT, a replica without entries assumes that its group is new, and has the members of the
/// node's other groups. Its node is then ready, although the group may never have added it.
fn why_members_are_assumed(
    request: &MembershipRequest,
    group: &Group,
    survey: &Survey,
) -> Option<String> {
    if !group.protocol.is_byzantine() {
        return None;
    }
    let name = &group.name;
    if !has_begun(group) {
        return Some(format!("{name:?} has not begun on this node; repeat the request at another"));
    }
    let blank = request.incoming_member().filter(|member| survey.is_blank(*member, group))?;
    Some(format!("{blank} does not serve yet: it has not copied {name:?}"))
}

async fn obstacle_of(
    node: &Shared,
    request: &MembershipRequest,
    member: NodeId,
    only: Option<&str>,
) -> Option<String> {
    let peer_table = &node.identity.peer_table;
    if member == node.id {
        return peer_table.own_obstacle(only);
    }
    let named = request.new_node().map(|(_, address)| address.to_owned());
    match peer_table.address(member).or(named) {
        Some(address) => {
            query_obstacle(&node.network, &node.identity, member, &address, only).await
        }
        None => Some("its address is unknown".to_owned()),
    }
}
