//! When a replica takes a snapshot, and when it drops the instances in it.
//!
//! A snapshot counts once a record says which instances it contains. An instance is dropped when it
//! is in this node's snapshot, and committed on a quorum. Each later ballot then meets a node that
//! has the commit or a snapshot, and does not vote.

use super::{
    instance::{Rank, Vector},
    message::{Body, Checkpoint, Fact},
    state::{Out, State},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        log::Index,
        process::{Effect, Token},
    },
    storage::snapshot::{
        Cut, Order, Report, Saved, SnapshotId, SnapshotSchedule, SnapshotThresholds,
    },
};

/// For how many timeouts after a peer's last request the snapshot that it fetches is kept, with all
/// instances that follow it.
const KEPT_TIMEOUTS: u32 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The snapshot from which a restart begins, and its file.
    pub(super) base: Checkpoint,
    saved: Option<Saved>,
    /// The instances in the snapshot before it. They are dropped even if a peer lacks them.
    previous: Vector,
    /// The snapshot that is being saved.
    taking: Option<Checkpoint>,
    /// The latest index of a snapshot that was found at the start, or requested from a peer.
    pub(super) latest_file: Index,
    schedule: SnapshotSchedule,
    pub(super) is_wanted: bool,
    /// Whether the journal needs the space of all instances in the next snapshot.
    needs_room: bool,
    /// Whether the replica has no state: its snapshot is damaged, or it has none for this epoch.
    pub(super) is_lost: bool,
    /// Whether a snapshot has failed since the last one was adopted.
    pub(super) has_failed: bool,
    /// The record of `base`, until it is durable.
    pub(super) record: Option<Token>,
    sending: SortedMap<Rank, Sending>,
}

/// A snapshot that a peer fetches.
#[derive(Clone, Debug)]
struct Sending {
    id: SnapshotId,
    executed: Vector,
    asked_at: Time,
}

impl Snapshots {
    pub(super) fn set_base(&mut self, base: Checkpoint) {
        self.schedule.on_snapshot(base.index);
        if base.index > self.base.index {
            self.previous = self.base.executed.prefix;
        }
        self.base = base;
    }

    /// Returns what remains in the next epoch. `stop` is the index at which that begins, if this
    /// replica has reached it. A snapshot at that index contains none of the new instances.
    pub(super) fn for_next_epoch(&self, stop: Option<Index>) -> Self {
        let carry_over = |&Checkpoint { index, term, .. }: &Checkpoint| {
            (Some(index) == stop).then(|| Checkpoint { index, term, ..Checkpoint::default() })
        };
        let mut next = Self {
            taking: self.taking.as_ref().and_then(carry_over),
            latest_file: self.latest_file,
            is_lost: stop.is_none(),
            ..Self::default()
        };
        if let Some(base) = carry_over(&self.base) {
            next.set_base(base);
            next.saved.clone_from(&self.saved);
        }
        next
    }

    /// Tells whether both the file and the record of `base` are durable.
    pub(super) fn is_durable(&self) -> bool {
        self.saved.is_some() && self.record.is_none()
    }

    pub(super) fn want_unless_taking(&mut self) {
        self.is_wanted |= self.taking.is_none();
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_wanted && self.taking.is_none() && !self.is_lost
    }
}

impl State {
    pub(super) fn cut(&self, checkpoint: &Checkpoint) -> Cut {
        Cut {
            index: checkpoint.index,
            term: checkpoint.term,
            membership: self.config.members().clone(),
        }
    }

    /// Counts the bytes of executed commands, and marks a snapshot as wanted once enough entries or
    /// bytes have followed the last one. It is taken at the next barrier. The schedule gets the
    /// last file because it waits longer after a large snapshot, which is costly to write.
    pub(super) fn schedule_snapshot(&mut self, bytes: usize) {
        let log = &self.config.log;
        let snapshots = &mut self.snapshots;
        let thresholds = SnapshotThresholds {
            entries: log.snapshot_entries,
            bytes: log.snapshot_bytes,
            node: log.id,
        };
        snapshots.is_wanted |=
            snapshots.schedule.advance(bytes, self.index, thresholds, snapshots.saved.as_ref());
    }

    /// Asks for a snapshot at the next barrier, or declines if there is nothing to save.
    pub(super) fn request_snapshot(&mut self, out: &mut Out) {
        if self.index == Index::ZERO || self.snapshots.is_lost {
            out.push(Effect::Snapshot(Order::Decline));
        } else {
            self.snapshots.is_wanted = true;
        }
    }

