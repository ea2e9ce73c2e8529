//! A replica's state of leadership transfers: whether one is running, and what allows the replica
//! to campaign. `transfer.rs` describes how a leader transfers leadership.

use std::hash::{Hash, Hasher};

use super::{Raft, message::Term, state::State, timer::TimedOut};
use crate::{
    error::{SubmitError, TransferError},
    log::Index,
    members::NodeId,
    process::{Effect, Effects, Ticket},
    time::Time,
};

/// What allows a replica to campaign.
#[derive(Clone, Debug)]
pub(super) enum CampaignTrigger {
    /// Its election timer ran out.
    TimedOut(TimedOut),
    /// The leader of its term told the replica to campaign.
    OrderedByLeader(LeaderOrderedCampaign),
}

/// Proof that the leader of the current term told this replica to campaign, and that its log is the
/// one that the leader named.
#[derive(Clone, Debug)]
pub(super) struct LeaderOrderedCampaign(());

/// A replica's state of transfers, as the leader that started one, and after it stepped down.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    pub(super) under_way: Option<Transfer>,
    /// Until this entry is committed, a follower that was told to campaign in this leader's term
    /// might still win.
    pub(super) lease_blocked_until: Index,
}

/// A running transfer. It stays after the leader's term has ended, until a new leader is known.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    /// The term of the leader that started it.
    pub(super) term: Term,
    pub(super) to: NodeId,
    /// The requests that wait for the transfer, if any.
    pub(super) tickets: Vec<Ticket>,
    pub(super) due: Time,
}

impl Handover {
    pub(super) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { under_way, lease_blocked_until } = self;
        let of =
            |Transfer { term, to, tickets, due: _ }: &Transfer| (*term, name(*to), tickets.clone());
        (under_way.as_ref().map(of), lease_blocked_until).hash(out);
    }
}

impl State {
    /// Returns the member that leadership is being transferred to.
    pub fn transfers_to(&self) -> Option<NodeId> {
        self.handover.under_way.as_ref().map(|transfer| transfer.to)
    }

    /// Tells whether another member may be elected although this leader is alive: a transfer is
    /// running, or an order to campaign may still arrive. No lease is valid in this state
    /// (RAFT-P19, L4).
    pub fn may_be_succeeded(&self) -> bool {
        self.handover.under_way.is_some() || self.committed() < self.handover.lease_blocked_until
    }

    /// Tells whether leadership may be transferred to `node`: it is a voter and stores commands.
    pub(super) fn may_lead(&self, node: NodeId) -> bool {
        let membership = self.membership();
        membership.voters().is_voter(node) && !membership.is_witness(node)
    }

    /// Resets the state of an earlier term as leader. Followers ignore orders to campaign of an
    /// earlier term.
    pub(super) fn clear_lease_block(&mut self) {
        self.handover.lease_blocked_until = Index::ZERO;
    }

    /// Proves that the leader told this replica to campaign with exactly the log that it has. If
    /// the order arrives late, the log is longer, and there is no proof (RAFT-P19).
    pub(super) fn accept_campaign_order(
        &self,
        last_index: Index,
        last_term: Term,
    ) -> Option<LeaderOrderedCampaign> {
        let same = (last_index, last_term) == (self.log.last_index(), self.log.last_term());
        (same && self.may_campaign()).then_some(LeaderOrderedCampaign(()))
    }

    /// Ends a transfer, since `leader` leads a later term.
    pub(super) fn conclude_transfer(&mut self, leader: NodeId, out: &mut Effects<Raft>) {
        let Some(transfer) = self.handover.under_way.take() else { return };
        assert!(transfer.term < self.term(), "a transfer ends with its term");
        for ticket in transfer.tickets {
            out.push(if leader == transfer.to {
                Effect::Done { ticket }
            } else if leader == self.id() {
                let error = TransferError::Aborted { to: transfer.to }.into();
                Effect::Answer { ticket, error }
            } else {
                // The request can be repeated at the new leader.
                let error = SubmitError::NotLeader { leader: Some(leader) };
                Effect::Answer { ticket, error }
            });
        }
    }

    /// Gives up a transfer that ended this replica's leadership but led to no new leader in time.
    pub(super) fn expire_transfer(&mut self, now: Time, out: &mut Effects<Raft>) {
        let (term, leads) = (self.term(), self.leader() == Some(self.id()));
        // This replica may have lost its majority and stepped down, although no replica leads a
        // later term.
        let lapsed =
            |transfer: &mut Transfer| (transfer.term < term || !leads) && now >= transfer.due;
        let Some(transfer) = self.handover.under_way.take_if(lapsed) else { return };
        for ticket in transfer.tickets {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
    }
}
