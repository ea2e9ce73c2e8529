//! What differs under PBFT, where replicas may lie: remote clients sign their requests, and each
//! replica signs its reply.

use super::{Effect, Effects, Event, Now, ProtocolInput, Server};
use crate::{
    client::{Answered, Failure},
    contract::process::Ticket,
    protocols::pbft,
};

impl<C, R> Server<C, R> {
    /// Returns the reply to a signed request, if it is kept.
    pub fn signed_reply(&self, request: pbft::Digest) -> Option<&pbft::Reply> {
        self.signed_replies.find(request)
    }

    /// Notes that the group has other keys, or that the node's owner has approved others.
    pub fn on_new_keys(&mut self, faulty_max: usize) {
        self.config.faulty_max = Some(faulty_max);
        self.releases.set_faulty_max(faulty_max);
    }

    /// Returns false under PBFT, where replicas may lie.
    pub(super) fn trusts_peers(&self) -> bool {
        self.config.faulty_max.is_none()
    }

    /// Passes the request of a remote client to the protocol, which verifies its signature.
    ///
    /// A request that is not admitted gets no answer, and the client sends it again. A refusal
    /// could not promise that nothing is applied, since other replicas may accept the request.
    pub(super) fn on_signed_request(
        &mut self,
        now: Now<'_>,
        request: Box<pbft::Request>,
        out: &mut Effects<C, R>,
    ) {
        if now.node.is_paused() {
            return;
        }
        self.stamp(now, out);
        let failure = request
            .body
            .commands
            .iter()
            .find_map(|entry| self.check_entry(now, entry, false, out).err());
        out.push(match failure {
            None => Effect::Protocol(ProtocolInput::SubmitSigned(request)),
            Some(failure) => Effect::Note(Event::Ignored(failure)),
        });
    }

    pub(super) fn on_notice(&mut self, notice: pbft::Notice, out: &mut Effects<C, R>) {
        match notice {
            pbft::Notice::RemoteRequest(request, first) => {
                self.signed_replies.expect(request, first)
            }
            pbft::Notice::Evidence(evidence) => out.push(Effect::Note(Event::Evidence(evidence))),
        }
    }

    /// Notes the result of one operation of a signed request. The reply is sent once it is
    /// complete.
    pub(super) fn answer_signed(
        &mut self,
        ticket: Ticket,
        result: Result<Answered, Failure>,
        out: &mut Effects<C, R>,
    ) {
        if let Some(reply) = self.signed_replies.answer(ticket, result) {
            out.push(Effect::SignReply(reply.clone()));
        }
    }

    /// Returns by how many milliseconds this replica fires timers late.
    ///
    /// Under PBFT each replica fires timers, so that none can suppress them. They do so one after
    /// another, in the order of the members.
    pub(super) fn timer_delay_ms(&self, now: Now<'_>) -> u64 {
        if self.trusts_peers() {
            return 0;
        }
        let membership = now.node.membership();
        let rank = membership.members().take_while(|member| *member != self.config.node).count();
        rank as u64 * self.config.heartbeat.as_millis() as u64
    }
}

/// Returns whether a ticket belongs to the signed request of a remote client.
#[inline]
pub(super) fn is_signed(ticket: Ticket) -> bool {
    pbft::Replies::is_remote(ticket)
}
