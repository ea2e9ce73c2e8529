//! Following: accepts the leader's epoch, then its history, then its proposals.
//!
//! An observer has this role, too. No quorum counts it.

use std::hash::{Hash, Hasher};

use super::{Looking, Message, Notification, Standing, State, Zab, Zxid, state::Incoming};
use crate::{
    base::time::Time,
    contract::{
        membership::voters::NodeId,
        process::{Effects, Input},
        role::{Next, Step, advance},
    },
    protocols::raft::{self, Raft},
};

/// The role of a replica that has chosen a leader.
#[derive(Clone, Debug)]
pub struct Following {
    leader: NodeId,
    /// When `FollowerInfo` is sent next; `None` once the epoch is acknowledged.
    asks_at: Option<Time>,
    replication: raft::Follower,
}

impl Following {
    pub(super) fn new(state: &mut State, now: Time, leader: NodeId) -> Self {
        state.log.on_leader_message(now);
        state.followed = Some(leader);
        Self { leader, asks_at: Some(now), replication: raft::Follower::default() }
    }

    /// Begins discovery with the winner of an election.
    pub(super) fn begin(state: &mut State, now: Time, leader: NodeId) -> Next<Zab> {
        Next::Redeliver(Self::new(state, now, leader).into(), Input::Tick)
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        (self.leader, self.asks_at.is_some()).hash(out);
        self.replication.fingerprint(out);
    }

    /// Begins an election if the leader is silent, unless the group is at rest, when no heartbeats
    /// are expected. Repeats `FollowerInfo` until the leader answers with its epoch. The Raft
    /// follower gets the tick last, so that it never sees a timeout and campaigns by itself.
    fn on_tick(&mut self, state: &mut State, now: Time, out: &mut Effects<Zab>) -> Next<Zab> {
        if !state.log.is_at_rest() && state.log.has_election_timed_out(now) {
            return Looking::begin(state, now, false);
        }
        if self.asks_at.is_some_and(|at| now >= at) {
            self.asks_at = Some(now + state.log.config().heartbeat());
            state.send(self.leader, Message::FollowerInfo { epoch: state.epoch() }, out);
        }
        self.replicate(state, now, Input::Tick, out)
    }

    /// Joins the sender's election, unless this node still has a leader.
    ///
    /// If the leader itself says that it no longer leads, this node believes it. Any other sender
    /// is ignored while the leader is alive, so that a node with a bad link cannot depose it. The
    /// exception is an election in which the leader hands over to a successor.
    fn on_notification(
        &self,
        state: &mut State,
        now: Time,
        from: NodeId,
        notification: Notification,
    ) -> Next<Zab> {
        let has_leader = if from == self.leader {
            let still_leads = matches!(notification.standing, Standing::Leading(_));
            // An earlier epoch shows that the notification is from before this leadership.
            let is_outdated = self.has_acknowledged_epoch() && notification.epoch < state.epoch();
            still_leads || is_outdated
        } else {
            let is_leader_alive = state.log.is_at_rest() || state.log.heard_leader_recently(now);
            let leader_stays = is_leader_alive && !state.is_transfer(&notification);
            // A removed node may not know that it is, and must not begin elections.
            leader_stays || state.is_retired(from)
        };
        if has_leader { Next::Stay } else { Looking::join(state, now, from, notification) }
    }

    fn has_acknowledged_epoch(&self) -> bool {
        self.asks_at.is_none()
    }

    /// Accepts the leader's epoch, and acknowledges it with the end of this node's history.
    ///
    /// From that end, the leader checks that it lacks no entries, and finds where synchronization
    /// begins. The answer leaves only once the epoch is durable.
    fn on_new_epoch(
        &mut self,
        state: &mut State,
        now: Time,
        epoch: u64,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        if epoch > state.epoch() {
            // The same node leads anew. Calls must not go to it until a quorum has its history.
            self.retire(state, out);
        }
        state.accept_epoch(epoch, Some(self.leader), out);
        // This restarts the election timer, and ends the repeats of `FollowerInfo`.
        state.log.on_leader_message(now);
        self.asks_at = None;
        // Two nodes may choose the same epoch, and only one may get a quorum for it. So the answer
        // counts only for the node from which this one first accepted the epoch.
        let counts = state.log.voted_for() == Some(self.leader);
        state.promise(self.leader, Message::AckEpoch { epoch, last: state.last(), counts }, out);
        Next::Stay
    }

