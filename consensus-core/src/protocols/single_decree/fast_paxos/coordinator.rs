//! The Coordinator: opens fast rounds and detects collisions. In classic rounds it proposes the
//! value that may be chosen already, or any value if there is none (2.2, 3.1, 3.2).

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
    mem,
};

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    choice::Choice,
    config::Config,
    message::Message,
    proposer::Proposer,
    round::{Kind, Proposal, Round},
};
use crate::{
    base::{bug_switch::mutant, sorted::SortedMap, time::Time},
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Ticket, Token},
    },
    protocols::single_decree::paxos::Ballot,
};

/// The phase of a coordinator.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// It coordinates no round.
    Idle,
    /// An acceptor refused its ballot. It pauses before the next one, so that another coordinator
    /// can finish.
    Resting { until: Time },
    /// Phase 1 of a ballot: it requests promises.
    Preparing(Preparing),
    /// Phase 2 of the fast round: acceptors vote for the first value that they receive.
    Open(Open),
    /// Phase 2 of the classic round: it requests votes for its proposal.
    Accepting { proposal: Proposal, voted: BTreeSet<NodeId>, resend_at: Time },
    /// A value is chosen.
    Done,
}

#[derive(Clone, Debug)]
pub(super) struct Preparing {
    ballot: Ballot,
    /// The acceptors that promised, each with its last vote.
    promised: SortedMap<NodeId, Option<Proposal>>,
    /// Reads that arrived before the first promise was requested.
    pub(super) reads: Vec<Ticket>,
    resend_at: Time,
}

#[derive(Clone, Debug)]
pub(super) struct Open {
    ballot: Ballot,
    votes: SortedMap<NodeId, Bytes>,
    /// When it stops waiting for more votes; `None` until the first vote.
    until: Option<Time>,
}

impl Phase {
    /// Returns the start phase of the first ballot's coordinator. It needs no phase 1, since no
    /// acceptor can have voted before (3.1).
    pub(super) fn first(config: &Config) -> Option<Self> {
        let ballot = config.first();
        let open = Open { ballot, votes: SortedMap::new(), until: None };
        (ballot.node == config.id()).then_some(Self::Open(open))
    }

    pub(super) fn name_and_ballot(&self) -> (&'static str, Option<Ballot>) {
        match self {
            Self::Idle => ("idle", None),
            Self::Resting { .. } => ("resting", None),
            Self::Preparing(preparing) => ("preparing", Some(preparing.ballot)),
            Self::Open(open) => ("open", Some(open.ballot)),
            Self::Accepting { proposal, .. } => ("accepting", Some(proposal.round.ballot)),
            Self::Done => ("done", None),
        }
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        mem::discriminant(self).hash(out);
        match self {
            Self::Idle | Self::Resting { until: _ } | Self::Done => {}
            Self::Preparing(Preparing { ballot, promised, reads, resend_at: _ }) => {
                (ballot, promised, reads).hash(out);
            }
            Self::Open(Open { ballot, votes, until: _ }) => (ballot, votes).hash(out),
            Self::Accepting { proposal, voted, resend_at: _ } => (proposal, voted).hash(out),
        }
    }
}

impl Proposer {
    /// Phase 1a: starts a ballot that was never used before, restarts included.
    pub(super) fn prepare(&mut self, now: Time, out: &mut Effects<Self>) {
        self.round = self.round.next();
        self.persist_round(self.round, out);
        let preparing = Preparing {
            ballot: Ballot { round: self.round, node: self.config.id() },
            promised: SortedMap::new(),
            reads: mem::take(&mut self.reads),
            resend_at: now + self.config.retry(),
        };
        self.phase = Phase::Preparing(preparing);
        self.send(out);
    }

