//! The remote clients of a group under PBFT that wait for this replica's signed replies.

use bytes::Bytes;
use consensus_core::{
    Ticket,
    client::{Answered, Attempt, Failure, Response},
    codec::Encode,
    pbft::{Digest, Replies, Reply, Request},
};

use super::context::ReplicaContext;
use crate::transport::external_client::ExternalClient;

#[derive(Default)]
pub(super) struct SignedReplies {
    pub(super) replies: Replies,
    /// The last request on each open connection.
    waiting: Vec<(ExternalClient, Digest)>,
}

fn send(context: &ReplicaContext, client: &ExternalClient, reply: Reply) {
    let Some(byzantine) = &context.byzantine else { return };
    let signed = Bytes::from(byzantine.signer.sign(context.node, reply).encoded());
    client.answer(Response { attempt: Attempt(0), result: Ok(signed.into()) });
}

impl SignedReplies {
    /// Sends the reply to a request if it is kept. Otherwise returns true: the client waits for it.
    pub(super) fn on_request(
        &mut self,
        context: &ReplicaContext,
        client: &ExternalClient,
        request: &Request,
    ) -> bool {
        #[cfg(feature = "mutants")]
        if let Some(reply) = crate::group::faulty::false_reply(context.node, &request.body) {
            send(context, client, reply);
            return true;
        }
        self.waiting.retain(|(other, _)| other.is_connected() && !other.is_same(client));
        let digest = request.body.digest();
        let reply = self.replies.find(digest);
        match reply {
            Some(reply) => send(context, client, reply.clone()),
            None => self.waiting.push((client.clone(), digest)),
        }
        reply.is_none()
    }

    pub(super) fn on_answer(
        &mut self,
        context: &ReplicaContext,
        ticket: Ticket,
        result: Result<Answered, Failure>,
    ) {
        let Some(reply) = self.replies.answer(ticket, result) else { return };
        for (client, _) in self.waiting.extract_if(.., |(_, request)| *request == reply.request) {
            send(context, &client, reply.clone());
        }
    }
}
