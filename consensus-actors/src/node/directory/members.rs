//! The cluster's members as this node knows them, with or without a directory.

use std::collections::BTreeMap;

use consensus_core::{Members, Membership, NodeId, directory::members_of_groups};

use crate::node::Shared;

/// Returns the members of the cluster without asking the directory, which may not exist yet.
///
/// They are those of this node's groups. While a group changes its voters, they are uncertain, and
/// the result is empty. If no group has members yet, this node and all its peers that were not
/// removed count as voters.
pub(crate) fn known_members(node: &Shared) -> Membership {
    let table = &node.identity.peer_table;
    let groups = table.memberships();
    if !groups.is_empty() {
        return members_of_groups(&groups).unwrap_or_default();
    }
    let (removed, peers): (Vec<_>, Vec<_>) =
        table.peers().into_iter().partition(|(_, peer)| peer.removed);
    let voters: Members = peers.iter().map(|(id, _)| *id).chain([node.id]).collect();
    let mut members = Membership::from(voters).with_retired(removed.iter().map(|(id, _)| *id));
    for (id, peer) in peers {
        members = members.with_contact(id, peer.contact);
    }
    members
}

pub(in crate::node) fn hears_majority(node: &Shared) -> bool {
    let members = known_members(node);
    let is_up = |voter: &NodeId| node.identity.is_up(*voter);
    members.voters().voters().filter(is_up).count() >= members.voters().majority()
}

/// Returns the first membership of a group: the founders, or no members on a node that joins
/// them.
pub(crate) fn first_membership(addresses: &BTreeMap<NodeId, String>) -> Membership {
    let Some(founders) = Members::new(addresses.keys().copied()) else {
        return Membership::default();
    };
    let reached = addresses.iter().filter(|(_, address)| !address.is_empty());
    reached.fold(founders.into(), |membership: Membership, (node, address)| {
        membership.with_contact(*node, address)
    })
}
