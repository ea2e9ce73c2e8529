//! The Participant: votes, follows the coordinator of the latest epoch, and asks for another one if
//! it hears nothing.

use std::hash::{Hash, Hasher};

use super::{COORDINATOR, Config, Message, Record, Role, State, Termination, mutant::Mutant};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Token},
    },
    protocols::{
        atomic_commit::{
            Control, Decision, Transaction, Vote, contradiction,
            host::{report, request_vote},
            records::Records,
            timer::Timer,
        },
        single_decree::paxos::Ballot,
    },
};

/// The role that commits or aborts its part of the transaction.
#[derive(Clone, Debug)]
pub struct Participant {
    config: Config,
    /// The transaction, which never changes.
    transaction: Option<Transaction>,
    state: State,
    /// The epoch of the last elected coordinator. The participant ignores earlier ones.
    elected: Option<Ballot>,
    /// Whether the host was asked to vote since the process started.
    is_asked: bool,
    /// Whether the host has received the decision since the process started.
    is_reported: bool,
    records: Records,
    timer: Timer,
}

impl Participant {
    /// Returns its state.
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns whether this role still has something to do.
    pub(super) fn is_open(&self) -> bool {
        match self.state {
            State::Initial => self.is_asked,
            State::Waiting | State::PreCommitted { .. } | State::PreAborted { .. } => true,
            State::Decided(_) => !self.is_reported,
        }
    }

