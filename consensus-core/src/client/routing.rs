//! Selects the replica that gets a call.

use super::call::Call;
use crate::contract::membership::voters::NodeId;

/// The replicas that a client can send to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Routing {
    /// The leader, which takes every request.
    pub(super) leader: Option<NodeId>,
    /// The local replica, which takes queries.
    pub(super) local: Option<NodeId>,
    /// A replica that takes queries while no leader is known.
    pub(super) reachable: Option<NodeId>,
    /// In a group without a leader: the node at which all nodes queue for locks.
    pub(super) arbiter: Option<NodeId>,
}

impl Routing {
    /// Returns the node that gets a call; `None` if there is none for it at present.
    pub(super) fn target_of<W>(&self, call: &Call<W>) -> Option<NodeId> {
        if self.arbiter.is_some() && call.contends_for_locks() {
            return self.arbiter;
        }
        let reads = |_: &NodeId| call.is_query() && !call.leader_only;
        let follower = || self.reachable.filter(reads);
        self.local.filter(reads).or(self.leader).or_else(follower)
    }

    /// Returns whether any node is known.
    pub(super) fn has_target(&self) -> bool {
        self.leader.or(self.local).or(self.reachable).is_some()
    }

    /// Returns whether a call goes to the local replica, which always answers or refuses it.
    pub(super) fn is_local<W>(&self, call: &Call<W>) -> bool {
        self.local.is_some() && self.target_of(call) == self.local && call.is_query()
    }
}
