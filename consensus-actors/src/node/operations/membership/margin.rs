//! How many more failures a group survives, under the quorums that it really uses.

use std::fmt;

use consensus_core::{Members, Membership, NodeId, pbft::Keyring};

use crate::{
    group::hosted::Group,
    node::{Shared, regions::summary::describe_regions},
    storage::journal::DiskHealth,
};

/// The voters of a group, and how many of them are up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quorum {
    pub(crate) voters: usize,
    pub(crate) up: usize,
    /// How many voters the group needs to go on, even if its leader is among the failed ones.
    pub(crate) size: usize,
    witnesses: usize,
    is_eventual: bool,
}

impl Quorum {
    /// Returns the quorum of a group with its present members.
    pub(crate) fn in_force(node: &Shared, group: &Group) -> Self {
        let members = group.status().membership;
        Self::of(Some(group), &members, members.voters(), &|voter| can_write(node, voter))
    }

    /// Returns the quorum of a group with these `voters`. Without a group, it is a majority.
    pub(super) fn of(
        group: Option<&Group>,
        members: &Membership,
        voters: &Members,
        is_up: &dyn Fn(NodeId) -> bool,
    ) -> Self {
        let is_eventual = group.is_some_and(Group::is_eventual);
        // The quorums of an eventual group consist of the nodes that store its data.
        let counts = |voter: &NodeId| !(is_eventual && members.is_witness(*voter));
        let voters: Members = voters.voters().filter(counts).collect();
        Self {
            voters: voters.voters().len(),
            up: voters.voters().filter(|voter| is_up(*voter)).count(),
            size: group.map_or_else(|| voters.majority(), |group| size_in(group, &voters)),
            witnesses: voters.voters().filter(|voter| members.is_witness(*voter)).count(),
            is_eventual,
        }
    }

    /// Returns how many more nodes may fail before writes stop. Returns `None` if they have stopped
    /// already.
    pub(crate) fn failures_tolerated(self) -> Option<usize> {
        self.up.checked_sub(self.size)
    }
}

fn size_in(group: &Group, voters: &Members) -> usize {
    if group.protocol.is_byzantine() && !voters.is_empty() {
        return Keyring::quorum_of(voters.voters().len());
    }
    let flexible = group.log.status.quorum_sizes(voters);
    flexible.map_or_else(|| voters.majority(), |sizes| sizes.prepare().max(sizes.accept()))
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = if self.is_eventual { " at the level `quorum`" } else { "" };
        write!(f, "{} of {}: ", self.up, self.voters)?;
        match self.failures_tolerated() {
            None => return write!(f, "nothing can be written{level}"),
            Some(0) => return write!(f, "one more failure stops writes{level}"),
            Some(1) => f.write_str("it survives one more failure")?,
            Some(more) => write!(f, "it survives {more} more failures")?,
        }
        let copies_min = self.size.saturating_sub(self.witnesses);
        if self.failures_tolerated() >= Some(copies_min) {
            f.write_str(
                ", unless only witnesses are left of the nodes that acknowledged a command",
            )?;
        }
        Ok(())
    }
}

/// The effect of a change on a group's quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) before: Quorum,
    pub(crate) after: Quorum,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.after.voters > self.before.voters { "makes" } else { "leaves" };
        write!(f, "{verb} {}", self.after)
    }
}

/// Returns whether a member is up, and can write to its disk.
pub(super) fn can_write(node: &Shared, member: NodeId) -> bool {
    if member == node.id {
        return node.records.disk_health() == DiskHealth::Writable;
    }
    let health = node.identity.reports.health();
    node.identity.is_up(member)
        && health.get(&member).is_none_or(|peer| peer.disk == DiskHealth::Writable)
}

/// Returns the region that survives the fewest failures once its replica on `outgoing` has moved.
/// A region has only some of the cluster's nodes, so further nodes do not make it safer.
pub(super) fn weakest_region(
    node: &Shared,
    outgoing: Option<NodeId>,
    incoming: Option<NodeId>,
) -> Option<(String, Quorum)> {
    let list = describe_regions(node, None);
    let takers = list.nodes.iter().filter(|taker| taker.up && !taker.draining);
    let takers = Vec::from_iter(takers.filter_map(|taker| NodeId::new(taker.id)).chain(incoming));
    let mut quorums = Vec::new();
    for region in list.regions.iter().filter(|region| region.serves && !region.nodes.is_empty()) {
        let holders = Vec::from_iter(region.nodes.iter().filter_map(|id| NodeId::new(*id)));
        let staying = || holders.iter().filter(|holder| Some(**holder) != outgoing);
        let has_taker = takers.iter().any(|taker| !holders.contains(taker));
        let moved = usize::from(has_taker && staying().count() < holders.len());
        let voters = staying().count() + moved;
        let up = staying().filter(|holder| can_write(node, **holder)).count() + moved;
        let quorum = Quorum { voters, up, size: voters / 2 + 1, ..Quorum::default() };
        quorums.push((region.name.clone(), quorum));
    }
    quorums.into_iter().min_by_key(|(_, quorum)| quorum.failures_tolerated())
}
