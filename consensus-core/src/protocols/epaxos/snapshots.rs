//! When a replica takes a snapshot, and when it drops the instances in it.
//!
//! A snapshot counts once a record says which instances it contains. An instance is dropped when it
//! is in this node's snapshot, and committed on a quorum. Each later ballot then meets a node that
//! has the commit or a snapshot, and does not vote.

use super::{
    instance::{Rank, Vector},
    message::{Body, Checkpoint, Fact},
    mutant::Mutant,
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

/// For how many timeouts after its last request a peer's snapshot is kept, with all that follows it.
const KEPT_TIMEOUTS: u32 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The snapshot from which a restart begins, and its file.
    pub(super) base: Checkpoint,
    saved: Option<Saved>,
    /// The instances in the snapshot before it. They are dropped even if a peer lacks them.
    previous: Vector,
    taking: Option<Checkpoint>,
    /// The latest index of a snapshot that was found at the start, or requested from a peer.
    pub(super) latest_file: Index,
    schedule: SnapshotSchedule,
    pub(super) is_wanted: bool,
    /// Whether the journal needs the space of all instances in the next snapshot.
    needs_room: bool,
    /// Whether the snapshot is damaged, so that the replica has no state.
    pub(super) is_lost: bool,
    /// The record of `base`, until it is durable.
    record: Option<Token>,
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

    pub(super) fn is_due(&self) -> bool {
        self.is_wanted && self.taking.is_none() && !self.is_lost
    }
}

impl State {
    pub(super) fn cut(&self, checkpoint: &Checkpoint) -> Cut {
        Cut {
            index: checkpoint.index,
            term: checkpoint.term,
            membership: self.config.log.membership.clone(),
        }
    }

    pub(super) fn schedule_snapshot(&mut self, bytes: usize) {
        let (log, own) = (&self.config.log, &mut self.snapshots);
        let thresholds = SnapshotThresholds {
            entries: log.snapshot_entries,
            bytes: log.snapshot_bytes,
            node: log.id,
        };
        own.is_wanted |= own.schedule.advance(bytes, self.index, thresholds, own.saved.as_ref());
    }

    pub(super) fn request_snapshot(&mut self, out: &mut Out) {
        match self.index == Index::ZERO || self.snapshots.is_lost {
            true => out.push(Effect::Snapshot(Order::Decline)),
            false => self.snapshots.is_wanted = true,
        }
    }

    pub(super) fn make_room(&mut self, out: &mut Out) {
        let own = &mut self.snapshots;
        if self.executed == own.base.executed {
            own.previous = own.base.executed.prefix;
            self.persist_base(out);
        } else {
            (own.is_wanted, own.needs_room) = (true, true);
        }
    }

    pub(super) fn take_wanted_snapshot(&mut self, out: &mut Out) {
        if self.snapshots.is_due() && self.index > Index::ZERO {
            let checkpoint = Checkpoint {
                index: self.index,
                term: 1,
                executed: self.executed.clone(),
                barrier: self.barrier.0,
            };
            out.push(Effect::Snapshot(Order::Take(self.cut(&checkpoint))));
            self.snapshots.schedule.on_started(self.index);
            (self.snapshots.is_wanted, self.snapshots.taking) = (false, Some(checkpoint));
        }
    }

