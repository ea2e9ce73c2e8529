//! The Coordinator: leads the participants to a decision, as the first one or after an election.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use super::{Config, Message, PARTICIPANT, Record, Role, State, Termination, mutant::Mutant};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Ticket, Token},
    },
    protocols::{
        atomic_commit::{
            Control, Decision, Transaction, Vote, contradiction,
            host::{Callers, report},
            records::Records,
            timer::Timer,
        },
        single_decree::paxos::{Ballot, Round},
    },
};

/// The role that finds out what the participants can decide, and informs them of the decision.
#[derive(Clone, Debug)]
pub struct Coordinator {
    config: Config,
    transaction: Option<Transaction>,
    phase: Phase,
    /// The highest round that it has used or received.
    round: Round,
    /// How many of its requests were refused.
    refusals: u32,
    callers: Callers,
    records: Records,
    timer: Timer,
    /// When it stops waiting for participants that do not answer.
    deadline: Time,
}

#[derive(Clone, Debug, Hash)]
enum Phase {
    /// It was not asked to do anything.
    Idle,
    /// The first coordinator collects the votes.
    Voting { prepared: BTreeSet<NodeId> },
    /// It asks the participants to elect it, and collects their states.
    Electing { epoch: Ballot, states: SortedMap<NodeId, State> },
    /// It tries a decision. The epoch is `None` for the first coordinator.
    Attempting { epoch: Option<Ballot>, decision: Decision, acknowledged: BTreeSet<NodeId> },
    /// A participant has elected a later coordinator. This one pauses, so that the other can
    /// finish.
    Resting,
    /// It knows the decision.
    Done { decision: Decision },
}

impl Coordinator {
    /// Returns the decision, if the coordinator knows it.
    pub fn decision(&self) -> Option<Decision> {
        match &self.phase {
            Phase::Done { decision } => Some(*decision),
            Phase::Idle
            | Phase::Voting { .. }
            | Phase::Electing { .. }
            | Phase::Attempting { .. }
            | Phase::Resting => None,
        }
    }

