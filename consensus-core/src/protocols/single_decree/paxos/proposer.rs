//! The Proposer: gets a value chosen, its caller's or the one that may already be chosen (2.2).

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
    mem,
};

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    Ballot, Control, PROPOSER, Proposal, Round, config::Config, message::Message, mutant::Mutant,
    proposer_rounds::last_round, record::Record,
};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        error::RecoverError,
        log::Index,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Process, Submission, Ticket, Token},
    },
    protocols::single_decree::pause::Pause,
};

/// The role that proposes values, in one ballot after another, until one is chosen.
///
/// Callers are answered with the chosen value, even if another node proposed it. So are reads,
/// unless nothing can have been chosen before they arrived.
#[derive(Clone, Debug)]
pub struct Proposer {
    pub(super) config: Config,
    /// The highest round that it has used or received.
    round: Round,
    /// The newest record, and the one before which all were deleted.
    pub(super) written: Token,
    pub(super) released_before: Token,
    pub(super) phase: Phase,
    /// The value that it proposes if any value is possible: the first one that a caller submitted.
    pub(super) value: Option<Bytes>,
    /// The callers that wait until a value is chosen.
    pub(super) waiting: Vec<Ticket>,
    /// The waiting reads that the current ballot does not answer.
    pub(super) reads: Vec<Ticket>,
    /// Whether the learner of this node has asked for the chosen value.
    pub(super) has_learner_asked: bool,
    pause: Pause,
}

/// The phase of a proposer.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// Nothing is to be done.
    Idle,
    /// An acceptor refused its ballot. It pauses before the next one, so that another proposer can
    /// finish.
    Resting { until: Time },
    /// Phase 1: it requests promises.
    Preparing(Preparing),
    /// Phase 2: it requests that acceptors accept its proposal.
    Accepting { proposal: Proposal, accepted: BTreeSet<NodeId>, resend_at: Time },
    /// A value is chosen.
    Done,
}

#[derive(Clone, Debug)]
pub(super) struct Preparing {
    ballot: Ballot,
    promised: BTreeSet<NodeId>,
    /// The proposal with the highest number that these acceptors have accepted.
    highest: Option<Proposal>,
    /// Reads that arrived before the first promise was requested.
    pub(super) reads: Vec<Ticket>,
    resend_at: Time,
}

impl Proposer {
    /// Returns its configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the highest round that it has used or received.
    pub fn round(&self) -> Round {
        self.round
    }

    /// Returns its phase, and its ballot if it has one.
    pub fn phase(&self) -> (&'static str, Option<Ballot>) {
        match &self.phase {
            Phase::Idle => ("idle", None),
            Phase::Resting { .. } => ("resting", None),
            Phase::Preparing(preparing) => ("preparing", Some(preparing.ballot)),
            Phase::Accepting { proposal, .. } => ("accepting", Some(proposal.ballot)),
            Phase::Done => ("done", None),
        }
    }

