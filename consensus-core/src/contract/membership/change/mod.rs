//! Membership changes that operators request.
//!
//! Raft always changes voters through a joint configuration, even a single one (dissertation 4.3).
//! A new member first follows the log and becomes a voter when it has caught up (4.2.1). So the
//! group can commit entries during the whole change.

mod error;
mod waiting;
mod wire;

use std::collections::BTreeSet;

pub use error::ChangeError;
pub(crate) use waiting::{ChangeProgress, WaitingChanges};

use crate::contract::membership::{
    Membership, Parts,
    voters::{Members, NodeId},
};

/// A change of a group's membership. It takes effect as a whole. A repeated request has no further
/// effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a member that follows the log and does not vote.
    AddLearner {
        /// The node. Its id must be new to the group.
        node: NodeId,
        /// Its address.
        contact: String,
    },
    /// Adds a member that follows the log, and votes as soon as it has caught up. The node may
    /// already be a learner.
    AddVoter {
        /// The node. Its id must be new to the group, unless it is a learner.
        node: NodeId,
        /// Its address.
        contact: String,
    },
    /// Makes a learner a voter. It must have caught up.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// Makes a voter a learner.
    Demote {
        /// The voter.
        node: NodeId,
    },
    /// Removes a member. Its id can never be used again.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// Adds `new` as a learner. As soon as it has caught up, it replaces `old` in one step.
    Replace {
        /// The member to remove. It need not be alive.
        old: NodeId,
        /// The new node. Its id must be new to the group.
        new: NodeId,
        /// The address of the new node.
        contact: String,
    },
    /// Makes a member a witness, which stores no commands. This cannot be undone.
    Witness {
        /// The member.
        node: NodeId,
    },
    /// Changes the address of a member.
    Move {
        /// The member.
        node: NodeId,
        /// Its new address.
        contact: String,
    },
    /// Several changes in one step. The list must not contain another one.
    All(Vec<Self>),
}

/// The maximum number of members of a group. More would only make majorities slower.
pub const MEMBERS_MAX: usize = 64;

/// The maximum length of a member's address in bytes.
pub const CONTACT_BYTES_MAX: usize = 255;

impl Change {
    /// Returns whether the change makes a member a witness.
    pub fn makes_witness(&self) -> bool {
        self.steps().iter().any(|step| matches!(step, Self::Witness { .. }))
    }

    /// Returns the single changes in this one.
    fn steps(&self) -> &[Self] {
        match self {
            Self::All(changes) => changes,
            Self::AddLearner { .. }
            | Self::AddVoter { .. }
            | Self::Promote { .. }
            | Self::Demote { .. }
            | Self::Remove { .. }
            | Self::Replace { .. }
            | Self::Witness { .. }
            | Self::Move { .. } => std::slice::from_ref(self),
        }
    }

    /// Returns `membership` after the change. If it is joint, the change applies to the
    /// configuration that will replace it.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is invalid in any state of the group.
    pub fn apply(&self, membership: &Membership) -> Result<Membership, ChangeError> {
        let mut parts = membership.after_joint().parts().clone();
        let mut counted =
            self.steps().iter().filter_map(|step| step.node_that_needs_data(membership));
        if let Some(node) = counted.find(|node| self.needs_data_from_witness(*node, membership)) {
            return Err(ChangeError::StaysWitness { node });
        }
        for step in self.steps() {
            parts.change(step)?;
        }
        parts.check()?;
        let mut grown = parts.clone();
        for learner in parts.joining.keys().copied() {
            // The promotion of another learner may have removed it.
            if grown.is_member(learner) {
                grown.promote(learner)?;
            }
        }
        grown.check()?;
        Ok(Membership::of(parts))
    }

    /// Returns `membership` after the change, for a protocol without learners. There a new node votes
    /// from the start of its epoch.
    pub(crate) fn apply_at_once(&self, membership: &Membership) -> Result<Membership, ChangeError> {
        if self.makes_witness() {
            return Err(ChangeError::NoWitnesses);
        }
        let with_joining = self.apply(membership)?;
        let joining = with_joining.joining().map(|(node, _)| node).collect();
        let next = with_joining.with_promoted(&joining)?;
        if next.learners().next().is_some() {
            return Err(ChangeError::NoLearners);
        }
        Ok(next)
    }

