//! How a running node leaves an eventual group.
//!
//! The data is not in the group's log, so a committed change of the members says nothing about who
//! has it. A removed node is cut off. It therefore leaves in steps, each of which can be repeated:
//!
//! 1. Its successor becomes a further voter, and copies the data.
//! 2. The node becomes a learner, once the voters that stay are a quorum without it.
//! 3. It stops acknowledging writes alone, and these voters pull what only it has.

use std::time::Duration;

use consensus_core::{NodeId, eventual::Members};

use super::{
    margin::can_write,
    request::{MemberRole, MembershipRequest},
    survey::Survey,
};
use crate::{
    base::error::{Code, Error, Result},
    group::hosted::Group,
    node::Shared,
};

/// How long a hand-over waits for a node that has gone silent in its last step. It may be restarting.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// What must happen in a group before a member can leave.
pub(super) enum Step {
    Change(MembershipRequest),
    /// Replicas are copying data.
    Wait,
}

/// Returns whether a member leaves in steps. With keys it does not, since it may be faulty.
pub(super) fn can_hand_over(node: &Shared, member: NodeId) -> bool {
    can_write(node, member) && node.identity.auth.is_none()
}

/// Refuses a change after which a voter could not copy the data.
pub(super) fn check(node: &Shared, request: &MembershipRequest, group: &Group) -> Result {
    let Some(data) = group.eventual() else { return Ok(()) };
    let Some(old) = request.removed_member() else { return Ok(()) };
    let name = &group.name;
    if data.status().voters == [old] {
        let message = format!(
            "{request}: it is the only voter with the data of {name:?}; `add` or `promote` another \
             node, and then `remove` this one"
        );
        return Err(Error::new(Code::CatchingUp, message));
    }
    let members = group.status().membership;
    let Some((new, _)) = request.new_node() else { return Ok(()) };
    let mut others = storing_voters(group);
    let is_one_step = others.contains(&old) && !members.is_member(new) && !can_hand_over(node, old);
    others.retain(|voter| *voter != old);
    let is_majority_up = is_majority(&others, |voter| node.identity.is_up(voter));
    if is_one_step && !is_majority_up {
        let message = format!(
            "{request}: too few nodes are up from which {new} could copy the data of {name:?}; \
             start the others first, or `remove` those that are lost"
        );
        return Err(Error::new(Code::NoMajority, message));
    }
    Ok(())
}

/// Returns the next step in a group, or `None` if the change can be made.
pub(super) fn next_step(
    node: &Shared,
    request: &MembershipRequest,
    group: &Group,
    survey: &Survey,
) -> Option<Step> {
    let old = request.outgoing_member()?;
    let members = group.status().membership;
    let has_data = members.is_member(old) && !members.is_witness(old);
    if !has_data {
        return None;
    }
    if members.is_joint() {
        return Some(Step::Wait);
    }
    let is_running = can_hand_over(node, old);
    // An abandoned removal may have made the node a learner here. Its successor must still vote.
    let adds_first = if members.is_voter(old) { is_running } else { votes_in_cluster(node, old) };
    if let Some((new, address)) = request.new_node()
        && !members.is_voter(new)
        && adds_first
    {
        let add =
            MembershipRequest::Add { node: new, address: address.into(), role: MemberRole::Voter };
        return Some(Step::Change(add));
    }
    if !is_running {
        let was_handing_over = !members.is_voter(old) && votes_in_cluster(node, old);
        let pulled_ago = survey.data_of(node.id, group).and_then(|data| data.pulled_ago);
        let may_return =
            !node.identity.is_up(old) && pulled_ago.is_some_and(|ago| ago < RETURN_TIMEOUT);
        return (was_handing_over && may_return).then_some(Step::Wait);
    }
    if !has_quorum(request, group, survey) {
        return Some(Step::Wait);
    }
    if members.is_voter(old) {
        return Some(Step::Change(MembershipRequest::Demote { node: old }));
    }
    let is_cut_off_next = request.removed_member().is_some();
    (is_cut_off_next && !is_copied(old, group, survey)).then_some(Step::Wait)
}

fn votes_in_cluster(node: &Shared, member: NodeId) -> bool {
    node.directory_state().is_some_and(|state| state.members().is_voter(member))
}

/// Returns the voters of a group's log that are to store the data.
fn storing_voters(group: &Group) -> Vec<NodeId> {
    Members::from(&group.status().membership).voters.into_iter().collect()
}

/// Returns whether the replicas have followed the group's log, and a majority of the voters that
/// stay has the data. A new voter must be among them.
pub(super) fn has_quorum(request: &MembershipRequest, group: &Group, survey: &Survey) -> bool {
    let voters = storing_voters(group);
    let counts = |voter: NodeId| {
        survey.data_of(voter, group).is_some_and(|data| data.is_counted && data.voters == voters)
    };
    let mut staying = voters.clone();
    staying.retain(|voter| Some(*voter) != request.outgoing_member());
    let new_voter = request.incoming_member().filter(|member| voters.contains(member));
    new_voter.is_none_or(counts) && is_majority(&staying, counts)
}

/// Returns whether a majority of the voters has all writes that the learner `old` has acknowledged.
fn is_copied(old: NodeId, group: &Group, survey: &Survey) -> bool {
    let Some(leaving_for) = survey.data_of(old, group).and_then(|data| data.leaving_for) else {
        return false;
    };
    let has_pulled = |voter: NodeId| {
        let pulled_ago = survey.data_of(voter, group).and_then(|data| data.pulled_ago);
        pulled_ago.is_some_and(|ago| ago.saturating_add(survey.duration) < leaving_for)
    };
    is_majority(&storing_voters(group), has_pulled)
}

fn is_majority(voters: &[NodeId], counts: impl Fn(NodeId) -> bool) -> bool {
    2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len()
}
