//! The observer's copy of one replica: its log, and how much of it is durable.

use std::collections::VecDeque;

use super::{
    Raft, State,
    message::{Entry, Payload, Term},
    record::Record,
    retained_records::RetainedRecords,
};
use crate::{
    base::codec::Encode,
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
    },
};

/// The observer's summary of an entry and all entries before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) term: Term,
    /// A digest of this entry and all before it, without the bytes of commands.
    pub(super) prefix: u64,
    /// A digest of the bytes of all commands so far; `None` if some were left out for a witness.
    commands: Option<u64>,
}

/// If two logs have equal links at an index, they are equal up to that index. Commands are compared
/// only if both logs have them.
impl PartialEq for Link {
    fn eq(&self, other: &Self) -> bool {
        let both = self.commands.zip(other.commands);
        (self.term, self.prefix) == (other.term, other.prefix)
            && both.is_none_or(|(mine, theirs)| mine == theirs)
    }
}

impl Link {
    /// The link before the first entry.
    const FIRST: Self = Self { term: Term(0), prefix: 0, commands: Some(0) };

    fn after(before: Self, entry: &Entry) -> Self {
        let digest = |before: u64, tag: u64, bytes: &[u8]| {
            let seed = before.rotate_left(7) ^ entry.term.0 << 2 ^ tag;
            twox_hash::XxHash3_64::oneshot_with_seed(seed, bytes)
        };
        let Self { prefix, commands, .. } = before;
        let (prefix, commands) = match &entry.payload {
            Payload::NoOp => (digest(prefix, 0, &[]), commands),
            Payload::Command(command) => {
                let commands = commands.map(|commands| digest(commands, 1, command));
                (digest(prefix, 1, &[]), commands)
            }
            Payload::Stripped => (digest(prefix, 1, &[]), None),
            Payload::Membership(membership) => (digest(prefix, 2, &membership.encoded()), commands),
        };
        Self { term: entry.term, prefix, commands }
    }
}

/// The observer's summary of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct Chain(Vec<Link>);

impl Chain {
    /// Makes the log that starts with `start` and continues with `entries`.
    fn of(mut start: Self, entries: &[Entry]) -> Self {
        start.write(start.last(), entries);
        start
    }

    /// Returns the part up to `index`.
    fn upto(&self, index: Index) -> Self {
        Self(self.0.iter().take(index.0 as usize).copied().collect())
    }

    pub(super) fn last(&self) -> Index {
        Index(self.0.len() as u64)
    }

    /// Returns the link at `index`. Index zero returns the link of the empty log.
    pub(super) fn at(&self, index: Index) -> Option<Link> {
        match (index.0 as usize).checked_sub(1) {
            Some(place) => self.0.get(place).copied(),
            None => Some(Link::FIRST),
        }
    }

    /// Deletes the entries after `after` and appends `entries`.
    fn write(&mut self, after: Index, entries: &[Entry]) {
        self.0.truncate(after.0 as usize);
        for entry in entries {
            let before = self.0.last().copied().unwrap_or(Link::FIRST);
            self.0.push(Link::after(before, entry));
        }
    }

    fn splice(&mut self, after: Index, links: &[Link]) {
        self.0.truncate(after.0 as usize);
        self.0.extend_from_slice(links);
    }

    pub(super) fn push(&mut self, link: Link) {
        self.0.push(link);
    }
}

/// The committed entries, and the configurations in them.
#[derive(Clone, Debug, Default)]
pub(super) struct Committed {
    pub(super) chain: Chain,
    /// The first configuration of the group.
    pub(super) first: Membership,
    pub(super) configurations: Vec<(Index, Membership)>,
}

impl Committed {
    /// Returns the part up to `index`, with its configurations from the group's first on.
    fn upto(&self, index: Index) -> Self {
        let first = self.first.clone();
        let known = self.configurations.iter().filter(|(at, _)| *at <= index).cloned();
        let configurations = [(Index::ZERO, first.clone())].into_iter().chain(known).collect();
        Self { chain: self.chain.upto(index), first, configurations }
    }