    /// Returns the node that needs the data after a step, if any.
    fn node_that_needs_data(&self, membership: &Membership) -> Option<NodeId> {
        match self {
            Self::AddVoter { node, .. } | Self::AddLearner { node, .. } => Some(*node),
            // A node that replaces a witness is a witness itself.
            Self::Replace { old, new, .. } => (!membership.is_witness(*old)).then_some(*new),
            Self::Promote { .. }
            | Self::Demote { .. }
            | Self::Remove { .. }
            | Self::Witness { .. }
            | Self::Move { .. }
            | Self::All(_) => None,
        }
    }

    /// Returns whether a node that needs the data is a witness. A witness never gets it.
    fn needs_data_from_witness(&self, node: NodeId, membership: &Membership) -> bool {
        let makes_it_witness =
            |step: &Self| matches!(step, Self::Witness { node: witness } if *witness == node);
        membership.is_witness(node) && !self.steps().iter().any(makes_it_witness)
    }

    /// Returns whether `membership`, which is committed, already includes the change.
    pub fn is_done(&self, membership: &Membership) -> bool {
        let votes = |node: NodeId| membership.voters().is_voter(node);
        let is_done = |step: &Self| match step {
            Self::AddLearner { node, .. } => {
                membership.is_member(*node) && !self.needs_data_from_witness(*node, membership)
            }
            Self::AddVoter { node, .. } => {
                votes(*node) && !self.needs_data_from_witness(*node, membership)
            }
            Self::Promote { node } => votes(*node),
            Self::Demote { node } => {
                membership.is_learner(*node) && !membership.parts().joining.contains_key(node)
            }
            Self::Remove { node } => membership.is_retired(*node),
            Self::Replace { old, new, .. } => {
                membership.is_member(*new)
                    && membership.is_retired(*old)
                    && !membership.parts().joining.contains_key(new)
            }
            Self::Witness { node } => membership.is_witness(*node),
            Self::Move { node, contact } => {
                membership.contact(*node).unwrap_or_default() == contact
            }
            Self::All(_) => false,
        };
        !membership.is_joint() && self.steps().iter().all(is_done)
    }
}

impl Parts {
    fn change(&mut self, step: &Change) -> Result<(), ChangeError> {
        match step {
            Change::AddLearner { node, contact } => self.add_member(*node, contact),
            Change::AddVoter { node, contact } => {
                self.add_member(*node, contact)?;
                if !self.voters.is_voter(*node) {
                    self.joining.entry(*node).or_insert(None);
                }
                Ok(())
            }
            Change::Promote { node } => self.promote(*node),
            Change::Demote { node } => self.demote(*node),
            Change::Remove { node } => self.remove(*node),
            Change::Replace { old, new, contact } => self.replace(*old, *new, contact),
            Change::Witness { node } => {
                self.check_member(*node)?;
                self.witnesses.insert(*node);
                Ok(())
            }
            Change::Move { node, contact } => {
                self.check_member(*node)?;
                self.set_contact(*node, contact);
                Ok(())
            }
            // The decoder refuses nested lists. One that was built in code is applied completely.
            Change::All(steps) => steps.iter().try_for_each(|step| self.change(step)),
        }
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.voters.is_voter(node) || self.learners.contains(&node)
    }

    fn check_member(&self, node: NodeId) -> Result<(), ChangeError> {
        if self.is_member(node) { Ok(()) } else { Err(ChangeError::NotAMember { node }) }
    }

    fn add_member(&mut self, node: NodeId, contact: &str) -> Result<(), ChangeError> {
        if self.retired.contains(&node) {
            return Err(ChangeError::Retired { node });
        }
        if !self.is_member(node) {
            self.learners.insert(node);
        }
        match self.contacts.get(&node) {
            Some(known) if !contact.is_empty() && known != contact => {
                Err(ChangeError::Elsewhere { node, contact: known.clone() })
            }
            Some(_) => Ok(()),
            None => {
                self.set_contact(node, contact);
                Ok(())
            }
        }
    }

    /// Sets the address of a member. An empty one removes it.
    fn set_contact(&mut self, node: NodeId, contact: &str) {
        if contact.is_empty() {
            self.contacts.remove(&node);
        } else {
            self.contacts.insert(node, contact.to_owned());
        }
    }

    fn promote(&mut self, node: NodeId) -> Result<(), ChangeError> {
        self.check_member(node)?;
        self.learners.remove(&node);
        self.voters.insert(node);
        match self.joining.remove(&node).flatten() {
            Some(replaced) if self.is_member(replaced) => self.remove(replaced),
            Some(_) | None => Ok(()),
        }
    }

    fn demote(&mut self, node: NodeId) -> Result<(), ChangeError> {
        self.check_member(node)?;
        self.voters.remove(node);
        self.learners.insert(node);
        self.joining.remove(&node);
        Ok(())
    }

