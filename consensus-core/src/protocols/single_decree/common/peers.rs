//! The addresses of the other roles, how answers are counted, and how long to wait for them.

use std::collections::BTreeSet;

use super::{ACCEPTOR, Config, LEARNER, PROPOSER, mutant::Mutant};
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
        let pause = Pause::new(self.seed(), seat, self.retry(), self.pause_max());
        pause.fixed(self.has_bug(Mutant::PauseFixed))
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

    /// Returns the node for which an answer counts. With the bug `doubles`, a repeated answer
    /// counts for another node.
    pub(super) fn counted_for(
        &self,
        from: NodeId,
        counted: &BTreeSet<NodeId>,
        doubles: Mutant,
    ) -> NodeId {
        let mut others = self.acceptors().voters().filter(|other| !counted.contains(other));
        let doubled = self.has_bug(doubles) && counted.contains(&from);
        if doubled { others.next().unwrap_or(from) } else { from }
    }

    /// Tells whether these nodes include at least `needed` acceptors.
    pub(super) fn has_quorum(
        &self,
        needed: usize,
        off_by_one: Mutant,
        nodes: &BTreeSet<NodeId>,
    ) -> bool {
        let short_by = usize::from(self.has_bug(off_by_one));
        let counted = nodes.iter().filter(|node| self.acceptors().is_voter(**node)).count();
        counted >= needed.saturating_sub(short_by).max(1)
    }
}
