//! Looking: the fast leader election. Each node adopts the best vote that it sees, and spreads it.
//!
//! Safety does not depend on the result, so nothing here is durable.

use std::hash::{Hash, Hasher};

use super::{
    Following, Leading, Message, Notification, Standing, State, Vote, Zab, state::Incoming,
};
use crate::{
    base::{
        sorted::{SortedMap, SortedSet},
        time::Time,
    },
    contract::{
        membership::voters::NodeId,
        process::{Effects, Input},
        role::{Next, Step},
    },
};

/// After so many election timeouts a round begins anew, since its best candidate may have died.
const ROUND_TIMEOUTS: u32 = 3;

/// Proof that a quorum has this node's vote for itself.
pub(super) struct Elected(Vote);

impl Elected {
    pub(super) fn vote(self) -> Vote {
        self.0
    }
}

/// The role of a replica that has no leader.
#[derive(Clone, Debug)]
pub struct Looking {
    round: u64,
    /// The best vote that this node has adopted in this round.
    vote: Option<Vote>,
    /// The best vote of each peer in this round.
    votes: SortedMap<NodeId, Option<Vote>>,
    /// Whether the last leader transfers its leadership to this node.
    is_successor: bool,
    /// Until when this node waits for a better vote, although it has a quorum.
    wins_at: Option<Time>,
    sends_at: Time,
    ends_at: Time,
}

impl Looking {
    /// Enters a round without any votes. The first step casts this node's own vote and sends it. If
    /// no leader is found by `ends_at`, the next round begins, as the best candidate may have died.
    pub(super) fn new(state: &State, now: Time, round: u64) -> Self {
        Self {
            round,
            vote: None,
            votes: SortedMap::new(),
            is_successor: false,
            wins_at: None,
            sends_at: now,
            ends_at: now + state.log.config().election_timeout() * ROUND_TIMEOUTS,
        }
    }

    /// Begins an election. The successor of a transfer wins against equal histories.
    pub(super) fn begin(state: &State, now: Time, is_successor: bool) -> Next<Zab> {
        let role = Self { is_successor, ..Self::new(state, now, state.round + 1) };
        Next::Redeliver(role.into(), Input::Tick)
    }

    /// Joins the election of another node, in that node's round. The notification is delivered
    /// again to the new role, so that the vote in it counts.
    pub(super) fn join(
        state: &State,
        now: Time,
        from: NodeId,
        notification: Notification,
    ) -> Next<Zab> {
        let role = Self::new(state, now, notification.round);
        Next::Redeliver(
            role.into(),
            Input::Receive { from, message: Message::Notification(notification) },
        )
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        (self.round, self.vote, &self.votes, self.is_successor, self.wins_at.is_some()).hash(out);
    }

    /// Notes a peer's vote, and adopts it if it is better. Returns whether the peer needs this
    /// node's vote, since it is in an earlier round or new in this one.
    fn on_vote(
        &mut self,
        state: &State,
        now: Time,
        from: NodeId,
        round: u64,
        vote: Option<Vote>,
    ) -> bool {
        if round < self.round {
            return true;
        }
        // Only votes of one round count together, so this node starts over in the later one.
        if round > self.round {
            *self = Self { is_successor: self.is_successor, ..Self::new(state, now, round) };
        }
        // Notifications may arrive out of order, so the best one counts, not the last.
        let best_of_peer = self.vote_of(from).max(vote);
        let former = self.votes.insert(from, best_of_peer);
        // A vote for this node may be from before its restart, so `spread` makes a current one.
        let adoptable = vote.filter(|vote| vote.candidate != state.id() && can_win(state, vote));
        self.consider(now, adoptable);
        former.is_none()
    }

    /// Returns the best vote that a peer has sent in this round.
    fn vote_of(&self, peer: NodeId) -> Option<Vote> {
        self.votes.get(&peer).copied().flatten()
    }

    /// Adopts a vote if it is better than the present one, and makes it due to be sent.
    fn consider(&mut self, now: Time, vote: Option<Vote>) {
        if vote > self.vote {
            self.vote = vote;
            self.wins_at = None;
            self.sends_at = now;
        }
    }

