//! Transfer of leadership.
//!
//! A leader that hands over takes no commands, waits until no value is in flight, and tells the
//! chosen member to campaign at once. Acceptors do not refuse this campaign out of loyalty to the
//! leader, so the leader has no lease from then on. The transfer ends when a node leads a later
//! ballot, and is given up after an election timeout.

use super::{leading::Leading, state::State};
use crate::{
    base::time::Time,
    contract::{
        error::{SubmitError, TransferError},
        membership::{change::ChangeError, voters::NodeId},
        process::{Effect, Effects, Ticket},
    },
    protocols::multi_paxos::{Ballot, Message, Role, Value},
};

/// For how many election timeouts after a failed transfer a leader starts none by itself.
const STABLE_TIMEOUTS: u32 = 10;

/// Proof that the latest known leader told this proposer to campaign.
#[derive(Debug)]
pub(super) struct LeaderOrderedCampaign(Ballot);

impl LeaderOrderedCampaign {
    /// Returns the leader's ballot.
    pub(super) fn by(&self) -> Ballot {
        self.0
    }
}

/// A transfer under way. It may continue after the leader has stepped down, until another node
/// leads.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    /// The ballot of the leader that hands over.
    ballot: Ballot,
    to: NodeId,
    tickets: Vec<Ticket>,
    due: Time,
}

impl State {
    /// Returns the member to which leadership is being transferred.
    pub(super) fn transfers_to(&self) -> Option<NodeId> {
        self.transfer.as_ref().map(|transfer| transfer.to)
    }

    /// Returns a proof that the leader told this proposer to campaign, unless a later leader is
    /// known.
    pub(super) fn accept_campaign_order(&self, by: Ballot) -> Option<LeaderOrderedCampaign> {
        let is_valid = self.leader_ballot() == Some(by) && self.may_campaign();
        is_valid.then_some(LeaderOrderedCampaign(by))
    }

    /// Ends a transfer, since a node leads in `ballot`.
    pub(super) fn conclude_transfer(&mut self, ballot: Ballot, out: &mut Effects<Role>) {
        let is_over = |transfer: &mut Transfer| transfer.ballot < ballot;
        let Some(transfer) = self.transfer.take_if(is_over) else { return };
        for ticket in transfer.tickets {
            out.push(if ballot.node == transfer.to {
                Effect::Done { ticket }
            } else if ballot.node == self.config.id() {
                let error = TransferError::Aborted { to: transfer.to }.into();
                Effect::Answer { ticket, error }
            } else {
                // The client repeats its request at the new leader.
                let error = SubmitError::NotLeader { leader: Some(ballot.node) };
                Effect::Answer { ticket, error }
            });
        }
    }

    /// Gives up a transfer if this proposer no longer leads, and no other node has become the
    /// leader in time.
    pub(super) fn expire_transfer(&mut self, now: Time, out: &mut Effects<Role>) {
        let leads = self.leader == Some(self.config.id());
        let lapsed = |transfer: &mut Transfer| !leads && now >= transfer.due;
        let Some(transfer) = self.transfer.take_if(lapsed) else { return };
        for ticket in transfer.tickets {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
    }
}

impl Leading {
    /// Begins to hand over to `to`, or to the most suitable member if it is `None`. `ticket`
    /// identifies the request.
    pub(super) fn on_transfer(
        &mut self,
        state: &mut State,
        now: Time,
        (ticket, to): (Ticket, Option<NodeId>),
        out: &mut Effects<Role>,
    ) {
        if to == Some(state.config.id()) {
            // This node leads already, perhaps because the request was repeated.
            out.push(Effect::Done { ticket });
            return;
        }
        if self.next_configuration.is_some() {
            out.push(Effect::Answer { ticket, error: ChangeError::Underway.into() });
            return;
        }
        if let Err(error) = self.begin_transfer(state, now, to) {
            out.push(Effect::Answer { ticket, error: error.into() });
            return;
        }
        let limit = state.config.proposals_max();
        match &mut state.transfer {
            Some(transfer) if transfer.tickets.len() < limit => transfer.tickets.push(ticket),
            Some(_) | None => {
                out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
            }
        }
        if self.batches.is_empty() {
            self.send_campaign_now(state, out);
        }
    }

