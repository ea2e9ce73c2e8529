//! Requests of operators to change a membership, and their effect on a group's quorum.
//!
//! A request is checked before it begins, in every group that it
//! concerns. The check computes the new membership and how many of its voters are up. It also calls
//! the address of a node that is to be added: the node must be running, must have the requested id,
//! and must not belong to another cluster (`changes.rs`). Then the request is sent as an
//! `Admin` request to each group's leader, which makes the final decision. The operator need not
//! stay connected, since the log records that a learner is to become a voter.

use std::fmt;

use consensus_core::{Capability, Change, ChangeError, Members, Membership, NodeId};

use super::margin::{Effect, Quorum};
use crate::{base::sync::lock, group::hosted::Group};

/// A request of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipRequest {
    /// Adds a node.
    Add { node: NodeId, address: String, role: MemberRole },
    /// Makes a learner a voter.
    Promote { node: NodeId },
    /// Makes a voter a learner.
    Demote { node: NodeId },
    /// Removes a member.
    Remove { node: NodeId },
    /// Removes a member and adds another node in its place.
    Replace { dead: NodeId, new: NodeId, address: String },
}

/// The role of a new member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MemberRole {
    /// Votes, once it has caught up.
    #[default]
    Voter,
    /// Receives the log, and does not vote.
    Learner,
    /// Votes, and stores no data.
    Witness,
}

impl MembershipRequest {
    /// Returns the membership change that carries out the request.
    pub(crate) fn change(&self) -> Change {
        match self.clone() {
            Self::Add { node, address: contact, role } => match role {
                MemberRole::Voter => Change::AddVoter { node, contact },
                MemberRole::Learner => Change::AddLearner { node, contact },
                MemberRole::Witness => {
                    Change::All(vec![Change::AddVoter { node, contact }, Change::Witness { node }])
                }
            },
            Self::Promote { node } => Change::Promote { node },
            Self::Demote { node } => Change::Demote { node },
            Self::Remove { node } => Change::Remove { node },
            Self::Replace { dead, new, address } => {
                Change::Replace { old: dead, new, contact: address }
            }
        }
    }

    /// Returns what a protocol needs for this change, if not every protocol has that.
    pub(crate) fn needed_capability(&self) -> Option<Capability> {
        match self {
            Self::Add { role: MemberRole::Witness, .. } => Some(Capability::Witnesses),
            Self::Add { role: MemberRole::Learner, .. } | Self::Demote { .. } => {
                Some(Capability::Learners)
            }
            Self::Add { role: MemberRole::Voter, .. }
            | Self::Promote { .. }
            | Self::Remove { .. }
            | Self::Replace { .. } => None,
        }
    }

    /// Returns the node that is added, and its address.
    pub(crate) fn new_node(&self) -> Option<(NodeId, &str)> {
        match self {
            Self::Add { node, address, .. } => Some((*node, address)),
            Self::Replace { new, address, .. } => Some((*new, address)),
            Self::Promote { .. } | Self::Demote { .. } | Self::Remove { .. } => None,
        }
    }

    /// Returns the member that leaves the cluster.
    pub(crate) fn removed_member(&self) -> Option<NodeId> {
        if matches!(self, Self::Demote { .. }) { None } else { self.outgoing_member() }
    }

    /// Returns the member that can no longer lead after the change.
    pub(crate) fn outgoing_member(&self) -> Option<NodeId> {
        match self {
            Self::Demote { node } | Self::Remove { node } | Self::Replace { dead: node, .. } => {
                Some(*node)
            }
            Self::Add { .. } | Self::Promote { .. } => None,
        }
    }

    /// Returns the node that joins, or gets a vote.
    pub(crate) fn incoming_member(&self) -> Option<NodeId> {
        match self {
            Self::Add { node, .. } | Self::Promote { node } | Self::Replace { new: node, .. } => {
                Some(*node)
            }
            Self::Demote { .. } | Self::Remove { .. } => None,
        }
    }

