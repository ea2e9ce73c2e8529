//! A replica of an eventual group: its steps, and the state that its parts share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    anti_entropy::Pull,
    call::{Answered, Failure},
    checkpoint::Checkpoint,
    completeness::Completeness,
    counting,
    counting::Stability,
    host::{Config, Effect, Input, Status},
    journal::{Fact, Journal, JournalRecord, Progress},
    lost_past::Searches,
    message::{Body, Message, RequestId},
    mutant::Mutant,
    reading::Reads,
    record::Record,
    rounds::{Peer, Round},
    sessions::Waiting,
    store::{STATE, Store, key_of},
    sweep::Sweep,
    view::View,
    watching::Watches,
    writing::Writes,
};
use crate::{
    base::{
        bug_switch::mutant,
        clocks::HybridClock,
        sorted::SortedMap,
        time::{Time, WallTime},
    },
    contract::{
        membership::voters::NodeId,
        process::{Ticket, Token},
    },
    state::{
        dot::{ClosedWriters, Context, Dot, VersionVector},
        index::Indexes,
        replica::Versions,
    },
};

/// The maximum number of answers to peers that wait for the disk. Peers ask again.
const DEFERRED_MAX: usize = 1 << 16;

/// The maximum length of a record. A longer one would not fit into a message.
const MERGED_BYTES_MAX: usize = 63 << 20;

/// The status names a key that could not be merged for so many intervals of the comparison.
const UNMERGED_SYNCS: u32 = 10;

/// Which of a peer's records were merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merged {
    All,
    /// All but those that would become too long for the journal.
    AllThatFit,
    /// A record cannot be taken now, so the later ones were not tried.
    NotYet,
}

/// A replica of an eventual group.
#[derive(Clone, Debug)]
pub struct Replica {
    pub(super) config: Config,
    pub(super) now: Time,
    pub(super) wall: WallTime,
    pub(super) clock: HybridClock,
    /// The last dot of this writer.
    pub(super) last: Dot,
    pub(super) store: Store,
    pub(super) indexes: Indexes,
    pub(super) journal: Journal,
    pub(super) progress: Progress,
    /// The journal record from which on the view, and whether this replica counts, are as now.
    pub(super) view_token: Token,
    /// The last journal record with `progress`.
    pub(super) progress_token: Token,
    /// The highest dot in any record of each writer that is not closed.
    pub(super) seen: VersionVector,
    /// The latest round whose closed writers the record of a peer, or in the journal, has folded.
    pub(super) folded_max: u64,
    pub(super) complete: Completeness,
    pub(super) waiting: Waiting,
    pub(super) searches: Searches,
    /// The number of calls without an answer.
    pub(super) calls: usize,
    pub(super) watches: Watches,
    pub(super) writes: Writes,
    pub(super) reads: Reads,
    pub(super) hints: SortedMap<NodeId, BTreeSet<Bytes>>,
    pub(super) pulls: SortedMap<NodeId, Pull>,
    pub(super) peers: SortedMap<NodeId, Peer>,
    pub(super) round: Round,
    pub(super) sweep: Sweep,
    pub(super) checkpoint: Checkpoint,
    /// The records of idempotency keys with several attempts that were not looked at.
    pub(super) repeated: BTreeSet<Bytes>,
    /// When this process started; `None` once it has what its peers had then.
    pub(super) catching_up_since: Option<Time>,
    pub(super) suspected: BTreeSet<NodeId>,
    /// Messages that wait until a journal record is durable.
    deferred: VecDeque<(Token, NodeId, Message)>,
    requests: u64,
    mismatches: u64,
    /// The last key whose merge was refused for its length, and when that was.
    unmerged: Option<(Bytes, Time)>,
}

