//! The rules for the values of a configuration.

use crate::protocols::single_decree::paxos;

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A rule that also applies to classic rounds is broken.
    #[error(transparent)]
    Classic(#[from] paxos::ConfigError),
    /// The fast quorum is zero, or larger than the number of acceptors.
    #[error(
        "a fast quorum of {fast} is out of range; with {acceptors} acceptors it must be 1 to \
         {acceptors}"
    )]
    FastQuorumSize {
        /// The configured size of the fast quorum.
        fast: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
    /// A phase-1 quorum could not tell which of two values a fast quorum has voted for.
    #[error(
        "with {acceptors} acceptors, two fast quorums of {fast} and a prepare quorum of {prepare} \
         need not have a common acceptor, so two values could be chosen; {prepare} + 2 x {fast} \
         must be more than 2 x {acceptors}"
    )]
    FastQuorumsApart {
        /// The configured size of the phase-1 quorum.
        prepare: usize,
        /// The configured size of the fast quorum.
        fast: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
}