    /// Hashes into `out` what [`Role::fingerprint`] promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { transaction, state, elected, is_asked, is_reported, .. } = self;
        (transaction, state, elected, is_asked, is_reported).hash(out);
    }

    pub(super) fn recover(
        config: Config,
        now: Time,
        found: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut participant = Self {
            timer: Timer::new(config.id(), config.timeout()),
            config,
            transaction: None,
            state: State::Initial,
            elected: None,
            is_asked: false,
            is_reported: false,
            records: Records::default(),
        };
        for (token, record) in found {
            if participant.state.decision().is_some() {
                return contradiction(token, "the participant already knew the decision");
            }
            match record {
                Record::Undecided { transaction, elected, state } => {
                    if elected < participant.elected {
                        return contradiction(token, "it had elected a later coordinator");
                    }
                    participant.transaction = Some(transaction);
                    participant.elected = elected;
                    participant.state = state;
                }
                Record::Decided(decision) => participant.state = State::Decided(decision),
                Record::Round(_) => {
                    return contradiction(token, "it is not a record of a participant");
                }
            }
            participant.records.replay(token);
        }
        participant.timer.start(now);
        Ok(participant)
    }

    pub(super) fn step(&mut self, now: Time, input: Input<Role>, out: &mut Effects<Role>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => {
                if message.is_plausible(from) {
                    self.on_receive(now, from, message, out);
                }
            }
            Input::Control(Control::Vote(vote)) => self.on_vote(now, vote, out),
            Input::Persisted { upto } => self.records.on_persisted(upto, out),
            Input::Control(Control::Begin { .. }) | Input::Submit(_) | Input::Snapshot(_) => {}
        }
    }

    fn on_receive(&mut self, now: Time, from: NodeId, message: Message, out: &mut Effects<Role>) {
        match message {
            Message::CanCommit { transaction } => {
                if self.follows(now, from, None, out) {
                    self.on_can_commit(from, transaction, out);
                }
            }
            Message::PreCommit { epoch } => {
                // All participants have voted, so this one is in another state than the first.
                if self.follows(now, from, epoch, out) && self.state != State::Initial {
                    self.enter(from, epoch, State::PreCommitted { epoch }, out);
                }
            }
            Message::PreAbort { epoch, transaction } => {
                if self.follows(now, from, Some(epoch), out) {
                    self.transaction.get_or_insert(transaction);
                    self.enter(from, Some(epoch), State::PreAborted { epoch }, out);
                }
            }
            Message::StateRequest { epoch, transaction } => {
                if self.follows(now, from, Some(epoch), out) {
                    self.on_state_request(from, epoch, transaction, out);
                }
            }
            Message::DoCommit => {
                if !matches!(self.state, State::Initial | State::Decided(_)) {
                    self.decide(Decision::Commit, out);
                }
            }
            Message::Abort => {
                if self.state.decision().is_none() {
                    self.decide(Decision::Abort, out);
                }
            }
            // Messages for coordinators.
            Message::Vote { .. }
            | Message::AckPre { .. }
            | Message::StateReply { .. }
            | Message::Nack { .. }
            | Message::Ask { .. } => {}
        }
    }

    /// Returns whether it follows the coordinator of this epoch. If not, it sends the reason: it
    /// knows the decision, or has elected a later coordinator (3PC-P02).
    fn follows(
        &mut self,
        now: Time,
        from: NodeId,
        epoch: Option<Ballot>,
        out: &mut Effects<Role>,
    ) -> bool {
        if self.state.decision().is_some() {
            self.send(from, Message::StateReply { epoch, state: self.state }, out);
            return false;
        }
        if let Some(elected) = self.elected.filter(|elected| Some(*elected) > epoch)
            && !self.config.has_bug(Mutant::EarlierEpochFollowed)
        {
            self.send(from, Message::Nack { epoch, elected }, out);
            return false;
        }
        self.timer.start(now);
        true
    }

    fn on_can_commit(&mut self, from: NodeId, transaction: Transaction, out: &mut Effects<Role>) {
        match self.state {
            State::Initial if !self.is_asked => {
                self.transaction.get_or_insert(transaction);
                self.is_asked = true;
                request_vote(out);
            }
            State::Waiting => self.send(from, Message::Vote { vote: Vote::Prepared }, out),
            State::Initial
            | State::PreCommitted { .. }
            | State::PreAborted { .. }
            | State::Decided(_) => {}
        }
    }

    /// Stores and sends the vote of the host. A participant that votes to abort does not wait for
    /// the decision, which is then certain.
    fn on_vote(&mut self, now: Time, vote: Vote, out: &mut Effects<Role>) {
        let Some(transaction) = &self.transaction else { return };
        if !self.is_asked || self.state != State::Initial {
            return;
        }
        let coordinator = transaction.coordinator();
        match vote {
            Vote::Prepared => {
                self.state = State::Waiting;
                self.persist(out);
                self.timer.start(now);
            }
            Vote::Aborted => self.decide(Decision::Abort, out),
        }
        self.send(coordinator, Message::Vote { vote }, out);
    }

    /// Takes part in a coordinator's attempt to decide.
    fn enter(
        &mut self,
        from: NodeId,
        epoch: Option<Ballot>,
        state: State,
        out: &mut Effects<Role>,
    ) {
        if self.state != state {
            self.state = state;
            self.elected = self.elected.max(epoch);
            self.persist(out);
        }
        self.send(from, Message::AckPre { state }, out);
    }

    /// Elects a coordinator.
    fn on_state_request(
        &mut self,
        from: NodeId,
        epoch: Ballot,
        transaction: Transaction,
        out: &mut Effects<Role>,
    ) {
        if self.state.attempt().is_some_and(|(attempt, _)| attempt == Some(epoch)) {
            // The election of this epoch is over.
            return;
        }
        if self.elected < Some(epoch) {
            self.transaction.get_or_insert(transaction);
            self.elected = Some(epoch);
            self.persist(out);
        }
        self.send(from, Message::StateReply { epoch: Some(epoch), state: self.state }, out);
    }

    fn on_tick(&mut self, now: Time, out: &mut Effects<Role>) {
        if !self.is_reported {
            self.report_decision(out);
        }
        // A participant that has not voted keeps no locks, and can wait.
        if self.timer.fires(now) && self.state != State::Initial {
            match self.config.termination() {
                Termination::Quorum => self.ask(out),
                Termination::TextbookUnsafe => self.decide_alone(out),
            }
        }
    }

    /// Asks the coordinator of its own node to end the transaction.
    fn ask(&self, out: &mut Effects<Role>) {
        if let Some(transaction) = self.transaction.clone() {
            let to = Address { node: self.config.id(), seat: COORDINATOR };
            out.push(Effect::Send { to, message: Message::Ask { transaction }, after: None });
        }
    }

    /// Decides without the others. They may decide differently (3PC-P01).
    fn decide_alone(&mut self, out: &mut Effects<Role>) {
        match self.state {
            State::Waiting => self.decide(Decision::Abort, out),
            State::PreCommitted { .. } => self.decide(Decision::Commit, out),
            State::Initial | State::PreAborted { .. } | State::Decided(_) => {}
        }
    }

    fn decide(&mut self, decision: Decision, out: &mut Effects<Role>) {
        self.state = State::Decided(decision);
        self.timer.stop();
        self.persist(out);
        self.report_decision(out);
    }

    fn report_decision(&mut self, out: &mut Effects<Role>) {
        if let Some(decision) = self.state.decision() {
            self.is_reported = true;
            report(decision, None, out);
        }
    }

    /// Sends a message to a coordinator once the state on which it depends is durable (TPC-P03).
    fn send(&self, coordinator: NodeId, message: Message, out: &mut Effects<Role>) {
        let after =
            self.records.awaited().filter(|_| !self.config.has_bug(Mutant::AnswerNotDurable));
        let to = Address { node: coordinator, seat: COORDINATOR };
        out.push(Effect::Send { to, message, after });
    }

    fn persist(&mut self, out: &mut Effects<Role>) {
        let elected = self.elected;
        let state = self.state;
        let record = match (state.decision(), self.transaction.clone()) {
            (Some(decision), _) => Record::Decided(decision),
            (None, Some(transaction)) => Record::Undecided { transaction, elected, state },
            (None, None) => unreachable!("a participant takes part in a known transaction"),
        };
        self.records.persist(record, out);
    }
}
