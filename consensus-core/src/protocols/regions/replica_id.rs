//! The ids under which the replicas of a region are members of its group.

use serde::{Deserialize, Serialize};

use crate::contract::{
    membership::{Membership, Parts, voters::NodeId},
    process::GroupId,
};

/// The id of a member has the node in so many bits, and the generation above them.
const NODE_BITS: u32 = 40;

/// The highest id of a node that hosts a sharded family.
pub const NODE_ID_MAX: u64 = (1 << NODE_BITS) - 1;

/// The highest generation.
pub(super) const GENERATION_MAX: u32 = (1 << (64 - NODE_BITS)) - 1;

/// A replica of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "NodeId", into = "NodeId")]
pub struct ReplicaId {
    /// The node that has it.
    pub node: NodeId,
    /// The generation of the region in which it was added. It is 0 for a replica from before its
    /// family was sharded, which so keeps its ids and files.
    pub generation: u32,
}

impl ReplicaId {
    /// Returns the id that the protocol uses.
    pub fn member(self) -> NodeId {
        let generation_bits = u64::from(self.generation) << NODE_BITS;
        NodeId::new(self.node.number() | generation_bits).unwrap_or(self.node)
    }

    /// Returns the id of the replica's records and snapshots on its node.
    pub fn storage(self, group: GroupId) -> GroupId {
        GroupId(group.0.wrapping_add(self.generation.into()))
    }

    /// Returns the nodes of a region's members.
    pub fn nodes_of(members: &Membership) -> Membership {
        let node = |member| Self::from(member).node;
        Membership::of(Parts {
            voters: members.voters().voters().map(node).collect(),
            outgoing: members.outgoing().voters().map(node).collect(),
            learners: members.learners().map(node).collect(),
            ..members.parts().clone()
        })
    }
}

impl From<NodeId> for ReplicaId {
    fn from(member: NodeId) -> Self {
        let node = NodeId::new(member.number() & NODE_ID_MAX).unwrap_or(member);
        Self { node, generation: (member.number() >> NODE_BITS) as u32 }
    }
}

impl From<ReplicaId> for NodeId {
    fn from(replica: ReplicaId) -> Self {
        replica.member()
    }
}