    /// Frees space in the journal: lets all executed instances be dropped even if a peer lacks
    /// them. If the present snapshot does not contain them all, that waits for a new one.
    pub(super) fn make_room(&mut self, out: &mut Out) {
        let snapshots = &mut self.snapshots;
        if self.executed == snapshots.base.executed {
            // Instances up to `previous` are not kept for lagging peers. The journal is compacted
            // when the new record of the snapshot is durable.
            snapshots.previous = snapshots.base.executed.prefix;
            self.persist_base(out);
        } else {
            snapshots.is_wanted = true;
            // `adopt` takes the steps of the other branch when the new snapshot is saved.
            snapshots.needs_room = true;
        }
    }

    /// Has the host save the state, if a snapshot is wanted and none is being saved. It must be
    /// called at a barrier, where all replicas have the same state.
    ///
    /// The file does not say which instances it contains. So `taking` keeps them until the host
    /// reports the file as saved, and they can be written to the journal.
    pub(super) fn take_wanted_snapshot(&mut self, out: &mut Out) {
        if self.snapshots.is_due() && self.index > Index::ZERO {
            let checkpoint = Checkpoint {
                index: self.index,
                term: 1,
                executed: self.executed.clone(),
                barrier: self.barrier.id,
                next_members: self.next_members.clone(),
            };
            out.push(Effect::Snapshot(Order::Take(self.cut(&checkpoint))));
            self.snapshots.schedule.on_started(self.index);
            self.snapshots.is_wanted = false;
            self.snapshots.taking = Some(checkpoint);
        }
    }

    /// Handles the host's report about a snapshot file: the outcome of saving one, the loss of the
    /// one that the replica starts from, a part read for a peer, or a downloaded part stored.
    pub(super) fn on_report(&mut self, report: Report, out: &mut Out) {
        let snapshots = &mut self.snapshots;
        match report {
            Report::Saved(saved) => self.on_saved(saved, out),
            Report::Failed => {
                snapshots.taking = None;
                snapshots.has_failed = true;
                self.answer_trials(false, out);
            }
            Report::Lost => {
                snapshots.is_lost = true;
                snapshots.saved = None;
            }
            Report::Fetched { snapshot, bytes: None, .. } => {
                // The file could not be read, so it is no longer offered to peers.
                let was_offered = snapshots.saved.take_if(|saved| saved.id == snapshot).is_some();
                // During a change, no peer asks a node that reports no snapshot for a new one.
                let is_changing = self.next_members.is_some() || self.config.members().is_joint();
                snapshots.is_wanted |= was_offered && is_changing;
            }
            Report::Fetched { to, snapshot, part, bytes: Some(bytes) } => {
                if let Some(to) = self.config.rank(to) {
                    self.send(to, Body::FetchPartReply(snapshot, part, bytes), out);
                }
            }
            Report::Stored { snapshot, next, whole, .. } => {
                self.on_stored(snapshot, next, whole, out)
            }
        }
        // A node takes no calls while it has lost its state or downloads a snapshot, and the report
        // may have changed either.
        self.review_peers(out);
    }

    /// Handles a snapshot file that the host has just saved, or has found at the start.
    ///
    /// A file that this node has ordered becomes the base for restarts, unless a later snapshot has
    /// overtaken it. The file of the present base is noted, so that it can be offered to peers.
    fn on_saved(&mut self, saved: Saved, out: &mut Out) {
        let snapshots = &mut self.snapshots;
        let taken = snapshots.taking.take_if(|taking| taking.index == saved.id.index);
        let is_file_of_base =
            saved.id.index == snapshots.base.index && saved.id.term == snapshots.base.term;
        if let Some(checkpoint) = taken
            && checkpoint.index >= snapshots.base.index
        {
            self.adopt(checkpoint, saved, out);
            self.answer_trials(true, out);
        } else if is_file_of_base {
            snapshots.saved = Some(saved);
        } else {
            // The file cannot be used: it is outdated, or no record says which instances it has.
            // `release_records` prunes no files until a usable one has reached its index.
            snapshots.latest_file = snapshots.latest_file.max(saved.id.index);
        }
    }

    /// Makes a durable snapshot, taken here or downloaded, the one from which a restart begins and
    /// that peers are offered. It journals `checkpoint`, which names the instances in the file.
    pub(super) fn adopt(&mut self, mut checkpoint: Checkpoint, saved: Saved, out: &mut Out) {
        let snapshots = &mut self.snapshots;
        // A peer's snapshot may lack Nops that this node has dropped.
        checkpoint.executed.insert_all(snapshots.base.executed.prefix);
        // A snapshot that is still being saved is of no use unless it is later than this one.
        snapshots.taking.take_if(|taking| taking.index <= checkpoint.index);
        snapshots.set_base(checkpoint);
        snapshots.saved = Some(saved);
        snapshots.has_failed = false;
        // The journal is short of space, so these instances are not kept for lagging peers.
        if std::mem::take(&mut snapshots.needs_room) {
            snapshots.previous = snapshots.base.executed.prefix;
        }
        self.persist_base(out);
    }

