//! The Leader: finds out whether all participants are prepared, and informs them of the decision
//! (the paper's transaction manager).

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use super::{ACCEPTOR, Accepted, Config, Message, PARTICIPANT, Record, Role, Votes, votes};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, RoleId, Ticket, Token},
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

/// The role that ends the transaction.
///
/// The leader of the coordinator's node only counts the votes of ballot 0. It proposes nothing, so
/// it needs no record. If votes are missing for too long, it starts a ballot of its own, as every
/// leader does that takes over.
#[derive(Clone, Debug)]
pub struct Leader {
    config: Config,
    transaction: Option<Transaction>,
    phase: Phase,
    /// The highest round that it has used or received.
    round: Round,
    /// How many of its ballots were refused.
    refusals: u32,
    callers: Callers,
    records: Records,
    timer: Timer,
    /// When it stops waiting for the votes of ballot 0.
    deadline: Time,
}

#[derive(Clone, Debug, Hash)]
enum Phase {
    /// It was not asked to do anything.
    Idle,
    /// Ballot 0: it collects the votes that acceptors have accepted.
    Collecting { reports: SortedMap<NodeId, Votes> },
    /// Phase 1 of its own ballot.
    Preparing { ballot: Ballot, promises: SortedMap<NodeId, Option<Accepted>> },
    /// Phase 2 of its own ballot.
    Proposing { ballot: Ballot, votes: Votes, accepted: BTreeSet<NodeId> },
    /// An acceptor refused its ballot. It pauses, so that the other leader can finish.
    Resting,
    /// It informs the participants of the decision.
    Informing { decision: Decision, informed: BTreeSet<NodeId> },
    /// All participants know the decision.
    Done { decision: Decision },
}