    /// Returns whether this role still has something to do.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self.phase, Phase::Idle | Phase::Done { .. })
    }

    /// Hashes into `out` what [`Role::fingerprint`] promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { transaction, phase, round, callers, .. } = self;
        (transaction, phase, round, callers).hash(out);
    }

    pub(super) fn recover(
        config: Config,
        _: Time,
        found: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut round = Round::default();
        let mut records = Records::default();
        for (token, record) in found {
            match record {
                Record::Round(used) if used > round => round = used,
                Record::Round(_) | Record::Undecided { .. } | Record::Decided(_) => {
                    return contradiction(token, "it does not follow in a coordinator's records");
                }
            }
            records.replay(token);
        }
        Ok(Self {
            timer: Timer::new(config.id(), config.retry()),
            config,
            transaction: None,
            phase: Phase::Idle,
            round,
            refusals: 0,
            callers: Callers::default(),
            records,
            deadline: Time::MAX,
        })
    }

    pub(super) fn step(&mut self, now: Time, input: Input<Role>, out: &mut Effects<Role>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => {
                if message.is_plausible(from) {
                    self.on_receive(now, from, message, out);
                }
            }
            Input::Control(Control::Begin { ticket, transaction }) => {
                self.on_begin(now, ticket, transaction, out);
            }
            Input::Persisted { upto } => self.records.on_persisted(upto, out),
            Input::Control(Control::Vote(_)) | Input::Submit(_) | Input::Snapshot(_) => {}
        }
    }

    fn on_receive(&mut self, now: Time, from: NodeId, message: Message, out: &mut Effects<Role>) {
        let participants = self.transaction.as_ref().map(Transaction::participants);
        if participants.is_some_and(|participants| !participants.is_voter(from)) {
            return;
        }
        match message {
            Message::Vote { vote } => self.on_vote(now, from, vote, out),
            Message::AckPre { state } => self.on_ack(from, state, out),
            Message::StateReply { epoch, state } => {
                self.on_state_reply(now, from, epoch, state, out);
            }
            Message::Nack { epoch, elected } => self.on_nack(now, epoch, elected),
            Message::Ask { transaction } => self.on_ask(now, from, transaction, out),
            // Messages for participants.
            Message::CanCommit { .. }
            | Message::PreCommit { .. }
            | Message::PreAbort { .. }
            | Message::DoCommit
            | Message::Abort
            | Message::StateRequest { .. } => {}
        }
    }

    fn on_begin(
        &mut self,
        now: Time,
        ticket: Ticket,
        transaction: Transaction,
        out: &mut Effects<Role>,
    ) {
        assert!(transaction.coordinator() == self.config.id(), "it begins at its coordinator");
        if let Some(decision) = self.decision() {
            return report(decision, Some(ticket), out);
        }
        self.callers.add(ticket, out);
        if matches!(self.phase, Phase::Idle) {
            self.transaction = Some(transaction);
            self.enter(now, Phase::Voting { prepared: BTreeSet::new() }, out);
        }
    }

    /// Counts the votes. The decision can be to commit only if all participants vote for it
    /// (3PC-P06).
    fn on_vote(&mut self, now: Time, from: NodeId, vote: Vote, out: &mut Effects<Role>) {
        let Some(transaction) = &self.transaction else { return };
        let Phase::Voting { prepared } = &mut self.phase else { return };
        match vote {
            Vote::Aborted => self.decide(Decision::Abort, out),
            Vote::Prepared => {
                prepared.insert(from);
                if transaction.participants().voters().all(|node| prepared.contains(&node)) {
                    self.attempt(now, None, Decision::Commit, out);
                }
            }
        }
    }

    /// Asks the participants to elect this coordinator, in an epoch that was never used before.
    fn elect(&mut self, now: Time, out: &mut Effects<Role>) {
        self.round = self.round.next();
        self.records.persist(Record::Round(self.round), out);
        let epoch = Ballot { round: self.round, node: self.config.id() };
        self.enter(now, Phase::Electing { epoch, states: SortedMap::new() }, out);
    }

    fn on_state_reply(
        &mut self,
        now: Time,
        from: NodeId,
        epoch: Option<Ballot>,
        state: State,
        out: &mut Effects<Role>,
    ) {
        let Some(transaction) = &self.transaction else { return };
        if let Some(decision) = state.decision() {
            if self.decision().is_none() {
                self.decide(decision, out);
            }
            return;
        }
        let Phase::Electing { epoch: current, states } = &mut self.phase else { return };
        if epoch != Some(*current) {
            return;
        }
        states.insert(from, state);
        let needed = transaction.participants().majority();
        if states.len() >= needed {
            let decision = possible_decision(&self.config, states.values());
            self.attempt(now, epoch, decision, out);
        }
    }

    /// Asks the participants to be ready for a decision.
    fn attempt(
        &mut self,
        now: Time,
        epoch: Option<Ballot>,
        decision: Decision,
        out: &mut Effects<Role>,
    ) {
        self.enter(now, Phase::Attempting { epoch, decision, acknowledged: BTreeSet::new() }, out);
    }

    /// Decides when enough participants are ready.
    fn on_ack(&mut self, from: NodeId, state: State, out: &mut Effects<Role>) {
        let Some(transaction) = &self.transaction else { return };
        let Phase::Attempting { epoch, decision, acknowledged } = &mut self.phase else { return };
        if state.attempt() != Some((*epoch, *decision)) {
            return;
        }
        let participants = transaction.participants();
        acknowledged.insert(from);
        let needed = match self.config.termination() {
            Termination::Quorum => participants.majority(),
            Termination::TextbookUnsafe => participants.voters().len(),
        };
        if acknowledged.len() >= needed {
            let decision = *decision;
            self.decide(decision, out);
        }
    }

    /// Gives up a request that a participant refuses, since it has elected a later coordinator.
    fn on_nack(&mut self, now: Time, refused: Option<Ballot>, elected: Ballot) {
        let is_current = match &self.phase {
            Phase::Voting { .. } => refused.is_none(),
            Phase::Electing { epoch, .. } => refused == Some(*epoch),
            Phase::Attempting { epoch, .. } => refused == *epoch,
            Phase::Idle | Phase::Resting | Phase::Done { .. } => false,
        };
        if is_current {
            self.round = self.round.max(elected.round);
            self.refusals = self.refusals.saturating_add(1);
            self.phase = Phase::Resting;
            self.timer.rest(now, self.refusals);
        }
    }

    /// Takes over a transaction that takes too long, unless it works on it already.
    fn on_ask(
        &mut self,
        now: Time,
        from: NodeId,
        transaction: Transaction,
        out: &mut Effects<Role>,
    ) {
        match self.phase {
            Phase::Idle => {
                self.transaction = Some(transaction);
                self.elect(now, out);
            }
            Phase::Done { decision } => self.send_to([from], &Message::of(decision), out),
            Phase::Voting { .. }
            | Phase::Electing { .. }
            | Phase::Attempting { .. }
            | Phase::Resting => {}
        }
    }

    fn decide(&mut self, decision: Decision, out: &mut Effects<Role>) {
        self.phase = Phase::Done { decision };
        self.timer.stop();
        self.callers.answer(decision, out);
        if let Some(transaction) = &self.transaction {
            self.send_to(transaction.participants().voters(), &Message::of(decision), out);
        }
    }

    fn on_tick(&mut self, now: Time, out: &mut Effects<Role>) {
        if now >= self.deadline {
            self.deadline = Time::MAX;
            self.on_timeout(now, out);
        }
        if !self.timer.fires(now) {
            return;
        }
        if matches!(self.phase, Phase::Resting) {
            self.elect(now, out);
        } else {
            self.send(out);
        }
    }

    /// Stops waiting for participants that do not answer.
    fn on_timeout(&mut self, now: Time, out: &mut Effects<Role>) {
        match (&self.phase, self.config.termination()) {
            // This coordinator does not know what it has sent before a restart. So only a majority
            // can abort.
            (Phase::Voting { .. }, Termination::Quorum) => self.elect(now, out),
            (Phase::Voting { .. }, Termination::TextbookUnsafe) => {
                self.decide(Decision::Abort, out);
            }
            (Phase::Attempting { decision, .. }, Termination::TextbookUnsafe) => {
                let decision = *decision;
                self.decide(decision, out);
            }
            (Phase::Attempting { .. }, Termination::Quorum)
            | (Phase::Idle | Phase::Electing { .. } | Phase::Resting | Phase::Done { .. }, _) => {}
        }
    }

    /// Begins a phase, and sends its message.
    fn enter(&mut self, now: Time, phase: Phase, out: &mut Effects<Role>) {
        self.phase = phase;
        self.timer.start(now);
        self.deadline = now + self.config.timeout();
        self.send(out);
    }

    /// Sends the message of the current phase to all participants that have not answered.
    fn send(&self, out: &mut Effects<Role>) {
        let Some(transaction) = self.transaction.clone() else { return };
        let participants = transaction.participants().clone();
        match &self.phase {
            Phase::Voting { prepared } => {
                let rest = participants.voters().filter(|node| !prepared.contains(node));
                self.send_to(rest, &Message::CanCommit { transaction }, out);
            }
            Phase::Electing { epoch, states } => {
                let rest = participants.voters().filter(|node| !states.contains_key(node));
                self.send_to(rest, &Message::StateRequest { epoch: *epoch, transaction }, out);
            }
            Phase::Attempting { epoch, decision, acknowledged } => {
                let rest = participants.voters().filter(|node| !acknowledged.contains(node));
                let message = match (decision, *epoch) {
                    (Decision::Abort, Some(epoch)) => Message::PreAbort { epoch, transaction },
                    (Decision::Commit | Decision::Abort, epoch) => Message::PreCommit { epoch },
                };
                self.send_to(rest, &message, out);
            }
            Phase::Idle | Phase::Resting | Phase::Done { .. } => {}
        }
    }

    fn send_to(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        message: &Message,
        out: &mut Effects<Role>,
    ) {
        // The round of an epoch is durable before the epoch is sent, so that no restart uses it
        // again (3PC-P05).
        let after = self.records.awaited();
        for node in nodes {
            let to = Address { node, seat: PARTICIPANT };
            let message = message.clone();
            out.push(Effect::Send { to, message, after });
        }
    }
}

/// Returns the decision that an elected coordinator tries, from the states of a majority.
///
/// The latest attempt may have succeeded, so the coordinator tries the same decision again
/// (3PC-P03, 3PC-P04). If there was no attempt, nothing was decided, and some participant may not
/// have voted.
fn possible_decision<'a>(config: &Config, states: impl Iterator<Item = &'a State>) -> Decision {
    let attempts = states.filter_map(|state| state.attempt());
    match attempts.max_by_key(|(epoch, _)| *epoch) {
        Some((_, decision)) if !config.has_bug(Mutant::AttemptsIgnored) => decision,
        Some(_) | None => Decision::Abort,
    }
}
