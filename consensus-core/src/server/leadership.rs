//! Who leads the group, what follows from a change of leader, and how this node stops leading.

use super::{Effect, Effects, Event, Now, ProtocolInput, Server, tickets::Requester};
use crate::{
    client::Admin,
    contract::{
        error::{SubmitError, TransferError},
        membership::voters::NodeId,
    },
};

impl<C, R> Server<C, R> {
    pub(super) fn leads(&self) -> bool {
        self.client.leader() == Some(self.config.node)
    }

    pub(super) fn other_leader(&self) -> Option<NodeId> {
        self.client.leader().filter(|leader| *leader != self.config.node)
    }

    /// Sends calls to a new leader. Unless that is this node, gives up the work of a leader.
    pub(super) fn on_route(
        &mut self,
        now: Now<'_>,
        leader: Option<NodeId>,
        out: &mut Effects<C, R>,
    ) {
        self.protocol_leader = leader;
        let leader = self.chosen_leader();
        out.push(Effect::Note(Event::Rerouted));
        self.stamps.expire();
        self.releases.review_soon();
        if leader != self.client.leader() {
            self.timers.on_election(now.time);
        }
        let is_other_leader = leader != self.client.leader();
        self.client.route(leader);
        if is_other_leader {
            self.drop_claims(now, out);
            self.report_if_behind(out);
        }
        if !self.leads() {
            self.decoded.clear();
            self.outbox.step_down();
            let waiting = self.locks.step_down();
            self.refuse(now, waiting, &SubmitError::NotLeader { leader }, out);
        }
        if self.is_lent() {
            self.refer_to_leader(now, out);
        }
    }

    /// Asks the protocol to make `to` the leader, or else a node of its choice.
    pub(super) fn transfer(&mut self, to: Option<NodeId>) {
        let ticket = self.tickets.issue(Requester::Transfer, None);
        self.unsent.admins.push((ticket, Admin::Transfer { to }));
    }

    pub(super) fn on_resign(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if !self.has_replica() {
            return out.push(Effect::Note(Event::Resigned(true)));
        }
        if let Some(successor) = self.choose_successor(now) {
            self.transfer(Some(successor));
            // The resignation joins a transfer that is under way.
            self.flush_to_protocol(out);
        }
        let ticket = self.tickets.issue(Requester::Shutdown, None);
        out.push(Effect::Protocol(ProtocolInput::Resign(ticket)));
    }
}

/// Returns whether the answer to a resignation says that the node no longer leads, or no other can.
pub(super) fn has_resigned(refusal: Option<&SubmitError>) -> bool {
    use SubmitError::{NotLeader, Transfer};
    matches!(refusal, None | Some(NotLeader { .. } | Transfer(TransferError::NoFollower)))
}
