//! The state that all roles share.

use std::{collections::VecDeque, sync::atomic::Ordering::Relaxed};

use super::{
    Pbft,
    changes::Changes,
    checkpoints::Checkpoints,
    client_table::ClientTable,
    config::Config,
    epochs::Epochs,
    evidence::Evidence,
    keys::Digest,
    local_calls::LocalCalls,
    log_time::Pace,
    message::{
        Commit, CommitProof, Executed, Message, NewView, Sequence, Signed, StableCheckpoint, View,
        ViewChange, Watermark,
    },
    record::Record,
    request::{Batch, Request},
    request_pool::RequestPool,
    retransmission::RetryTimer,
    slots::{Slot, Slots},
    state_transfer::StateTransfer,
    suspicion::Suspicion,
};
use crate::{
    base::{
        sorted::SortedMap,
        time::{Time, WallTime},
    },
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, RoleId, Ticket, Token},
    },
};

/// The state of a replica apart from its role.
#[derive(Clone, Debug)]
pub struct State {
    pub(super) config: Config,
    /// The time of the present step.
    pub(super) now: Time,
    /// This node's wall clock at a time of its monotonic clock.
    pub(super) clock: Option<(Time, WallTime)>,
    /// `None` until the group has a version that vouches for times.
    pub(super) pace: Option<Pace>,

    pub(super) view: View,
    /// The message that began the last view; `None` in the first view.
    pub(super) new_view: Option<Signed<NewView>>,
    /// The latest view change of each replica.
    pub(super) view_changes: SortedMap<NodeId, Signed<ViewChange>>,
    pub(super) suspicion: Suspicion,

    pub(super) watermark: Watermark,
    /// How far each replica has executed.
    pub(super) executed_votes: SortedMap<NodeId, Signed<Executed>>,
    /// The votes between the watermarks.
    pub(super) slots: Slots,
    /// The decisions after the stable checkpoint, and a few before it for slow replicas.
    pub(super) decisions: SortedMap<Sequence, CommitProof>,
    /// The decided batches, and all that this replica has accepted for other positions. A later
    /// view may decide any of them.
    pub(super) batches: SortedMap<Sequence, SortedMap<Digest, Batch>>,

    pub(super) pool: RequestPool,
    pub(super) calls: LocalCalls,
    pub(super) executed: Sequence,
    pub(super) index: Index,
    pub(super) clients: ClientTable,
    pub(super) checkpoints: Checkpoints,
    pub(super) transfer: StateTransfer,
    pub(super) changes: Changes,
    pub(super) epochs: Epochs,

    pub(super) records: Records,
    pub(super) is_storage_full: bool,
    /// Whether the host has too many entries to apply.
    pub(super) is_behind: bool,
    pub(super) retry: RetryTimer,
    pub(super) evidence: SortedMap<NodeId, Evidence>,
    pub(super) notices: Vec<Notice>,
    /// The number of operations of remote clients that this process has executed.
    pub(super) remote_operations: u64,
}

/// An output that only this protocol has. The host handles it before the effects of the same step.
#[derive(Clone, Debug)]
pub enum Notice {
    /// The request of a remote client is executed. Its commands, and then its queries, have the
    /// tickets from this one on. The host passes both to [`Replies`](super::Replies).
    RemoteRequest(Request, Ticket),
    /// A replica is proven to be faulty.
    Evidence(Box<Evidence>),
}

/// The records that were handed to the host, and the actions that wait for them.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    pub(super) last: Token,
    pub(super) durable: Token,
    /// This replica's own commits. They count once they are durable.
    pub(super) commits: VecDeque<(Token, Signed<Commit>)>,
    /// Once the first record is durable, all before the second can be removed.
    pub(super) compaction: Option<(Token, Token)>,
}

impl State {
    pub(super) fn blank(config: Config, now: Time) -> Self {
        Self {
            config,
            now,
            clock: None,
            pace: None,
            view: View::default(),
            new_view: None,
            view_changes: SortedMap::new(),
            suspicion: Suspicion::default(),
            watermark: Watermark::default(),
            executed_votes: SortedMap::new(),
            slots: Slots::new(),
            decisions: SortedMap::new(),
            batches: SortedMap::new(),
            pool: RequestPool::default(),
            calls: LocalCalls::default(),
            executed: Sequence::default(),
            index: Index::ZERO,
            clients: ClientTable::default(),
            checkpoints: Checkpoints::default(),
            transfer: StateTransfer::default(),
            changes: Changes::default(),
            epochs: Epochs::default(),
            records: Records::default(),
            is_storage_full: false,
            is_behind: false,
            retry: RetryTimer::default(),
            evidence: SortedMap::new(),
            notices: Vec::new(),
            remote_operations: 0,
        }
    }

    /// Returns the view.
    pub fn view(&self) -> View {
        self.view
    }

    /// Returns the last position that was executed.
    pub fn executed(&self) -> Sequence {
        self.executed
    }

    /// Returns the last stable checkpoint whose snapshot this replica has.
    pub fn stable(&self) -> &StableCheckpoint {
        &self.checkpoints.stable
    }

    /// Returns the proof against each replica that has signed two statements that contradict each
    /// other.
    pub fn evidence(&self) -> impl Iterator<Item = &Evidence> {
        self.evidence.values()
    }

    /// Removes and returns the notices for the host.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Returns the digest of the batch that was decided at a position, if this replica knows it.
    pub fn decided(&self, sequence: Sequence) -> Option<Digest> {
        Some(self.decisions.get(&sequence)?.proposal()?.digest)
    }

    pub(super) fn primary(&self) -> NodeId {
        self.config.primary(self.view)
    }

