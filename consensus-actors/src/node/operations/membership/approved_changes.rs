//! Checks that an operator requests the change of members that the owners have approved.
//!
//! Groups under PBFT enforce this themselves, so there the checks only say early what is missing. In
//! a cluster that has keys but no such group, nothing else enforces it.

use std::{fmt, sync::Arc};

use consensus_core::{Change, ChangeError, NodeId, internal::next_keyring, pbft::Keyring};

use super::{
    approvals::{
        ABANDONING, approvers, check_groups_have_begun, describe_approvals, describe_missing,
        missing_approvers,
    },
    request::{MemberRole, MembershipRequest},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
    },
    group::{hosted::Group, status::EpochKeys},
    net::transport::PeerAuth,
    node::Shared,
};

const APPROVE_ELSEWHERE: &str =
    "put this node's public.json on the other nodes, and run `keys approve` on each of them";

/// The nodes that leave and join from one epoch to the next. It is displayed as what an operator
/// must run.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Step {
    leaving: Option<NodeId>,
    joining: Option<NodeId>,
}

impl Step {
    fn between(present: &Keyring, next: &Keyring) -> Self {
        Self {
            leaving: present.replicas().find(|node| next.replica(*node).is_none()),
            joining: next.replicas().find(|node| present.replica(*node).is_none()),
        }
    }

    /// Returns whether a keyring has the node that joins, and lacks the one that leaves.
    fn is_made_in(self, keyring: &Keyring) -> bool {
        let is_listed = |node: NodeId| keyring.replica(node).is_some();
        self.joining.is_none_or(is_listed) && !self.leaving.is_some_and(is_listed)
    }

    fn of_request(change_request: &MembershipRequest) -> Self {
        Self {
            leaving: change_request.removed_member(),
            joining: change_request.new_node().map(|(node, _)| node),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.leaving, self.joining) {
            (Some(old), Some(new)) => write!(f, "`replace {} {}`", old.number(), new.number()),
            (Some(old), None) => write!(f, "`remove {}`", old.number()),
            (None, Some(new)) => write!(f, "`add {}`", new.number()),
            (None, None) => f.write_str("`keys approve` on the other nodes"),
        }
    }
}

/// Checks that the keys allow a change, and that enough owners have approved it.
pub(super) async fn check_approved(
    node: &Shared,
    auth: &PeerAuth,
    change_request: &MembershipRequest,
    only: Option<&str>,
) -> Result {
    if only.is_some() || change_request.needed_capability().is_some() {
        let message = "in a cluster with keys, each node in public.json votes in all groups; add \
                       nodes as voters, and leave out --group";
        return Err(Error::new(Code::BadChange, message));
    }
    let requested = Step::of_request(change_request);
    let checked = if let Some(keys) = earliest_keys_without(node, &change_request.change()) {
        check_groups_have_begun(node)?;
        if auth.has_unchecked_keys() {
            let message = "this node has not accepted the public.json with which it has started; \
                           run `keys approve` here";
            return Err(Error::new(Code::Starting, message));
        }
        check_next_epoch(node, auth, keys.keyring(), requested).await
    } else if auth.has_run_pbft() {
        check_other_groups_follow(node, &auth.keyring_in_force(), requested)
    } else {
        check_without_pbft(node, &auth.latest_keyring(), requested).await
    };
    checked.map_err(|reason| Error::new(Code::BadChange, format!("{change_request}: {reason}")))
}

/// Returns the earliest keys among the groups under PBFT that have yet to make a change.
fn earliest_keys_without(node: &Shared, change: &Change) -> Option<Arc<EpochKeys>> {
    let groups = node.groups.all().into_values();
    let unchanged = groups.filter(|group| {
        // The replica of a new node has no members until it has caught up.
        let members = group.status().membership;
        !members.is_empty() && !change.is_done(&members.after_joint())
    });
    let keys = unchanged.filter_map(|group| group.log.status.epoch_keys());
    keys.min_by_key(|keys| keys.keyring().epoch())
}

