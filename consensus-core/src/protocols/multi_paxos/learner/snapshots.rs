//! Decides when a learner takes a snapshot and what its node discards afterwards, and installs
//! snapshots of other nodes.
//!
//! First the snapshot itself is made durable, then a record of it. Once the record is durable, the
//! node's acceptor discards the slots before. After a crash between two of these steps the host
//! reports the snapshot again, and the remaining steps follow.

use super::Learner;
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{Effect, Effects, Token},
    },
    protocols::{
        multi_paxos::{LEARNER, Message, MultiPaxos, Role, record::Record},
        tail::{HasTail, Tail},
    },
    storage::snapshot::{Cut, Order, Saved, SnapshotId, SnapshotSchedule},
};

/// The term of a [`Cut`] before any configuration was chosen. A slot has the same value in all
/// ballots, so the term only has to count eras: it is this constant plus the slot of the
/// configuration that applies after the cut.
const TERM: u64 = 1;

/// A snapshot that another learner fetches.
#[derive(Clone, Copy, Debug)]
struct Serving {
    snapshot: SnapshotId,
    /// The number of its parts, if known.
    parts: Option<u32>,
    /// When the other learner sent its last request.
    last_request: Time,
}

/// A learner's state of its snapshots.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The latest recorded snapshot: the log starts after it.
    cut: Option<Cut>,
    /// The last slot of the latest snapshot with a durable record.
    durable_index: Index,
    /// The newest durable snapshot, which is sent to other learners.
    sendable: Option<Saved>,
    /// The last slot of the snapshot that is being taken.
    taking: Option<Index>,
    /// The record that must be durable before older data is discarded, with its snapshot.
    pending_record: Option<(Token, Cut, SnapshotId)>,
    schedule: SnapshotSchedule,
    /// The snapshots that other learners fetch.
    serving: SortedMap<NodeId, Serving>,
    /// Whether the snapshot at the start of the log is damaged. Then the replica has no state.
    lost: bool,
}

impl Snapshots {
    /// Returns the point after which the log starts.
    pub(super) fn cut(&self) -> Option<&Cut> {
        self.cut.as_ref()
    }

    /// Returns the last slot that the recorded snapshot covers.
    pub(super) fn covered(&self) -> Index {
        self.cut.as_ref().map_or(Index::ZERO, |cut| cut.index)
    }

    /// Returns the membership that applies after that slot, and the slot of its configuration.
    pub(super) fn configuration(&self) -> Option<(Index, Membership)> {
        self.cut.as_ref().map(configuration_of)
    }

    /// Returns the last slot of the latest snapshot with a durable record.
    pub(super) fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// Notes that the log starts after a snapshot of `cut`.
    pub(super) fn start_after(&mut self, cut: Cut) {
        self.durable_index = cut.index;
        self.schedule.on_snapshot(cut.index);
        self.cut = Some(cut);
    }

    pub(super) fn sendable(&self) -> Option<&Saved> {
        self.sendable.as_ref()
    }

    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    pub(super) fn end_attempt(&mut self) {
        self.taking = None;
    }

    pub(super) fn mark_lost(&mut self) {
        self.lost = true;
        self.sendable = None;
    }

    /// Notes that a snapshot is missing or damaged.
    pub(super) fn forget_missing(&mut self, snapshot: SnapshotId) {
        self.sendable.take_if(|saved| saved.id == snapshot);
    }

    /// Notes that another learner fetches a snapshot, or may do so. Returns the number of parts, if
    /// known: for the newest snapshot, and for one that was the newest when it was offered.
    pub(super) fn serve(&mut self, to: NodeId, snapshot: SnapshotId, now: Time) -> Option<u32> {
        let newest = self.sendable.as_ref().filter(|saved| saved.id == snapshot);
        let offered = self.serving.get(&to).filter(|serving| serving.snapshot == snapshot);
        let parts = newest.map(|saved| saved.parts).or_else(|| offered?.parts);
        self.serving.insert(to, Serving { snapshot, parts, last_request: now });
        parts
    }
}

/// Returns the membership that applies after a point, and the slot of its configuration.
fn configuration_of(cut: &Cut) -> (Index, Membership) {
    (Index(cut.term.saturating_sub(TERM)), cut.membership.clone())
}

impl HasTail for MultiPaxos {
    fn set_tail(&mut self, tail: Tail) {
        if let Some(Role::Learner(learner)) = self.role_mut(LEARNER) {
            learner.config.set_tail(tail);
        }
    }

    fn drop_tail(&mut self, last: Index) {
        if let Some(Role::Learner(learner)) = self.role_mut(LEARNER) {
            learner.slots.forget(last.min(learner.snapshots.covered()));
        }
    }
}

impl Learner {
    /// Counts `bytes` of newly chosen values, and takes a snapshot if one is due.
    pub(super) fn take_snapshot_if_due(&mut self, bytes: usize, out: &mut Effects<Role>) {
        let thresholds = self.config.snapshot_thresholds();
        let Snapshots { schedule, sendable, .. } = &mut self.snapshots;
        if schedule.advance(bytes, self.chosen, thresholds, sendable.as_ref()) {
            self.take_snapshot(out);
        }
    }

