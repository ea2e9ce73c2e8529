//! Checkpoints: a quorum confirms a snapshot, and the log before it is removed (section 4.3).
//!
//! A replica whose log has grown requests a checkpoint through the log, so all replicas take their
//! snapshots at the same position. Each reads its snapshot back, and signs the digest.

use std::time::Duration;

use super::{
    Pbft,
    client_table::ClientTable,
    evidence::Evidence,
    message::{Checkpoint, Message, Sequence, Signed, StableCheckpoint},
    part_digests::PartDigests,
    record::Record,
    request::Batch,
    state::State,
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    storage::snapshot::{Cut, Order, SnapshotId},
};

/// The maximum number of snapshots that are written at once. A busy replica skips a checkpoint.
const SAVING_MAX: usize = 2;

/// The number of checkpoints of each replica that are kept while they are not stable.
const UNSTABLE_MAX: usize = 3;

/// The approximate memory of a decision without its batch.
const DECISION_BYTES: usize = 1_024;

#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoints {
    /// The checkpoint at which this replica's log begins.
    pub(super) stable: StableCheckpoint,
    /// The latest stable checkpoint. This replica may lack its snapshot.
    pub(super) latest: StableCheckpoint,
    pub(super) votes: SortedMap<NodeId, SortedMap<Sequence, Signed<Checkpoint>>>,
    /// The positions whose snapshots are being written or read back.
    pub(super) saving: Vec<Sequence>,
    /// The client table at each checkpoint that is not stable yet.
    tables: SortedMap<Sequence, ClientTable>,
    /// The snapshots on this replica's disk.
    pub(super) snapshots: SortedMap<SnapshotId, PartDigests>,
    pub(super) host_state: HostState,
    /// The number of commands since the last checkpoint.
    new_commands: u64,
    /// The number of bytes since the last checkpoint.
    new_bytes: usize,
    /// Whether the host has requested a checkpoint.
    pub(super) is_wanted: bool,
    next_request: Time,
    /// The last checkpoint that this process has signed, and when.
    pub(super) last_signed: Option<(Sequence, Time)>,
}

/// Whether the host has the state on which the next batch is executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum HostState {
    #[default]
    Present,
    /// The host reads the snapshot after a restart.
    Loading,
    /// The state is missing or wrong. A snapshot must replace it.
    Lost,
}

impl Checkpoints {
    pub(super) fn has_state(&self) -> bool {
        self.host_state == HostState::Present
    }

    pub(super) fn count_batch(&mut self, batch: &Batch) {
        for request in &batch.requests {
            self.new_commands += request.body.commands.len() as u64;
        }
        self.new_bytes += batch.size() + DECISION_BYTES;
    }

    pub(super) fn votes_of(&self, replica: NodeId) -> impl Iterator<Item = &Signed<Checkpoint>> {
        self.votes.get(&replica).into_iter().flat_map(SortedMap::values)
    }

    /// Returns whether a checkpoint is under way, and has not taken longer than `timeout` since this
    /// replica has signed it.
    pub(super) fn awaits_votes(&self, now: Time, timeout: Duration) -> bool {
        let is_open = |(sequence, signed_at): (Sequence, Time)| {
            sequence > self.stable.sequence() && now.since(signed_at) < timeout
        };
        !self.saving.is_empty() || self.last_signed.is_some_and(is_open)
    }

    pub(super) fn forget_tables_before(&mut self, first: Sequence) {
        self.tables = self.tables.split_off(&first);
    }

    pub(super) fn keep_vote(&mut self, vote: Signed<Checkpoint>) {
        let votes = self.votes.entry(vote.signer).or_default();
        votes.insert(vote.body.sequence(), vote);
        if votes.len() > UNSTABLE_MAX {
            votes.pop_first();
        }
    }
}

/// Returns whether the votes for the last checkpoint that this process has signed differ so much that
/// no quorum can agree on it. Faulty replicas alone are too few for that.
pub fn is_checkpoint_disputed(state: &State) -> bool {
    let Checkpoints { last_signed, latest, votes, .. } = &state.checkpoints;
    let Some((sequence, _)) = last_signed.filter(|(signed, _)| *signed > latest.sequence()) else {
        return false;
    };
    let bodies = || votes.values().filter_map(|votes| Some(votes.get(&sequence)?.body));
    let equal_counts = bodies().map(|body| bodies().filter(|other| *other == body).count());
    let missing_count = state.config.keyring().replicas().len().saturating_sub(bodies().count());
    equal_counts.max().is_some_and(|count| count + missing_count < state.config.quorum())
}

