//! The sources of a replica's requests, and their tickets.

use consensus_core::{NodeId, Ticket, client::Attempt};
use tokio::sync::oneshot;

use crate::transport::external_client::ExternalClient;

/// The source of a request that does not come from this node's callers.
pub(super) enum Requester {
    Remote(Origin, Attempt),
    /// The node, which gives up its leadership.
    Node(oneshot::Sender<bool>),
    /// This replica, to check whether it has caught up.
    CatchUp,
}

/// The source of requests from outside this node.
#[derive(Clone)]
pub(crate) enum Origin {
    /// A peer, for its own callers.
    Peer(NodeId),
    /// A client that is not a member.
    ExternalClient(ExternalClient),
}

/// The first ticket of requests from other sources than this node's callers. For these callers,
/// tickets are the numbers of their attempts.
pub(super) const FIRST_OTHER_TICKET: u64 = 1 << 63;

/// Returns the attempt for a ticket, if the ticket belongs to this node's callers.
pub(super) fn own_attempt(Ticket(number): Ticket) -> Option<Attempt> {
    (number < FIRST_OTHER_TICKET).then_some(Attempt(number))
}
