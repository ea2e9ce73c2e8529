//! The state that all roles share: the persistent state of figure 2, and how much of it is durable.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    Raft,
    config::Config,
    configurations::Configurations,
    fitness::Fitness,
    lease::Lease,
    log::Log,
    message::{Entry, Payload, Term},
    mutant::Mutant,
    quiescence::Rest,
    record::Record,
    retained_records::RetainedRecords,
    snapshots::Snapshots,
    timer::Timer,
    transfer::Handover,
};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        log::{Decided, Index},
        membership::voters::NodeId,
        process::{Effect, Effects, Ticket, Token},
    },
    protocols::leadership::Confirmed,
};

/// The state of a replica apart from its role.
#[derive(Clone, Debug)]
pub struct State {
    pub(super) config: Config,
    pub(super) log: Log,
    pub(super) configurations: Configurations,
    pub(super) term: Term,
    pub(super) voted_for: Option<NodeId>,
    pub(super) committed: Index,
    pub(super) leader: Option<NodeId>,
    storage_full: bool,
    pub(super) snapshots: Snapshots,
    /// Whether the log has had commands without their bytes.
    pub(super) lacks_commands: bool,
    /// Whether the replica's backlog of entries to apply is over its limit.
    pub(super) behind: bool,

    /// The newest record handed to the host, and the newest durable one.
    pub(super) persisting: Token,
    pub(super) durable: Token,
    /// The record of the current vote, and the records that the log needs.
    pub(super) vote_token: Token,
    pub(super) retained: RetainedRecords,
    /// Records older than this were deleted.
    compacted: Token,
    /// Entries that are being written: a record, and the last index that is durable once the record
    /// is.
    pub(super) unsynced: VecDeque<(Token, Index)>,
    pub(super) stable: Index,

    pub(super) timer: Timer,
    /// The id of the last request for a read index. No other run of the process uses the same ids.
    pub(super) read_id: u64,
    pub(super) confirmed: Option<Confirmed>,
    pub(super) handover: Handover,
    pub(super) rest: Rest,
    pub(super) fitness: Fitness,
    pub(super) lease: Lease,
}

impl State {
    /// Makes the state of a replica without any records.
    pub(super) fn blank(config: Config, now: Time) -> Self {
        let timer = Timer::new(config.seed(), now);
        let read_id = config.reads_from();
        let first = config.membership().clone();
        Self {
            config,
            log: Log::default(),
            configurations: Configurations::new(Index::ZERO, first),
            term: Term::default(),
            voted_for: None,
            committed: Index::ZERO,
            leader: None,
            storage_full: false,
            snapshots: Snapshots::default(),
            lacks_commands: false,
            behind: false,
            persisting: Token::default(),
            durable: Token::default(),
            vote_token: Token::default(),
            retained: RetainedRecords::default(),
            compacted: Token::default(),
            unsynced: VecDeque::new(),
            stable: Index::ZERO,
            timer,
            read_id,
            confirmed: None,
            handover: Handover::default(),
            rest: Rest::default(),
            fitness: Fitness::default(),
            lease: Lease::default(),
        }
    }

    /// Returns the record of the vote, and the records that the log needs.
    pub(super) fn needed_records(&self) -> (Token, &RetainedRecords) {
        (self.vote_token, &self.retained)
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns the node that this replica voted for in the current term.
    pub fn voted_for(&self) -> Option<NodeId> {
        self.voted_for
    }

    /// Returns the leader of the current term, as far as this replica knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the commit index.
    pub fn committed(&self) -> Index {
        self.committed
    }

    /// Returns the log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Returns the last index up to which the log is durable.
    pub fn stable(&self) -> Index {
        self.stable
    }

    /// Returns the configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    pub(super) fn id(&self) -> NodeId {
        self.config.id()
    }

