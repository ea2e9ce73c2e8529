//! A replica's replies to remote clients.
//!
//! Every replica executes a request at the same position, so all correct ones have the same reply.
//! The last replies are kept for clients that ask again (PBFT-P17).

use std::collections::VecDeque;

use bytes::Bytes;

use super::{
    keys::Digest,
    message::Reply,
    request::{ClientId, Request},
};
use crate::{
    base::codec::Encode,
    client::{Answered, Attempt, Failure, Response},
    contract::{error::SubmitError, process::Ticket},
    state::replica::REPLY_BYTES_MAX,
};

/// The first ticket for the operations of remote clients. Hosts use lower ones.
pub(super) const FIRST_REMOTE_TICKET: u64 = 3 << 62;

/// The maximum number and size of kept replies. A client whose reply is gone sends a new request.
const KEPT_MAX: usize = 1_024;
const KEPT_BYTES_MAX: usize = 32 << 20;

/// Collects the answers to the requests of remote clients.
#[derive(Clone, Debug, Default)]
pub struct Replies {
    pending: VecDeque<PendingReply>,
    /// The last reply to each client and its size, the oldest first.
    kept: VecDeque<(ClientId, Reply, usize)>,
}

#[derive(Clone, Debug)]
struct PendingReply {
    request: Request,
    first: Ticket,
    responses: Vec<Bytes>,
    bytes: usize,
}

impl PendingReply {
    fn operations(&self) -> usize {
        self.request.body.commands.len() + self.request.body.queries.len()
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        usize::try_from(ticket.0.checked_sub(self.first.0)?)
            .ok()
            .filter(|at| *at < self.operations())
    }
}

impl Replies {
    /// Returns whether a ticket belongs to an operation of a remote client.
    pub fn is_remote(ticket: Ticket) -> bool {
        ticket.0 >= FIRST_REMOTE_TICKET
    }

    /// Expects the answers that a [`Notice::RemoteRequest`](super::Notice) announces.
    pub fn expect(&mut self, request: Request, first: Ticket) {
        let pending = PendingReply { request, first, responses: Vec::new(), bytes: 0 };
        if pending.operations() > 0 {
            self.pending.push_back(pending);
        }
    }

    /// Returns the query with this ticket.
    pub fn query(&self, ticket: Ticket) -> Option<&Bytes> {
        let (body, position) = self.pending.iter().find_map(|pending| {
            let position = pending.position(ticket)?;
            Some((&pending.request.body, position))
        })?;
        // The tickets of a request's queries follow those of its commands.
        body.queries.get(position.checked_sub(body.commands.len())?)
    }

    /// Adds an answer. Returns the reply if it is complete now.
    ///
    /// Answers come in the order of their tickets. A request with a missing answer, or one that
    /// this replica has refused, gets no reply from it.
    pub fn answer(&mut self, ticket: Ticket, result: Result<Answered, Failure>) -> Option<&Reply> {
        let is_passed_over =
            |pending: &PendingReply| pending.first < ticket && pending.position(ticket).is_none();
        while self.pending.front().is_some_and(is_passed_over) {
            self.pending.pop_front();
        }
        let pending = self.pending.front_mut()?;
        if pending.position(ticket)? != pending.responses.len()
            || matches!(result, Err(Failure::Refused(_)))
        {
            return None;
        }
        pending.bytes += result.as_ref().map_or(0, |answered| answered.reply.len());
        // The reply must fit into a frame. The client sends the remaining operations again.
        let result = if pending.bytes <= REPLY_BYTES_MAX {
            result
        } else {
            Err(Failure::Refused(SubmitError::LeadershipLost))
        };
        let attempt = Attempt(pending.responses.len() as u64);
        pending.responses.push(Response { attempt, result }.encoded().into());
        let PendingReply { request, responses, .. } =
            self.pending.pop_front_if(|pending| pending.responses.len() == pending.operations())?;
        self.keep(request.body.client, Reply { request: request.body.digest(), responses });
        self.kept.back().map(|(_, reply, _)| reply)
    }

    fn keep(&mut self, client: ClientId, reply: Reply) {
        self.kept.retain(|(known, ..)| *known != client);
        while self.kept.len() >= KEPT_MAX
            || self.kept.iter().map(|(.., bytes)| bytes).sum::<usize>() > KEPT_BYTES_MAX
        {
            self.kept.pop_front();
        }
        let bytes = reply.responses.iter().map(Bytes::len).sum();
        self.kept.push_back((client, reply, bytes));
    }

    /// Returns the reply to the request with this digest, if it is kept.
    pub fn find(&self, request: Digest) -> Option<&Reply> {
        self.kept.iter().map(|(_, reply, _)| reply).find(|reply| reply.request == request)
    }
}