    pub(super) fn persist_base(&mut self, out: &mut Out) {
        let base = self.snapshots.base.clone();
        let floor = self.instances.floor;
        let fact = match self.config.epoch.number {
            0 => Fact::Snapshot(base, floor),
            _ => Fact::SnapshotInEpoch(self.config.epoch.clone(), base, floor),
        };
        self.snapshots.record = Some(self.persist(fact, out));
    }

    /// Forgets the instances in the snapshot that need not be kept for peers, once all of them are
    /// committed on a quorum. The new floor is journaled, after which their records can be deleted.
    pub(super) fn drop_instances(&mut self, out: &mut Out) {
        // A peer that has stopped asking for parts of a snapshot no longer holds instances back.
        let kept_for = self.config.timeout() * KEPT_TIMEOUTS;
        self.snapshots.sending.retain(|_, transfer| self.now < transfer.asked_at + kept_for);
        let unneeded = self.unneeded_instances();
        let are_dropped = self.instances.floor.covers_all(unneeded);
        if !are_dropped && self.peers.settled.covers_all(unneeded) {
            self.instances.drop_all(unneeded);
            self.attempts.drop_all(unneeded);
            self.persist_base(out);
        }
    }

    /// Returns the instances in the snapshot that this node need not keep for its peers.
    ///
    /// That is all of them if every node has their commits. Otherwise the latest ones stay, so that
    /// a peer that lags a little can fetch commits instead of a whole snapshot.
    fn unneeded_instances(&self) -> Vector {
        let Snapshots { base, previous, sending, .. } = &self.snapshots;
        let in_snapshot = base.executed.prefix;
        let settled = self.peers.settled.intersection(in_snapshot);
        if !self.instances.committed.prefix.covers_all(settled) {
            // A peer's snapshot has brought instances whose commits this node lacks, so it has
            // nothing to pass on. Dropping them makes them count as committed here.
            return settled;
        }
        let committed_everywhere = self.committed_on(self.config.count().into());
        if committed_everywhere.covers_all(in_snapshot) {
            return in_snapshot;
        }
        // A peer lags. It may fetch what follows the previous snapshot, or the one that it loads.
        sending.values().map(|transfer| transfer.executed).fold(*previous, Vector::intersection)
    }

    /// Tells the host to delete the records and snapshots that no restart needs any more, now that
    /// `base_record`, the record of the present snapshot, is durable.
    pub(super) fn release_records(&mut self, base_record: Token, out: &mut Out) {
        // Without a snapshot, `recover` needs the previous epoch to get a state from this disk.
        if !self.has_base_in_epoch() {
            return;
        }
        // A restart needs the snapshot's record, and all records of the instances not yet dropped.
        let first_records = self.instances.slots.values().map(|slot| slot.token);
        let oldest_needed = first_records.fold(base_record, Token::min);
        out.push(Effect::Compact { before: oldest_needed });

        let Some(saved) = &self.snapshots.saved else { return };
        // Pruning keeps the files with the highest indexes. While an unusable file is ahead of this
        // node's snapshot, it could delete a newly saved one, so it is put off.
        if saved.id.index >= self.snapshots.latest_file {
            let being_sent = self.snapshots.sending.values().map(|transfer| transfer.id);
            let used = being_sent.chain([saved.id]).collect();
            out.push(Effect::Snapshot(Order::Prune { used }));
        }
    }

    /// Answers a peer that cannot catch up from commits: offers it this node's snapshot, if that is
    /// at `index` or later. The peer then requests the parts.
    pub(super) fn on_find_snapshot(&mut self, from: Rank, index: Index, out: &mut Out) {
        let snapshots = &mut self.snapshots;
        let recent_enough = snapshots.saved.as_ref().filter(|saved| saved.id.index >= index);
        let Some(&Saved { id, parts, .. }) = recent_enough else {
            // The peer will ask again, and a new snapshot may be ready by then.
            if self.index >= index && !snapshots.is_lost {
                snapshots.want_unless_taking();
            }
            return;
        };
        // This keeps the file, and the instances that follow it, while the peer downloads.
        let transfer = Sending { id, executed: snapshots.base.executed.prefix, asked_at: self.now };
        snapshots.sending.insert(from, transfer);
        self.send(from, Body::FindSnapshotReply(self.snapshots.base.clone(), id, parts), out);
    }

    /// Has the host read a part of a snapshot for a peer. `on_report` sends it.
    pub(super) fn on_fetch_part(
        &mut self,
        from: Rank,
        snapshot: SnapshotId,
        part: u32,
        out: &mut Out,
    ) {
        if let Some(sending) = self.snapshots.sending.get_mut(&from) {
            // The peer still downloads, so the file and the instances after it are kept for longer.
            sending.asked_at = self.now;
        }
        if let Some(to) = self.config.node(from) {
            out.push(Effect::Snapshot(Order::Fetch { to, snapshot, part }));
        }
    }
}