    /// Hashes into `out` what [`Raft::fingerprint`] promises.
    pub(crate) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        // Left out: the configuration and the memberships, which follow from the log; the timer,
        // which only decides when things happen; and, without check-quorum, the time of the last
        // leader's message and the length of leases.
        #[rustfmt::skip]
        let Self {
            config: _, log, configurations: _, term, voted_for, committed, leader, storage_full,
            snapshots, lacks_commands: _, behind, persisting, durable, vote_token, retained,
            compacted, unsynced, stable, timer: _, read_id, confirmed, handover, rest, fitness: _,
            lease: _,
        } = self;
        handover.fingerprint(name, out);
        rest.fingerprint(name, out);
        // Only the order of tokens matters. Newer than the durable one, a token is hashed by its
        // distance; older, by its rank.
        let log_token = retained.oldest();
        let old = [*vote_token, log_token.unwrap_or_default(), *compacted];
        let rank = |token: Token| match token.0.checked_sub(durable.0) {
            Some(ahead @ 1..) => (ahead, 0),
            Some(0) | None => {
                (0, old.iter().filter(|kept| token < **kept && *kept <= durable).count())
            }
        };
        let unsynced: Vec<_> = unsynced.iter().map(|(token, last)| (rank(*token), last)).collect();
        (log, term, voted_for.map(name), committed, leader.map(name)).hash(out);
        (storage_full, behind).hash(out);
        (rank(*persisting), rank(*vote_token), log_token.map(rank), rank(*compacted)).hash(out);
        (unsynced, stable, snapshots, read_id, confirmed.map(|confirmed| confirmed.index))
            .hash(out);
    }

    pub(super) fn storage_full(&self) -> bool {
        self.storage_full
    }

    pub(super) fn set_storage_full(&mut self, full: bool) {
        self.storage_full = full;
    }

    // Terms and votes.

    /// Adopts a later term, without a vote or a leader in it (5.1).
    ///
    /// A former leader had no running election timer, so it gets a new timeout. Other replicas keep
    /// theirs.
    pub(super) fn adopt_term(&mut self, term: Term, now: Time, out: &mut Effects<Raft>) {
        assert!(term > self.term, "terms only increase");
        if self.leader == Some(self.id()) {
            self.reset_election_timer(now);
        }
        self.term = term;
        self.voted_for = None;
        self.follow(None, out);
        self.persist_vote(out);
    }

    /// Starts the next term with this replica's vote for itself. The vote counts once the returned
    /// record is durable.
    pub(super) fn start_term(&mut self, out: &mut Effects<Raft>) -> Token {
        let term = self.term.next();
        self.term = term;
        self.voted_for = Some(self.id());
        self.follow(None, out);
        self.persist_vote(out)
    }

    /// Tells whether this replica can vote for `candidate` in this term: it has not voted, or voted
    /// for `candidate` (5.2).
    pub(super) fn can_vote_for(&self, candidate: NodeId) -> bool {
        self.voted_for.is_none_or(|voted_for| voted_for == candidate)
    }

    /// Gives the vote of this term to `candidate`.
    pub(super) fn vote_for(&mut self, candidate: NodeId, out: &mut Effects<Raft>) {
        assert!(
            self.can_vote_for(candidate) || self.has_bug(Mutant::VotesTwice),
            "a replica votes for one candidate in a term"
        );
        if self.voted_for != Some(candidate) {
            self.voted_for = Some(candidate);
            self.persist_vote(out);
        }
    }

    /// Tells whether a log that ends with `last_index` of `last_term` is at least as up to date as
    /// ours (5.4.1).
    pub(super) fn is_up_to_date(&self, last_index: Index, last_term: Term) -> bool {
        let log_end = (last_term, last_index);
        mutant! { if let Some(wins) = wrong::up_to_date_by_length(self, log_end) { return wins } }
        log_end >= (self.log.last_term(), self.log.last_index())
    }

    /// Sets the leader of this term, and routes clients to it.
    pub(crate) fn follow(&mut self, leader: Option<NodeId>, out: &mut Effects<Raft>) {
        if self.leader != leader {
            self.leader = leader;
            self.rest.is_on = false;
            out.push(Effect::Route { leader });
        }
        if let Some(leader) = leader {
            self.conclude_transfer(leader, out);
        }
    }

    // Durability.

    pub(super) fn persist(&mut self, record: Record, out: &mut Effects<Raft>) -> Token {
        self.persisting = self.persisting.next();
        out.push(Effect::Persist { token: self.persisting, record });
        self.persisting
    }

    pub(super) fn persist_vote(&mut self, out: &mut Effects<Raft>) -> Token {
        let record = Record::Vote { term: self.term, voted_for: self.voted_for };
        self.vote_token = self.persist(record, out);
        self.vote_token
    }

    /// Deletes the entries after `after`, appends `entries`, and persists both in one record.
    pub(super) fn append(&mut self, after: Index, entries: Vec<Entry>, out: &mut Effects<Raft>) {
        assert!(!entries.is_empty(), "an append has at least one entry");
        self.replace(after, entries, out);
    }

    pub(super) fn replace(&mut self, after: Index, entries: Vec<Entry>, out: &mut Effects<Raft>) {
        assert!(after >= self.committed, "committed entries are never overwritten");
        let token = self.persist(Record::Append { after, entries: entries.clone() }, out);
        self.write(token, after, entries);
        self.unsynced.push_back((token, self.log.last_index()));
    }

    pub(super) fn write(&mut self, token: Token, after: Index, entries: Vec<Entry>) {
        self.log.truncate_after(after);
        self.configurations.truncate_after(after);
        self.mark_unsynced_after(after);
        self.retained.append(token, after);
        self.extend(entries);
    }

    /// Notes that the entries after `after` are rewritten. Older records, durable or not, do not
    /// make the new entries durable (RAFT-P27).
    fn mark_unsynced_after(&mut self, after: Index) {
        self.stable = self.stable.min(after);
        for (_, last) in &mut self.unsynced {
            *last = (*last).min(after);
        }
    }

    /// Adds entries to the end of the log in memory.
    pub(super) fn extend(&mut self, entries: Vec<Entry>) {
        for (index, entry) in (self.log.last_index().0 + 1..).zip(&entries) {
            match &entry.payload {
                // It takes effect at once, committed or not (dissertation 4.1).
                Payload::Membership(membership) => {
                    self.configurations.push(Index(index), membership.clone())
                }
                Payload::Stripped => self.lacks_commands = true,
                Payload::NoOp | Payload::Command(_) => {}
            }
        }
        self.log.extend(entries);
    }

    /// Returns the newest durable record.
    pub(super) fn durable(&self) -> Token {
        self.durable
    }

    /// Returns the record that must be durable before the current term, vote or log is sent to a
    /// peer.
    pub(crate) fn barrier(&self) -> Option<Token> {
        (self.persisting > self.durable).then_some(self.persisting)
    }

    /// Returns the record that must be durable before the current term is sent to a peer.
    pub(super) fn term_barrier(&self) -> Option<Token> {
        (self.vote_token > self.durable).then_some(self.vote_token)
    }

    /// Notes that all records up to `upto` are durable, and has unneeded records deleted.
    pub(super) fn on_persisted(&mut self, upto: Token, out: &mut Effects<Raft>) {
        assert!(upto <= self.persisting, "only written records can become durable");
        if upto <= self.durable {
            return;
        }
        self.durable = upto;
        while let Some((token, last)) = self.unsynced.front().copied()
            && token <= upto
        {
            self.unsynced.pop_front();
            self.stable = self.stable.max(last);
        }
        self.prune_snapshots(upto, out);
        let log = self.retained.oldest().unwrap_or(self.vote_token);
        let replacement = self.retained.replacement().unwrap_or(self.vote_token);
        let needed = log.min(self.vote_token);
        // Older records are deleted only when all that replace them are durable. Otherwise a crash
        // could lose both.
        let is_durable = replacement.max(self.vote_token) <= upto;
        if is_durable && needed > self.compacted {
            self.compacted = needed;
            out.push(Effect::Compact { before: needed });
        }
    }

    // Commitment.

    /// Moves the commit index to `index` and has the newly committed entries applied.
    pub(super) fn commit_to(
        &mut self,
        index: Index,
        mut ticket_of: impl FnMut(Index) -> Option<Ticket>,
        out: &mut Effects<Raft>,
    ) {
        assert!(index <= self.log.last_index(), "only entries in the log can be committed");
        if index <= self.committed || self.snapshots.is_lost() {
            return;
        }
        let mut at = self.committed;
        let newly = self.log.from(at.next());
        let count = (index.0 - at.0) as usize;
        let mut decided = Vec::with_capacity(count);
        let mut bytes = 0;
        for entry in newly.iter().take(count) {
            at = at.next();
            bytes += entry.payload.size();
            let command = match &entry.payload {
                Payload::NoOp | Payload::Stripped | Payload::Membership(_) => None,
                Payload::Command(command) => Some(command.clone()),
            };
            decided.push(Decided { index: at, command, ticket: ticket_of(at) });
        }
        self.committed = index;
        // A witness applies nothing.
        if !self.is_witness() {
            out.push(Effect::Apply(decided));
        }
        self.take_snapshot_if_due(bytes, out);
    }
}
