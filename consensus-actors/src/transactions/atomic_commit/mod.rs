//! Transactions that store their decision outside of groups: by Paxos Commit, or by three-phase
//! commit.
//!
//! * [`consensus_core::atomic_commit`] has the protocols. Their roles run in one actor on each node
//!   (`roles.rs`).
//! * `BranchHost`: the actor that votes for the branches of a node, and carries out the decisions.
//! * `attempt.rs` runs a transaction at the node where it begins.

mod attempt;
mod branch_host;
mod roles;
mod voter_mark;

pub(crate) use attempt::commit;
pub(crate) use branch_host::{BranchHost, Forget, Prepared, Reported, Resolve};
use consensus_core::GroupId;
pub(crate) use roles::{CommitRoles, RoleRequests};
pub(crate) use voter_mark::{with_voter, without_voter};

/// How a transaction decides whether it is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum CommitProtocol {
    /// Two-phase commit: the decision is an entry in the log of one of the transaction's groups.
    #[default]
    TwoPhaseCommit,
    /// Paxos Commit: the participants send their votes to all voters of the cluster. A
    /// majority of these nodes is enough to end a transaction. No group is needed, and none can
    /// take part.
    PaxosCommit,
    /// Three-phase commit: the participants decide among themselves. A majority of their nodes is
    /// enough to end a transaction. No group is needed, and none can take part. Prefer Paxos
    /// Commit, which is faster.
    ThreePhaseCommit,
}

impl CommitProtocol {
    /// Returns the id that messages and the journal use for transactions of this protocol. No group
    /// has a name with this id.
    pub(crate) fn home(self) -> GroupId {
        GroupId::named(match self {
            Self::TwoPhaseCommit => "/transactions",
            Self::PaxosCommit => "/transactions/paxos_commit",
            Self::ThreePhaseCommit => "/transactions/three_phase_commit",
        })
    }

    /// Returns whether an id stands for one of these protocols instead of a group.
    pub(super) fn is_home(id: GroupId) -> bool {
        [Self::PaxosCommit, Self::ThreePhaseCommit].iter().any(|protocol| protocol.home() == id)
    }
}
