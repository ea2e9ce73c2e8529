//! Leading: the winner of an election, first in discovery, then in synchronization and broadcast.

use std::hash::Hasher;

use super::{
    Following, Looking, Message, Notification, Standing, State, Zab, broadcast::Broadcast,
    discovery::Discovery, looking::Elected, state::Incoming,
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effects, Input},
        quorum::Verdict,
        role::{Next, Step},
    },
    protocols::raft::{self, Raft},
};

/// The role of a replica that has won an election.
#[derive(Clone, Debug)]
pub struct Leading(Phase);

#[derive(Clone, Debug)]
enum Phase {
    Discovery(Box<Discovery>),
    Broadcast(Box<Broadcast>),
}

impl Leading {
    pub(super) fn begin(proof: Elected, state: &State, now: Time) -> Next<Zab> {
        let discovery = Box::new(Discovery::new(state, now, proof.vote()));
        Next::Redeliver(Self(Phase::Discovery(discovery)).into(), Input::Tick)
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        match &self.0 {
            Phase::Discovery(discovery) => discovery.fingerprint(out),
            Phase::Broadcast(broadcast) => broadcast.fingerprint(out),
        }
    }

    /// Returns the leader of the shared log, which exists once discovery has ended.
    pub(super) fn replication(&self) -> Option<&raft::Leader> {
        match &self.0 {
            Phase::Discovery(_) => None,
            Phase::Broadcast(broadcast) => Some(&broadcast.replication),
        }
    }

    /// Tells whether the accepted epoch is the one that this node has chosen for its leadership.
    fn has_epoch(&self) -> bool {
        match &self.0 {
            Phase::Discovery(discovery) => discovery.has_epoch,
            Phase::Broadcast(_) => true,
        }
    }

    /// Handles a peer's message. Followers join with `FollowerInfo` and `AckEpoch`. In discovery,
    /// these count towards the quorums for the new epoch; afterwards they connect a latecomer.
    /// `Broadcast` carries a follower's message for the log. What only a leader sends is ignored.
    #[inline]
    fn on_message(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        message: Message,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        match message {
            Message::Broadcast(message) if message.term().0 == state.epoch() => {
                return self.step_log(state, now, Input::Receive { from, message }, out);
            }
            // A member that has accepted a later epoch can never follow this one. This node adopts
            // that epoch and steps down, so that the next leader chooses one above it.
            Message::FollowerInfo { epoch } | Message::Notification(Notification { epoch, .. })
                if epoch > state.epoch() && self.has_epoch() =>
            {
                if state.log.membership().is_member(from) {
                    state.accept_epoch(epoch, None, out);
                    return Looking::begin(state, now, false);
                }
            }
            Message::Notification(notification) => {
                return self.on_notification(state, now, from, notification, out);
            }
            Message::FollowerInfo { epoch } => match &mut self.0 {
                Phase::Discovery(discovery) => discovery.on_follower_info(state, from, epoch, out),
                Phase::Broadcast(broadcast) => broadcast.invite(state, now, from, out),
            },
            Message::AckEpoch { epoch, last, counts }
                if epoch == state.epoch() && self.has_epoch() =>
            {
                match &mut self.0 {
                    Phase::Discovery(discovery) => {
                        discovery.on_ack_epoch(state, from, last, counts)
                    }
                    Phase::Broadcast(broadcast) => {
                        broadcast.on_ack_epoch(state, now, from, last, out)
                    }
                }
            }
            Message::NewEpoch { .. }
            | Message::AckEpoch { .. }
            | Message::Sync(_)
            | Message::Broadcast(_) => {}
        }
        Next::Stay
    }

    /// Answers a node that does not follow this one, or gives way to a successor or better winner.
    ///
    /// After discovery, the sender is invited into the established epoch, so it needs no election.
    /// During discovery, a sender that still looks is told that this node has won, and will follow.
    fn on_notification(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        notification: Notification,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        match &mut self.0 {
            Phase::Broadcast(broadcast) => {
                if state.is_transfer(&notification) {
                    return Looking::join(state, now, from, notification);
                }
                broadcast.invite(state, now, from, out);
            }
            Phase::Discovery(discovery) => match notification.standing {
                // Votes can change, so a round may have two winners.
                Standing::Leading(vote) if vote > discovery.vote => {
                    return Following::begin(state, now, from);
                }
                Standing::Looking(_) => state.notify(from, Standing::Leading(discovery.vote), out),
                Standing::Leading(_) | Standing::Following => {}
            },
        }
        Next::Stay
    }

    /// Passes an input to the shared log, and begins an election if that ends the leadership.
    ///
    /// In discovery the log has no Raft leader yet, and only a later epoch ends the attempt to
    /// lead. Afterwards the Raft leader decides, and steps down if it loses its quorum, for
    /// example.
    #[inline]
    fn step_log(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let leads = match &mut self.0 {
            Phase::Discovery(_) => {
                let has_epoch_risen = state.step_without_leader(now, input, out);
                !has_epoch_risen
            }
            Phase::Broadcast(broadcast) => broadcast.step(state, now, input, out),
        };
        if leads { Next::Stay } else { Looking::begin(state, now, false) }
    }
}

impl Step<Zab> for Leading {
    fn name(&self) -> &'static str {
        if self.replication().is_some() { "leader" } else { "candidate" }
    }

    fn followers(&self, state: &State) -> Vec<(NodeId, Index)> {
        self.replication().map(|leader| leader.followers(&state.log)).unwrap_or_default()
    }

    /// Handles an input, and then drives discovery if it is still running. Once a quorum has
    /// accepted the new epoch, synchronization begins from the ends of the histories that the
    /// followers have reported. If discovery fails or takes too long, a new election begins.
    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Zab>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let next = match input.into() {
            Incoming::ForLog(input) => self.step_log(state, now, input, out),
            Incoming::Message(from, message) => self.on_message(state, now, from, message, out),
        };
        // Any input may complete discovery: an answer, a sync of the epoch, or a tick.
        if let Next::Stay = next
            && let Phase::Discovery(discovery) = &mut self.0
        {
            match discovery.advance(state, now, out) {
                Verdict::Won => {
                    let broadcast = Broadcast::begin(state, now, &discovery.histories, out);
                    self.0 = Phase::Broadcast(Box::new(broadcast));
                }
                Verdict::Lost => return Looking::begin(state, now, false),
                Verdict::Pending => {}
            }
        }
        next
    }

    fn retire(&mut self, state: &mut State, out: &mut Effects<Zab>) {
        state.disconnect(out);
        if let Phase::Broadcast(broadcast) = &mut self.0 {
            broadcast.replication.retire(&mut state.log, &mut state.effects);
        }
        state.flush(out);
    }
}
