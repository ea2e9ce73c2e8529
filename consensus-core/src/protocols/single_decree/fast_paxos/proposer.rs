//! The Proposer: sends callers' values directly to all acceptors, and answers with the chosen value
//! (3.1). It includes the coordinator of its node (`coordinator.rs`).

use std::hash::{Hash, Hasher};

use bytes::Bytes;

use super::{
    Control, PROPOSER,
    config::{Config, FIRST},
    coordinator::Phase,
    message::Message,
    proposer_rounds::last_round,
    record::Record,
};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Effect, Effects, Input, Process, Submission, Ticket, Token},
    },
    protocols::single_decree::{Ballot, Round, pause::Pause},
};

/// The role that proposes values to acceptors, and coordinates the rounds in which they vote.
///
/// Callers are answered with the chosen value, even if another node proposed it. So are reads,
/// unless nothing can have been chosen before they arrived.
#[derive(Clone, Debug)]
pub struct Proposer {
    pub(super) config: Config,
    /// The highest round that the coordinator has used or received, at least that of the first
    /// ballot.
    pub(super) round: Round,
    /// The newest record, and the one before which all were deleted.
    pub(super) written: Token,
    pub(super) released_before: Token,
    pub(super) phase: Phase,
    /// The value that it proposes: the first one that a caller submitted.
    pub(super) value: Option<Bytes>,
    /// How often the value was proposed without success, and when to propose it again.
    tries: u32,
    propose_at: Time,
    /// The callers that wait until a value is chosen.
    pub(super) waiting: Vec<Ticket>,
    /// The waiting reads that the current ballot does not answer.
    pub(super) reads: Vec<Ticket>,
    /// Whether the learner of this node has asked for the chosen value.
    pub(super) has_learner_asked: bool,
    pub(super) pause: Pause,
}

/// How often a value is sent to the acceptors before the coordinator proposes it in a classic
/// round. The first attempt may be lost, or arrive before a fast round is open.
const FAST_TRIES: u32 = 2;

impl Proposer {
    /// Returns its configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the highest round that the coordinator has used or received.
    pub fn round(&self) -> Round {
        self.round
    }

    /// Returns the coordinator's phase and ballot.
    pub fn phase(&self) -> (&'static str, Option<Ballot>) {
        self.phase.name_and_ballot()
    }

    /// Hashes into `out` what [`Role::fingerprint`](super::Role::fingerprint) promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        // The numbers of records do not affect what the role does.
        let Self { round, phase, value, tries, waiting, reads, has_learner_asked, .. } = self;
        (round, value, tries.min(&FAST_TRIES), waiting, reads, has_learner_asked).hash(out);
        phase.fingerprint(out);
    }

    fn on_submit(&mut self, now: Time, submissions: Vec<Submission>, out: &mut Effects<Self>) {
        for Submission { ticket, command } in submissions {
            if !self.admit(ticket, out) {
                continue;
            }
            self.waiting.push(ticket);
            if self.value.is_none() {
                self.value = Some(command);
                self.propose(now, out);
            }
        }
    }

    /// Asks all acceptors to vote for the value (3.1).
    fn propose(&mut self, now: Time, out: &mut Effects<Self>) {
        let Some(value) = self.value.clone() else { return };
        for acceptor in self.config.acceptors().voters() {
            let to = self.config.acceptor(acceptor);
            let message = Message::Propose { value: value.clone() };
            out.push(Effect::Send { to, message, after: None });
        }
        self.propose_at = now + self.config.retry();
    }

    /// Proposes the value again if the last attempt had no result.
    fn propose_again(&mut self, now: Time, out: &mut Effects<Self>) {
        if self.value.is_none() || self.fast_tries_exhausted() || now < self.propose_at {
            return;
        }
        self.tries = self.tries.saturating_add(1);
        // Otherwise a classic round follows.
        if !self.fast_tries_exhausted() {
            self.resend_any(out);
            self.propose(now, out);
        }
    }

    /// Tells whether fast rounds have failed for its value often enough.
    pub(super) fn fast_tries_exhausted(&self) -> bool {
        self.value.is_some() && self.tries >= FAST_TRIES
    }

    /// Starts a ballot if one is needed, unless the current one is enough.
    pub(super) fn start_ballot_if_needed(&mut self, now: Time, out: &mut Effects<Self>) {
        let has_reader = !self.reads.is_empty() || self.has_learner_asked;
        let wanted = self.fast_tries_exhausted() || has_reader;
        if wanted && matches!(self.phase, Phase::Idle | Phase::Open(_)) {
            self.prepare(now, out);
        }
    }

    fn on_tick(&mut self, now: Time, out: &mut Effects<Self>) {
        self.propose_again(now, out);
        self.coordinate(now, out);
        self.start_ballot_if_needed(now, out);
    }

    fn on_receive(&mut self, now: Time, from: NodeId, message: Message, out: &mut Effects<Self>) {
        if !self.config.is_member(from) || !message.is_plausible(from) {
            return;
        }

        match message {
            Message::Promise { ballot, voted } => self.on_promise(now, from, ballot, voted, out),
            Message::Accepted { proposal } => self.on_accepted(now, from, &proposal, out),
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
            Message::Prepare { .. }
            | Message::Accept { .. }
            | Message::Any { .. }
            | Message::Propose { .. } => {}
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
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let (mut round, written) = last_round(records, "a coordinator used a round twice")?;
        // After a restart, a coordinator does not know what it has proposed in the first ballot, so
        // it does not continue that ballot.
        let is_new = round == Round::default();
        let phase = match Phase::first(&config) {
            Some(first) if is_new => first,
            Some(_) | None => Phase::Idle,
        };
        round = round.max(FIRST);
        Ok(Self {
            pause: config.pause(PROPOSER),
            config,
            round,
            written,
            released_before: Token::default(),
            phase,
            value: None,
            tries: 0,
            propose_at: now,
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
