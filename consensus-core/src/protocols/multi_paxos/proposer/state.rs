//! The data of a proposer in every state: its rounds, the leader, and the progress of its node.

use super::transfer::Transfer;
use crate::{
    base::time::Time,
    contract::{
        error::{RecoverError, SubmitError},
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{Effect, Effects, Ticket, Token},
    },
    protocols::{
        leadership::{Confirmed, ElectionTimer},
        multi_paxos::{Ballot, Config, Message, Record, Role},
        single_decree::paxos::Round,
    },
};

/// The data that all states of a proposer share.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) config: Config,
    /// The latest known round of any proposer.
    highest_round: Round,
    /// The latest round that this proposer has used. It never uses it again, even after a crash.
    used: Round,
    durable: Token,
    /// The latest record, which is that of `used`.
    round_token: Token,
    /// Records older than this one were released.
    compacted: Token,

    /// The latest ballot from whose leader a message was received.
    leader_ballot: Option<Ballot>,
    pub(super) leader: Option<NodeId>,
    /// The node's learner knows all chosen values up to here. `base` is the last slot in its
    /// durable snapshot.
    pub(super) known: Index,
    /// The slot of the configuration that applies after `known`.
    era: Index,
    /// The latest era that an acceptor is known to be in.
    latest_era: Index,
    base: Index,
    pub(super) storage_full: bool,
    /// Whether the replica has too many slots to apply.
    pub(super) behind: bool,
    /// Whether the process will shut down.
    pub(super) resigned: bool,

    pub(super) timer: ElectionTimer,
    /// The id of the last request for a read index. No other run of the node's process uses it.
    pub(super) read_id: u64,
    pub(super) confirmed: Option<Confirmed>,
    pub(super) transfer: Option<Transfer>,
}

