//! Pre-vote: a proposer that receives nothing from a leader first asks acceptors whether they would
//! promise. Only then does it begin a ballot, which could disturb a leader.

use std::collections::BTreeSet;

use super::{CampaignTrigger, Next, state::State, timer::TimedOut};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    protocols::multi_paxos::{Ballot, Message, Role},
};

/// The state of a proposer that asks whether it could win.
#[derive(Clone, Debug)]
pub(super) struct PreVote {
    /// The proof that allows it to campaign once enough acceptors would promise.
    timed_out: TimedOut,
    ballot: Ballot,
    supporters: BTreeSet<NodeId>,
    /// The last slot that any supporter's node knows to be chosen.
    chosen: Index,
    /// When to continue even if this node does not know all slots that the supporters know.
    wait_until: Time,
}

/// For how many heartbeat intervals a node waits for each piece of missing knowledge. It does not
/// wait forever, since perhaps no live node has the missing slots.
const WAIT_HEARTBEATS: u32 = 3;

impl PreVote {
    /// Asks all acceptors, including the one of its own node.
    pub(super) fn begin(
        timed_out: TimedOut,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) -> Self {
        state.follow(None, out);
        state.reset_election_timer(now);
        let ballot = state.next_ballot();
        for acceptor in state.config.acceptors() {
            let to = state.config.acceptor(acceptor);
            let message = Message::Canvass { ballot };
            // This promises nothing. Only the Prepare waits for the disk.
            out.push(Effect::Send { to, message, after: None });
        }
        let supporters = BTreeSet::new();
        let chosen = Index::ZERO;
        let mut pre_vote = Self { timed_out, ballot, supporters, chosen, wait_until: now };
        if state.is_era_over() {
            pre_vote.extend_wait(state, now);
        }
        pre_vote
    }

    /// Extends the wait, since this node has learned something or has found out that it lacks
    /// something.
    pub(super) fn extend_wait(&mut self, state: &State, now: Time) {
        self.wait_until = now + state.config.heartbeat() * WAIT_HEARTBEATS;
    }

    pub(super) fn on_tick(&self, state: &State, now: Time) -> Next {
        // Acceptors in a later era support no ballot of this era, but they still report their votes
        // of this era.
        if (self.has_support(state) || state.is_era_over()) && now >= self.wait_until {
            return Next::Prepare(CampaignTrigger::TimedOut(self.timed_out.clone()));
        }
        state.timed_out(now).map_or(Next::Stay, Next::PreVote)
    }

    pub(super) fn on_support(
        &mut self,
        state: &State,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        chosen: Index,
        out: &mut Effects<Role>,
    ) -> Next {
        if ballot != self.ballot || !state.config.is_acceptor(from) {
            return Next::Stay;
        }
        self.supporters.insert(from);
        if chosen > self.chosen {
            self.chosen = chosen;
            self.extend_wait(state, now);
            state.catch_up_to(ballot, chosen, out);
        }
        self.campaign(state)
    }

    /// Begins the ballot once enough acceptors would promise and this node knows all slots that
    /// they know. With missing slots it would start to lead later, and propose chosen values again.
    pub(super) fn campaign(&self, state: &State) -> Next {
        if self.has_support(state) && state.known >= self.chosen {
            Next::Prepare(CampaignTrigger::TimedOut(self.timed_out.clone()))
        } else {
            Next::Stay
        }
    }

    /// Asks the acceptors of a newly learned configuration.
    pub(super) fn restart(&self, state: &State) -> Next {
        if state.may_campaign() { Next::PreVote(self.timed_out.clone()) } else { Next::Follow }
    }

    /// Asks again with a later ballot, if this one was refused.
    pub(super) fn on_nack(&self, ballot: Ballot) -> Next {
        if ballot == self.ballot { Next::PreVote(self.timed_out.clone()) } else { Next::Stay }
    }

    fn has_support(&self, state: &State) -> bool {
        self.supporters.len() >= state.config.quorums().prepare()
    }
}
