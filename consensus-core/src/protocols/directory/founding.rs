//! How the nodes agree on the first members of the directory.
//!
//! The member with the lowest id asks all others. It founds the directory if each of them answers
//! that it has none, and lists the same members. It stores the first members, and the other nodes
//! copy them.
//!
//! A second founder needs the answers of all its members. So the first founder, and each node that
//! has copied from it, must have been removed. Nodes copy nothing from a removed node, so the first
//! directory reaches no member after that.

use super::Mutant;
use crate::{
    base::bug_switch::Bugs,
    contract::membership::{Membership, voters::NodeId},
};

/// The rules for a node that has no directory.
#[derive(Clone, Debug)]
pub struct Founding {
    node: NodeId,
    view: Membership,
    bugs: Bugs<Mutant>,
}

impl Founding {
    /// Takes the members of the cluster, as `node` knows them now.
    pub fn new(node: NodeId, view: Membership) -> Self {
        Self { node, view, bugs: Bugs::default() }
    }

    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(self, mutant: Mutant) -> Self {
        Self { bugs: Bugs::only(mutant), ..self }
    }

    /// Returns the first members of the directory if this node may found it, and `None` if it must
    /// wait. `views` has the members that each peer without a directory has listed. Only the lowest
    /// id founds, and only if all other members agree, so that no cluster gets two directories.
    pub fn found(&self, views: &[(NodeId, Membership)]) -> Option<Membership> {
        let agrees = |member: NodeId| {
            let view = views.iter().find(|(peer, _)| *peer == member);
            view.is_some_and(|(_, view)| {
                view.members().eq(self.view.members()) || self.bugs.has(Mutant::ViewsNotCompared)
            })
        };
        let mut members = self.view.members();
        let has_lowest_id = members.next() == Some(self.node);
        (has_lowest_id && members.all(agrees)).then(|| self.view.clone())
    }

    /// Returns whether this node copies the first members that a peer has.
    pub fn copies_from(&self, peer: NodeId) -> bool {
        self.view.is_member(peer)
    }
}