    /// Hashes into `out` what [`Role::fingerprint`](super::Role::fingerprint) promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        // The numbers of records do not affect what the role does.
        let Self { round, phase, value, waiting, reads, has_learner_asked, .. } = self;
        (round, value, waiting, reads, has_learner_asked).hash(out);
        mem::discriminant(phase).hash(out);
        match phase {
            Phase::Idle | Phase::Resting { until: _ } | Phase::Done => {}
            Phase::Preparing(Preparing { ballot, promised, highest, reads, resend_at: _ }) => {
                (ballot, promised, highest, reads).hash(out);
            }
            Phase::Accepting { proposal, accepted, resend_at: _ } => {
                (proposal, accepted).hash(out);
            }
        }
    }

    fn on_submit(&mut self, now: Time, submissions: Vec<Submission>, out: &mut Effects<Self>) {
        for Submission { ticket, command } in submissions {
            if self.admit(ticket, out) {
                self.value.get_or_insert(command);
                self.waiting.push(ticket);
            }
        }
        self.start_ballot_if_needed(now, out);
    }

    /// Starts a ballot if one is needed and none is running.
    pub(super) fn start_ballot_if_needed(&mut self, now: Time, out: &mut Effects<Self>) {
        let wanted = self.value.is_some() || !self.reads.is_empty() || self.has_learner_asked;
        if wanted && matches!(self.phase, Phase::Idle) {
            self.prepare(now, out);
        }
    }

    /// Phase 1a: starts a ballot that was never used before, restarts included (2.5).
    fn prepare(&mut self, now: Time, out: &mut Effects<Self>) {
        self.round = self.round.next();
        self.persist_round(self.round, out);
        let preparing = Preparing {
            ballot: Ballot { round: self.round, node: self.config.id() },
            promised: BTreeSet::new(),
            highest: None,
            reads: mem::take(&mut self.reads),
            resend_at: now + self.config.retry(),
        };
        self.phase = Phase::Preparing(preparing);
        self.send(out);
    }

    /// Sends the current phase's request to all acceptors that have not answered.
    pub(super) fn send(&self, out: &mut Effects<Self>) {
        let (message, answered) = match &self.phase {
            Phase::Preparing(Preparing { ballot, promised, .. }) => {
                (Message::Prepare { ballot: *ballot }, promised)
            }
            Phase::Accepting { proposal, accepted, .. } => {
                (Message::Accept { proposal: proposal.clone() }, accepted)
            }
            Phase::Idle | Phase::Resting { .. } | Phase::Done => return,
        };
        for acceptor in self.config.acceptors().voters().filter(|node| !answered.contains(node)) {
            out.push(Effect::Send {
                to: self.config.acceptor(acceptor),
                message: message.clone(),
                // The ballot's record is durable before the ballot is sent, so that a crash cannot
                // lead to its reuse.
                after: Some(self.written),
            });
        }
    }

    pub(super) fn on_promise(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        accepted: Option<Proposal>,
        out: &mut Effects<Self>,
    ) {
        let Phase::Preparing(running) = &mut self.phase else {
            // The value of this ballot is fixed (PAX-P07).
            return;
        };
        let present = running.ballot == ballot;
        if !present || !self.config.acceptors().is_voter(from) {
            return;
        }

        running.promised.insert(from);
        if let Some(accepted) = accepted {
            let is_highest = running.highest.as_ref().is_none_or(|known| {
                accepted.ballot > known.ballot
                    && !self.config.has_bug(Mutant::FirstAcceptedProposed)
            });
            if is_highest {
                running.highest = Some(accepted);
            }
        }
        if self.config.has_promises(&running.promised) {
            self.accept(now, out);
        }
    }

    /// Phase 2a: proposes the value of the accepted proposal with the highest number, or its own
    /// value if there is none (2.2, P2c).
    fn accept(&mut self, now: Time, out: &mut Effects<Self>) {
        let Phase::Preparing(preparing) = mem::replace(&mut self.phase, Phase::Idle) else {
            unreachable!("promises are counted in phase 1 only")
        };
        let Preparing { ballot, highest, reads, .. } = preparing;
        let found = highest.map(|highest| highest.value);
        mutant! { let found = found.filter(|_| !wrong::overlooks_accepted(self, &reads)) }
        let value = found.or_else(|| self.value.clone());
        let Some(value) = value else {
            // Nothing was chosen when the first acceptor promised, and these reads arrived before
            // that.
            self.answer(reads, Index::ZERO, out);
            self.has_learner_asked = false;
            return self.start_ballot_if_needed(now, out);
        };

        // Perhaps only a minority has accepted the proposal. The reads must wait until it is chosen
        // (PAX-P09).
        self.reads.extend(reads);
        let proposal = Proposal { ballot, value };
        let resend_at = now + self.config.retry();
        self.phase = Phase::Accepting { proposal, accepted: BTreeSet::new(), resend_at };
        self.send(out);
    }

    fn on_accepted(&mut self, from: NodeId, accepted: &Proposal, out: &mut Effects<Self>) {
        let Phase::Accepting { proposal, accepted: counted, .. } = &mut self.phase else { return };
        let present = proposal == accepted;
        if !present || !self.config.acceptors().is_voter(from) {
            return;
        }

        counted.insert(from);
        if self.config.has_accepted(counted) {
            let proposal = proposal.clone();
            for learner in self.config.learners().voters() {
                let message = Message::Chosen { proposal: proposal.clone() };
                let to: Address = self.config.learner(learner);
                out.push(Effect::Send { to, message, after: None });
            }
            self.on_chosen(out);
        }
    }

    /// Gives up a ballot that an acceptor refuses, since a later one has started (2.2, end).
    fn on_nack(&mut self, now: Time, from: NodeId, ballot: Ballot, promised: Ballot) {
        if self.phase().1 != Some(ballot) || !self.config.acceptors().is_voter(from) {
            return;
        }

        self.round = self.round.max(promised.round);
        let until = now + self.pause.draw();
        let given_up = mem::replace(&mut self.phase, Phase::Resting { until });
        if let Phase::Preparing(Preparing { reads, .. }) = given_up {
            self.reads.extend(reads);
        }
    }

    /// Repeats unanswered requests, or starts a new ballot after a pause (2.4).
    fn on_tick(&mut self, now: Time, out: &mut Effects<Self>) {
        let retry = self.config.retry();
        match &mut self.phase {
            Phase::Idle | Phase::Done => {}
            Phase::Resting { until } => {
                if now >= *until {
                    self.prepare(now, out);
                }
            }
            Phase::Preparing(Preparing { resend_at, .. }) | Phase::Accepting { resend_at, .. } => {
                if now >= *resend_at {
                    *resend_at = now + retry;
                    self.send(out);
                }
            }
        }
    }

    fn on_receive(&mut self, now: Time, from: NodeId, message: Message, out: &mut Effects<Self>) {
        if !self.config.is_member(from) || !message.is_plausible(from) {
            return;
        }

        match message {
            Message::Promise { ballot, accepted } => {
                self.on_promise(now, from, ballot, accepted, out);
            }
            Message::Accepted { proposal } => self.on_accepted(from, &proposal, out),
            Message::Nack { ballot, promised } => {
                self.on_nack(now, from, ballot, promised);
            }
            // Only the learner of this node may start a ballot here.
            Message::Ask => {
                if from == self.config.id() && !matches!(self.phase, Phase::Done) {
                    self.has_learner_asked = true;
                    self.start_ballot_if_needed(now, out);
                }
            }
            Message::Chosen { .. } => {
                if from == self.config.id() {
                    self.on_chosen(out);
                }
            }
            // Messages for acceptors.
            Message::Prepare { .. } | Message::Accept { .. } => {}
        }
    }
}

impl Process for Proposer {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Control = Control;

    fn recover(
        config: Config,
        _: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let (round, written) = last_round(records, "a proposer used a round twice")?;
        Ok(Self {
            pause: config.pause(PROPOSER),
            config,
            round,
            written,
            released_before: Token::default(),
            phase: Phase::Idle,
            value: None,
            waiting: Vec::new(),
            reads: Vec::new(),
            has_learner_asked: false,
        })
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => self.on_receive(now, from, message, out),
            Input::Submit(submissions) => self.on_submit(now, submissions, out),
            Input::Control(Control::Read(reads)) => self.on_read(now, reads, out),
            Input::Persisted { upto } => self.on_persisted(upto, out),
            // A proposer has no snapshots.
            Input::Snapshot(_) => {}
        }
    }
}
