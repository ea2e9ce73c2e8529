//! The Acceptor: gives promises to ballots, votes once in a round, and makes both durable (2.2,
//! 3.1).

use std::hash::{Hash, Hasher};

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    Ballot, Config, Control, Message, Proposal, Record, Round, acceptor_records::AcceptorRecords,
};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Effect, Effects, Input, Process, Token},
    },
    protocols::single_decree::contradiction,
};

/// The role that votes. A value is chosen once enough acceptors have voted for it in one round.
///
/// An acceptor keeps two rounds: the earliest one in which it may still vote (rnd), stored as a
/// ballot, and the last one in which it has voted (vrnd, vval). A message that depends on either is
/// sent only after it is durable.
#[derive(Clone, Debug)]
pub struct Acceptor {
    pub(super) config: Config,
    /// The ballot of the last promise. At the start this is the first ballot.
    promised: Ballot,
    voted: Option<Proposal>,
    /// The ballot in whose fast round it may vote for the first value that it receives. This is not
    /// durable: after a restart it does not vote until it receives the ballot's `Any` again. The
    /// first ballot needs no `Any`.
    open: Option<Ballot>,
    /// The first value that it received since its last vote and could not vote for.
    proposed: Option<Bytes>,
    retained: AcceptorRecords,
}

impl Acceptor {
    /// Returns its configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the ballot of the last promise. The acceptor takes no part in earlier ones.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// Returns its last vote.
    pub fn voted(&self) -> Option<&Proposal> {
        self.voted.as_ref()
    }

    /// Returns the ballot in whose fast round it may vote for any value.
    pub fn open(&self) -> Option<Ballot> {
        self.open
    }