impl Replica {
    /// Rebuilds a replica from its durable records, the oldest first.
    pub fn recover(
        config: Config,
        (now, wall): (Time, WallTime),
        records: Vec<(Token, JournalRecord)>,
        out: &mut Vec<Effect>,
    ) -> Self {
        let last = records.last().map(|(token, _)| *token).unwrap_or_default();
        let bytes = records.iter().map(|(_, record)| record.0.size()).sum();
        let writer = config.writer;
        let mut replica = Self {
            now,
            wall,
            clock: HybridClock::new(config.clock_error_max),
            last: Dot { writer, number: 0 },
            store: Store::default(),
            indexes: Indexes::new(config.machine.indexes),
            journal: Journal::recovered(last, bytes),
            progress: Progress { view: View::first(&config.founders), ..Progress::default() },
            view_token: last,
            progress_token: last,
            seen: VersionVector::default(),
            folded_max: 0,
            complete: Completeness::default(),
            waiting: Waiting::default(),
            searches: Searches::new(),
            calls: 0,
            watches: Watches::default(),
            writes: Writes::default(),
            reads: Reads::default(),
            hints: SortedMap::new(),
            pulls: SortedMap::new(),
            peers: SortedMap::new(),
            round: Round::default(),
            sweep: Sweep::default(),
            checkpoint: Checkpoint::default(),
            repeated: BTreeSet::new(),
            catching_up_since: Some(now),
            suspected: BTreeSet::new(),
            deferred: VecDeque::new(),
            requests: 0,
            mismatches: 0,
            unmerged: None,
            config,
        };
        replica.replay(records, out);
        if last == Token::default() {
            // The first record shows that the group is an eventual one.
            replica.persist_progress(out);
        }
        replica
    }

    fn replay(&mut self, records: Vec<(Token, JournalRecord)>, out: &mut Vec<Effect>) {
        let mut latest = BTreeMap::new();
        let mut ranges = Vec::new();
        for (token, JournalRecord(fact)) in records {
            match fact {
                Fact::Records(all) => {
                    for (key, record) in all {
                        latest.insert(key, (record, token));
                    }
                }
                Fact::Progress(progress) => {
                    self.progress = *progress;
                    ranges.clear();
                }
                Fact::Range(range) => ranges.push(range),
                Fact::Hints(peer, keys) => self.hints.entry(peer).or_default().extend(keys),
                Fact::Delivered(peer, keys) => {
                    let hints = self.hints.entry(peer).or_default();
                    for key in &keys {
                        hints.remove(key);
                    }
                }
            }
        }
        self.hints.retain(|peer, _| self.progress.view.has(*peer));
        for (key, (bytes, token)) in latest {
            let mut record = Record::decode(&bytes).expect("the journal has checksums");
            self.observe(&record);
            let is_pending = self.tidy(&mut record);
            self.keep(&key, &record, (record.encode(), token), is_pending);
        }
        self.recover_completeness(ranges, out);
    }

    /// Consumes one input, and appends its effects to `out` in the order in which they must happen.
    pub fn step(&mut self, (now, wall): (Time, WallTime), input: Input, out: &mut Vec<Effect>) {
        self.now = now;
        self.wall = wall;
        // The clock may go back, because a write replaces earlier ones by their dots.
        self.clock.follow_correction(wall);
        match input {
            Input::Tick => self.on_tick(out),
            Input::Calls(calls) => self.on_calls(calls, out),
            Input::Receive(from, message) => self.on_receive(from, message, out),
            Input::Persisted(upto) => self.on_persisted(upto, out),
            Input::Metadata(metadata, members) => self.on_metadata(*metadata, members, out),
            Input::Presence(peer, true) => self.on_trusted(peer, out),
            Input::Presence(peer, false) => _ = self.suspected.insert(peer),
            Input::StorageFull(is_full) => self.journal.is_full = is_full,
            Input::MakeRoom => self.checkpoint.requests += 1,
        }
        self.send_read(out);
        self.send_write(out);
        self.journal.flush(out);
    }

    /// Lets the replica use the version of the framework to which the group's log was raised.
    pub fn raise(&mut self, framework: u32, out: &mut Vec<Effect>) {
        if Versions::of_framework(framework).scopes_keys() && framework > self.progress.framework {
            self.progress.framework = framework;
            self.persist_progress(out);
            // Earlier batches have named no ranges, so sessions wait for these pulls.
            self.hasten_pulls();
        }
    }