    fn latest(&self) -> Option<&Membership> {
        self.configurations.last().map(|(_, membership)| membership)
    }

    /// Adds the next entry of a log.
    pub(super) fn push(&mut self, at: Index, link: Link, mirror: &Mirror) {
        self.chain.push(link);
        let configured = mirror.configurations.iter().filter(|(index, _)| *index == at);
        self.configurations.extend(configured.cloned());
    }
}

/// The observer's summary of a record.
#[derive(Clone, Debug)]
enum RecordSummary {
    Vote(Term, Option<NodeId>),
    Entries(Index, Vec<Link>),
    /// A snapshot covers the log up to this index. If it replaced the log, the new log.
    Snapshot(Index, Option<Chain>),
}

/// The durable state of a replica.
#[derive(Clone, Debug, Default)]
pub(super) struct Durable {
    pub(super) term: Term,
    pub(super) voted_for: Option<NodeId>,
    pub(super) log: Chain,
    /// The record of the vote, and the records that the log needs.
    vote_token: Token,
    retained: RetainedRecords,
}

impl Durable {
    fn apply(&mut self, token: Token, summary: &RecordSummary) {
        match summary {
            RecordSummary::Vote(term, voted_for) => {
                self.term = *term;
                self.voted_for = *voted_for;
                self.vote_token = token;
            }
            RecordSummary::Entries(after, links) => {
                self.log.splice(*after, links);
                self.retained.append(token, *after);
            }
            RecordSummary::Snapshot(index, replacement) => {
                if let Some(replacement) = replacement {
                    self.log = replacement.clone();
                    self.retained.clear();
                }
                self.retained.cover(token, *index, self.log.last());
            }
        }
    }

    fn matches(&self, other: &Self) -> bool {
        let log = &self.log;
        let theirs = &other.log;
        (self.term, self.voted_for) == (other.term, other.voted_for)
            && log.last() == theirs.last()
            && log.at(log.last()) == theirs.at(theirs.last())
    }
}

/// The last observed state of a replica.
#[derive(Clone, Debug, Default)]
pub(super) struct Mirror {
    pub(super) term: Term,
    pub(super) committed: Index,
    pub(super) stable: Index,
    pub(super) leads: bool,
    pub(super) log: Chain,
    /// The configurations in the log, starting with the one before the first entry.
    configurations: Vec<(Index, Membership)>,
    /// The group's first configuration, as this replica was configured.
    first: Membership,
    pub(super) durable: Durable,
    waiting: VecDeque<(Token, RecordSummary)>,
}

impl Mirror {
    /// Makes the mirror of a replica that was rebuilt from its disk, so everything that it has is
    /// durable. The entries that its snapshot covers are taken from `committed`.
    pub(super) fn of(state: &State, committed: &Committed) -> Self {
        let base = state.log().base();
        let first = state.config().membership();
        let mut start = committed.upto(base);
        if base == Index::ZERO {
            // A joining replica does not know the group's first configuration.
            start.configurations = vec![(base, first.clone())];
        }
        let log = Chain::of(start.chain, state.log().from(base.next()));
        let term = state.term();
        let voted_for = state.voted_for();
        // The replica was just rebuilt, so it knows which records it needs.
        let (vote_token, retained) = state.needed_records();
        let retained = retained.clone();
        let mut mirror = Self {
            term,
            committed: state.committed(),
            stable: log.last(),
            leads: false,
            configurations: start.configurations,
            first: first.clone(),
            durable: Durable { term, voted_for, log: log.clone(), vote_token, retained },
            log,
            waiting: VecDeque::new(),
        };
        mirror.configure(base, state.log().from(base.next()));
        mirror
    }