impl Leader {
    /// Returns the decision, if the leader knows it.
    pub fn decision(&self) -> Option<Decision> {
        match &self.phase {
            Phase::Informing { decision, .. } | Phase::Done { decision } => Some(*decision),
            Phase::Idle
            | Phase::Collecting { .. }
            | Phase::Preparing { .. }
            | Phase::Proposing { .. }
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
                Record::Round(_)
                | Record::Voted { .. }
                | Record::Accepted { .. }
                | Record::Decided(_) => {
                    return contradiction(token, "it does not follow in a leader's records");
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
        let is_acceptor = self.config.acceptors().is_voter(from);
        match message {
            Message::Phase1b { ballot, accepted } if is_acceptor => {
                self.on_phase1b(now, from, ballot, accepted, out);
            }
            Message::Phase2b { accepted } if is_acceptor => {
                self.on_phase2b(now, from, accepted, out);
            }
            Message::Nack { ballot, promised } if is_acceptor => {
                self.on_nack(now, ballot, promised);
            }
            Message::Decided { decision } if is_acceptor => self.on_decided(now, decision, out),
            Message::Ack => self.on_ack(from, out),
            Message::Ask { transaction } if is_acceptor => {
                self.on_ask(now, from, transaction, out);
            }
            // Messages for participants and acceptors, or from nodes that are no acceptors.
            Message::Phase1b { .. }
            | Message::Phase2b { .. }
            | Message::Nack { .. }
            | Message::Decided { .. }
            | Message::Ask { .. }
            | Message::Prepare { .. }
            | Message::Vote { .. }
            | Message::Phase1a { .. }
            | Message::Phase2a { .. }
            | Message::Forget { .. } => {}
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
            self.deadline = now + self.config.timeout();
            self.enter(now, Phase::Collecting { reports: SortedMap::new() }, out);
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
                self.start_ballot(now, out);
            }
            Phase::Done { decision } => {
                let to = Address { node: from, seat: ACCEPTOR };
                out.push(Effect::Send { to, message: Message::Forget { decision }, after: None });
            }
            Phase::Collecting { .. }
            | Phase::Preparing { .. }
            | Phase::Proposing { .. }
            | Phase::Resting
            | Phase::Informing { .. } => {}
        }
    }

    /// Phase 1a: starts a ballot that was never used before, restarts included.
    fn start_ballot(&mut self, now: Time, out: &mut Effects<Role>) {
        self.round = self.round.next();
        self.records.persist(Record::Round(self.round), out);
        let ballot = Ballot { round: self.round, node: self.config.id() };
        self.enter(now, Phase::Preparing { ballot, promises: SortedMap::new() }, out);
    }

    /// Phase 2a: proposes a vote for each participant, once a majority has promised.
    fn on_phase1b(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        accepted: Option<Accepted>,
        out: &mut Effects<Role>,
    ) {
        let Phase::Preparing { ballot: current, promises } = &mut self.phase else { return };
        if *current != ballot {
            return;
        }
        promises.insert(from, accepted);
        if !self.config.is_majority(promises.len()) {
            return;
        }
        let Some(transaction) = &self.transaction else { return };
        let accepted: Vec<_> = promises.values().flatten().collect();
        let participants = transaction.participants().voters();
        let votes =
            participants.map(|node| (node, votes::to_propose(&self.config, node, &accepted)));
        let votes = votes.collect();
        self.enter(now, Phase::Proposing { ballot, votes, accepted: BTreeSet::new() }, out);
    }

    /// Counts the acceptors that have accepted votes.
    fn on_phase2b(&mut self, now: Time, from: NodeId, report: Accepted, out: &mut Effects<Role>) {
        let Some(transaction) = &self.transaction else { return };
        let decision = match &mut self.phase {
            Phase::Collecting { reports } if report.ballot.is_none() => {
                reports.insert(from, report.votes);
                votes::decision_of_ballot_0(&self.config, transaction, reports)
            }
            Phase::Proposing { ballot, votes: proposed, accepted }
                if report.ballot == Some(*ballot) =>
            {
                accepted.insert(from);
                let is_chosen = self.config.is_majority(accepted.len());
                let commits = proposed.values().all(|vote| *vote == Vote::Prepared);
                is_chosen.then_some(if commits { Decision::Commit } else { Decision::Abort })
            }
            // The report belongs to another ballot.
            Phase::Collecting { .. }
            | Phase::Proposing { .. }
            | Phase::Idle
            | Phase::Preparing { .. }
            | Phase::Resting
            | Phase::Informing { .. }
            | Phase::Done { .. } => None,
        };
        if let Some(decision) = decision {
            self.inform(now, decision, out);
        }
    }

    /// Gives up a ballot that an acceptor refuses, since a later one has started.
    fn on_nack(&mut self, now: Time, refused: Ballot, promised: Ballot) {
        let is_current = matches!(
            self.phase,
            Phase::Preparing { ballot, .. } | Phase::Proposing { ballot, .. } if ballot == refused
        );
        if is_current {
            self.round = self.round.max(promised.round);
            self.refusals = self.refusals.saturating_add(1);
            self.phase = Phase::Resting;
            self.timer.rest(now, self.refusals);
        }
    }

    /// Learns the decision from an acceptor that has forgotten the votes.
    fn on_decided(&mut self, now: Time, decision: Decision, out: &mut Effects<Role>) {
        if self.transaction.is_some() && self.decision().is_none() {
            self.inform(now, decision, out);
        }
    }

    fn inform(&mut self, now: Time, decision: Decision, out: &mut Effects<Role>) {
        self.callers.answer(decision, out);
        self.enter(now, Phase::Informing { decision, informed: BTreeSet::new() }, out);
        self.end_if_informed(out);
    }

    fn on_ack(&mut self, from: NodeId, out: &mut Effects<Role>) {
        if let Phase::Informing { informed, .. } = &mut self.phase {
            informed.insert(from);
            self.end_if_informed(out);
        }
    }

    /// Lets the acceptors forget the votes, once all participants have the decision on their disks
    /// (PXC-P04).
    fn end_if_informed(&mut self, out: &mut Effects<Role>) {
        let Phase::Informing { decision, informed } = &self.phase else { return };
        let Some(transaction) = &self.transaction else { return };
        let are_informed = transaction.participants().voters().all(|node| informed.contains(&node));
        if are_informed {
            let decision = *decision;
            self.phase = Phase::Done { decision };
            self.timer.stop();
            let message = Message::Forget { decision };
            self.send_to(ACCEPTOR, self.config.acceptors().voters(), &message, out);
        }
    }

    /// Begins a phase, and sends its message.
    fn enter(&mut self, now: Time, phase: Phase, out: &mut Effects<Role>) {
        self.phase = phase;
        self.timer.start(now);
        self.send(out);
    }

    /// Sends the message of the current phase to all roles that have not answered.
    fn send(&self, out: &mut Effects<Role>) {
        let Some(transaction) = self.transaction.clone() else { return };
        let participants = transaction.participants().clone();
        match &self.phase {
            Phase::Collecting { .. } => {
                let message = Message::Prepare { transaction };
                self.send_to(PARTICIPANT, participants.voters(), &message, out);
            }
            Phase::Preparing { ballot, promises } => {
                let message = Message::Phase1a { ballot: *ballot, transaction };
                let rest =
                    self.config.acceptors().voters().filter(|node| !promises.contains_key(node));
                self.send_to(ACCEPTOR, rest, &message, out);
            }
            Phase::Proposing { ballot, votes, accepted } => {
                let ballot = *ballot;
                let votes = votes.clone();
                let message = Message::Phase2a { ballot, transaction, votes };
                let rest = self.config.acceptors().voters().filter(|node| !accepted.contains(node));
                self.send_to(ACCEPTOR, rest, &message, out);
            }
            Phase::Informing { decision, informed } => {
                let message = Message::Decided { decision: *decision };
                let rest = participants.voters().filter(|node| !informed.contains(node));
                self.send_to(PARTICIPANT, rest, &message, out);
            }
            Phase::Idle | Phase::Resting | Phase::Done { .. } => {}
        }
    }

    fn send_to(
        &self,
        seat: RoleId,
        nodes: impl Iterator<Item = NodeId>,
        message: &Message,
        out: &mut Effects<Role>,
    ) {
        // The round of a ballot is durable before the ballot is sent, so that no restart uses it
        // again (PAX-P06).
        let after = self.records.awaited();
        for node in nodes {
            let to = Address { node, seat };
            let message = message.clone();
            out.push(Effect::Send { to, message, after });
        }
    }

    fn on_tick(&mut self, now: Time, out: &mut Effects<Role>) {
        if now >= self.deadline && matches!(self.phase, Phase::Collecting { .. }) {
            return self.start_ballot(now, out);
        }
        if !self.timer.fires(now) {
            return;
        }
        if matches!(self.phase, Phase::Resting) {
            self.start_ballot(now, out);
        } else {
            self.send(out);
        }
    }
}