    pub(super) fn is_primary(&self) -> bool {
        self.primary() == self.config.id()
    }

    /// Returns whether the replica's view has begun.
    pub(super) fn has_begun(&self) -> bool {
        self.view == self.new_view.as_ref().map(|begun| begun.body.view).unwrap_or_default()
    }

    /// Returns whether the replica takes no part, because its host cannot keep up, or because it has
    /// no vote.
    pub(super) fn is_paused(&self) -> bool {
        self.is_storage_full || self.is_behind || !self.is_voter()
    }

    /// Returns the position after which this replica votes.
    pub(super) fn low_position(&self) -> Sequence {
        self.config.low_position(&self.watermark)
    }

    /// Returns the wall clock; `None` if the host has not told it.
    pub(super) fn wall_time(&self) -> Option<WallTime> {
        self.clock.map(|(at, wall)| wall + self.now.since(at))
    }

    /// Returns whether a position is between the watermarks.
    pub(super) fn is_in_window(&self, sequence: Sequence) -> bool {
        let ahead = sequence.0.saturating_sub(self.low_position().0);
        (1..=self.config.window()).contains(&ahead)
    }

    /// Returns the position's slot; `None` if it is not between the watermarks.
    pub(super) fn slot(&mut self, sequence: Sequence) -> Option<&mut Slot> {
        if !self.is_in_window(sequence) {
            return None;
        }
        Some(self.slots.entry(sequence).or_default())
    }

    pub(super) fn batch(&self, sequence: Sequence, digest: Digest) -> Option<&Batch> {
        self.batches.get(&sequence)?.get(&digest)
    }

    /// Keeps and writes the batch with this digest.
    pub(super) fn store_batch(
        &mut self,
        sequence: Sequence,
        digest: Digest,
        batch: Batch,
        out: &mut Effects<Pbft>,
    ) {
        if self.batches.entry(sequence).or_default().insert(digest, batch.clone()).is_none() {
            self.persist(Record::Batch(sequence, batch), out);
        }
    }

    /// Writes a record, and returns its token. The first record of a journal names the keyring.
    pub(super) fn persist(&mut self, record: Record, out: &mut Effects<Pbft>) -> Token {
        let is_first = self.records.last == Token::default();
        let keyring = is_first.then(|| Record::Keyring(self.config.keyring().digest()));
        for record in keyring.into_iter().chain([record]) {
            self.records.last = self.records.last.next();
            out.push(Effect::Persist { token: self.records.last, record });
        }
        self.records.last
    }

    /// Sends a message. If it may have a vote of this replica, it waits for all records.
    pub(super) fn send(&self, to: NodeId, message: Message, out: &mut Effects<Pbft>) {
        let waits = self.records.last > self.records.durable && self.waits_for_disk(&message);
        let to = Address { node: to, seat: RoleId::ONLY };
        let after = waits.then_some(self.records.last);
        self.config.verifier().counters().messages.fetch_add(1, Relaxed);
        out.push(Effect::Send { to, message, after });
    }

    fn waits_for_disk(&self, message: &Message) -> bool {
        match message {
            Message::PrePrepare(..)
            | Message::Prepare(_)
            | Message::Commit(_)
            | Message::ViewChange(_)
            | Message::Executed(_)
            | Message::NewView(_)
            | Message::Watermark(_)
            | Message::Checkpoint(_)
            | Message::Stable(_) => true,
            Message::Request(_)
            | Message::Progress(_)
            | Message::Suspect(_)
            | Message::FetchDecisions(_)
            | Message::Decisions(_)
            | Message::FetchBatch(..)
            | Message::Batch(..)
            | Message::FetchState(..)
            | Message::StatePart(_)
            | Message::Evidence(_) => false,
        }
    }

    /// Sends a message to all other replicas.
    pub(super) fn send_all(&self, message: &Message, out: &mut Effects<Pbft>) {
        for peer in self.config.peers() {
            self.send(peer, message.clone(), out);
        }
    }

    pub(super) fn on_persisted(&mut self, upto: Token, out: &mut Effects<Pbft>) {
        self.records.durable = self.records.durable.max(upto);
        while let Some((_, vote)) = self.records.commits.pop_front_if(|(token, _)| *token <= upto) {
            self.count_commit(vote, out);
        }
        if let Some((_, before)) = self.records.compaction.take_if(|(token, _)| *token <= upto) {
            out.push(Effect::Compact { before });
            self.prune_snapshots(out);
        }
    }

    /// Keeps the first valid proof against each replica, and passes it on.
    pub(super) fn on_evidence(&mut self, evidence: Evidence, out: &mut Effects<Pbft>) {
        if self.evidence.contains_key(&evidence.replica())
            || !evidence.is_valid(self.config.verifier())
        {
            return;
        }
        self.persist(Record::Evidence(evidence.clone()), out);
        self.send_all(&Message::Evidence(evidence.clone()), out);
        self.keep_evidence(evidence);
    }

    pub(super) fn keep_evidence(&mut self, evidence: Evidence) {
        if self.evidence.insert(evidence.replica(), evidence.clone()).is_none() {
            self.notices.push(Notice::Evidence(Box::new(evidence)));
        }
    }

    /// Changes the view. What was accepted is removed, and the proofs of what was prepared remain.
    pub(super) fn set_view(&mut self, view: View) {
        self.view = view;
        for slot in self.slots.values_mut() {
            slot.accepted = None;
        }
        self.restart_timers();
    }

    /// Gives the primary the full time again for all that it must propose.
    pub(super) fn restart_timers(&mut self) {
        self.pool.restart_timer(self.now);
        self.changes.restart_timer(self.now);
    }
}
