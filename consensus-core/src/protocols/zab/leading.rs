//! Leading: the winner of an election, first in discovery, then in synchronization and broadcast.

use std::hash::Hasher;

use super::{
    Following, Looking, Message, Notification, Standing, State, Zab, broadcast::Broadcast,
    discovery::Discovery, looking::Elected, state::Sorted,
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
            Phase::Discovery(it) => it.fingerprint(out),
            Phase::Broadcast(it) => it.fingerprint(out),
        }
    }

    pub(super) fn replication(&self) -> Option<&raft::Leader> {
        match &self.0 {
            Phase::Discovery(_) => None,
            Phase::Broadcast(it) => Some(&it.replication),
        }
    }

    fn has_epoch(&self) -> bool {
        match &self.0 {
            Phase::Discovery(it) => it.has_epoch,
            Phase::Broadcast(_) => true,
        }
    }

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
            // That member can never follow this epoch, so there must be a later one.
            Message::FollowerInfo { epoch } | Message::Notification(Notification { epoch, .. })
                if epoch > state.epoch() && self.has_epoch() =>
            {
                if state.log.membership().is_member(from) {
                    state.accept_epoch(epoch, None, out);
                    return Looking::begin(state, now, false);
                }
            }
            Message::Notification(it) => return self.on_notification(state, now, from, it, out),
            Message::FollowerInfo { epoch } => match &mut self.0 {
                Phase::Discovery(it) => it.on_follower_info(state, from, epoch, out),
                Phase::Broadcast(it) => it.invite(state, now, from, out),
            },
            Message::AckEpoch { epoch, last, counts }
                if epoch == state.epoch() && self.has_epoch() =>
            {
                match &mut self.0 {
                    Phase::Discovery(it) => it.on_ack_epoch(state, from, last, counts),
                    Phase::Broadcast(it) => it.on_ack_epoch(state, now, from, last, out),
                }
            }
            Message::NewEpoch { .. }
            | Message::AckEpoch { .. }
            | Message::Sync(_)
            | Message::Broadcast(_) => {}
        }
        Next::Stay
    }

    fn on_notification(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        notification: Notification,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        match (&mut self.0, notification.standing) {
            (Phase::Broadcast(_), _) if state.is_transfer(&notification) => {
                return Looking::join(state, now, from, notification);
            }
            (Phase::Broadcast(it), _) => it.invite(state, now, from, out),
            // Votes can change, so a round may have two winners.
            (Phase::Discovery(it), Standing::Leading(vote)) if vote > it.vote => {
                return Following::begin(state, now, from);
            }
            (Phase::Discovery(it), Standing::Looking(_)) => {
                state.notify(from, Standing::Leading(it.vote), out)
            }
            (Phase::Discovery(_), Standing::Leading(_) | Standing::Following) => {}
        }
        Next::Stay
    }

    #[inline]
    fn step_log(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let leads = match &mut self.0 {
            Phase::Discovery(_) => !state.step_without_leader(now, input, out),
            Phase::Broadcast(it) => it.step(state, now, input, out),
        };
        if leads { Next::Stay } else { Looking::begin(state, now, false) }
    }
}

impl Step<Zab> for Leading {
    fn name(&self) -> &'static str {
        if self.replication().is_some() { "leader" } else { "candidate" }
    }

    fn followers(&self, state: &State) -> Vec<(NodeId, Index)> {
        self.replication().map(|it| it.followers(&state.log)).unwrap_or_default()
    }

    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Zab>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let next = match input.into() {
            Sorted::ForLog(input) => self.step_log(state, now, input, out),
            Sorted::Message(from, message) => self.on_message(state, now, from, message, out),
        };
        if let (Next::Stay, Phase::Discovery(discovery)) = (&next, &mut self.0) {
            match discovery.advance(state, now, out) {
                Verdict::Won => {
                    self.0 = Phase::Broadcast(
                        Broadcast::begin(state, now, &discovery.histories, out).into(),
                    )
                }
                Verdict::Lost => return Looking::begin(state, now, false),
                Verdict::Pending => {}
            }
        }
        next
    }

    fn retire(&mut self, state: &mut State, out: &mut Effects<Zab>) {
        state.disconnect(out);
        if let Phase::Broadcast(it) = &mut self.0 {
            it.replication.retire(&mut state.log, &mut state.effects);
        }
        state.flush(out);
    }
}