    pub(super) fn on_report(&mut self, report: Report, out: &mut Out) {
        let own = &mut self.snapshots;
        match report {
            Report::Saved(saved) => match own.taking.take_if(|it| it.index == saved.id.index) {
                Some(checkpoint) if checkpoint.index >= own.base.index => {
                    self.adopt(checkpoint, saved, out)
                }
                // It was found at the start. Of a later one, the instances are unknown.
                _ if (saved.id.index, saved.id.term) == (own.base.index, own.base.term) => {
                    own.saved = Some(saved)
                }
                Some(_) | None => own.latest_file = own.latest_file.max(saved.id.index),
            },
            Report::Failed => own.taking = None,
            Report::Lost => (own.is_lost, own.saved) = (true, None),
            Report::Fetched { snapshot, bytes: None, .. } => {
                drop(own.saved.take_if(|it| it.id == snapshot))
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
        self.review_peers(out);
    }

    /// Makes a durable snapshot the one from which a restart begins.
    pub(super) fn adopt(&mut self, mut checkpoint: Checkpoint, saved: Saved, out: &mut Out) {
        let own = &mut self.snapshots;
        // A peer's snapshot may lack Nops that this node has dropped.
        checkpoint.executed.insert_all(own.base.executed.prefix);
        own.taking.take_if(|it| it.index <= checkpoint.index);
        own.set_base(checkpoint);
        own.saved = Some(saved);
        if std::mem::take(&mut own.needs_room) {
            own.previous = own.base.executed.prefix;
        }
        self.persist_base(out);
    }

    fn persist_base(&mut self, out: &mut Out) {
        let fact = Fact::Snapshot(self.snapshots.base.clone(), self.instances.floor);
        self.snapshots.record = Some(self.persist(fact, out));
    }

    pub(super) fn drop_instances(&mut self, out: &mut Out) {
        let kept_since = self.config.timeout() * KEPT_TIMEOUTS;
        self.snapshots.sending.retain(|_, it| self.now < it.asked_at + kept_since);
        let Snapshots { base, previous, sending, .. } = &self.snapshots;
        let is_everywhere =
            self.committed_on(self.config.count().into()).covers_all(base.executed.prefix);
        let settled = self.peers.settled.intersection(base.executed.prefix);
        let covered = match is_everywhere {
            // A peer's snapshot has brought them. This node could not pass on their commits.
            _ if !self.instances.committed.prefix.covers_all(settled) => settled,
            true => base.executed.prefix,
            false => sending.values().fold(*previous, |all, it| all.intersection(it.executed)),
        };
        if !self.instances.floor.covers_all(covered) && self.peers.settled.covers_all(covered) {
            self.instances.drop_all(covered);
            self.attempts.drop_all(covered);
            self.persist_base(out);
        }
    }

    /// Has the records and snapshots deleted that no restart needs any more.
    pub(super) fn release_records(&mut self, out: &mut Out) {
        let has_bug = self.has_bug(Mutant::PrunedBeforeLaterFile);
        let own = &mut self.snapshots;
        let Some(record) = own.record.take_if(|it| *it <= self.durable) else { return };
        out.push(Effect::Compact {
            before: self.instances.slots.values().map(|it| it.token).fold(record, Token::min),
        });
        // The host keeps the latest files. It would delete a new snapshot that is before them.
        if let Some(saved) =
            own.saved.as_ref().filter(|it| it.id.index >= own.latest_file || has_bug)
        {
            let used = own.sending.values().map(|it| it.id).chain([saved.id]).collect();
            out.push(Effect::Snapshot(Order::Prune { used }));
        }
    }

    pub(super) fn on_find_snapshot(&mut self, from: Rank, index: Index, out: &mut Out) {
        let own = &mut self.snapshots;
        let Some(&Saved { id, parts, .. }) = own.saved.as_ref().filter(|it| it.id.index >= index)
        else {
            own.is_wanted |= self.index >= index && own.taking.is_none();
            return;
        };
        own.sending
            .insert(from, Sending { id, executed: own.base.executed.prefix, asked_at: self.now });
        self.send(from, Body::FindSnapshotReply(self.snapshots.base.clone(), id, parts), out);
    }

    pub(super) fn on_fetch_part(
        &mut self,
        from: Rank,
        snapshot: SnapshotId,
        part: u32,
        out: &mut Out,
    ) {
        if let Some(sending) = self.snapshots.sending.get_mut(&from) {
            sending.asked_at = self.now;
        }
        if let Some(to) = self.config.node(from) {
            out.push(Effect::Snapshot(Order::Fetch { to, snapshot, part }));
        }
    }
}