    /// Sends the current phase's request to all acceptors that have not answered.
    pub(super) fn send(&self, out: &mut Effects<Self>) {
        let (message, answered): (Message, BTreeSet<NodeId>) = match &self.phase {
            Phase::Preparing(Preparing { ballot, promised, .. }) => {
                (Message::Prepare { ballot: *ballot }, promised.keys().copied().collect())
            }
            Phase::Open(Open { ballot, votes, .. }) => {
                (Message::Any { ballot: *ballot }, votes.keys().copied().collect())
            }
            Phase::Accepting { proposal, voted, .. } => {
                (Message::Accept { proposal: proposal.clone() }, voted.clone())
            }
            Phase::Idle | Phase::Resting { .. } | Phase::Done => return,
        };
        // Opening the first ballot depends on no record.
        let has_record = self.written > Token::default();
        let after = has_record.then_some(self.written);
        for acceptor in self.config.acceptors().voters().filter(|node| !answered.contains(node)) {
            out.push(Effect::Send {
                to: self.config.acceptor(acceptor),
                message: message.clone(),
                // The ballot's record is durable before the ballot is sent, so that a crash cannot
                // lead to its reuse.
                after,
            });
        }
    }

    /// Sends again the message that opens its fast round, if it has one.
    pub(super) fn resend_any(&self, out: &mut Effects<Self>) {
        if matches!(self.phase, Phase::Open(_)) {
            self.send(out);
        }
    }

    pub(super) fn on_promise(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        voted: Option<Proposal>,
        out: &mut Effects<Self>,
    ) {
        // In phase 2 the value is fixed.
        let Phase::Preparing(running) = &mut self.phase else { return };
        let present = running.ballot == ballot;
        if !present || !self.config.acceptors().is_voter(from) {
            return;
        }

        running.promised.insert(from, voted);
        if self.config.has_promises(&running.promised.keys().copied().collect()) {
            self.decide(now, out);
        }
    }

    /// Phase 2a: proposes the value that may be chosen. If no acceptor has voted, it opens the fast
    /// round, or proposes the value of this node's caller if fast rounds have failed for that
    /// (2.2.2, 3.1).
    pub(super) fn decide(&mut self, now: Time, out: &mut Effects<Self>) {
        let Phase::Preparing(preparing) = mem::replace(&mut self.phase, Phase::Idle) else {
            unreachable!("promises are counted in phase 1 only")
        };
        let Preparing { ballot, promised, reads, .. } = preparing;
        let choice = self.config.choice(&promised);
        mutant! { let choice = wrong::votes_overlooked(self, choice) }
        let own_value = if self.fast_tries_exhausted() { self.value.clone() } else { None };
        if let Some(value) = self.pick_value(choice, own_value) {
            // The reads must wait until the value is chosen.
            self.reads.extend(reads);
            return self.accept(now, ballot, value, out);
        }

        // Nothing was chosen when the first acceptor promised, and these reads arrived before that.
        self.answer(reads, Index::ZERO, out);
        self.has_learner_asked = false;
        if self.reads.is_empty() {
            self.phase = Phase::Open(Open { ballot, votes: SortedMap::new(), until: None });
            self.send(out);
        }
        // Other reads may have arrived during phase 1.
        self.start_ballot_if_needed(now, out);
    }

    /// Returns the value to propose in a classic round. If any value is possible, returns
    /// `else_this`.
    fn pick_value(&self, choice: Choice, else_this: Option<Bytes>) -> Option<Bytes> {
        mutant! { let choice = wrong::own_value_first(&self.config, choice) }
        match choice {
            Choice::Anything => else_this,
            Choice::Free(most) => Some(self.value.clone().unwrap_or(most)),
            Choice::Bound(bound) => Some(bound),
        }
    }

    fn accept(&mut self, now: Time, ballot: Ballot, value: Bytes, out: &mut Effects<Self>) {
        // The first ballot has no phase 1 and so no record yet. Without this one, a restart would
        // not know that the ballot's proposal was made.
        if ballot == self.config.first() {
            self.persist_round(ballot.round, out);
        }
        let proposal = Proposal { round: Round::classic(ballot), value };
        let resend_at = now + self.config.retry();
        self.phase = Phase::Accepting { proposal, voted: BTreeSet::new(), resend_at };
        self.send(out);
    }

