//! The acceptor: one promise for all slots, and the accepted value of each slot (3).

mod leader_stickiness;
mod retained_records;

use self::{leader_stickiness::LeaderStickiness, retained_records::RetainedRecords};
use super::{
    Control, Role,
    ballot::Ballot,
    chosen_watermarks::ChosenWatermarks,
    config::Config,
    message::{Message, Vote},
    mutant::Mutant,
    record::Record,
    values::Values,
    votes::Votes,
};
use crate::{
    base::time::Time,
    contract::{
        error::RecoverError,
        log::Index,
        process::{Address, Effect, Effects, Input, Status, Token},
    },
};

/// The acceptor of a node. It promises ballots and accepts values.
#[derive(Clone, Debug)]
pub struct Acceptor {
    config: Config,
    /// The latest promised ballot. It applies to all slots.
    promised: Option<Ballot>,
    votes: Votes,
    /// For recent ballots, the slot up to which all slots are chosen.
    chosen: ChosenWatermarks,
    stickiness: LeaderStickiness,
    storage_full: bool,
    /// The slot up to which the node's learner knows all chosen values.
    known: Index,
    retained: RetainedRecords,
}

impl Acceptor {
    /// Rebuilds the role from its durable records.
    pub(super) fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut acceptor = Self {
            config,
            promised: None,
            votes: Votes::default(),
            chosen: ChosenWatermarks::default(),
            stickiness: LeaderStickiness::default(),
            storage_full: false,
            known: Index::ZERO,
            retained: RetainedRecords::default(),
        };
        for (token, record) in records {
            acceptor.replay(token, record)?;
        }
        acceptor.stickiness = LeaderStickiness::begin(acceptor.promised, now);
        Ok(acceptor)
    }

    fn replay(&mut self, token: Token, record: Record) -> Result<(), RecoverError> {
        let contradiction = |reason| Err(RecoverError::Contradiction { token: token.0, reason });
        let promised = match &record {
            Record::Promised(ballot) | Record::Accepted { ballot, .. } => Some(*ballot),
            Record::Forgotten { promised, .. } => *promised,
            Record::Round(_) | Record::Snapshot(_) => {
                return contradiction("it is not a record of an acceptor");
            }
        };
        if promised < self.promised {
            return contradiction("an acceptor promised an earlier ballot than before");
        }
        self.promised = promised;
        match record {
            Record::Accepted { ballot, first, values, chosen } => {
                let last = last_of(first, &values);
                self.votes.accept(ballot, first, values);
                self.note_chosen(ballot, chosen);
                self.retained.promise(token);
                self.retained.accept(token, last);
            }
            Record::Forgotten { upto, chosen, .. } => {
                self.votes.forget(upto);
                self.chosen = chosen.into();
                self.retained.forget(token, upto);
            }
            _ => self.retained.promise(token),
        }
        Ok(())
    }

    /// Returns the latest promised ballot.
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// Returns the ballot in which it has accepted the last value of a slot; `None` if there is
    /// none, or it was discarded.
    pub fn accepted(&self, slot: Index) -> Option<Ballot> {
        self.votes.ballot(slot)
    }

    /// Consumes one input.
    pub(super) fn step(&mut self, now: Time, input: Input<Role>, out: &mut Effects<Role>) {
        match input {
            Input::Receive { from, message } => {
                // The sender need not be a member: only proposers check the membership, and this
                // node may not know the latest one. A proposer counts answers from its own
                // configuration only.
                if message.is_plausible(from, self.config.id()) {
                    self.on_receive(now, message, out);
                }
            }
            Input::Persisted { upto } => self.compact(upto, out),
            Input::Control(Control::StorageFull(full)) => self.storage_full = full,
            Input::Control(Control::MakeRoom) => self.rewrite(self.votes.base(), out),
            // An acceptor sends nothing on its own initiative.
            Input::Tick => self.votes.on_tick(),
            Input::Submit(_) | Input::Snapshot(_) | Input::Control(_) => {
                unreachable!("only proposers and learners receive this input")
            }
        }
    }

    /// Returns whether records can be released once those up to `upto` are durable.
    pub(super) fn can_release_records(&self, upto: Token) -> bool {
        self.retained.needed(upto).is_some()
    }

    /// Adds this role's part of the status for operators.
    pub(super) fn add_status(&self, status: &mut Status) {
        if status.role.is_empty() {
            status.role = "acceptor";
        }
        status.last = status.last.max(self.votes.last());
    }

    fn on_receive(&mut self, now: Time, message: Message, out: &mut Effects<Role>) {
        match message {
            Message::Canvass { ballot } => self.on_canvass(now, ballot, out),
            Message::Prepare { ballot, first, transfer } => {
                self.on_prepare(now, ballot, transfer, first, out);
            }
            Message::Accept { ballot, first, values, chosen } => {
                self.on_accept(now, ballot, first, values, chosen, out);
            }
            Message::Heartbeat { ballot, round, chosen } => {
                self.on_heartbeat(now, ballot, round, chosen, out);
            }
            Message::Recall { first } => self.on_recall(first, out),
            Message::Abreast { upto } => self.known = self.known.max(upto),
            Message::Forget { upto } => self.on_forget(upto, out),
            // These are for proposers and learners.
            _ => {}
        }
    }

    /// Answers whether it would promise the ballot. This changes no state, since the Prepare may
    /// never follow.
    fn on_canvass(&self, now: Time, ballot: Ballot, out: &mut Effects<Role>) {
        if let Some(promised) = self.promised.filter(|promised| *promised >= ballot) {
            return self.refuse(ballot, promised, out);
        }
        if self.stickiness.refuses(&self.config, ballot, None, now) {
            return;
        }
        let chosen = self.chosen.highest();
        let message = Message::Support { ballot, chosen: chosen.max(self.votes.base()) };
        out.push(Effect::Send { to: self.proposer_of(ballot), message, after: None });
    }

    /// Phase 1b, for all slots: rejects earlier ballots from now on, and reports the accepted
    /// values.
    fn on_prepare(
        &mut self,
        now: Time,
        ballot: Ballot,
        transfer: Option<Ballot>,
        first: Index,
        out: &mut Effects<Role>,
    ) {
        if let Some(promised) = self.promised.filter(|promised| *promised > ballot) {
            self.refuse(ballot, promised, out);
            if promised.era > ballot.era {
                self.report_ended_era(ballot, first, out);
            }
            return;
        }
        if self.stickiness.refuses(&self.config, ballot, transfer, now) {
            return;
        }
        // A repeated Prepare is answered again, since the first answer may be lost.
        if self.promised != Some(ballot) {
            self.promise(ballot, out);
        }
        let to = self.config.proposer(self.config.id());
        out.push(Effect::Send { to, message: Message::Promised { ballot }, after: None });
        self.send_promise(ballot, first, out);
    }

    /// Records that this acceptor takes part in no ballot before this one.
    fn promise(&mut self, ballot: Ballot, out: &mut Effects<Role>) {
        self.promised = Some(ballot);
        let token = self.persist(Record::Promised(ballot), out);
        self.retained.promise(token);
    }

    /// Sends a Promise with as many votes as fit into a message. The proposer requests the rest.
    fn send_promise(&self, ballot: Ballot, first: Index, out: &mut Effects<Role>) {
        let base = self.votes.base();
        let (votes, upto) = self.votes.page(first, self.config.accept_bytes_max());
        let last = self.votes.last();
        let upto = upto.max(base);
        let message = Message::Promise { ballot, first, votes, upto, last, base };
        self.answer(self.proposer_of(ballot), message, false, out);
    }

    /// Reports the accepted values of an era that is over, to a proposer that does not know so yet.
    /// Perhaps no node remembers what was chosen in that era, but all its slots were chosen, so the
    /// votes of a quorum show the values. The answer is a promise like any other, and it is kept:
    /// the acceptor has already promised a later ballot.
    fn report_ended_era(&self, ballot: Ballot, first: Index, out: &mut Effects<Role>) {
        let (votes, upto) = self.votes.page(first, self.config.accept_bytes_max());
        let of_era = |vote: &Vote| vote.ballot.era == ballot.era;
        if let Some(later) = votes.iter().find(|vote| of_era(vote) && vote.ballot >= ballot) {
            return self.refuse(ballot, later.ballot, out);
        }
        let votes = votes.into_iter().filter(of_era).collect();
        let base = self.votes.base();
        let last = self.votes.last();
        let upto = upto.max(base);
        let message = Message::Promise { ballot, first, votes, upto, last, base };
        self.answer(self.proposer_of(ballot), message, false, out);
    }

    /// Phase 2b: accepts the values, unless it has promised a later ballot.
    fn on_accept(
        &mut self,
        now: Time,
        ballot: Ballot,
        first: Index,
        values: Values,
        chosen: Index,
        out: &mut Effects<Role>,
    ) {
        if let Some(promised) = self.promised.filter(|promised| *promised > ballot)
            && !self.config.has_bug(Mutant::PromiseIgnoredByAccept)
        {
            return self.refuse(ballot, promised, out);
        }
        self.stickiness.note_leader(ballot, now);
        if self.storage_full || values.is_empty() {
            return;
        }

        let last = last_of(first, &values);
        self.note_chosen(ballot, chosen);
        // Repeated values are acknowledged again. Discarded slots are chosen, and need not be
        // stored.
        let is_repeated = self.votes.has(ballot, first, last);
        if !is_repeated {
            self.store_votes(ballot, first, &values, chosen, out);
        } else if self.promised < Some(ballot) {
            // All slots of this message were discarded, but its ballot is later than the promise.
            self.promise(ballot, out);
        }
        let own = self.config.learner(self.config.id());
        let voted = Message::Voted { ballot, first, values, chosen };
        out.push(Effect::Send { to: own, message: voted, after: None });
        let skips_durability = self.config.has_bug(Mutant::AcceptedNotDurable);
        let accepted = Message::Accepted { ballot, first, last };
        self.answer(self.proposer_of(ballot), accepted, skips_durability, out);
    }

    /// Records votes for the slots from `first` on. The record also serves as the ballot's promise.
    fn store_votes(
        &mut self,
        ballot: Ballot,
        first: Index,
        values: &Values,
        chosen: Index,
        out: &mut Effects<Role>,
    ) {
        let record = Record::Accepted { ballot, first, values: Values::clone(values), chosen };
        let token = self.persist(record, out);
        if self.promised != Some(ballot) {
            self.promised = Some(ballot);
            self.retained.promise(token);
        }
        self.votes.accept(ballot, first, Values::clone(values));
        self.retained.accept(token, last_of(first, values));
    }

    /// Handles a heartbeat: rejects earlier ballots from now on, and notifies the node's other
    /// roles.
    fn on_heartbeat(
        &mut self,
        now: Time,
        ballot: Ballot,
        round: u64,
        chosen: Index,
        out: &mut Effects<Role>,
    ) {
        if let Some(promised) = self.promised.filter(|promised| *promised > ballot) {
            return self.refuse(ballot, promised, out);
        }
        self.stickiness.note_leader(ballot, now);
        if self.promised < Some(ballot) {
            self.promise(ballot, out);
        }
        self.note_chosen(ballot, chosen);
        let id = self.config.id();
        let promise = self.config.lease().then(|| self.config.lease_length());
        let known = self.known;
        let base = self.votes.base();
        let reply = Message::HeartbeatReply { ballot, round, promise, known, base };
        // The reply states that no later ballot is promised. So it waits only for the record of the
        // promise, not for later records.
        let after = self.retained.promised();
        out.push(Effect::Send { to: self.proposer_of(ballot), message: reply, after });
        let learner = self.config.learner(id);
        let proposer = self.config.proposer(id);
        let notice = Message::Chosen { ballot, upto: chosen };
        out.push(Effect::Send { to: learner, message: notice, after: None });
        out.push(Effect::Send { to: proposer, message: Message::Heard { ballot }, after: None });
    }

    /// Sends the node's learner the accepted values from `first` on, and up to where they are known
    /// to be chosen.
    fn on_recall(&self, first: Index, out: &mut Effects<Role>) {
        let to = self.config.learner(self.config.id());
        for run in self.votes.from(first) {
            let chosen = self.chosen.under(run.ballot);
            let ballot = run.ballot;
            let first = run.first;
            let values = run.batch();
            let message = Message::Voted { ballot, first, values, chosen };
            out.push(Effect::Send { to, message, after: None });
        }
    }

    /// Discards the slots that a snapshot of the node covers.
    fn on_forget(&mut self, upto: Index, out: &mut Effects<Role>) {
        if upto > self.votes.base() {
            self.rewrite(upto, out);
        }
    }

    /// Discards all slots up to `upto`, and writes a record with the other facts from the records
    /// of these slots.
    fn rewrite(&mut self, upto: Index, out: &mut Effects<Role>) {
        self.votes.forget(upto);
        // At least one pair stays, since answers to other nodes contain the slot up to which this
        // node knows all slots to be chosen.
        let latest = self.chosen.highest();
        self.chosen.forget(upto.min(latest.previous()));
        let chosen = self.chosen.iter().collect();
        let token = self.persist(Record::Forgotten { upto, promised: self.promised, chosen }, out);
        self.retained.forget(token, upto);
    }

    /// Releases the records that are no longer needed once those up to `upto` are durable.
    fn compact(&mut self, upto: Token, out: &mut Effects<Role>) {
        if let Some(before) = self.retained.on_persisted(upto) {
            out.push(Effect::Compact { before });
        }
    }

    fn note_chosen(&mut self, ballot: Ballot, chosen: Index) {
        if chosen > Index::ZERO {
            self.chosen.note(ballot, chosen);
        }
    }

    /// Refuses a ballot. The answer waits for no record: the proposer merely starts again with a
    /// later ballot.
    fn refuse(&self, ballot: Ballot, promised: Ballot, out: &mut Effects<Role>) {
        // A request for the promised ballot itself is only late, and needs no answer.
        if ballot == promised {
            return;
        }
        let to = self.proposer_of(ballot);
        let message = Message::Nack { ballot, promised };
        out.push(Effect::Send { to, message, after: None });
    }

    fn proposer_of(&self, ballot: Ballot) -> Address {
        self.config.proposer(ballot.node)
    }

    fn persist(&mut self, record: Record, out: &mut Effects<Role>) -> Token {
        let token = self.retained.write();
        out.push(Effect::Persist { token, record });
        token
    }

    /// Sends an answer once all records written so far are durable, so that a crash cannot make it
    /// wrong.
    fn answer(
        &self,
        to: Address,
        message: Message,
        skips_durability: bool,
        out: &mut Effects<Role>,
    ) {
        let after = (!skips_durability).then(|| self.retained.written());
        out.push(Effect::Send { to, message, after });
    }
}

/// Returns the slot of the last value.
fn last_of(first: Index, values: &Values) -> Index {
    Index((first.0 + values.len() as u64).saturating_sub(1))
}