    /// Begins a transfer, or joins an equal one that is under way.
    fn begin_transfer(
        &mut self,
        state: &mut State,
        now: Time,
        to: Option<NodeId>,
    ) -> Result<(), TransferError> {
        if let Some(to) = to.filter(|to| !state.config.is_acceptor(*to)) {
            return Err(TransferError::NotAVoter { to });
        }
        if let Some(chosen) = state.transfers_to() {
            let same = to.is_none_or(|to| to == chosen);
            return if same { Ok(()) } else { Err(TransferError::UnderWay { to: chosen }) };
        }
        let best = || self.best_successor(state, now);
        let to = to.or_else(best).ok_or(TransferError::NoFollower)?;
        let ballot = self.ballot();
        let due = now + state.config.election_timeout();
        let tickets = Vec::new();
        state.transfer = Some(Transfer { ballot, to, tickets, due });
        Ok(())
    }

    /// Returns the most suitable other node: of those that have answered within an election
    /// timeout, the one that has accepted the highest slot.
    pub(super) fn best_successor(&self, state: &State, now: Time) -> Option<NodeId> {
        let recent = |heard: Time| now < heard + state.config.election_timeout();
        let transfer_candidates = self.progress.iter().filter(|(node, progress)| {
            **node != state.config.id() && progress.last_message().is_some_and(recent)
        });
        transfer_candidates.max_by_key(|(_, progress)| progress.accepted()).map(|(node, _)| *node)
    }

    /// Tells the target of this leader's transfer, if there is one, to campaign.
    pub(super) fn send_campaign_now(&mut self, state: &mut State, out: &mut Effects<Role>) {
        let ballot = self.ballot();
        let Some(transfer) = state.transfer.as_ref().filter(|transfer| transfer.ballot == ballot)
        else {
            return;
        };
        self.is_lease_void = true;
        let to = state.config.proposer(transfer.to);
        let message = Message::TakeOver { ballot };
        out.push(Effect::Send { to, message, after: None });
    }

    /// Returns whether enough other acceptors for both phases have accepted all chosen slots. An
    /// election needs their disks, too.
    fn others_take_commands(&self, state: &State, now: Time) -> bool {
        let recent = |heard: Time| now < heard + state.config.election_timeout();
        let fit = self.progress.iter().filter(|(node, progress)| {
            let has_all = progress.accepted() >= self.chosen();
            **node != state.config.id() && has_all && progress.last_message().is_some_and(recent)
        });
        let quorums = state.config.quorums();
        fit.count() >= quorums.prepare().max(quorums.accept())
    }

    /// Starts a transfer if this node's disk is full and other nodes still accept commands.
    fn leave_full_disk(&mut self, state: &mut State, now: Time, out: &mut Effects<Role>) {
        if !state.storage_full {
            self.full_since = None;
            return;
        }
        let since = *self.full_since.get_or_insert(now);
        let may_leave = now >= self.no_transfer_until.max(since + state.config.election_timeout());
        let is_free = state.transfer.is_none() && self.next_configuration.is_none();
        if !may_leave || !is_free {
            return;
        }
        if !self.others_take_commands(state, now) {
            return self.probe_acceptors(state, now, out);
        }
        if self.begin_transfer(state, now, None).is_ok() {
            let to = state.transfers_to();
            tracing::info!(?to, "starts a leadership transfer: the disk is full");
            if self.batches.is_empty() {
                self.send_campaign_now(state, out);
            }
        }
    }

    /// Proposes a no-op, with which the other acceptors can show that they have room. One that has
    /// missed the last slot could not show it otherwise, because this leader takes no commands.
    fn probe_acceptors(&mut self, state: &State, now: Time, out: &mut Effects<Role>) {
        if !self.batches.is_empty() {
            return;
        }
        self.no_transfer_until = now + state.config.election_timeout();
        self.batches.push(vec![Value::NoOp], state.config.accept_bytes_max());
        self.propose(state, out);
    }

    /// Gives up a transfer that takes too long. Until then it repeats the message to the target,
    /// which may be lost. Starts a transfer if the disk is full.
    pub(super) fn manage_transfer(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) {
        let late = |transfer: &mut Transfer| now >= transfer.due;
        if let Some(transfer) = state.transfer.take_if(late) {
            let to = transfer.to;
            self.no_transfer_until = now + state.config.election_timeout() * STABLE_TIMEOUTS;
            tracing::warn!(%to, ballot = %self.ballot(), "gives up the leadership transfer");
            for ticket in transfer.tickets {
                let error = TransferError::Aborted { to }.into();
                out.push(Effect::Answer { ticket, error });
            }
        } else if self.is_heartbeat_due(now) {
            self.send_campaign_now(state, out);
        }
        self.leave_full_disk(state, now, out);
    }
}