    fn on_tick(&mut self, out: &mut Vec<Effect>) {
        self.tick_waiting(out);
        self.tick_watches(out);
        self.tick_reads(out);
        self.tick_writes(out);
        self.deliver_hints(out);
        self.tick_pulls(out);
        self.review_catching_up();
        self.tick_rounds(out);
        self.cancel_repeats(out);
        self.tick_sweep(out);
        self.tick_checkpoint(out);
    }

    fn on_receive(&mut self, from: NodeId, message: Message, out: &mut Vec<Effect>) {
        let Message { view, round, is_counted, body } = message;
        let sent_in = (view.number, round);
        self.adopt_view(view, out);
        let Progress { view, rounds, .. } = &self.progress;
        let is_member = view.has(from);
        // Stable dots rely on this limit for the age of a message.
        let is_late = round.saturating_add(1) < rounds.number;
        if !is_member || !view.has(self.config.node) || is_late {
            return;
        }
        let sender = (from, is_counted);
        match body {
            Body::Store { id, records, dots } => self.on_store(from, id, records, dots, out),
            Body::StoreReply { id } => self.on_store_reply(sender, id, out),
            Body::Read { id, first, keys } => self.on_read(from, id, first, keys, out),
            Body::ReadReply { id, upto, records, process } => {
                self.check_pulled_process(from, id, process);
                self.on_read_reply(sender, id, upto, records, out);
            }
            Body::Compare { id, hashes } => self.on_compare(from, id, hashes, out),
            Body::CompareReply { id, differing, claim } => {
                self.on_compare_reply(sender, id, sent_in, differing, claim, out);
            }
            Body::Report(report) => self.on_report(from, sent_in, report),
        }
        self.start_caught_up(out);
    }

    fn on_persisted(&mut self, upto: Token, out: &mut Vec<Effect>) {
        self.journal.on_persisted(upto);
        while let Some((_, to, message)) = self.deferred.pop_front_if(|(at, ..)| *at <= upto) {
            out.push(Effect::Send(to, message));
        }
        self.answer_writes(out);
        self.answer_durable_reads(out);
        self.finish_checkpoint(out);
    }