    /// Hashes into `out` what [`Role::fingerprint`](super::Role::fingerprint) promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        // The numbers of records do not affect what the role does.
        let Self { config: _, promised, voted, open, proposed, retained: _ } = self;
        (promised, voted, open, proposed).hash(out);
    }

    fn replay(&mut self, token: Token, record: Record) -> Result<(), RecoverError> {
        match record {
            Record::Promised(ballot) => {
                if ballot <= self.promised {
                    return contradiction(token, "the promised ballot is earlier than before");
                }
                self.promised = ballot;
                self.retained.promise(token);
            }
            Record::Voted(proposal) => {
                let last = self.voted.as_ref().map(|voted| voted.round);
                if proposal.round.ballot < self.promised || Some(proposal.round) <= last {
                    return contradiction(token, "the round of a vote is earlier than before");
                }
                self.store_vote(token, proposal);
            }
            Record::Round(_) | Record::Chosen(_) => {
                return contradiction(token, "it is not a record of an acceptor");
            }
        }
        self.retained.replay(token);
        Ok(())
    }

    /// Phase 1b: promises to take no part in earlier ballots, and reports its last vote (2.2).
    fn on_prepare(&mut self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) {
        if self.is_behind(ballot) {
            return self.refuse(from, ballot, out);
        }
        if self.voted.as_ref().is_some_and(|voted| voted.round.ballot >= ballot) {
            // The acceptor has already voted in this ballot, so phase 1 is over. The coordinator
            // repeats later messages itself.
            return;
        }

        // A repeated request is answered again, since the first answer may be lost.
        if self.promised != ballot {
            self.promised = ballot;
            self.close_fast_rounds(ballot);
            let token = self.retained.persist(Record::Promised(ballot), out);
            self.retained.promise(token);
        }
        let promise = Message::Promise { ballot, voted: self.voted.clone() };
        self.retained.send_when_durable(self.config.proposer(from), promise, false, out);
    }

    /// Phase 2b of a classic round: votes, unless it has given a promise to a later ballot (2.2).
    fn on_accept(&mut self, from: NodeId, proposal: Proposal, out: &mut Effects<Self>) {
        let ballot = proposal.round.ballot;
        if self.is_behind(ballot) {
            return self.refuse(from, ballot, out);
        }
        // A repeated proposal is answered again. A vote is never replaced within its round.
        if self.may_vote(proposal.round) { self.vote(proposal, out) } else { self.report_vote(out) }
    }

    /// Start of phase 2b of a fast round: votes for a value that it has already received, or else
    /// for the next one (3.1).
    fn on_any(&mut self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) {
        if self.is_behind(ballot) {
            return self.refuse(from, ballot, out);
        }
        let round = Round::fast(ballot);
        if !self.may_vote(round) {
            return self.report_vote(out);
        }

        self.open = Some(ballot);
        if let Some(value) = self.proposed.clone() {
            self.vote(Proposal { round, value }, out);
        }
    }

    /// Phase 2b of a fast round: votes for the first value that it receives, and for no other
    /// (3.1).
    fn on_propose(&mut self, value: Bytes, out: &mut Effects<Self>) {
        if let Some(ballot) = self.open {
            return self.vote(Proposal { round: Round::fast(ballot), value }, out);
        }
        let voted = self.voted.as_ref().map(|voted| voted.round);
        if voted.is_some_and(|round| round.ballot == self.promised) {
            mutant! { if wrong::votes_again(self, voted, value, out) { return } }
            return self.report_vote(out);
        }
        self.proposed.get_or_insert(value);
    }

    /// Sends its last vote to a learner that may have missed it.
    fn on_ask(&self, from: NodeId, out: &mut Effects<Self>) {
        let Some(proposal) = self.voted.clone() else { return };
        let accepted = Message::Accepted { proposal };
        self.retained.send_when_durable(self.config.learner(from), accepted, false, out);
    }

    /// Stops voting in the fast round of any ballot before this one.
    fn close_fast_rounds(&mut self, ballot: Ballot) {
        if self.open < Some(ballot) {
            self.open = None;
        }
    }

    /// Tells whether it has not voted in this round or a later one (3.1).
    fn may_vote(&self, round: Round) -> bool {
        self.voted.as_ref().is_none_or(|voted| voted.round < round)
    }

    pub(super) fn vote(&mut self, proposal: Proposal, out: &mut Effects<Self>) {
        let token = self.retained.persist(Record::Voted(proposal.clone()), out);
        self.store_vote(token, proposal);
        self.report_vote(out);
    }

    /// Stores a vote. A vote is also a promise to take no part in earlier ballots.
    fn store_vote(&mut self, token: Token, proposal: Proposal) {
        self.promised = proposal.round.ballot;
        self.voted = Some(proposal);
        self.open = None;
        self.proposed = None;
        self.retained.accept(token);
    }

    /// Sends its last vote to the round's coordinator and all learners, once the vote is durable.
    fn report_vote(&self, out: &mut Effects<Self>) {
        let Some(proposal) = self.voted.clone() else { return };
        let coordinator = self.config.proposer(proposal.round.ballot.node);
        let learners = self.config.learners().voters().map(|node| self.config.learner(node));
        for address in [coordinator].into_iter().chain(learners) {
            let accepted = Message::Accepted { proposal: proposal.clone() };
            self.retained.send_when_durable(address, accepted, false, out);
        }
    }

    /// Tells whether it has given a promise to a later ballot than this one.
    fn is_behind(&self, ballot: Ballot) -> bool {
        ballot < self.promised
    }

    /// Refuses to take part in a ballot. The message promises nothing, so it waits for no record.
    /// The coordinator then starts another ballot.
    fn refuse(&self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) {
        let promised = self.promised;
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
        let first = config.first();
        let mut acceptor = Self {
            config,
            promised: first,
            voted: None,
            open: None,
            proposed: None,
            retained: AcceptorRecords::default(),
        };
        for (token, record) in records {
            acceptor.replay(token, record)?;
        }
        // The first fast round is open unless the acceptor has given a promise or a vote since
        // (3.1).
        let is_first = acceptor.promised == first && acceptor.voted.is_none();
        if is_first {
            acceptor.open = Some(first);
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
                    Message::Any { ballot } => self.on_any(from, ballot, out),
                    Message::Propose { value } => self.on_propose(value, out),
                    Message::Ask => self.on_ask(from, out),
                    // Messages for coordinators and learners.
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
