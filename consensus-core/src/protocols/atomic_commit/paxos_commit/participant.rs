//! The Participant: votes once, and keeps its locks until it gets the decision (the paper's
//! resource manager).

use std::hash::{Hash, Hasher};

use super::{ACCEPTOR, Config, LEADER, Message, Record, Role, mutant::Mutant};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Token},
    },
    protocols::atomic_commit::{
        Control, Decision, Transaction, Vote, contradiction,
        host::{report, request_vote},
        records::Records,
        timer::Timer,
    },
};

/// The role that commits or aborts its part of the transaction.
///
/// Its vote is the only value that it proposes in ballot 0. So the vote is durable before it is
/// sent, even if the participant cannot commit.
#[derive(Clone, Debug)]
pub struct Participant {
    config: Config,
    state: State,
    /// Whether the host has received the decision since the process started.
    is_reported: bool,
    records: Records,
    timer: Timer,
}

#[derive(Clone, Debug, Hash)]
enum State {
    /// The participant was not asked to vote.
    Working,
    /// The host must vote.
    Asked {
        transaction: Transaction,
    },
    /// The participant has voted, and waits for the decision.
    Voted {
        transaction: Transaction,
        vote: Vote,
    },
    Decided {
        decision: Decision,
    },
}

impl Participant {
    /// Returns the vote of a participant that waits for the decision.
    pub fn vote(&self) -> Option<Vote> {
        match &self.state {
            State::Voted { vote, .. } => Some(*vote),
            State::Working | State::Asked { .. } | State::Decided { .. } => None,
        }
    }

    /// Returns the decision, if the participant knows it.
    pub fn decision(&self) -> Option<Decision> {
        match &self.state {
            State::Decided { decision } => Some(*decision),
            State::Working | State::Asked { .. } | State::Voted { .. } => None,
        }
    }

    /// Returns whether this role still has something to do.
    pub(super) fn is_open(&self) -> bool {
        match self.state {
            State::Working => false,
            State::Asked { .. } | State::Voted { .. } => true,
            State::Decided { .. } => !self.is_reported,
        }
    }

    /// Hashes into `out` what [`Role::fingerprint`] promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { config: _, state, is_reported, records: _, timer: _ } = self;
        (state, is_reported).hash(out);
    }

    pub(super) fn recover(
        config: Config,
        now: Time,
        found: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut state = State::Working;
        let mut records = Records::default();
        for (token, record) in found {
            match (record, &state) {
                (Record::Voted { transaction, vote }, State::Working) => {
                    state = State::Voted { transaction, vote };
                }
                (Record::Decided(decision), State::Working | State::Voted { .. }) => {
                    state = State::Decided { decision };
                }
                (
                    Record::Voted { .. }
                    | Record::Decided(_)
                    | Record::Round(_)
                    | Record::Accepted { .. },
                    _,
                ) => {
                    return contradiction(token, "it does not follow in a participant's records");
                }
            }
            records.replay(token);
        }
        let mut timer = Timer::new(config.id(), config.retry());
        timer.start(now);
        Ok(Self { config, state, is_reported: false, records, timer })
    }

    pub(super) fn step(&mut self, now: Time, input: Input<Role>, out: &mut Effects<Role>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => {
                if !message.is_plausible(from) {
                    return;
                }
                match message {
                    Message::Prepare { transaction } => self.on_prepare(transaction, out),
                    Message::Decided { decision } => self.on_decided(from, decision, out),
                    // Messages for acceptors and leaders.
                    Message::Vote { .. }
                    | Message::Phase1a { .. }
                    | Message::Phase1b { .. }
                    | Message::Phase2a { .. }
                    | Message::Phase2b { .. }
                    | Message::Nack { .. }
                    | Message::Ack
                    | Message::Ask { .. }
                    | Message::Forget { .. } => {}
                }
            }
            Input::Control(Control::Vote(vote)) => self.on_vote(now, vote, out),
            Input::Persisted { upto } => self.records.on_persisted(upto, out),
            Input::Control(Control::Begin { .. }) | Input::Submit(_) | Input::Snapshot(_) => {}
        }
    }

    fn on_prepare(&mut self, transaction: Transaction, out: &mut Effects<Role>) {
        let is_participant = transaction.participants().is_voter(self.config.id());
        if is_participant && matches!(self.state, State::Working) {
            self.state = State::Asked { transaction };
            request_vote(out);
        }
    }

    /// Stores and sends the vote of the host.
    fn on_vote(&mut self, now: Time, vote: Vote, out: &mut Effects<Role>) {
        // The participant proposes one value in ballot 0, so only the first vote counts.
        let State::Asked { transaction } = &self.state else { return };
        let transaction = transaction.clone();
        let record = Record::Voted { transaction: transaction.clone(), vote };
        self.records.persist(record, out);
        self.state = State::Voted { transaction, vote };
        self.timer.start(now);
        self.send_vote(out);
    }

    /// Sends the vote to the acceptors: phase 2a of ballot 0.
    fn send_vote(&self, out: &mut Effects<Role>) {
        let State::Voted { transaction, vote } = &self.state else { return };
        let after = self.records.awaited().filter(|_| !self.config.has_bug(Mutant::VoteNotDurable));
        for node in self.config.acceptors().voters() {
            let message = Message::Vote { transaction: transaction.clone(), vote: *vote };
            out.push(Effect::Send { to: Address { node, seat: ACCEPTOR }, message, after });
        }
    }

    fn on_decided(&mut self, from: NodeId, decision: Decision, out: &mut Effects<Role>) {
        let is_prepared = self.vote() == Some(Vote::Prepared);
        // The decision is to commit only if this participant has voted. If it does not know that,
        // the host has deleted the transaction after it had ended.
        if self.decision().is_none() && (is_prepared || decision == Decision::Abort) {
            self.records.persist(Record::Decided(decision), out);
            self.state = State::Decided { decision };
            self.timer.stop();
            self.report_decision(out);
        }

        // After this message the other roles may forget the transaction.
        let after = self.records.awaited();
        out.push(Effect::Send {
            to: Address { node: from, seat: LEADER },
            message: Message::Ack,
            after,
        });
    }

    fn on_tick(&mut self, now: Time, out: &mut Effects<Role>) {
        if !self.is_reported {
            self.report_decision(out);
        }
        if self.timer.fires(now) {
            self.send_vote(out);
        }
    }

    fn report_decision(&mut self, out: &mut Effects<Role>) {
        if let Some(decision) = self.decision() {
            self.is_reported = true;
            report(decision, None, out);
        }
    }
}
