//! The Acceptor: accepts the votes of all participants, and keeps them until all participants know
//! the decision.

use std::{
    hash::{Hash, Hasher},
    iter,
};

use super::{Accepted, Config, LEADER, Message, Record, Role, Votes, mutant::Mutant};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Token},
    },
    protocols::{
        atomic_commit::{
            Decision, Transaction, Vote, contradiction, records::Records, timer::Timer,
        },
        single_decree::paxos::Ballot,
    },
};

/// The role that stores the votes. A vote is chosen once a majority of the acceptors has accepted
/// it in the same ballot.
#[derive(Clone, Debug)]
pub struct Acceptor {
    config: Config,
    transaction: Option<Transaction>,
    /// It takes part in no ballot before this one; `None` for ballot 0.
    promised: Option<Ballot>,
    accepted: Option<Accepted>,
    /// Votes of ballot 0 that it has received and not accepted yet. It accepts them together, with
    /// one record and one answer.
    received: Votes,
    /// The decision, if all participants know it.
    decision: Option<Decision>,
    records: Records,
    timer: Timer,
    /// How often it has asked a leader to end the transaction.
    asked: usize,
}

impl Acceptor {
    /// Returns the votes that it has accepted.
    pub fn accepted(&self) -> Option<&Accepted> {
        self.accepted.as_ref()
    }

    /// Returns the decision, if all participants know it.
    pub fn decision(&self) -> Option<Decision> {
        self.decision
    }

    /// Returns whether this role still has something to do.
    pub(super) fn is_open(&self) -> bool {
        self.transaction.is_some() && self.decision.is_none()
    }