    /// Updates the configurations: removes those after `after`, and adds those in `entries`.
    fn configure(&mut self, after: Index, entries: &[Entry]) {
        self.configurations.retain(|(at, _)| *at <= after);
        for (at, entry) in (after.0 + 1..).map(Index).zip(entries) {
            if let Payload::Membership(membership) = &entry.payload {
                self.configurations.push((at, membership.clone()));
            }
        }
    }

    /// Returns the configuration in the entry at `index`, if there is one.
    pub(super) fn configured_at(&self, index: Index) -> Option<Membership> {
        let found = self.configurations.iter().rev().find(|(at, _)| *at == index);
        found.map(|(_, membership)| membership.clone())
    }

    /// Returns the configurations of entries after `index`.
    pub(super) fn configured_after(&self, index: Index) -> impl Iterator<Item = Membership> + '_ {
        let later = self.configurations.iter().filter(move |(at, _)| *at > index);
        later.map(|(_, membership)| membership.clone())
    }

    /// Returns the latest configuration in the log.
    pub(super) fn membership(&self) -> &Membership {
        self.configurations.last().map_or(&self.first, |(_, membership)| membership)
    }

    /// Tells whether a crash may leave the replica in the state `recovered`: with everything that
    /// is durable, and any number of the waiting records, oldest first.
    pub(super) fn can_recover_as(&self, recovered: &Self) -> bool {
        let mut durable = self.durable.clone();
        let mut waiting = self.waiting.iter();
        while !durable.matches(&recovered.durable) {
            let Some((token, summary)) = waiting.next() else { return false };
            durable.apply(*token, summary);
        }
        true
    }

    /// Tells whether all records before `before` may be deleted.
    pub(super) fn may_compact(&self, before: Token) -> bool {
        let durable = &self.durable;
        let log = durable.retained.oldest();
        before <= durable.vote_token && log.is_none_or(|log| before <= log)
    }

    /// Applies the records that a step wrote. Returns the lowest index after which the log was
    /// rewritten, if it was. The entries that a snapshot covers are taken from `committed`.
    ///
    /// # Errors
    /// The last index that a snapshot covers, if nothing or another entry is committed there.
    pub(super) fn apply_records(
        &mut self,
        effects: &[Effect<Raft>],
        committed: &Committed,
    ) -> Result<Option<Index>, Index> {
        let mut lowest = None::<Index>;
        for effect in effects {
            let Effect::Persist { token, record } = effect else { continue };
            let summary = match record {
                Record::Vote { term, voted_for } => RecordSummary::Vote(*term, *voted_for),
                Record::Append { after, entries } => {
                    self.log.write(*after, entries);
                    self.configure(*after, entries);
                    lowest = Some(lowest.map_or(*after, |known| known.min(*after)));
                    let links = self.log.0.get(after.0 as usize..).unwrap_or_default();
                    RecordSummary::Entries(*after, links.to_vec())
                }
                Record::Snapshot { cut, replaces } => {
                    let known = committed.chain.at(cut.index);
                    if known.is_none_or(|link| link.term.0 != cut.term) {
                        return Err(cut.index);
                    }
                    let start = committed.upto(cut.index);
                    // A snapshot must contain the configuration at its last index (S8).
                    if start.latest() != Some(&cut.membership) {
                        return Err(cut.index);
                    }
                    let replacement = replaces.then(|| start.chain.clone());
                    if *replaces {
                        self.log = start.chain;
                        self.configurations = start.configurations;
                        lowest = Some(Index::ZERO);
                    }
                    RecordSummary::Snapshot(cut.index, replacement)
                }
            };
            self.waiting.push_back((*token, summary));
        }
        Ok(lowest)
    }

    /// Marks the records up to `upto` as durable.
    pub(super) fn persist(&mut self, upto: Token) {
        while let Some((token, summary)) = self.waiting.pop_front_if(|(token, _)| *token <= upto) {
            self.durable.apply(token, &summary);
        }
    }
}