    fn remove(&mut self, node: NodeId) -> Result<(), ChangeError> {
        if self.retired.contains(&node) {
            return Ok(());
        }
        self.check_member(node)?;
        self.voters.remove(node);
        self.learners.remove(&node);
        self.joining.remove(&node);
        for replaced in self.joining.values_mut() {
            replaced.take_if(|replaced| *replaced == node);
        }
        self.witnesses.remove(&node);
        self.contacts.remove(&node);
        self.retired.insert(node);
        Ok(())
    }

    fn replace(&mut self, old: NodeId, new: NodeId, contact: &str) -> Result<(), ChangeError> {
        if old == new {
            return Err(ChangeError::SameNode { node: old });
        }
        if !self.retired.contains(&old) {
            self.check_member(old)?;
        }
        self.add_member(new, contact)?;
        if self.witnesses.contains(&old) {
            self.witnesses.insert(new);
        }
        let joins = self.voters.is_voter(old) || self.joining.contains_key(&old);
        if joins && !self.voters.is_voter(new) {
            self.joining.insert(new, Some(old));
            Ok(())
        } else {
            self.remove(old)
        }
    }

    fn check(&self) -> Result<(), ChangeError> {
        let voters = self.voters.voters().len();
        if voters == 0 {
            return Err(ChangeError::NoVoter);
        }
        // So every majority has a member that stores the commands.
        let witnesses = self.voters.voters().filter(|node| self.witnesses.contains(node)).count();
        if witnesses * 2 >= voters {
            return Err(ChangeError::TooManyWitnesses { witnesses, voters });
        }
        let members = voters + self.learners.len();
        if members > MEMBERS_MAX {
            return Err(ChangeError::TooMany { members });
        }
        let longest = self.contacts.values().map(String::len).max().unwrap_or_default();
        if longest > CONTACT_BYTES_MAX {
            return Err(ChangeError::LongContact { bytes: longest });
        }
        Ok(())
    }
}

impl Membership {
    /// Returns the next configuration on the way to `target`, which is not joint. It is a joint one
    /// if the voters differ, else `target` itself (dissertation 4.3).
    pub(crate) fn next_toward(&self, target: &Self) -> Self {
        let from = self.parts();
        let to = target.parts();
        if from.voters == to.voters {
            return target.clone();
        }
        let outgoing = from.voters.clone();
        let mut parts = Parts { outgoing, ..to.clone() };
        // Voters of the old configuration are not removed yet.
        for node in from.voters.voters() {
            parts.retired.remove(&node);
            if from.witnesses.contains(&node) {
                parts.witnesses.insert(node);
            }
            if let Some(contact) = from.contacts.get(&node) {
                parts.contacts.entry(node).or_insert_with(|| contact.clone());
            }
        }
        Self::of(parts)
    }

    /// Returns the configuration that follows a joint one. A configuration that is not joint is
    /// returned unchanged.
    #[doc(hidden)]
    #[must_use]
    pub fn after_joint(&self) -> Self {
        if !self.is_joint() {
            return self.clone();
        }
        let mut parts = Parts { outgoing: Members::default(), ..self.parts().clone() };
        for node in
            self.outgoing().voters().filter(|node| !parts.is_member(*node)).collect::<Vec<_>>()
        {
            parts.witnesses.remove(&node);
            parts.contacts.remove(&node);
            parts.retired.insert(node);
        }
        Self::of(parts)
    }

    /// Returns the configurations that a leader may reach without a request: the present one, the
    /// one after a joint one, and those in which some of the waiting learners have become voters.
    pub(crate) fn automatic_successors(&self) -> Vec<Self> {
        let after = self.after_joint();
        let joining: Vec<NodeId> = after.joining().map(|(node, _)| node).collect();
        let subset_of = |mask: u64| {
            let chosen = joining.iter().enumerate().filter(|(at, _)| mask >> at & 1 == 1);
            chosen.map(|(_, node)| *node).collect::<BTreeSet<_>>()
        };
        let subsets = (1..1 << joining.len()).map(subset_of);
        let grown: Vec<_> =
            subsets.filter_map(|promoted| after.with_promoted(&promoted).ok()).collect();
        [self.clone(), after].into_iter().chain(grown).collect()
    }

    /// Returns the membership after these learners have become voters.
    pub(crate) fn with_promoted(&self, learners: &BTreeSet<NodeId>) -> Result<Self, ChangeError> {
        let steps = learners.iter().map(|node| Change::Promote { node: *node });
        Change::All(steps.collect()).apply(self)
    }
}