impl State {
    /// Returns whether this replica's next request asks for a checkpoint.
    pub(super) fn request_checkpoint_if_due(&mut self) -> bool {
        let Checkpoints { new_commands, new_bytes, is_wanted, next_request, saving, .. } =
            &self.checkpoints;
        let limits = &self.config.log;
        let has_grown =
            *new_commands >= limits.snapshot_entries || *new_bytes >= limits.snapshot_bytes;
        let is_due = (*is_wanted || has_grown)
            && saving.is_empty()
            && self.now >= *next_request
            && self.wall_time().is_some_and(|time| self.clients.allows_checkpoint(time));
        if is_due {
            self.checkpoints.next_request = self.now + self.config.request_timeout();
        }
        is_due
    }

    /// Takes a snapshot after the last executed batch.
    pub(super) fn take_checkpoint(&mut self, out: &mut Effects<Pbft>) {
        let checkpoints = &mut self.checkpoints;
        checkpoints.new_commands = 0;
        checkpoints.new_bytes = 0;
        if checkpoints.saving.len() >= SAVING_MAX || self.executed < checkpoints.latest.sequence() {
            return;
        }
        checkpoints.is_wanted = false;
        checkpoints.saving.push(self.executed);
        checkpoints.tables.insert(self.executed, self.clients.clone());
        if checkpoints.tables.len() > UNSTABLE_MAX {
            checkpoints.tables.pop_first();
            tracing::warn!(
                "no quorum has signed the last checkpoints, so the log keeps growing; check that \
                 the state encodes to the same bytes on all nodes"
            );
        }
        let membership = self.config.snapshot_membership();
        out.push(Effect::Snapshot(Order::Take(Cut {
            index: self.index,
            term: self.executed.0,
            membership,
        })));
    }

    /// Takes the checkpoint at the stop again if it has failed, or was skipped. The group cannot
    /// continue without it.
    pub(super) fn retry_stop_checkpoint(&mut self, out: &mut Effects<Pbft>) {
        let checkpoints = &self.checkpoints;
        let mut own_votes = checkpoints.votes_of(self.config.id());
        let is_missing = self.has_executed_stop()
            && checkpoints.has_state()
            && !checkpoints.saving.contains(&self.executed)
            && own_votes.all(|vote| vote.body.sequence() != self.executed);
        drop(own_votes);
        if is_missing && self.now >= self.checkpoints.next_request {
            self.checkpoints.next_request = self.now + self.config.request_timeout();
            self.take_checkpoint(out);
        }
    }

    /// Handles that the digest of a snapshot is known. The replica signs it if it has taken it.
    pub(super) fn on_snapshot_hashed(&mut self, snapshot: SnapshotId, out: &mut Effects<Pbft>) {
        let sequence = Sequence(snapshot.term);
        let is_voter = self.is_voter();
        let checkpoints = &mut self.checkpoints;
        let is_own = checkpoints.saving.contains(&sequence);
        checkpoints.saving.retain(|saving| *saving != sequence);
        // After a restart with another release, the digest may differ from the one that was signed.
        let is_new =
            checkpoints.votes_of(self.config.id()).all(|vote| vote.body.sequence() < sequence);
        if is_own
            && is_new
            && is_voter
            && let Some(state) = checkpoints.snapshots.get(&snapshot).and_then(PartDigests::root)
            && let Some(clients) = checkpoints.tables.get(&sequence).map(ClientTable::digest)
        {
            let clients = self.signed_clients_digest(sequence, clients);
            let vote = self.config.sign(Checkpoint { snapshot, state, clients });
            self.checkpoints.last_signed = Some((sequence, self.now));
            self.persist(Record::Checkpoint(vote.clone()), out);
            self.send_all(&Message::Checkpoint(vote.clone()), out);
            self.checkpoints.keep_vote(vote);
        }
        self.count_checkpoints(sequence, out);
        self.prune_snapshots(out);
    }

    pub(super) fn on_checkpoint(&mut self, vote: Signed<Checkpoint>, out: &mut Effects<Pbft>) {
        let sequence = vote.body.sequence();
        let known =
            self.checkpoints.votes_of(vote.signer).find(|known| known.body.sequence() == sequence);
        match known.cloned() {
            Some(known) if known.body == vote.body => {}
            Some(known) => self.on_evidence(Evidence::Checkpoints(known, vote), out),
            None if sequence > self.checkpoints.latest.sequence()
                && self.config.is_signed(&vote) =>
            {
                self.checkpoints.keep_vote(vote);
                self.count_checkpoints(sequence, out);
            }
            None => {}
        }
    }

    fn count_checkpoints(&mut self, sequence: Sequence, out: &mut Effects<Pbft>) {
        if let Some(proof) = self.prove_checkpoint(sequence) {
            match self.changes.successor.clone() {
                Some(next) if sequence == self.executed => return self.on_sealed(next, proof, out),
                Some(_) | None => self.checkpoints.latest = proof,
            }
        }
        self.adopt_latest(out);
    }

