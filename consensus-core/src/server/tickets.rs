//! The requests that wait for the protocol, by ticket.
//!
//! For a caller on this node, the ticket is the number of its attempt, and the client has all else.
//! PBFT numbers the operations of remote clients. This table has the other requests.

use bytes::Bytes;

use crate::{base::table::Table, client::Attempt, contract::process::Ticket};

/// The first ticket of this table.
const FIRST: u64 = 1 << 63;

/// The ticket for a host's own requests to the protocol. A server ignores the answers to it.
pub const UNAWAITED_TICKET: Ticket = Ticket(FIRST);

/// The maximum number of waiting requests from all nodes. A node can exceed it only if it repeats
/// requests too often, or ignores its own window, which is smaller.
pub(super) const REQUESTS_MAX: usize = 1 << 15;

/// The source of a request.
pub(super) enum Requester<R> {
    /// A peer or a remote client.
    Remote(R, Attempt),
    /// The node, which shuts down.
    Shutdown,
    /// The server, which checks whether it has caught up.
    CatchUp,
    /// The server, which transfers the leadership and needs no answer.
    Transfer,
    /// The server, which needs a barrier.
    Barrier,
    /// The server, which makes a claim.
    Claim,
}

pub(super) struct Tickets<R> {
    last: Ticket,
    requests: Table<Ticket, Waiting<R>>,
}

struct Waiting<R> {
    requester: Requester<R>,
    /// The query, if the request is a read.
    query: Option<Bytes>,
}

impl<R> Tickets<R> {
    pub(super) fn new() -> Self {
        Self { last: Ticket(FIRST), requests: Table::default() }
    }

    pub(super) fn issue(&mut self, requester: Requester<R>, query: Option<Bytes>) -> Ticket {
        self.last.0 += 1;
        self.requests.insert(self.last, Waiting { requester, query });
        self.last
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.requests.len() > REQUESTS_MAX
    }

    pub(super) fn query(&self, ticket: Ticket) -> Option<&Bytes> {
        self.requests.get(ticket)?.query.as_ref()
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Requester<R>> {
        self.requests.remove(ticket).map(|waiting| waiting.requester)
    }
}

/// Returns the attempt for a ticket, if the ticket belongs to a caller on this node.
#[inline]
pub(super) fn own_attempt(Ticket(number): Ticket) -> Option<Attempt> {
    (number < FIRST).then_some(Attempt(number))
}
