//! The addresses of the other roles, how answers are counted, and how long to wait for them.

use std::collections::BTreeSet;

use super::{ACCEPTOR, Config, LEARNER, PROPOSER};
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Address, RoleId},
    },
    protocols::single_decree::pause::Pause,
};

impl Config {
    /// Returns the pauses of a role, starting with the shortest.
    pub(super) fn pause(&self, seat: RoleId) -> Pause {
        let longest = self.pause_max();
        Pause::new(self.seed(), seat, self.retry(), longest)
    }

    /// Returns the address of a node's proposer.
    pub(super) fn proposer(&self, node: NodeId) -> Address {
        self.address(node, PROPOSER)
    }

    /// Returns the address of a node's acceptor.
    pub(super) fn acceptor(&self, node: NodeId) -> Address {
        self.address(node, ACCEPTOR)
    }

    /// Returns the address of a node's learner.
    pub(super) fn learner(&self, node: NodeId) -> Address {
        self.address(node, LEARNER)
    }

    fn address(&self, node: NodeId, seat: RoleId) -> Address {
        Address { node, seat }
    }

    /// Tells whether these nodes include at least `needed` acceptors.
    pub(super) fn has_quorum(&self, needed: usize, nodes: &BTreeSet<NodeId>) -> bool {
        let counted = nodes.iter().filter(|node| self.acceptors().is_voter(**node)).count();
        counted >= needed.max(1)
    }
}
