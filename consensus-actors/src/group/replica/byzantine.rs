//! What the actor does in addition under PBFT: it signs replies to remote clients, shows them the
//! proofs of later epochs, and reports evidence.

use bytes::Bytes;
use consensus_core::{
    client::{self, Attempted, Response},
    codec::{Decode, Encode},
    internal::report_log_time,
    pbft::{Digest, EpochProofs, Evidence, Reply, Request},
};

use super::{ByzantineContext, ReplicaContext, host::Server};
use crate::{
    base::sync::lock,
    group::status::EpochKeys,
    net::{
        keys::{
            evidence::EvidenceFile,
            signed_calls::{PROOFS_ATTEMPT, REPLY_ATTEMPT, epoch_of_attempt},
        },
        transport::external_client::ExternalClient,
    },
};

/// The remote clients that wait for this replica's signed replies.
#[derive(Default)]
pub(super) struct SignedReplies {
    /// The last request on each open connection.
    waiting: Vec<WaitingClient>,
}

struct WaitingClient {
    client: ExternalClient,
    request: Digest,
    /// The epoch in which it has signed the request, if it can follow proofs.
    epoch: Option<u64>,
}

impl WaitingClient {
    /// Sends the proofs that lead the client to the present epoch. Returns whether it lacked any.
    fn send_missing_proofs(&self, keys: &EpochKeys) -> bool {
        let Some(epoch) = self.epoch else { return false };
        let missing = keys.proofs.iter().filter(|proof| proof.next.epoch() > epoch);
        let proofs = EpochProofs(missing.cloned().collect());
        if proofs.0.is_empty() {
            return false;
        }
        let result = Ok(Bytes::from(proofs.encoded()).into());
        self.client.answer(Response { attempt: PROOFS_ATTEMPT, result });
        true
    }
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
        self.waiting.retain(|other| other.client.is_connected() && !other.client.is_same(client));
        let digest = request.body.digest();
        let epoch = epoch_of_attempt(attempted.attempt);
        let waiting = WaitingClient { client: client.clone(), request: digest, epoch };
        let keys = context.group_status.epoch_keys()?;
        if waiting.send_missing_proofs(&keys) {
            return None;
        }
        if let Some(reply) = server.signed_reply(digest) {
            send(context, client, reply);
            return None;
        }
        let log_time = lock(&context.group_status.pbft_log).time;
        // While the time stands still, all clients would date their requests alike. The table of
        // clients could then not tell a new client from one that it has forgotten.
        if let Some(report) = report_log_time(&request.body, log_time)
            && context.group_status.versions().vouches_for_time()
        {
            send(context, client, &report);
        }
        self.waiting.push(waiting);
        Some(request)
    }

    pub(super) fn on_reply(&mut self, context: &ReplicaContext, reply: &Reply) {
        for waiting in self.waiting.extract_if(.., |waiting| waiting.request == reply.request) {
            send(context, &waiting.client, reply);
        }
    }

    /// Tells the clients whose requests an epoch has left unanswered to sign them again.
    pub(super) fn on_new_keys(&mut self, keys: &EpochKeys) {
        self.waiting.retain(|waiting| !waiting.send_missing_proofs(keys));
    }
}

fn send(context: &ReplicaContext, client: &ExternalClient, reply: &Reply) {
    let Some(keys) = context.group_status.epoch_keys() else { return };
    let signed = Bytes::from(keys.signer.sign(context.node, reply.clone()).encoded());
    client.answer(Response { attempt: REPLY_ATTEMPT, result: Ok(signed.into()) });
}

/// Logs evidence, shows it in the status, and writes its file. The journal has it, too, so this
/// is repeated at each start.
pub(super) fn report_evidence(context: &ReplicaContext, evidence: &Evidence) {
    let Some(ByzantineContext { cluster }) = &context.byzantine else { return };
    let Some(keys) = context.group_status.epoch_keys() else { return };
    // The epoch of the evidence may have ended just now.
    let previous = keys.proofs.last().filter(|_| !evidence.is_valid(keys.signer.verifier()));
    let epoch = previous.map_or_else(|| keys.keyring().epoch(), |proof| proof.previous.epoch());
    let node = context.node;
    let group = context.name.clone();
    tracing::error!(%node, %group, "a replica is faulty: {evidence}");
    let file = EvidenceFile::new(cluster, &group, epoch, evidence);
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