    /// Hashes into `out` what [`Role::fingerprint`] promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { transaction, promised, accepted, received, decision, .. } = self;
        (transaction, promised, accepted, received, decision).hash(out);
    }

    pub(super) fn recover(
        config: Config,
        now: Time,
        found: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut acceptor = Self {
            timer: Timer::new(config.id(), config.timeout()),
            config,
            transaction: None,
            promised: None,
            accepted: None,
            received: Votes::new(),
            decision: None,
            records: Records::default(),
            asked: 0,
        };
        for (token, record) in found {
            match record {
                Record::Accepted { transaction, promised, accepted } => {
                    if promised < acceptor.promised || acceptor.decision.is_some() {
                        return contradiction(token, "the acceptor had promised a later ballot");
                    }
                    acceptor.transaction = Some(transaction);
                    acceptor.promised = promised;
                    acceptor.accepted = accepted;
                }
                Record::Decided(decision) => {
                    acceptor.decision = Some(decision);
                    acceptor.accepted = None;
                }
                Record::Round(_) | Record::Voted { .. } => {
                    return contradiction(token, "it is not a record of an acceptor");
                }
            }
            acceptor.records.replay(token);
        }
        if acceptor.decision.is_none() && acceptor.transaction.is_some() {
            acceptor.timer.start(now);
        }
        Ok(acceptor)
    }

    pub(super) fn step(&mut self, now: Time, input: Input<Role>, out: &mut Effects<Role>) {
        match input {
            Input::Tick => {
                if self.timer.fires(now) {
                    self.ask(out);
                }
            }
            Input::Receive { from, message } => {
                if message.is_plausible(from) {
                    self.on_receive(now, from, message, out);
                }
            }
            Input::Persisted { upto } => self.records.on_persisted(upto, out),
            Input::Submit(_) | Input::Control(_) | Input::Snapshot(_) => {}
        }
    }

    fn on_receive(&mut self, now: Time, from: NodeId, message: Message, out: &mut Effects<Role>) {
        match message {
            Message::Vote { transaction, vote } => {
                if self.decision.is_none() && self.knows(now, &transaction) {
                    self.on_vote(from, &transaction, vote, out);
                }
            }
            Message::Phase1a { ballot, transaction } => {
                if self.takes_part(ballot, out) && self.knows(now, &transaction) {
                    self.on_phase1a(ballot, &transaction, out);
                }
            }
            Message::Phase2a { ballot, transaction, votes } => {
                if self.takes_part(ballot, out) && self.knows(now, &transaction) {
                    self.on_phase2a(ballot, &transaction, votes, out);
                }
            }
            Message::Forget { decision } => self.on_forget(decision, out),
            // Messages for participants and leaders.
            Message::Prepare { .. }
            | Message::Phase1b { .. }
            | Message::Phase2b { .. }
            | Message::Nack { .. }
            | Message::Decided { .. }
            | Message::Ack
            | Message::Ask { .. } => {}
        }
    }

    /// Notes the transaction, if it is new. Returns false if the sender has another one.
    fn knows(&mut self, now: Time, transaction: &Transaction) -> bool {
        if self.transaction.is_none() {
            self.transaction = Some(transaction.clone());
            self.timer.start(now);
        }
        self.transaction.as_ref() == Some(transaction)
    }

    /// Returns whether it takes part in a ballot of a leader. If not, it sends the reason.
    fn takes_part(&self, ballot: Ballot, out: &mut Effects<Role>) -> bool {
        let promised = self.promised.filter(|promised| *promised > ballot);
        let message = match (self.decision, promised) {
            (Some(decision), _) => Message::Decided { decision },
            (None, Some(promised)) if !self.config.has_bug(Mutant::PromiseIgnored) => {
                Message::Nack { ballot, promised }
            }
            (None, _) => return true,
        };
        let to = Address { node: ballot.node, seat: LEADER };
        out.push(Effect::Send { to, message, after: None });
        false
    }

    /// Collects the votes of ballot 0, and accepts them when there is one for each participant. If
    /// a participant cannot commit, the acceptor does not wait for the others.
    fn on_vote(
        &mut self,
        from: NodeId,
        transaction: &Transaction,
        vote: Vote,
        out: &mut Effects<Role>,
    ) {
        if self.promised.is_some() && !self.config.has_bug(Mutant::PromiseIgnored) {
            return;
        }
        let accepted = self.accepted.as_ref().map(|accepted| &accepted.votes);
        let is_accepted = |node: NodeId| accepted.is_some_and(|votes| votes.contains_key(&node));
        if !is_accepted(from) {
            self.received.entry(from).or_insert(vote);
            let has_vote = |node| is_accepted(node) || self.received.contains_key(&node);
            if vote == Vote::Prepared && !transaction.participants().voters().all(has_vote) {
                return;
            }
            self.accept_received();
            self.persist(transaction, out);
        }
        // A repeated vote is answered again, since the first answer may be lost.
        self.report_accepted(transaction.coordinator(), out);
    }

    fn accept_received(&mut self) {
        if !self.received.is_empty() {
            let none = Accepted { ballot: None, votes: Votes::new() };
            self.accepted.get_or_insert(none).votes.append(&mut self.received);
        }
    }

    fn on_phase1a(&mut self, ballot: Ballot, transaction: &Transaction, out: &mut Effects<Role>) {
        if self.accepted.as_ref().is_some_and(|accepted| accepted.ballot >= Some(ballot)) {
            // Phase 1 of this ballot is over.
            return;
        }
        if self.promised != Some(ballot) {
            // The votes that it has received are valid votes of ballot 0. Without them the leader
            // would abort the transaction.
            self.accept_received();
            self.promised = Some(ballot);
            self.persist(transaction, out);
        }
        self.answer(ballot.node, Message::Phase1b { ballot, accepted: self.accepted.clone() }, out);
    }

    fn on_phase2a(
        &mut self,
        ballot: Ballot,
        transaction: &Transaction,
        votes: Votes,
        out: &mut Effects<Role>,
    ) {
        if self.accepted.as_ref().is_none_or(|accepted| accepted.ballot != Some(ballot)) {
            self.promised = self.promised.max(Some(ballot));
            self.accepted = Some(Accepted { ballot: Some(ballot), votes });
            self.received.clear();
            self.persist(transaction, out);
        }
        self.report_accepted(ballot.node, out);
    }

    /// Forgets the votes, since no participant needs them any more (PXC-P04). Keeps the decision,
    /// for leaders that take over late.
    fn on_forget(&mut self, decision: Decision, out: &mut Effects<Role>) {
        if self.decision.is_none() {
            self.decision = Some(decision);
            self.accepted = None;
            self.received.clear();
            self.timer.stop();
            self.records.persist(Record::Decided(decision), out);
        }
    }

    /// Asks a leader to end the transaction: first the coordinator, then the others in turn.
    fn ask(&mut self, out: &mut Effects<Role>) {
        let Some(transaction) = self.transaction.clone() else { return };
        let first = transaction.coordinator();
        let others = self.config.leaders().voters().filter(|node| *node != first);
        let leaders: Vec<NodeId> = iter::once(first).chain(others).collect();
        let node = leaders.get(self.asked % leaders.len()).copied().unwrap_or(first);
        self.asked = self.asked.wrapping_add(1);
        let to = Address { node, seat: LEADER };
        out.push(Effect::Send { to, message: Message::Ask { transaction }, after: None });
    }

    fn report_accepted(&self, leader: NodeId, out: &mut Effects<Role>) {
        if let Some(accepted) = self.accepted.clone() {
            self.answer(leader, Message::Phase2b { accepted }, out);
        }
    }

    /// Sends an answer once the state that it reports is durable (PXC-P06).
    fn answer(&self, leader: NodeId, message: Message, out: &mut Effects<Role>) {
        let after = self.records.awaited();
        out.push(Effect::Send { to: Address { node: leader, seat: LEADER }, message, after });
    }

    fn persist(&mut self, transaction: &Transaction, out: &mut Effects<Role>) {
        let transaction = transaction.clone();
        let accepted = self.accepted.clone();
        let record = Record::Accepted { transaction, promised: self.promised, accepted };
        self.records.persist(record, out);
    }
}