    /// Tells whether a message is of the leader and the epoch that this node follows (ZAB-P13).
    fn is_current(&self, state: &State, from: NodeId, message: &raft::Message) -> bool {
        let is_of_epoch = self.has_acknowledged_epoch() && message.term().0 == state.epoch();
        from == self.leader && is_of_epoch
    }

    /// Passes a message to the shared log, except for `TimeoutNow`, with which the leader asks this
    /// node to succeed it.
    ///
    /// Raft would answer that with its own election. This node begins one of Zab instead, with a
    /// vote that beats all others with the same history.
    #[inline]
    fn on_leader_message(
        &mut self,
        state: &mut State,
        now: Time,
        message: raft::Message,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        if let raft::Message::TimeoutNow { last_index, last_term, .. } = message {
            // A successor needs the whole history. If no election follows, the leader gives up the
            // transfer.
            let last_of_leader = Zxid { epoch: last_term.0, counter: last_index };
            let takes_over = state.own_vote(true).is_some_and(|vote| vote.last == last_of_leader);
            return if takes_over { Looking::begin(state, now, true) } else { Next::Stay };
        }
        self.replicate(state, now, Input::Receive { from: self.leader, message }, out)
    }

    /// Passes an input to the Raft follower, which stores and applies entries for this role, and
    /// passes on its effects. If Raft wants a new role, as after a snapshot of a later epoch, the
    /// leader is no longer valid. Zab discards that role, and begins its own election.
    #[inline]
    fn replicate(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let next_role =
            advance(&mut self.replication, &mut state.log, now, input, &mut state.effects);
        state.flush(out);
        if next_role.is_some() { Looking::begin(state, now, false) } else { Next::Stay }
    }
}

impl Step<Zab> for Following {
    fn name(&self) -> &'static str {
        "follower"
    }

    /// Handles an input as a follower. Only messages of the chosen leader in the acknowledged epoch
    /// reach the log. They come as `Sync` until a quorum has its history, and then as `Broadcast`.
    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Zab>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let (from, message) = match input.into() {
            Incoming::ForLog(Input::Tick) => return self.on_tick(state, now, out),
            Incoming::ForLog(input) => return self.replicate(state, now, input, out),
            Incoming::Message(from, message) => (from, message),
        };
        match message {
            Message::Broadcast(message) if self.is_current(state, from, &message) => {
                // The leader sends `Broadcast` only once a quorum has its history. So calls can
                // now be routed to it.
                if state.route().is_none() {
                    state.set_route(Some(from), out);
                }
                self.on_leader_message(state, now, message, out)
            }
            Message::Sync(message) if self.is_current(state, from, &message) => {
                self.on_leader_message(state, now, message, out)
            }
            Message::Notification(notification) => {
                self.on_notification(state, now, from, notification)
            }
            Message::NewEpoch { epoch, .. } if from == self.leader && epoch >= state.epoch() => {
                self.on_new_epoch(state, now, epoch, out)
            }
            Message::FollowerInfo { .. }
            | Message::NewEpoch { .. }
            | Message::AckEpoch { .. }
            | Message::Sync(_)
            | Message::Broadcast(_) => {
                // The message does not fit this node's role, leader or epoch. The notification lets
                // an outdated leader step down, and makes a current one offer its epoch again.
                state.keep_snapshot_part(from, &message, out);
                state.notify(from, Standing::Following, out);
                Next::Stay
            }
        }
    }

    /// Stops routing calls to the leader, and refuses the reads that wait for its answer.
    fn retire(&mut self, state: &mut State, out: &mut Effects<Zab>) {
        state.disconnect(out);
        self.replication.retire(&mut state.log, &mut state.effects);
        state.flush(out);
    }
}
