//! What a replica does in addition if it does not trust the others: it takes signed requests, and
//! reports evidence.

use consensus_core::{
    StateMachine,
    client::{self, Attempted},
    codec::Decode,
    pbft::{Evidence, Notice, Request},
};

use super::{Replica, context::ByzantineContext};
use crate::{keys::evidence::EvidenceFile, transport::external_client::ExternalClient};

impl<S: StateMachine> Replica<S> {
    /// Passes the signed request of a remote client to the protocol, which verifies it.
    pub(super) fn on_signed_request(&mut self, client: &ExternalClient, attempted: Attempted) {
        let client::Request::Propose(bytes) = attempted.request else { return };
        let Ok(request) = Request::decode_all(bytes) else { return };
        if !self.signed_replies.on_request(&self.context, client, &request) {
            return;
        }
        // The client sends the request again.
        if self.context.write_pause.is_on() {
            return;
        }
        // A refusal would not tell the client that nothing is applied: other replicas may accept.
        match request.body.commands.iter().find_map(|entry| self.check_entry(entry).err()) {
            None => self.context.protocol.submit_signed(request),
            Some(reason) => {
                tracing::warn!(group = %self.context.name, ?reason, "a client's request is ignored")
            }
        }
    }

    pub(super) fn on_notice(&mut self, notice: Notice) {
        match notice {
            Notice::RemoteRequest(request, first) => {
                self.signed_replies.replies.expect(request, first)
            }
            Notice::Evidence(evidence) => self.report_evidence(&evidence),
        }
    }

    /// Logs evidence, shows it in the status, and writes its file. The journal has it, too, so this
    /// is repeated at each start.
    fn report_evidence(&self, evidence: &Evidence) {
        let Some(ByzantineContext { signer, cluster }) = &self.context.byzantine else {
            return;
        };
        let (node, group) = (self.context.node, self.context.name.clone());
        tracing::error!(%node, %group, "a replica is faulty: {evidence}");
        let file =
            EvidenceFile::new(cluster, &group, signer.verifier().keyring().epoch(), evidence);
        let (data, status) = (self.context.data.clone(), self.context.group_status.clone());
        (self.context.snapshot_services.workers)(Box::new(move || {
            let path = data.map(|data| file.write(&data)).transpose().unwrap_or_else(|error| {
                tracing::error!(%node, %group, %error, "cannot write the evidence");
                None
            });
            status.add_evidence(file, path);
        }));
    }
}