    /// Returns the proof for a new checkpoint, if a quorum has signed the same one.
    fn prove_checkpoint(&self, sequence: Sequence) -> Option<StableCheckpoint> {
        let Checkpoints { votes, tables, latest, .. } = &self.checkpoints;
        if sequence <= latest.sequence() {
            return None;
        }
        let needed = self.config.quorum();
        let votes = || votes.values().filter_map(|votes| votes.get(&sequence));
        let equal = |body: Checkpoint| votes().filter(move |vote| vote.body == body).take(needed);
        let agreed = votes().find(|vote| equal(vote.body).count() == needed)?.body;
        let clients = tables.get(&sequence)?;
        let has_table = self.signed_clients_digest(sequence, clients.digest()) == agreed.clients;
        has_table.then(|| StableCheckpoint {
            checkpoints: equal(agreed).cloned().collect(),
            clients: clients.clone(),
        })
    }

    /// Returns whether this replica has signed another state for the position of a proven one.
    pub(super) fn has_signed_other_than(&self, proven: &Checkpoint) -> bool {
        let mut own_votes = self.checkpoints.votes_of(self.config.id());
        own_votes.any(|own| own.body.sequence() == proven.sequence() && own.body != *proven)
    }

    pub(super) fn on_stable(
        &mut self,
        from: NodeId,
        proof: StableCheckpoint,
        out: &mut Effects<Pbft>,
    ) {
        self.correct_first_keyring(&proof, out);
        if proof.sequence() > self.checkpoints.latest.sequence()
            && self.config.proves_checkpoint(&proof)
        {
            self.checkpoints.latest = proof;
            self.adopt_latest(out);
            self.fetch_before_next_retry(from, out);
        }
    }

    /// Begins the log at the latest stable checkpoint, once this replica has its snapshot.
    pub(super) fn adopt_latest(&mut self, out: &mut Effects<Pbft>) {
        let checkpoints = &self.checkpoints;
        let Some(proven) = checkpoints.latest.checkpoint().copied() else { return };
        let sequence = proven.sequence();
        let is_lost = checkpoints.host_state == HostState::Lost;
        let digest = checkpoints.snapshots.get(&proven.snapshot).and_then(PartDigests::root);
        if digest != Some(proven.state) || sequence == checkpoints.stable.sequence() && !is_lost {
            return;
        }
        let differs = self.has_signed_other_than(&proven);
        if differs {
            tracing::warn!(
                position = sequence.0,
                "this replica's state differs from that of a quorum, and is replaced; unless the \
                 nodes run different releases, a command is not deterministic"
            );
        }
        self.set_stable(checkpoints.latest.clone());
        if is_lost || differs || self.executed < sequence {
            out.push(Effect::Snapshot(Order::Restore(proven.snapshot)));
            self.checkpoints.host_state = HostState::Present;
            self.checkpoints.saving.clear();
            self.reset_to_stable();
            self.remove_stale_requests(out);
        }
        self.write_retained(out);
        self.execute(out);
        self.review_change(out);
    }

    /// Forgets what is before a checkpoint. The last decisions are kept for slow replicas.
    pub(super) fn set_stable(&mut self, proof: StableCheckpoint) {
        let tail = self.config.window().min(self.config.log.tail_entries);
        let kept = Sequence(proof.sequence().0.saturating_sub(tail)).next();
        self.decisions = self.decisions.split_off(&kept);
        self.batches = self.batches.split_off(&kept);
        self.checkpoints.tables.retain(|sequence, _| *sequence > proof.sequence());
        self.checkpoints.latest = proof.clone();
        self.checkpoints.stable = proof;
    }

    /// Continues the execution from the stable checkpoint.
    pub(super) fn reset_to_stable(&mut self) {
        let stable = &self.checkpoints.stable;
        self.index = stable
            .checkpoint()
            .map_or(self.config.log.restored_index, |checkpoint| checkpoint.snapshot.index);
        self.executed = stable.sequence();
        self.clients = stable.clients.clone();
        self.changes.successor = None;
    }

    /// Removes old snapshots, unless the durable records may still begin at one of them.
    pub(super) fn prune_snapshots(&mut self, out: &mut Effects<Pbft>) {
        if self.records.compaction.is_some() {
            return;
        }
        let Checkpoints { stable, latest, snapshots, saving, .. } = &mut self.checkpoints;
        let unstable =
            snapshots.keys().rev().filter(|id| id.term > latest.sequence().0).take(UNSTABLE_MAX);
        let unhashed = snapshots.keys().filter(|id| saving.contains(&Sequence(id.term)));
        let proven = [&*stable, &*latest]
            .into_iter()
            .filter_map(|proof| Some(&proof.checkpoint()?.snapshot));
        let used: Vec<SnapshotId> = proven.chain(unstable).chain(unhashed).copied().collect();
        snapshots.retain(|id, _| used.contains(id));
        out.push(Effect::Snapshot(Order::Prune { used }));
    }
}