    pub(super) fn on_accepted(
        &mut self,
        now: Time,
        from: NodeId,
        vote: &Proposal,
        out: &mut Effects<Self>,
    ) {
        if !self.config.acceptors().is_voter(from) {
            return;
        }
        match &mut self.phase {
            Phase::Open(Open { ballot, votes, until }) => {
                if vote.round != Round::fast(*ballot) {
                    return;
                }
                votes.entry(from).or_insert_with(|| vote.value.clone());
                until.get_or_insert(now + self.config.retry());
                self.count_votes(now, &vote.value, out);
            }
            Phase::Accepting { proposal, voted, .. } => {
                if proposal == vote {
                    voted.insert(from);
                    if self.config.has_votes(Kind::Classic, voted) {
                        let proposal = proposal.clone();
                        self.report_chosen(&proposal, out);
                    }
                }
            }
            Phase::Idle | Phase::Resting { .. } | Phase::Preparing(_) | Phase::Done => {}
        }
    }

    /// Counts the votes of the fast round after a vote for `value`.
    fn count_votes(&mut self, now: Time, value: &Bytes, out: &mut Effects<Self>) {
        let Phase::Open(Open { ballot, votes, .. }) = &self.phase else { return };
        let alike = votes.iter().filter(|(_, other)| *other == value);
        let alike: BTreeSet<NodeId> = alike.map(|(node, _)| *node).collect();
        if self.config.has_votes(Kind::Fast, &alike) {
            let proposal = Proposal { round: Round::fast(*ballot), value: value.clone() };
            return self.report_chosen(&proposal, out);
        }
        if self.config.is_collision(votes) {
            self.recover_from_collision(now, out);
        }
    }

    /// Continues with the classic round of the same ballot after a collision. The votes already
    /// report the last votes of enough acceptors, and no other round lies between the two, so no
    /// promises are needed (3.2).
    ///
    /// Returns whether there were enough votes.
    fn recover_from_collision(&mut self, now: Time, out: &mut Effects<Self>) -> bool {
        let Phase::Open(Open { ballot, votes, .. }) = &self.phase else { return false };
        let voted: BTreeSet<NodeId> = votes.keys().copied().collect();
        if !self.config.has_recovery(&voted) {
            return false;
        }

        let ballot = *ballot;
        let round = Round::fast(ballot);
        let vote = |value: &Bytes| Some(Proposal { round, value: value.clone() });
        let answers = votes.iter().map(|(node, value)| (*node, vote(value))).collect();
        if let Some(value) = self.pick_value(self.config.choice(&answers), None) {
            self.accept(now, ballot, value, out);
        }
        true
    }

    /// Sends the chosen proposal to all learners.
    fn report_chosen(&mut self, proposal: &Proposal, out: &mut Effects<Self>) {
        for learner in self.config.learners().voters() {
            let message = Message::Chosen { proposal: proposal.clone() };
            let to: Address = self.config.learner(learner);
            out.push(Effect::Send { to, message, after: None });
        }
        self.on_chosen(out);
    }

    /// Gives up a ballot that an acceptor refuses, since a later one has started.
    pub(super) fn on_nack(&mut self, now: Time, from: NodeId, ballot: Ballot, promised: Ballot) {
        if self.phase().1 != Some(ballot) || !self.config.acceptors().is_voter(from) {
            return;
        }

        self.round = self.round.max(promised.round);
        let until = now + self.pause.draw();
        let reads = self.phase.take_reads();
        self.reads.extend(reads);
        self.phase = Phase::Resting { until };
    }

    /// Repeats unanswered requests, gives up a fast round that takes too long, and ends a pause.
    pub(super) fn coordinate(&mut self, now: Time, out: &mut Effects<Self>) {
        let retry = self.config.retry();
        match &mut self.phase {
            Phase::Idle | Phase::Done => {}
            Phase::Resting { until } => {
                if now >= *until {
                    self.phase = Phase::Idle;
                }
            }
            Phase::Preparing(Preparing { resend_at, .. }) | Phase::Accepting { resend_at, .. } => {
                if now >= *resend_at {
                    *resend_at = now + retry;
                    self.send(out);
                }
            }
            Phase::Open(Open { until: Some(until), .. }) => {
                if now < *until {
                    return;
                }
                *until = now + retry;
                if !self.recover_from_collision(now, out) {
                    self.send(out);
                }
            }
            Phase::Open(Open { until: None, .. }) => {}
        }
    }
}