    /// Takes a requested snapshot, or reports that there is nothing to take.
    pub(super) fn take_requested_snapshot(&mut self, out: &mut Effects<Role>) {
        self.take_snapshot(out);
        if self.snapshots.taking.is_none() {
            out.push(Effect::Snapshot(Order::Decline));
        }
    }

    /// Takes a snapshot of all slots that are known to be chosen, unless one is being taken.
    pub(super) fn take_snapshot(&mut self, out: &mut Effects<Role>) {
        let snapshots = &mut self.snapshots;
        // A node that has just joined does not know the membership yet. A snapshot needs it.
        let has_nothing_to_save = self.chosen == Index::ZERO || self.membership.is_empty();
        if snapshots.taking.is_some() || has_nothing_to_save || snapshots.lost {
            return;
        }
        snapshots.taking = Some(self.chosen);
        snapshots.schedule.on_started(self.chosen);
        let membership = self.membership.clone();
        let term = TERM + self.era.0;
        let cut = Cut { index: self.chosen, term, membership };
        out.push(Effect::Snapshot(Order::Take(cut)));
    }

    /// Writes the facts that are still needed into new records, so that the journal can release the
    /// old ones.
    pub(super) fn make_room(&mut self, out: &mut Effects<Role>) {
        if self.chosen > self.snapshots.covered() {
            return self.take_snapshot(out);
        }
        let saved = self.snapshots.sendable.clone();
        if let Some(saved) = saved.filter(|saved| saved.cut.index == self.chosen) {
            self.persist_log_start(&saved, out);
        }
    }

    /// Uses a durable snapshot: its own, or one of another learner with more slots.
    pub(super) fn adopt(&mut self, now: Time, saved: &Saved, out: &mut Effects<Role>) {
        let index = saved.cut.index;
        let snapshots = &mut self.snapshots;
        if snapshots.taking.is_some_and(|taking| taking <= index) {
            snapshots.taking = None;
        }
        if self.fetching.as_ref().is_some_and(|fetching| fetching.is_covered_by(index)) {
            self.fetching = None;
        }
        if index < self.snapshots.covered() {
            return;
        }
        // A crash may have lost the acceptor's record. Membership changes wait for the acceptor.
        let is_recovered =
            self.snapshots.sendable.is_none() && index == self.snapshots.durable_index;
        if is_recovered {
            self.forget(index, out);
        }
        self.snapshots.sendable = Some(saved.clone());
        let replaces = index > self.chosen || self.snapshots.lost && index >= self.chosen;
        if index > self.snapshots.covered() {
            self.persist_log_start(saved, out);
        }
        if replaces {
            self.snapshots.lost = false;
            let era = self.era;
            (self.era, self.membership) = configuration_of(&saved.cut);
            self.restart_after(index, out);
            self.snapshots.schedule.on_snapshot(index);
            self.catch_up.progress(index, now);
            // The node's status must show the new members before its replica counts as caught up.
            if self.era > era {
                self.report_progress(out);
            }
            out.push(Effect::Snapshot(Order::Restore(saved.id)));
            self.advance(now, out);
        }
        self.discard_covered();
    }

    /// Writes the record that the log starts after a snapshot.
    fn persist_log_start(&mut self, saved: &Saved, out: &mut Effects<Role>) {
        let token = self.persist(Record::Snapshot(saved.cut.clone()), out);
        self.snapshots.cut = Some(saved.cut.clone());
        self.snapshots.pending_record = Some((token, saved.cut.clone(), saved.id));
    }

    /// Discards the slots that the snapshot covers, once its record is durable.
    pub(super) fn on_persisted(&mut self, now: Time, upto: Token, out: &mut Effects<Role>) {
        let due = self.snapshots.pending_record.take_if(|(token, ..)| *token <= upto);
        let Some((token, cut, snapshot)) = due else { return };
        self.snapshots.durable_index = self.snapshots.durable_index.max(cut.index);
        self.forget(cut.index, out);
        self.report_progress(out);
        out.push(Effect::Compact { before: token });
        // Other learners may still be fetching an older snapshot.
        let time_limit = self.config.election_timeout() * 2;
        self.snapshots.serving.retain(|_, serving| now < serving.last_request + time_limit);
        let serving = self.snapshots.serving.values().map(|serving| serving.snapshot);
        let used = serving.chain([snapshot]).collect();
        out.push(Effect::Snapshot(Order::Prune { used }));
    }

    pub(super) fn forget(&self, upto: Index, out: &mut Effects<Role>) {
        let to = self.config.acceptor(self.config.id());
        out.push(Effect::Send { to, message: Message::Forget { upto }, after: None });
    }

    /// Discards values in memory that the snapshot covers. The latest ones stay for learners that
    /// are slightly behind.
    fn discard_covered(&mut self) {
        let covered = self.snapshots.covered();
        let oldest = covered.0.saturating_sub(self.config.tail_entries());
        let mut upto = covered;
        let mut bytes = 0;
        let runs: Vec<_> = self.slots.from(Index(oldest).next()).collect();
        for run in runs.iter().rev() {
            for (slot, value) in (run.first.0..=run.last().0).rev().zip(run.values().iter().rev()) {
                if slot > covered.0 {
                    continue;
                }
                if bytes >= self.config.tail_bytes() {
                    return self.slots.forget(upto);
                }
                bytes += value.size();
                upto = Index(slot).previous();
            }
        }
        self.slots.forget(upto.max(Index(oldest)));
    }
}
