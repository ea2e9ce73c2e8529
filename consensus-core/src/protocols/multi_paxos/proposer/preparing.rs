//! Preparing: phase 1, for all slots at once.

use super::{
    CampaignTrigger, Next,
    changes::Handoff,
    promises::{PromisePage, Promises},
    state::State,
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Token},
    },
    protocols::multi_paxos::{Ballot, Message, Role, Value},
};

/// Proof that enough acceptors promised a ballot, with the values to propose in it. Only phase 1
/// creates it.
#[derive(Debug)]
pub(super) struct Elected {
    pub(super) ballot: Ballot,
    /// The node knows the chosen values of all slots up to here.
    pub(super) known: Index,
    /// The values of the slots after `known`.
    pub(super) values: Vec<Value>,
}

/// The state of a proposer that has begun a ballot.
#[derive(Clone, Debug)]
pub(super) struct Preparing {
    ballot: Ballot,
    /// The record of the ballot's round.
    token: Token,
    /// The ballot of the leader that told this proposer to campaign.
    transfer: Option<Ballot>,
    /// The unfinished work of this proposer as the leader, if it led until the configuration
    /// changed.
    handoff: Option<Box<Handoff>>,
    promises: Promises,
    /// When to repeat the request to acceptors that have not answered.
    repeat_at: Time,
    /// Whether a part of a promise has arrived since the last repetition.
    has_progress: bool,
}

impl Preparing {
    /// Begins the next ballot, and sends a Prepare to all acceptors.
    pub(super) fn begin(
        trigger: CampaignTrigger,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) -> Self {
        let (transfer, handoff) = match trigger {
            CampaignTrigger::TimedOut(_) => (None, None),
            CampaignTrigger::OrderedByLeader(order) => (Some(order.by()), None),
            CampaignTrigger::Reconfigured(handoff) => (None, Some(handoff)),
        };
        if handoff.is_none() {
            state.follow(None, out);
        }
        state.reset_election_timer(now);
        let (ballot, token) = state.begin_ballot(out);
        let promises = Promises::begin(&state.config, ballot.era, state.known.next());
        let repeat_at = now + state.config.heartbeat();
        let has_progress = false;
        let preparing =
            Self { ballot, token, transfer, handoff, promises, repeat_at, has_progress };
        for missing in preparing.promises.missing() {
            preparing.send_prepare(state, missing, out);
        }
        preparing
    }

    /// Returns the ballot.
    pub(super) fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// Returns the unfinished work of this proposer as the leader, if it led until the
    /// configuration changed.
    pub(super) fn handoff(&mut self) -> Option<&mut Handoff> {
        self.handoff.as_deref_mut()
    }

    /// Ends the state, and returns the unfinished work for the next state.
    pub(super) fn into_handoff(self) -> Option<Handoff> {
        self.handoff.map(|handoff| *handoff)
    }

    pub(super) fn on_tick(&mut self, state: &State, now: Time, out: &mut Effects<Role>) -> Next {
        if let Some(proof) = state.timed_out(now) {
            return Next::PreVote(proof);
        }
        // A leader that was removed from the acceptors begins one last ballot. If another node
        // leads by then, acceptors do not answer it.
        if state.must_leave_election(now) {
            return Next::Follow;
        }
        if now >= self.repeat_at {
            self.repeat_at = now + state.config.heartbeat();
            for missing in self.promises.missing() {
                self.send_prepare(state, missing, out);
            }
            if std::mem::take(&mut self.has_progress) {
                // This shows their nodes that an election is under way, so that they do not
                // campaign.
                for done in self.promises.done() {
                    self.send_prepare(state, done, out);
                }
            }
            state.catch_up_to(self.ballot, self.promises.base(), out);
        }
        Next::Stay
    }

    pub(super) fn on_promise(
        &mut self,
        state: &mut State,
        now: Time,
        (from, page): (NodeId, PromisePage),
        out: &mut Effects<Role>,
    ) -> Next {
        let base = self.promises.base();
        if !self.promises.add(from, page) {
            return Next::Stay;
        }
        // While parts arrive it does not start again, however many there are.
        state.reset_election_timer(now);
        self.has_progress = true;
        if let Some(first) = self.promises.missing_of(from) {
            self.send_prepare(state, (from, first), out);
        }
        if self.promises.base() > base {
            state.catch_up_to(self.ballot, self.promises.base(), out);
        }
        self.lead(state, out)
    }

    /// Becomes the leader once enough acceptors have promised and reported all slots that this node
    /// does not know. An acceptor that has discarded some of these slots does not count until this
    /// node knows them. The proposer does not depend on that acceptor, since its node may have lost
    /// its snapshot.
    pub(super) fn lead(&self, state: &State, out: &mut Effects<Role>) -> Next {
        // These acceptors belong to one configuration. If a newer one is known, other acceptors
        // decide the slots after it.
        if self.ballot.era < state.era() {
            return Next::Follow;
        }
        let needed = state.config.quorums().prepare().max(1);
        if self.promises.count_complete(state.known) < needed {
            return Next::Stay;
        }
        let Some(values) = self.promises.values_after(state.known) else {
            tracing::error!(ballot = %self.ballot, "acceptors report votes in impossible slots");
            return Next::Follow;
        };
        if state.is_era_over() {
            self.send_ended_era(state, values, out);
            return Next::Stay;
        }
        Next::Lead(Elected { ballot: self.ballot, known: state.known, values })
    }

    /// Sends the node's learner the values up to the configuration that ends this era. Since a
    /// later era exists, all these slots are chosen, and the votes of a quorum show the chosen
    /// values.
    fn send_ended_era(&self, state: &State, values: Vec<Value>, out: &mut Effects<Role>) {
        if values.last().is_some_and(|last| last.membership().is_some()) {
            let first = state.known.next();
            let chosen = Index(state.known.0 + values.len() as u64);
            let message = Message::Learned { first, values: values.into(), chosen };
            let to = state.config.learner(state.config.id());
            out.push(Effect::Send { to, message, after: None });
        }
    }

    fn send_prepare(&self, state: &State, (of, first): (NodeId, Index), out: &mut Effects<Role>) {
        let ballot = self.ballot;
        let transfer = self.transfer;
        out.push(Effect::Send {
            to: state.config.acceptor(of),
            message: Message::Prepare { ballot, first, transfer },
            // A round that is not durable could be used again after a crash (2.5).
            after: Some(self.token),
        });
    }
}