/// Checks that a request leads to the epoch after `present`, and that a quorum has approved that.
async fn check_next_epoch(
    node: &Shared,
    auth: &PeerAuth,
    present: &Keyring,
    requested: Step,
) -> Result<(), String> {
    let history = auth.keys().history;
    let next = next_keyring(&history, present);
    let next = next.ok_or_else(|| ChangeError::NotApproved.to_string())?;
    let approved = Step::between(present, next);
    if requested != approved {
        return Err(format!(
            "epoch {} of this node's public.json comes next; run {approved}, or see {ABANDONING}",
            next.epoch()
        ));
    }
    // A group that has made the change shows that a quorum has approved it.
    if auth.keyring_in_force().epoch() >= next.epoch() {
        return Ok(());
    }
    let approvers = approvers(node, present, next).await;
    if approvers.len() < present.quorum() {
        return Err(format!("{}; {APPROVE_ELSEWHERE}", describe_approvals(&approvers, present)));
    }
    Ok(())
}

/// Checks that a request leads the other groups to the members that those under PBFT have. They may
/// have missed an earlier change, whose new node was lost halfway.
fn check_other_groups_follow(
    node: &Shared,
    in_force: &Keyring,
    requested: Step,
) -> Result<(), String> {
    check_listed(in_force, requested)?;
    let Some(new) = requested.joining else { return Ok(()) };
    for (name, group) in node.groups.on_all_nodes() {
        let members = group.status().membership;
        let has_leaving_node = requested.leaving.is_some_and(|old| members.is_member(old));
        if members.is_empty() || members.is_member(new) || has_leaving_node {
            continue;
        }
        let unlisted = members.members().find(|member| in_force.replica(*member).is_none());
        let remaining = Step { leaving: unlisted, joining: Some(new) };
        if remaining != requested {
            return Err(format!("the groups under pbft have {new}; for {name:?}, run {remaining}"));
        }
    }
    Ok(())
}

/// Checks that each running member that stays has the latest keyring. Without PBFT, no proof tells a
/// node of a new key, so a member without that keyring would refuse the new node.
async fn check_without_pbft(
    node: &Shared,
    latest: &Keyring,
    requested: Step,
) -> Result<(), String> {
    check_listed(latest, requested)?;
    let mut missing = missing_approvers(node, latest).await;
    missing.retain(|peer| ![requested.leaving, requested.joining].contains(&Some(*peer)));
    if missing.is_empty() || KnownBug::OneApprovalSuffices.is_back() {
        return Ok(());
    }
    Err(format!("{}; {APPROVE_ELSEWHERE}", describe_missing(&missing)))
}

fn check_listed(keyring: &Keyring, requested: Step) -> Result<(), String> {
    if requested.is_made_in(keyring) {
        return Ok(());
    }
    Err(ChangeError::NotApproved.to_string())
}

/// Returns the form that a request takes in one group. A group under PBFT that has made an abandoned
/// change needs another step to the approved members than the groups that have not.
pub(super) fn request_in(group: Option<&Group>, request: &MembershipRequest) -> MembershipRequest {
    let own_step = group.and_then(|group| step_toward(group, request));
    match (own_step, request.new_node()) {
        (Some(Step { leaving: Some(node), joining: None }), _) => {
            MembershipRequest::Remove { node }
        }
        (Some(Step { leaving, joining }), Some((new, address))) if joining == Some(new) => {
            let address = address.to_owned();
            match leaving {
                Some(dead) => MembershipRequest::Replace { dead, new, address },
                None => MembershipRequest::Add { node: new, address, role: MemberRole::Voter },
            }
        }
        _ => request.clone(),
    }
}

/// Returns the approved step of a group under PBFT, if that step would complete the request.
fn step_toward(group: &Group, request: &MembershipRequest) -> Option<Step> {
    let keys = group.log.status.epoch_keys()?;
    let next = keys.approved.as_ref()?;
    let requested = Step::of_request(request);
    let completes_request = !requested.is_made_in(keys.keyring()) && requested.is_made_in(next);
    completes_request.then(|| Step::between(keys.keyring(), next))
}