impl State {
    pub(super) fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut used = Round(0);
        let mut first = None;
        let mut last = Token::default();
        for (token, record) in records {
            let Record::Round(round) = record else {
                let reason = "it is not a record of a proposer";
                return Err(RecoverError::Contradiction { token: token.0, reason });
            };
            if round < used {
                let reason = "it has an earlier round than before";
                return Err(RecoverError::Contradiction { token: token.0, reason });
            }
            used = round;
            first = first.or(Some(token));
            last = token;
        }
        let timer = ElectionTimer::new(config.seed(), now);
        let read_id = config.reads_from();
        let mut state = Self {
            config,
            highest_round: used,
            used,
            durable: last,
            round_token: last,
            compacted: first.unwrap_or_default(),
            leader_ballot: None,
            leader: None,
            known: Index::ZERO,
            era: Index::ZERO,
            latest_era: Index::ZERO,
            base: Index::ZERO,
            storage_full: false,
            behind: false,
            resigned: false,
            timer,
            read_id,
            confirmed: None,
            transfer: None,
        };
        // The only member of a group need not wait for others.
        if !state.config.membership().is_alone(state.config.id()) {
            state.reset_election_timer(now);
        }
        Ok(state)
    }

    // Ballots.

    /// Notes a round that some proposer has used.
    pub(super) fn note_round(&mut self, round: Round) {
        self.highest_round = self.highest_round.max(round);
    }

    /// Returns the ballot that this proposer would begin next.
    pub(super) fn next_ballot(&self) -> Ballot {
        let round = self.highest_round.max(self.used).next();
        Ballot { era: self.era, round, node: self.config.id() }
    }

    /// Begins the next ballot. No message of this ballot may be sent before the returned record is
    /// durable.
    pub(super) fn begin_ballot(&mut self, out: &mut Effects<Role>) -> (Ballot, Token) {
        let ballot = self.next_ballot();
        self.used = ballot.round;
        (ballot, self.persist_round(out))
    }

    /// Writes the round again, so that the journal can release the older record.
    pub(super) fn make_room(&mut self, out: &mut Effects<Role>) {
        if self.used > Round(0) {
            self.persist_round(out);
        }
    }

    fn persist_round(&mut self, out: &mut Effects<Role>) -> Token {
        self.round_token = self.round_token.next();
        let record = Record::Round(self.used);
        out.push(Effect::Persist { token: self.round_token, record });
        self.round_token
    }

    pub(super) fn on_persisted(&mut self, upto: Token, out: &mut Effects<Role>) {
        assert!(upto <= self.round_token, "only written records can become durable");
        self.durable = self.durable.max(upto);
        if self.round_token <= self.durable && self.round_token > self.compacted {
            self.compacted = self.round_token;
            out.push(Effect::Compact { before: self.round_token });
        }
    }

    // Notices from the node's other roles.

    /// Returns the slot of the configuration that this proposer uses.
    pub(super) fn era(&self) -> Index {
        self.era
    }

    /// Switches to the configuration in a chosen slot. Returns whether that slot is later than the
    /// present configuration's.
    pub(super) fn adopt_configuration(&mut self, era: Index, membership: Membership) -> bool {
        if era < self.era || era == self.era && *self.config.membership() == membership {
            return false;
        }
        let is_news = era > self.era;
        self.era = era;
        self.config.reconfigure(membership);
        is_news
    }

    /// Returns whether acceptors are in a later era than this proposer knows. Then all slots of its
    /// own era are chosen.
    pub(super) fn is_era_over(&self) -> bool {
        self.latest_era > self.era
    }

    /// Makes the node's learner request the slots up to the configuration of a ballot's era, if it
    /// does not know them.
    ///
    /// The ballot has proposed nothing in these slots, since it began after all of them were
    /// chosen.
    pub(super) fn catch_up_to_era(&mut self, ballot: Ballot, out: &mut Effects<Role>) {
        self.latest_era = self.latest_era.max(ballot.era);
        self.catch_up_to(ballot, ballot.era, out);
    }

    /// Notes the progress of the node's learner.
    pub(super) fn on_known(&mut self, chosen: Index, base: Index, out: &mut Effects<Role>) {
        self.known = self.known.max(chosen);
        if base <= self.base {
            return;
        }
        self.base = base;
        // An old record would keep all later records in the journal.
        if self.used > Round(0) && self.round_token <= self.durable {
            self.persist_round(out);
        }
    }

    /// Notes a message from the leader of `ballot`. Returns false if a later leader is known.
    pub(super) fn on_leader_message(
        &mut self,
        ballot: Ballot,
        now: Time,
        out: &mut Effects<Role>,
    ) -> bool {
        if self.leader_ballot.is_some_and(|latest| ballot < latest) {
            return false;
        }
        self.note_round(ballot.round);
        self.reset_election_timer(now);
        self.leader_ballot = Some(ballot);
        // The ballot may be this proposer's own, from before it stepped down.
        let leader = Some(ballot).filter(|ballot| ballot.node != self.config.id());
        self.follow(leader, out);
        true
    }

    /// Returns the latest ballot from whose leader a message was received.
    pub(super) fn leader_ballot(&self) -> Option<Ballot> {
        self.leader_ballot
    }

    /// Notes that this proposer leads.
    pub(super) fn become_leader(&mut self, ballot: Ballot, out: &mut Effects<Role>) {
        assert!(self.leader_ballot < Some(ballot), "a leader knows of no later leader");
        self.leader_ballot = Some(ballot);
        self.follow(Some(ballot), out);
    }

    /// Sets the leader, and directs clients to it.
    pub(super) fn follow(&mut self, ballot: Option<Ballot>, out: &mut Effects<Role>) {
        let leader = ballot.map(|ballot| ballot.node);
        if self.leader != leader {
            self.leader = leader;
            out.push(Effect::Route { leader });
        }
        if let Some(ballot) = ballot {
            self.conclude_transfer(ballot, out);
        }
    }

    /// Tells the node's learner that slots up to `chosen` are chosen, so that it requests them from
    /// other nodes.
    ///
    /// `ballot` is this proposer's own. It proposes no other values in these slots: a ballot that
    /// began after they were chosen proposes the chosen values, and an earlier one never gets a
    /// leader.
    pub(super) fn catch_up_to(&self, ballot: Ballot, chosen: Index, out: &mut Effects<Role>) {
        if chosen > self.known {
            let message = Message::Chosen { ballot, upto: chosen };
            let to = self.config.learner(self.config.id());
            out.push(Effect::Send { to, message, after: None });
        }
    }

    // Refusals.

    /// Refuses the requests of these tickets, since this proposer does not lead.
    pub(super) fn refuse(
        &self,
        tickets: impl IntoIterator<Item = Ticket>,
        out: &mut Effects<Role>,
    ) {
        let leader = self.leader.filter(|leader| *leader != self.config.id());
        for ticket in tickets {
            out.push(Effect::Answer { ticket, error: SubmitError::NotLeader { leader } });
        }
    }
}
