//! The rules for the values of a configuration.

use std::time::Duration;

use crate::contract::membership::voters::NodeId;

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The node has none of the roles.
    #[error(
        "node {id} is neither an acceptor nor a learner; add it to the acceptors or the learners, \
         or start the node with one of their ids"
    )]
    NotAMember {
        /// The node.
        id: NodeId,
    },
    /// The quorum is zero, or larger than the number of acceptors.
    #[error(
        "a quorum of {quorum} is out of range; with {acceptors} acceptors it must be 1 to \
         {acceptors}"
    )]
    QuorumSize {
        /// The configured size of the quorum.
        quorum: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
    /// A phase-1 quorum and a phase-2 quorum might not share an acceptor.
    #[error(
        "with {acceptors} acceptors, a prepare quorum of {prepare} and an accept quorum of \
         {accept} need not intersect, so two values could be chosen; together they must be more \
         than {acceptors}"
    )]
    QuorumsApart {
        /// The configured size of the phase-1 quorum.
        prepare: usize,
        /// The configured size of the phase-2 quorum.
        accept: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
    /// The quorums were made for another number of acceptors.
    #[error(
        "quorums of {prepare} and {accept} do not fit {acceptors} acceptors; create them from the \
         acceptors of this configuration"
    )]
    QuorumsOfOthers {
        /// The size of the phase-1 quorum.
        prepare: usize,
        /// The size of the phase-2 quorum.
        accept: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
    /// The retry time is zero, or longer than the longest pause.
    #[error(
        "a retry time of {retry:?} is out of range; set it above zero, and to the longest pause of \
         {pause_max:?} at most"
    )]
    Retry {
        /// The configured retry time.
        retry: Duration,
        /// The configured longest pause.
        pause_max: Duration,
    },
    /// No request may wait at a proposer.
    #[error("the limit on waiting requests must be at least one")]
    ZeroBound,
}
