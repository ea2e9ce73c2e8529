//! The parts of messages that other nodes rely on, the same for both protocols.

use bytes::Bytes;

use super::Ballot;

/// The relevant part of a message. `N` is the number of a proposal `P`.
pub(super) enum Sent<'a, N, P> {
    /// The sender starts a ballot (phase 1a).
    Prepare(Ballot),
    /// The sender takes no part in earlier ballots, and reports its last accepted proposal (phase
    /// 1b).
    Promise(Ballot, Option<&'a P>),
    /// The sender lets acceptors accept this value, or any value if there is none (phase 2a).
    Accept(N, Option<&'a Bytes>),
    /// The sender has accepted a proposal (phase 2b).
    Accepted(&'a P),
    /// A proposal is chosen.
    Chosen(&'a P),
    /// Nothing that other nodes rely on.
    Nothing,
}