    /// Returns the effect of the change on a majority, given which nodes are up. Returns `None` if
    /// the change has already been made.
    ///
    /// # Errors
    /// [`ChangeError`] if the change makes no sense, or would leave the group without a majority.
    pub(crate) fn effect(
        &self,
        membership: &Membership,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Result<Option<Effect>, ChangeError> {
        let effect = self.effect_on(None, membership, &is_up)?;
        if let Some(Effect { after, .. }) = effect
            && after.failures_tolerated().is_none()
        {
            return Err(ChangeError::NoMajority { voters: after.voters, heard: after.up });
        }
        Ok(effect)
    }

    /// Returns the effect of the change under the quorums of a group, even if it leaves none.
    pub(super) fn effect_on(
        &self,
        group: Option<&Group>,
        membership: &Membership,
        is_up: &dyn Fn(NodeId) -> bool,
    ) -> Result<Option<Effect>, ChangeError> {
        let change = self.change();
        if change.is_done(membership) {
            return Ok(None);
        }
        let target = change.apply(membership)?;
        // A node that is about to join has no link yet. One that votes already may well be down.
        let is_new = |node: &NodeId| membership.is_joint() || !membership.is_voter(*node);
        let new_node = self.new_node().map(|(node, _)| node).filter(is_new);
        let is_up = |node: NodeId| new_node == Some(node) || is_up(node);
        let before = Quorum::of(group, membership, membership.voters(), &is_up);
        let voters = future_voters(&target, &is_up);
        // The group would accept the learner, and then never promote it.
        if let Some(group) = group
            && let Some(rule) = &*lock(&group.log.status.quorum_rule)
            && self.incoming_member().is_some()
            && voters.voters().len() > membership.voters().voters().len()
        {
            rule.check_settings(&voters)?;
        }
        let after = Quorum::of(group, &target, &voters, &is_up);
        Ok(Some(Effect { before, after }))
    }
}

/// Returns the voters after the pending promotions and replacements. A learner that is down is not
/// promoted.
fn future_voters(membership: &Membership, is_up: &dyn Fn(NodeId) -> bool) -> Members {
    let mut voters = Vec::from_iter(membership.voters().voters());
    for (node, replaced) in membership.joining().filter(|(node, _)| is_up(*node)) {
        voters.retain(|voter| Some(*voter) != replaced);
        voters.push(node);
    }
    voters.into_iter().collect()
}

impl fmt::Display for MembershipRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { node, role: MemberRole::Voter, .. } => write!(f, "adding {node}"),
            Self::Add { node, role: MemberRole::Learner, .. } => {
                write!(f, "adding {node} as a learner")
            }
            Self::Add { node, role: MemberRole::Witness, .. } => {
                write!(f, "adding {node} as a witness")
            }
            Self::Promote { node } => write!(f, "promoting {node}"),
            Self::Demote { node } => write!(f, "demoting {node}"),
            Self::Remove { node } => write!(f, "removing {node}"),
            Self::Replace { dead, new, .. } => write!(f, "replacing {dead} with {new}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    fn of(voters: u64) -> Membership {
        Members::new((1..=voters).map(node)).expect("tests have voters").into()
    }

    fn describe(request: &MembershipRequest, voters: u64, down: &[u64]) -> String {
        match request.effect(&of(voters), |node| !down.contains(&node.number())) {
            Ok(Some(effect)) => format!("{request} {effect}"),
            Ok(None) => "done".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    // Goal: the effect that is reported before a change is the real one: the number of voters after
    // it, how many of them are up, and how many of these may fail.
    #[test]
    fn effects_are_reported_before_the_change() {
        let remove = |number| MembershipRequest::Remove { node: node(number) };
        let add = |role| MembershipRequest::Add { node: node(9), address: "a:1".to_owned(), role };
        let replace =
            MembershipRequest::Replace { dead: node(3), new: node(9), address: "a:1".to_owned() };
        let cases = [
            (remove(2), 3, &[][..], "removing n2 leaves 2 of 2: one more failure stops writes"),
            (remove(2), 5, &[], "removing n2 leaves 4 of 4: it survives one more failure"),
            (remove(2), 3, &[2], "removing n2 leaves 2 of 2: one more failure stops writes"),
            (
                add(MemberRole::Voter),
                3,
                &[],
                "adding n9 makes 4 of 4: it survives one more failure",
            ),
            (add(MemberRole::Voter), 4, &[], "adding n9 makes 5 of 5: it survives 2 more failures"),
            (
                add(MemberRole::Learner),
                3,
                &[3],
                "adding n9 as a learner leaves 2 of 3: one more failure stops writes",
            ),
            (
                MembershipRequest::Demote { node: node(2) },
                3,
                &[],
                "demoting n2 leaves 2 of 2: one more failure stops writes",
            ),
            (
                add(MemberRole::Witness),
                2,
                &[],
                "adding n9 as a witness makes 3 of 3: it survives one more failure, unless only \
                 witnesses are left of the nodes that acknowledged a command",
            ),
            (
                MembershipRequest::Replace { dead: node(3), new: node(2), address: String::new() },
                5,
                &[2],
                "replacing n3 with n2 leaves 3 of 4: one more failure stops writes",
            ),
            (replace, 3, &[3], "replacing n3 with n9 leaves 3 of 3: it survives one more failure"),
        ];
        for (request, voters, down, expected) in cases {
            assert_eq!(describe(&request, voters, down), expected);
        }
    }

    // Goal: a change is refused if nothing could be decided after it, or if it makes no sense. A
    // change that has already been made has no effect.
    #[test]
    fn useless_changes_are_refused() {
        let remove = |number| MembershipRequest::Remove { node: node(number) };
        let refused = describe(&remove(2), 3, &[3]);
        assert!(refused.contains("of 2 voters"), "n1 alone is no majority: {refused}");
        assert!(describe(&remove(1), 1, &[]).contains("would have no voter"));
        assert!(describe(&remove(7), 3, &[]).contains("n7 is not a member"));
        assert_eq!(describe(&MembershipRequest::Promote { node: node(2) }, 3, &[]), "done");
    }
}