    /// Updates this node's vote, and sends it to all when it has changed, and in each heartbeat
    /// interval in case it was lost. `asking` is a node whose message shows that it lacks the vote.
    /// It gets the vote in any case.
    fn spread(
        &mut self,
        state: &mut State,
        now: Time,
        asking: Option<NodeId>,
        out: &mut Effects<Zab>,
    ) {
        let is_hopeless = |vote: Vote| {
            if vote.candidate == state.id() {
                state.own_vote(false).is_none()
            } else {
                !can_win(state, &vote)
            }
        };
        // Within a round votes only get better, so it takes a new round to give one up.
        if now >= self.ends_at || self.vote.is_some_and(is_hopeless) {
            *self = Self::new(state, now, self.round + 1);
        }
        // Notifications and the next election take the round from `state`. Without `followed`, any
        // established leader can make this node follow, even the one that it has just left.
        state.round = self.round;
        state.followed = None;
        self.consider(now, state.own_vote(self.is_successor));
        let mut receivers = SortedSet::from_iter(asking);
        if now >= self.sends_at {
            self.sends_at = now + state.log.config().heartbeat();
            // The peers may know members that this node does not know yet.
            let candidate = self.vote.map(|vote| vote.candidate);
            receivers.extend(self.votes.keys().copied().chain(candidate));
            let takes_part = self.vote.is_some() || state.log.membership().is_member(state.id());
            if takes_part {
                receivers.extend(state.log.other_voters());
            }
        }
        for to in receivers.into_iter().filter(|node| *node != state.id()) {
            state.notify(to, Standing::Looking(self.vote), out);
        }
    }

    /// Counts the votes for this node. If it has won, returns the proof that `Leading::begin`
    /// needs.
    ///
    /// With a quorum, it still waits one heartbeat interval, in case a better candidate shows up.
    /// It does not wait if all reachable voters agree, or if the last leader has chosen it as
    /// successor.
    fn count(&mut self, state: &State, now: Time) -> Option<Elected> {
        let is_for_me = |vote: Vote| vote.candidate == state.id();
        let vote = self.vote.filter(|vote| is_for_me(*vote))?;
        let agrees = |node| node == state.id() || self.vote_of(node).is_some_and(is_for_me);
        if !state.log.membership().reached_by_majority(agrees) {
            return None;
        }
        let may_object = |voter| !agrees(voter) && state.log.is_present(voter);
        let is_final = vote.is_successor || !state.log.other_voters().any(may_object);
        let wins_at = *self.wins_at.get_or_insert_with(|| now + state.log.config().heartbeat());
        (is_final || now >= wins_at).then_some(Elected(vote))
    }
}

/// Tells whether this node could help another one to a quorum in discovery.
fn can_win(state: &State, vote: &Vote) -> bool {
    vote.last >= state.last() && state.log.is_present(vote.candidate)
}

impl Step<Zab> for Looking {
    fn name(&self) -> &'static str {
        "looking"
    }

    /// Handles an input, spreads this node's vote, and begins to lead if that vote has won. Only a
    /// candidate counts its votes, so this node follows any other that says that it has won.
    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Zab>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        // This is the sender, if it must be told this node's vote at once.
        let asking = match input.into() {
            Incoming::ForLog(input) => {
                state.step_without_leader(now, input, out);
                None
            }
            // A removed node may not know that it is, and must not influence the election.
            Incoming::Message(from, _) if state.is_retired(from) => None,
            Incoming::Message(from, Message::Notification(notification)) => {
                match notification.standing {
                    Standing::Looking(vote) => {
                        let needs_vote = self.on_vote(state, now, from, notification.round, vote);
                        needs_vote.then_some(from)
                    }
                    Standing::Leading(_) => return Following::begin(state, now, from),
                    Standing::Following => None,
                }
            }
            Incoming::Message(from, message) => {
                // The sender takes this node for its leader or follower. The vote corrects that.
                state.keep_snapshot_part(from, &message, out);
                Some(from)
            }
        };
        self.spread(state, now, asking, out);
        match self.count(state, now) {
            Some(proof) => Leading::begin(proof, state, now),
            None => Next::Stay,
        }
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Zab>) {}
}
