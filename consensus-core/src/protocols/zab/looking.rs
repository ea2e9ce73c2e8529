//! Looking: the fast leader election. Each node adopts the best vote that it sees, and spreads it.
//!
//! Safety does not depend on the result, so nothing here is durable.

use std::hash::{Hash, Hasher};

use super::{Following, Leading, Message, Notification, Standing, State, Vote, Zab, state::Sorted};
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
    vote: Option<Vote>,
    /// The best vote of each peer in this round.
    votes: SortedMap<NodeId, Option<Vote>>,
    is_successor: bool,
    /// Until when this node waits for a better vote, although it has a quorum.
    wins_at: Option<Time>,
    sends_at: Time,
    ends_at: Time,
}

impl Looking {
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

    /// Joins the election of another node.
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

    /// Returns whether the sender lacks this node's vote.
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
        if round > self.round {
            *self = Self { is_successor: self.is_successor, ..Self::new(state, now, round) };
        }
        let former = self.votes.insert(from, self.votes.get(&from).copied().flatten().max(vote));
        // A vote for this node may be from before its restart.
        self.consider(now, vote.filter(|it| it.candidate != state.id() && can_win(state, it)));
        former.is_none()
    }

    fn consider(&mut self, now: Time, vote: Option<Vote>) {
        if vote > self.vote {
            (self.vote, self.wins_at, self.sends_at) = (vote, None, now);
        }
    }

    /// Updates this node's vote, and sends it if that is due. `asking` needs it in any case.
    fn spread(
        &mut self,
        state: &mut State,
        now: Time,
        asking: Option<NodeId>,
        out: &mut Effects<Zab>,
    ) {
        let is_lost = |vote: Vote| match vote.candidate == state.id() {
            true => state.own_vote(false).is_none(),
            false => !can_win(state, &vote),
        };
        if now >= self.ends_at || self.vote.is_some_and(is_lost) {
            *self = Self::new(state, now, self.round + 1);
        }
        (state.round, state.followed) = (self.round, None);
        self.consider(now, state.own_vote(self.is_successor));
        let mut receivers = SortedSet::from_iter(asking);
        if now >= self.sends_at {
            self.sends_at = now + state.log.config().heartbeat();
            // The peers may know members that this node does not know yet.
            receivers.extend(self.votes.keys().copied().chain(self.vote.map(|it| it.candidate)));
            if self.vote.is_some() || state.log.membership().is_member(state.id()) {
                receivers.extend(state.log.other_voters());
            }
        }
        for to in receivers.into_iter().filter(|it| *it != state.id()) {
            state.notify(to, Standing::Looking(self.vote), out);
        }
    }

    /// A quorum wins after a heartbeat interval, or as soon as no better vote can follow.
    fn count(&mut self, state: &State, now: Time) -> Option<Elected> {
        let vote = self.vote.filter(|it| it.candidate == state.id())?;
        let agrees = |node| {
            node == state.id()
                || self
                    .votes
                    .get(&node)
                    .copied()
                    .flatten()
                    .is_some_and(|it| it.candidate == state.id())
        };
        if !state.log.membership().reached_by_majority(agrees) {
            return None;
        }
        let is_final = vote.is_successor
            || state.log.other_voters().all(|it| agrees(it) || !state.log.is_present(it));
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

    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Zab>,
        out: &mut Effects<Zab>,
    ) -> Next<Zab> {
        let asking = match input.into() {
            Sorted::ForLog(input) => {
                state.step_without_leader(now, input, out);
                None
            }
            Sorted::Message(from, _) if state.is_retired(from) => None,
            Sorted::Message(from, Message::Notification(it)) => match it.standing {
                Standing::Looking(vote) => {
                    self.on_vote(state, now, from, it.round, vote).then_some(from)
                }
                Standing::Leading(_) => return Following::begin(state, now, from),
                Standing::Following => None,
            },
            Sorted::Message(from, message) => {
                state.keep_snapshot_part(from, &message, out);
                Some(from)
            }
        };
        self.spread(state, now, asking, out);
        self.count(state, now).map_or(Next::Stay, |proof| Leading::begin(proof, state, now))
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Zab>) {}
}
