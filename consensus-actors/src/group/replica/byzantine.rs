//! What the actor does in addition under PBFT: it signs replies to remote clients, and reports
//! evidence.

use bytes::Bytes;
use consensus_core::{
    client::{self, Attempt, Attempted, Response},
    codec::{Decode, Encode},
    pbft::{Digest, Evidence, Reply, Request},
};

use super::{ByzantineContext, ReplicaContext, host::Server};
use crate::net::{keys::evidence::EvidenceFile, transport::external_client::ExternalClient};

/// The remote clients that wait for this replica's signed replies.
#[derive(Default)]
pub(super) struct SignedReplies {
    /// The last request on each open connection.
    waiting: Vec<(ExternalClient, Digest)>,
}

impl SignedReplies {
    /// Sends the reply to a request if it is kept. Otherwise returns the request.
    pub(super) fn on_request(
        &mut self,
        context: &ReplicaContext,
        server: &Server,
        client: &ExternalClient,
        attempted: Attempted,
    ) -> Option<Box<Request>> {
        let client::Request::Propose(bytes) = attempted.request else { return None };
        let request = Box::new(Request::decode_all(bytes).ok()?);
        #[cfg(feature = "mutants")]
        if let Some(reply) = crate::group::faulty::false_reply(context.node, &request.body) {
            send(context, client, &reply);
            return Some(request);
        }
        self.waiting.retain(|(other, _)| other.is_connected() && !other.is_same(client));
        let digest = request.body.digest();
        if let Some(reply) = server.signed_reply(digest) {
            send(context, client, reply);
            return None;
        }
        self.waiting.push((client.clone(), digest));
        Some(request)
    }

    pub(super) fn on_reply(&mut self, context: &ReplicaContext, reply: &Reply) {
        for (client, _) in self.waiting.extract_if(.., |(_, request)| *request == reply.request) {
            send(context, &client, reply);
        }
    }
}

fn send(context: &ReplicaContext, client: &ExternalClient, reply: &Reply) {
    let Some(byzantine) = &context.byzantine else { return };
    let signed = Bytes::from(byzantine.signer.sign(context.node, reply.clone()).encoded());
    client.answer(Response { attempt: Attempt(0), result: Ok(signed.into()) });
}

/// Logs evidence, shows it in the status, and writes its file. The journal has it, too, so this
/// is repeated at each start.
pub(super) fn report_evidence(context: &ReplicaContext, evidence: &Evidence) {
    let Some(ByzantineContext { signer, cluster }) = &context.byzantine else {
        return;
    };
    let node = context.node;
    let group = context.name.clone();
    tracing::error!(%node, %group, "a replica is faulty: {evidence}");
    let file = EvidenceFile::new(cluster, &group, signer.verifier().keyring().epoch(), evidence);
    let data = context.data.clone();
    let status = context.group_status.clone();
    (context.workers)(Box::new(move || {
        let path = data.map(|data| file.write(&data)).transpose().unwrap_or_else(|error| {
            tracing::error!(%node, %group, %error, "cannot write the evidence");
            None
        });
        status.add_evidence(file, path);
    }));
}
