//! The Acceptor: gives promises to ballots, accepts proposals, and makes both durable (2.2, 2.5).

use std::hash::{Hash, Hasher};

use super::{
    Ballot, Config, Control, Message, Proposal, Record, acceptor_records::AcceptorRecords,
    mutant::Mutant,
};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Process, Token},
    },
    protocols::single_decree::contradiction,
};

/// The role that accepts proposals. A value is chosen once enough acceptors have accepted it.
///
/// An acceptor keeps two ballots: that of its last promise, and that of the last proposal that it
/// has accepted. A message that depends on either is sent only after it is durable.
#[derive(Clone, Debug)]
pub struct Acceptor {
    config: Config,
    promised: Option<Ballot>,
    accepted: Option<Proposal>,
    retained: AcceptorRecords,
}

impl Acceptor {
    /// Returns its configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the ballot of the last promise. The acceptor takes no part in earlier ones.
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// Returns the accepted proposal with the highest number.
    pub fn accepted(&self) -> Option<&Proposal> {
        self.accepted.as_ref()
    }

    /// Hashes into `out` what [`Role::fingerprint`](super::Role::fingerprint) promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        // The numbers of records do not affect what the role does.
        let Self { config: _, promised, accepted, retained: _ } = self;
        (promised, accepted).hash(out);
    }

    fn replay(&mut self, token: Token, record: Record) -> Result<(), RecoverError> {
        match record {
            Record::Promised(ballot) => {
                if Some(ballot) <= self.promised {
                    return contradiction(token, "the promised ballot is earlier than before");
                }
                self.promised = Some(ballot);
                self.retained.promise(token);
            }
            Record::Accepted(proposal) => {
                if Some(proposal.ballot) < self.promised {
                    return contradiction(token, "the accepted ballot is earlier than the promise");
                }
                self.store_accepted(token, proposal);
            }
            Record::Round(_) | Record::Chosen(_) => {
                return contradiction(token, "it is not a record of an acceptor");
            }
        }
        self.retained.replay(token);
        Ok(())
    }

    /// Phase 1b: promises to take no part in earlier ballots, and reports the proposal that it has
    /// accepted (2.2, 2 a and b).
    fn on_prepare(&mut self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) {
        if self.is_behind(ballot) {
            return self.refuse(from, ballot, out);
        }
        if self.accepted.as_ref().is_some_and(|accepted| accepted.ballot >= ballot) {
            // The acceptor has already accepted a proposal in this ballot, so phase 1 is over. The
            // proposer repeats the proposal itself.
            return;
        }

        // A repeated request is answered again, since the first answer may be lost.
        if self.promised != Some(ballot) {
            self.promised = Some(ballot);
            let token = self.retained.persist(Record::Promised(ballot), out);
            self.retained.promise(token);
        }
        let promise = Message::Promise { ballot, accepted: self.accepted.clone() };
        let skips_durability = self.config.has_bug(Mutant::PromiseNotDurable);
        self.retained.send_when_durable(self.config.proposer(from), promise, skips_durability, out);
    }

    /// Phase 2b: accepts the proposal, unless it has given a promise to a later ballot (2.2, P1a).
    fn on_accept(&mut self, from: NodeId, proposal: Proposal, out: &mut Effects<Self>) {
        let ballot = proposal.ballot;
        if self.is_behind(ballot) && !self.config.has_bug(Mutant::PromiseIgnored) {
            return self.refuse(from, ballot, out);
        }

        // A repeated proposal is answered again. An accepted proposal is never replaced within its
        // ballot.
        if self.accepted.as_ref().is_none_or(|accepted| accepted.ballot != ballot) {
            let token = self.retained.persist(Record::Accepted(proposal.clone()), out);
            self.store_accepted(token, proposal);
        }
        let Some(proposal) = self.accepted.clone() else { return };
        let learners = self.config.learners().voters().map(|node| self.config.learner(node));
        let proposer = self.config.proposer(from);
        let receivers: Vec<Address> = [proposer].into_iter().chain(learners).collect();
        for address in receivers {
            let accepted = Message::Accepted { proposal: proposal.clone() };
            self.retained.send_when_durable(address, accepted, false, out);
        }
    }

    /// Sends the accepted proposal to a learner that may have missed it (2.3).
    fn on_ask(&self, from: NodeId, out: &mut Effects<Self>) {
        let Some(proposal) = self.accepted.clone() else { return };
        let accepted = Message::Accepted { proposal };
        self.retained.send_when_durable(self.config.learner(from), accepted, false, out);
    }

    /// Stores an accepted proposal. Accepting is also a promise to take no part in earlier ballots
    /// (PAX-P01).
    fn store_accepted(&mut self, token: Token, proposal: Proposal) {
        if !self.config.has_bug(Mutant::AcceptLeavesPromise) {
            self.promised = Some(proposal.ballot);
        }
        self.accepted = Some(proposal);
        self.retained.accept(token);
    }

    /// Tells whether it has given a promise to a later ballot than this one.
    fn is_behind(&self, ballot: Ballot) -> bool {
        self.promised.is_some_and(|promised| ballot < promised)
    }

    /// Refuses to take part in a ballot. The message promises nothing, so it waits for no record.
    /// The proposer then starts another ballot (2.2, end).
    fn refuse(&self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) {
        let Some(promised) = self.promised else { return };
        let to = self.config.proposer(from);
        let message = Message::Nack { ballot, promised };
        out.push(Effect::Send { to, message, after: None });
    }
}

impl Process for Acceptor {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Control = Control;

    fn recover(
        config: Config,
        _: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let retained = AcceptorRecords::default();
        let mut acceptor = Self { config, promised: None, accepted: None, retained };
        for (token, record) in records {
            acceptor.replay(token, record)?;
        }
        Ok(acceptor)
    }

    fn step(&mut self, _: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match input {
            Input::Receive { from, message } => {
                if !self.config.is_member(from) || !message.is_plausible(from) {
                    return;
                }
                match message {
                    Message::Prepare { ballot } => self.on_prepare(from, ballot, out),
                    Message::Accept { proposal } => self.on_accept(from, proposal, out),
                    Message::Ask => self.on_ask(from, out),
                    // Messages for proposers and learners.
                    Message::Promise { .. }
                    | Message::Accepted { .. }
                    | Message::Nack { .. }
                    | Message::Chosen { .. } => {}
                }
            }
            Input::Persisted { upto } => self.retained.on_persisted(upto, out),
            // An acceptor only answers messages, and has no snapshots.
            Input::Tick | Input::Snapshot(_) => {}
            Input::Submit(_) | Input::Control(_) => unreachable!("only proposers get this input"),
        }
    }
}
