//! The reasons why a membership change is refused.

use super::{CONTACT_BYTES_MAX, MEMBERS_MAX};
use crate::contract::membership::voters::NodeId;

/// The reason why a membership change is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// Another change is under way.
    #[error("another membership change is in progress; wait until it is complete")]
    Underway,
    /// The leader is new, and has not committed anything in its term.
    #[error("the leader was just elected and is not ready yet; try again")]
    NotReady,
    /// A learner lacks too many entries to become a voter.
    #[error(
        "{node} has only {matched} of {last} log entries, and must catch up before it can vote; \
         wait, and check that it is running"
    )]
    CatchingUp {
        /// The learner.
        node: NodeId,
        /// The last index up to which its log is known to match the leader's.
        matched: u64,
        /// The last index of the leader's log.
        last: u64,
    },
    /// Too few of the new voters answer the leader.
    #[error(
        "after this change, only {heard} of {voters} voters would answer the leader, which is no \
         majority; first start the others, or replace those that are lost"
    )]
    NoMajority {
        /// The number of voters after the change.
        voters: usize,
        /// How many of them answer the leader.
        heard: usize,
    },
    /// The id belonged to a member that was removed.
    #[error("{node} was removed, and its id cannot be used again; choose a new id")]
    Retired {
        /// The id.
        node: NodeId,
    },
    /// The group's protocol has no witnesses.
    #[error("the protocol does not support witnesses: all members of the group store commands")]
    NoWitnesses,
    /// The configured sizes of quorums do not fit the number of voters after the change.
    #[error(
        "phase1 = {prepare} and phase2 = {accept} do not fit the {voters} voters after this \
         change: neither may be greater than the number of voters, and their sum must be greater; \
         first set other values on all members and restart them, or remove both settings"
    )]
    QuorumSizes {
        /// The number of voters after the change.
        voters: usize,
        /// The size of a quorum of the first phase.
        prepare: usize,
        /// The size of a quorum of the second phase.
        accept: usize,
    },
    /// The node is not a member.
    #[error("{node} is not a member of the group")]
    NotAMember {
        /// The node.
        node: NodeId,
    },
    /// The node is already a member, with another address.
    #[error(
        "{node} is already a member, with the address {contact}; choose another id, or change the \
         address of that member"
    )]
    Elsewhere {
        /// The node.
        node: NodeId,
        /// Its present address.
        contact: String,
    },
    /// A node cannot replace itself.
    #[error("{node} cannot replace itself; a node that has lost its disk needs a new id")]
    SameNode {
        /// The node.
        node: NodeId,
    },
    /// There would be no voter.
    #[error("the group would have no voter; add another voter first")]
    NoVoter,
    /// Half of the voters or more would be witnesses.
    #[error(
        "{witnesses} of {voters} voters would be witnesses, which store no commands; fewer than \
         half may be witnesses"
    )]
    TooManyWitnesses {
        /// The number of witnesses among the voters after the change.
        witnesses: usize,
        /// The number of voters after the change.
        voters: usize,
    },
    /// The leader would be a witness, and a witness cannot lead.
    #[error("{node} leads, and a witness cannot lead; transfer leadership to another voter first")]
    WitnessLeads {
        /// The leader.
        node: NodeId,
    },
    /// A witness has no data, so it cannot be added as a member that needs it.
    #[error(
        "{node} is a witness without data, and cannot become a full member; add a node with \
         another id, and remove {node}"
    )]
    StaysWitness {
        /// The witness.
        node: NodeId,
    },
    /// There would be more members than a group may have.
    #[error("the group would have {members} members; the maximum is {MEMBERS_MAX}")]
    TooMany {
        /// The number of members after the change.
        members: usize,
    },
    /// An address is too long.
    #[error("an address has {bytes} bytes; the maximum is {CONTACT_BYTES_MAX}")]
    LongContact {
        /// Its length in bytes.
        bytes: usize,
    },
    /// The group's protocol has no learners.
    #[error("the protocol does not support learners: all members of the group vote")]
    NoLearners,
    /// There would be more voters than the group's protocol allows.
    #[error("the protocol allows at most {limit} voters; remove one first")]
    TooManyVoters {
        /// The most voters.
        limit: usize,
    },
    /// The change needs a snapshot from a majority, and a member could not save one.
    #[error(
        "this change needs a snapshot, which {node} cannot save; run `doctor`, check the log and \
         the disk of that node, and then try again"
    )]
    CannotSave {
        /// The member.
        node: NodeId,
    },
    /// The change must wait until the group uses the release that its members are updated to.
    #[error(
        "the group does not use its latest release yet; first start all nodes with that release and \
         without `version_max`, and then replace those that are dead"
    )]
    Updating,
    /// Under PBFT, the keys of the called node do not have the members after the change.
    #[error(
        "the owner of this node has not approved this change; put the public.json from `keys \
         change` on each node, and run `keys approve` there"
    )]
    NotApproved,
}

impl ChangeError {
    /// Returns the error to report. If members have not had time to answer a new leader yet, it is
    /// [`Self::NotReady`] instead of an error about their silence.
    pub(crate) fn unless_early(self, is_early: bool) -> Self {
        match self {
            Self::CatchingUp { .. } | Self::NoMajority { .. } if is_early => Self::NotReady,
            other => other,
        }
    }

    /// Returns whether the same change may succeed soon without any other action.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Underway | Self::NotReady => true,
            Self::CatchingUp { .. }
            | Self::NoMajority { .. }
            | Self::Retired { .. }
            | Self::NotAMember { .. }
            | Self::Elsewhere { .. }
            | Self::SameNode { .. }
            | Self::NoVoter
            | Self::NoWitnesses
            | Self::NoLearners
            | Self::TooManyVoters { .. }
            | Self::CannotSave { .. }
            | Self::Updating
            | Self::NotApproved
            | Self::QuorumSizes { .. }
            | Self::TooManyWitnesses { .. }
            | Self::WitnessLeads { .. }
            | Self::StaysWitness { .. }
            | Self::TooMany { .. }
            | Self::LongContact { .. } => false,
        }
    }
}