    pub(super) fn next_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.config.writer, self.requests)
    }

    /// Sends a message once the present view is durable.
    pub(super) fn send(&mut self, to: NodeId, body: Body, out: &mut Vec<Effect>) {
        self.send_after(self.view_token, to, body, out);
    }

    pub(super) fn send_after(
        &mut self,
        after: Token,
        to: NodeId,
        body: Body,
        out: &mut Vec<Effect>,
    ) {
        let view = self.progress.view.clone();
        let round = self.progress.rounds.number;
        let message = Message { view, round, is_counted: self.is_counted(), body };
        if after <= self.journal.durable {
            out.push(Effect::Send(to, message));
        } else if self.deferred.len() < DEFERRED_MAX {
            let place = self.deferred.partition_point(|(token, ..)| *token <= after);
            self.deferred.insert(place, (after, to, message));
        }
    }

    pub(super) fn answer(
        &mut self,
        ticket: Ticket,
        result: Result<Answered, Failure>,
        out: &mut Vec<Effect>,
    ) {
        self.calls -= 1;
        out.push(Effect::Answer(ticket, result));
    }

    /// Returns the other replicas.
    pub(super) fn others(&self) -> Vec<NodeId> {
        self.progress.view.replicas().filter(|node| *node != self.config.node).collect()
    }

    /// Returns whether this replica counts for quorums.
    pub(crate) fn is_counted(&self) -> bool {
        let Progress { view, copied_in, .. } = &self.progress;
        view.voters.get(&self.config.node).is_some_and(|since| copied_in >= since)
    }

    /// Returns whether a known bug is put back that shows only while a peer is down.
    pub(super) fn has_bug_in_outage(&self, mutant: Mutant) -> bool {
        self.config.bugs.has(mutant) && !self.suspected.is_empty()
    }

    pub(super) fn stability(&self) -> Stability<'_> {
        let Progress { stable, rounds, .. } = &self.progress;
        Stability { stable, closed: &rounds.closed, bugs: self.config.bugs }
    }

    /// Merges the records of a peer.
    pub(super) fn merge(&mut self, records: &[(Bytes, Bytes)], out: &mut Vec<Effect>) -> Merged {
        let mut merged = Merged::All;
        for (key, bytes) in records {
            let is_known = self.store.get(key).is_some_and(|stored| stored.bytes == *bytes);
            if is_known {
                continue;
            }
            if !self.journal.has_room() {
                return Merged::NotYet;
            }
            let Some(theirs) = self.decode_mergeable(bytes) else { return Merged::NotYet };
            if self.would_outgrow_journal(key, &theirs, bytes.len()) {
                tracing::error!(
                    group = ?self.config.group, ?key,
                    "a peer's state of this key is not merged, because the result would not fit into \
                     a journal file; remove something from the state, or raise `journal.segment_bytes`"
                );
                self.unmerged = Some((Bytes::copy_from_slice(key), self.now));
                merged = Merged::AllThatFit;
            } else {
                self.merge_regardless_of_room(key, theirs, out);
            }
        }
        merged
    }

    /// Returns the length of the longest record that this replica can store and send.
    pub(super) fn merged_bytes_max(&self) -> usize {
        // The last sixteenth is for headers, and for the records that are staged with this one.
        MERGED_BYTES_MAX.min(self.config.segment_bytes / 16 * 15)
    }

    /// Returns whether a merge would give a record that the journal refuses, which ends the node.
    fn would_outgrow_journal(&self, key: &Bytes, theirs: &Record, their_bytes: usize) -> bool {
        let own_bytes = self.store.record_bytes(key);
        let limit = own_bytes.max(self.merged_bytes_max());
        if own_bytes + their_bytes <= limit {
            return false;
        }
        let mut merged = self.store.record(key);
        merged.merge(theirs.clone(), &self.progress.rounds.closed);
        merged.encode().len() > limit
    }

    /// Decodes a record, unless it is damaged or cannot be merged yet.
    pub(super) fn decode_mergeable(&self, bytes: &Bytes) -> Option<Record> {
        // A record with a later round names closed writers that this replica does not know yet.
        let is_known = |record: &Record| record.context.folded <= self.progress.rounds.number;
        Record::decode(bytes).ok().filter(is_known)
    }

    pub(super) fn merge_regardless_of_room(
        &mut self,
        key: &Bytes,
        theirs: Record,
        out: &mut Vec<Effect>,
    ) {
        self.observe(&theirs);
        self.note_attempts_of_peer(key, &theirs);
        let mut record = self.store.record(key);
        let Stability { stable, closed, .. } = self.stability();
        record.context.add_covered(&theirs.context, stable, closed);
        let mismatches = record.merge(theirs, closed);
        if mismatches > 0 {
            tracing::error!(group = ?self.config.group, "a peer has other data under the same dot");
            self.mismatches += mismatches;
        }
        self.write(key, record, out);
    }

    /// Notes the dots of a record, and moves the clock by those of its times that are plausible.
    fn observe(&mut self, record: &Record) {
        let stability = self.stability();
        let open: Vec<Dot> = record.context.dots().filter(|dot| !stability.has(*dot)).collect();
        for dot in open {
            self.seen.raise(dot.writer, dot.number);
        }
        self.folded_max = self.folded_max.max(record.context.folded);
        for time in record.times() {
            _ = self.clock.receive(self.wall, time);
        }
    }

    /// Drops from a record what is stable. Returns whether later rounds can drop more.
    pub(super) fn tidy(&self, record: &mut Record) -> bool {
        let stability = self.stability();
        record.context.fold(stability.stable.folded, stability.closed);
        let mut is_pending = false;
        for path in record.counters() {
            is_pending |= counting::tidy(record, &path, stability);
        }
        is_pending || record.items.is_empty()
    }

    /// Stores a record in memory and in the journal, if it has changed.
    pub(super) fn write(&mut self, key: &Bytes, mut record: Record, out: &mut Vec<Effect>) {
        let is_pending = self.tidy(&mut record);
        let bytes = record.encode();
        let is_same = match self.store.get(key) {
            Some(stored) => stored.bytes == bytes,
            None => self.is_obsolete(&record),
        };
        if !is_same {
            let token = self.journal.stage(key, bytes.clone(), out);
            self.keep(key, &record, (bytes, token), is_pending);
        }
    }

    /// Stores a record in memory, unless it only marks a delete that is stable.
    pub(super) fn keep(
        &mut self,
        key: &Bytes,
        record: &Record,
        stored: (Bytes, Token),
        is_pending: bool,
    ) {
        self.note_attempts(key, record);
        self.update_indexes(key, record);
        let stored = if self.is_obsolete(record) { None } else { Some(stored) };
        self.watches.on_changed(key);
        self.store.set(key, stored, is_pending);
    }

    fn is_obsolete(&self, record: &Record) -> bool {
        let Stability { stable, closed, .. } = self.stability();
        mutant! { if wrong::mark_dropped_early(self, record) { return true } }
        record.items.is_empty() && stable.includes(&record.context, closed)
    }

    pub(super) fn persist_progress(&mut self, out: &mut Vec<Effect>) -> Token {
        self.progress.claim = self.claim();
        let progress = Fact::Progress(Box::new(self.progress.clone()));
        self.progress_token = self.journal.persist(progress, out);
        self.progress_token
    }

    /// Returns all keys and records, for a backup.
    pub fn records(&self) -> Vec<(Bytes, Bytes)> {
        self.store
            .after(None)
            .map(|((_, key), stored)| (key.clone(), stored.bytes.clone()))
            .collect()
    }

    /// Returns the state for operators.
    pub fn status(&self) -> Status {
        let Progress { view, rounds, .. } = &self.progress;
        Status {
            is_replica: view.has(self.config.node),
            is_counted: self.is_counted(),
            is_catching_up: self.catching_up_since.is_some(),
            complete_until: self.complete_until(),
            voters: view.voters.keys().copied().collect(),
            version: view.version,
            round: rounds.number,
            keys: self.store.len() - self.store.attempts,
            idempotency_keys: self.store.attempts,
            pending_keys: self.store.pending.len(),
            hints: self.hint_counts(),
            clocks_ahead: self.clocks_ahead(),
            mismatches: self.mismatches,
            unmerged_key: self.unmerged_key(),
            digest: format!("{:016x}", self.store.hash(Default::default())),
        }
    }

    fn unmerged_key(&self) -> Option<String> {
        let (key, refused_at) = self.unmerged.as_ref()?;
        let (_kind, name) = key.split_first()?;
        let is_recent = self.now < *refused_at + self.config.sync_every * UNMERGED_SYNCS;
        is_recent.then(|| String::from_utf8_lossy(name).into_owned())
    }

    // For the simulator's checks.

    pub(crate) fn record_of(&self, key: &str) -> Record {
        self.store.record(&key_of(STATE, key.as_bytes()))
    }

    /// Returns a value that changes whenever a key's record, or the set of stable dots, does.
    pub(crate) fn version_of(&self, key: &str) -> (u64, u64) {
        (self.store.digest(&key_of(STATE, key.as_bytes())), self.progress.stable.folded)
    }

    pub(crate) fn has_seen(&self, record: &Record, dot: Dot) -> bool {
        self.stability().has(dot) || record.context.covers(dot, &self.progress.rounds.closed)
    }

    /// Returns the dots up to which the replica claims to have all changes.
    pub(crate) fn complete_dots(&self) -> &Context {
        &self.complete.dots
    }

    pub(crate) fn closed_writers(&self) -> &ClosedWriters {
        &self.progress.rounds.closed
    }

    pub(crate) fn view(&self) -> &View {
        &self.progress.view
    }

    /// Returns how many rounds this process has finished in the present view.
    pub(crate) fn finished_rounds(&self) -> u64 {
        self.round.finished
    }
}
