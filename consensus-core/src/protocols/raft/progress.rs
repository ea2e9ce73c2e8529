//! What a leader knows of one follower's log.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{
    fitness::Slowness, lag_limit::LagLimit, repeat_delay::RepeatDelay,
    snapshot_transfer::SnapshotProgress,
};
use crate::{
    contract::log::Index,
    storage::snapshot::{Manifest, Saved, SnapshotId},
};

/// A follower's progress. `matched` < `next` always.
///
/// ```text
///             Matched              Conflict, no progress, or unreachable
///   Probe ----------------> Replicate -------------------------------> Probe
///   Probe, Replicate -----------------> Snapshot --------------------> Probe
///             the next entry was compacted       all parts are stored, or unreachable
/// ```
#[derive(Clone, Debug, Hash)]
pub struct Progress {
    /// The last index at which the follower's log is known to agree and to be durable.
    matched: Index,
    /// The next index to send.
    next: Index,
    mode: ReplicationMode,
    /// For how many heartbeat intervals the follower has left an Append unanswered, up to
    /// [`LOST_AFTER`].
    age: u8,
    repeat_delay: RepeatDelay,
    lag_limit: LagLimit,
    slowness: Slowness,
    /// The latest read round that the follower answered.
    round: u64,
    /// The latest commit index that the follower was sent outside of the regular heartbeats.
    announced_commit: Index,
}

#[derive(Clone, Debug, Hash)]
enum ReplicationMode {
    /// Sends one Append at a time, to find where the logs agree.
    Probe {
        /// Whether that Append is unanswered.
        sent: bool,
    },
    /// Sends Appends without waiting for answers.
    Replicate {
        /// The last index and the bytes of each unanswered Append.
        in_flight: VecDeque<(Index, usize)>,
        bytes: usize,
    },
    /// Sends a snapshot in place of entries that the leader has compacted.
    Snapshot(SnapshotProgress),
}

/// How much may be unanswered by one follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// The number of Appends.
    pub(super) appends: usize,
    /// The bytes of commands in them. The last Append may exceed the limit.
    pub(super) bytes: usize,
}

/// After how many heartbeat intervals without an answer to an Append, while heartbeats are
/// answered, the Appends in flight count as lost. A heartbeat that was sent after them was answered
/// by then.
const LOST_AFTER: u8 = 2;

/// If more bytes than this seem lost, the leader asks before it sends them again. They may only be
/// queued on a busy link, where copies would make all later Appends late too.
const BLIND_REPEAT_BYTES_MAX: usize = 1 << 10;

/// So many bytes in flight may be taken to wait for a slow disk. More could block a slow link.
const UNSYNCED_BYTES_MAX: usize = 128 << 10;

impl Progress {
    /// Starts to probe a follower whose log is unknown, with the entry after `last`.
    pub(super) fn new(last: Index) -> Self {
        Self {
            matched: Index::ZERO,
            next: last.next(),
            mode: ReplicationMode::Probe { sent: false },
            age: 0,
            repeat_delay: RepeatDelay::default(),
            lag_limit: LagLimit::default(),
            slowness: Slowness::default(),
            round: 0,
            announced_commit: Index::ZERO,
        }
    }

    /// Notes that the follower is sent the commit index. Returns whether that has risen.
    pub(super) fn note_announcement(&mut self, committed: Index) -> bool {
        let index = committed.min(self.matched);
        std::mem::replace(&mut self.announced_commit, index) < index
    }

    /// Returns the last index at which the follower's log is known to agree.
    pub fn matched(&self) -> Index {
        self.matched
    }

    /// Returns the next index to send.
    pub fn next(&self) -> Index {
        self.next
    }

    /// Returns the latest read round that the follower answered.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Tells whether an Append may be sent, if the log ends at `last` and `window` limits what is
    /// in flight.
    pub(super) fn may_send(&self, last: Index, window: Window) -> bool {
        match &self.mode {
            ReplicationMode::Probe { sent } => !sent,
            ReplicationMode::Replicate { in_flight, bytes } => {
                self.next <= last
                    && in_flight.len() < window.appends
                    && *bytes < window.bytes.min(self.lag_limit.bytes_max())
            }
            ReplicationMode::Snapshot(_) => false,
        }
    }

    /// Returns how large an Append may be for this follower's link.
    pub(super) fn append_bytes_max(&self) -> usize {
        self.lag_limit.append_bytes_max()
    }

    /// Notes that an Append up to `last` was sent, with `size` bytes of commands.
    pub(super) fn on_sent(&mut self, last: Index, size: usize) {
        if !self.has_unanswered_append() {
            self.age = 0;
        }
        match &mut self.mode {
            ReplicationMode::Probe { sent } => *sent = true,
            ReplicationMode::Replicate { in_flight, bytes } => {
                in_flight.push_back((last, size));
                *bytes += size;
                self.lag_limit.on_sent(last);
                self.next = last.next();
            }
            ReplicationMode::Snapshot(_) => {}
        }
    }

    /// Tells whether an Append is unanswered.
    fn has_unanswered_append(&self) -> bool {
        match &self.mode {
            ReplicationMode::Probe { sent } => *sent,
            ReplicationMode::Replicate { in_flight, .. } => !in_flight.is_empty(),
            ReplicationMode::Snapshot(_) => false,
        }
    }

    /// Notes that the follower's log agrees up to `index`.
    pub(super) fn on_matched(&mut self, index: Index) {
        self.repeat_delay.on_answer(index > self.matched);
        self.lag_limit.on_matched(index);
        if index > self.matched {
            self.matched = index;
        }
        self.age = 0;
        match &mut self.mode {
            ReplicationMode::Probe { .. } => {
                self.next = self.matched.next();
                self.mode = ReplicationMode::Replicate { in_flight: VecDeque::new(), bytes: 0 };
            }
            ReplicationMode::Replicate { in_flight, bytes } => {
                self.next = self.next.max(self.matched.next());
                in_flight.retain(|(last, _)| *last > index);
                *bytes = in_flight.iter().map(|(_, size)| size).sum();
                if in_flight.is_empty() {
                    self.repeat_delay = RepeatDelay::default();
                }
            }
            ReplicationMode::Snapshot(_) => self.next = self.next.max(self.matched.next()),
        }
        assert!(self.matched < self.next, "matched entries are not sent again (RAFT-P30)");
    }

    /// Tells whether a refusal of the Append after `refused` is still relevant.
    pub(super) fn is_relevant_refusal(&self, refused: Index) -> bool {
        match self.mode {
            ReplicationMode::Probe { .. } => refused == self.next.previous(),
            ReplicationMode::Replicate { .. } => refused > self.matched,
            // The refusal answers an Append that was sent before the snapshot.
            ReplicationMode::Snapshot(_) => false,
        }
    }

    /// Goes back to where the logs may agree and probes from there.
    pub(super) fn on_conflict(&mut self, agree: Index) {
        self.lag_limit.restart();
        self.next = agree.max(self.matched).next();
        self.mode = ReplicationMode::Probe { sent: false };
        self.age = 0;
    }

    /// Tells whether the follower has lately been late, because of its link or its disk.
    pub(super) fn is_slow(&self) -> bool {
        self.slowness.is_slow()
    }

    /// Notes that a heartbeat interval has passed.
    pub(super) fn on_interval(&mut self, committed: Index, is_leaders_disk_slow: bool) {
        if let ReplicationMode::Replicate { bytes, .. } = self.mode {
            // If the leader's disk is slow, this follower is probably late because of its own, and
            // a limit would only make its reads wait.
            let only_waits_for_disk =
                is_leaders_disk_slow && self.next > committed && bytes <= UNSYNCED_BYTES_MAX;
            self.lag_limit.on_interval(bytes, self.matched >= committed || only_waits_for_disk);
        }
        self.slowness.on_interval(self.lag_limit.intervals_waited());
        if !self.repeat_delay.on_interval() {
            return;
        }
        if let ReplicationMode::Snapshot(snapshot_progress) = &mut self.mode {
            snapshot_progress.on_interval();
        }
        if self.has_unanswered_append() {
            self.age = LOST_AFTER.min(self.age + 1);
        }
    }

    /// Returns the last index that was sent, if the leader should now ask whether it has arrived.
    /// The follower has just answered a heartbeat of `round`.
    pub(super) fn doubted_index(&self, round: u64) -> Option<Index> {
        let ReplicationMode::Replicate { bytes, .. } = self.mode else { return None };
        // The first answer of a round may have passed answers that wait for a slow disk.
        let may_have_arrived = bytes > BLIND_REPEAT_BYTES_MAX || round > self.round;
        (self.age >= LOST_AFTER && may_have_arrived).then(|| self.next.previous())
    }

    /// Notes that the leader has asked that.
    pub(super) fn on_doubt_sent(&mut self) {
        self.age = 0;
    }

    /// Notes an answered heartbeat. The follower is alive, so requests that it has left unanswered
    /// for long were lost.
    pub(super) fn on_heartbeat(&mut self, round: u64) {
        self.round = self.round.max(round);
        match &mut self.mode {
            ReplicationMode::Probe { sent } if self.age > 0 => *sent = false,
            ReplicationMode::Replicate { .. } if self.age >= LOST_AFTER => {
                self.on_conflict(self.matched);
            }
            ReplicationMode::Snapshot(snapshot_progress) if snapshot_progress.is_overdue() => {
                snapshot_progress.send_again();
            }
            ReplicationMode::Probe { .. }
            | ReplicationMode::Replicate { .. }
            | ReplicationMode::Snapshot(_) => return,
        }
        self.repeat_delay.on_repeat();
    }

    /// Notes that the follower cannot be reached. Requests in flight are lost, and no more are sent
    /// until the follower answers a heartbeat.
    pub(super) fn on_silent(&mut self) {
        // A probe stays where it is. A new leader knows of no match, and would send a snapshot.
        let is_probing = matches!(self.mode, ReplicationMode::Probe { .. });
        self.on_conflict(if is_probing { self.next.previous() } else { self.matched });
        self.mode = ReplicationMode::Probe { sent: true };
    }

    /// Notes that the follower can be reached again.
    pub(super) fn on_alive(&mut self) {
        if let ReplicationMode::Probe { sent } = &mut self.mode {
            *sent = false;
        }
    }

    // Snapshots.

    /// Returns the snapshot that is being sent.
    pub(super) fn snapshot_in_transfer(&self) -> Option<SnapshotId> {
        match &self.mode {
            ReplicationMode::Snapshot(snapshot_progress) => Some(snapshot_progress.id()),
            ReplicationMode::Probe { .. } | ReplicationMode::Replicate { .. } => None,
        }
    }

    /// Starts to send a snapshot. `wanted` tells whether the follower requested it.
    pub(super) fn begin_snapshot(&mut self, saved: &Saved, wanted: bool) {
        self.mode = ReplicationMode::Snapshot(SnapshotProgress::begin(saved, wanted));
    }

    /// Starts to send a snapshot without a body.
    pub(super) fn begin_bodyless_snapshot(&mut self, manifest: &Manifest) {
        self.mode = ReplicationMode::Snapshot(SnapshotProgress::begin_bodyless_snapshot(manifest));
    }

    /// Returns the manifest of the snapshot that is being sent, if that has no body.
    pub(super) fn bodyless_manifest(&self) -> Option<&Bytes> {
        match &self.mode {
            ReplicationMode::Snapshot(snapshot_progress) => snapshot_progress.bodyless_manifest(),
            ReplicationMode::Probe { .. } | ReplicationMode::Replicate { .. } => None,
        }
    }

    /// Stops sending a snapshot.
    pub(super) fn end_snapshot(&mut self) {
        self.mode = ReplicationMode::Probe { sent: true };
    }

    /// Returns the next part of the snapshot to send, if `window` allows another part in flight.
    pub(super) fn next_part(&mut self, window: u32) -> Option<(SnapshotId, u32)> {
        match &mut self.mode {
            ReplicationMode::Snapshot(snapshot_progress) => snapshot_progress.next_part(window),
            ReplicationMode::Probe { .. } | ReplicationMode::Replicate { .. } => None,
        }
    }

    /// Notes that the follower has the parts of a snapshot before `next`. Once it has all parts,
    /// entries follow.
    pub(super) fn on_stored(&mut self, snapshot: SnapshotId, next: u32) {
        let ReplicationMode::Snapshot(snapshot_progress) = &mut self.mode else { return };
        self.repeat_delay.on_answer(next != snapshot_progress.stored());
        if snapshot_progress.on_stored(snapshot, next) {
            self.next = self.matched.max(snapshot.index).next();
            self.mode = ReplicationMode::Probe { sent: false };
        }
    }

    /// Returns to sending entries if the follower's log now includes what the snapshot covers, or
    /// everything up to `base`, after which the leader still has the entries.
    pub(super) fn leave_snapshot(&mut self, base: Index) {
        if let ReplicationMode::Snapshot(snapshot_progress) = &self.mode
            && !snapshot_progress.is_wanted()
            && self.matched >= base.min(snapshot_progress.id().index)
        {
            self.next = self.matched.next();
            self.mode = ReplicationMode::Probe { sent: false };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: among slow disks, a late follower is limited only if its backlog is large.
    #[test]
    fn slow_disks_are_not_taken_for_a_slow_link() {
        let is_limited = |committed, bytes, is_leaders_disk_slow| {
            let mut progress = Progress::new(Index::ZERO);
            progress.on_matched(Index::ZERO);
            progress.on_sent(Index(10), bytes);
            (0..5).for_each(|_| progress.on_interval(Index(committed), is_leaders_disk_slow));
            progress.append_bytes_max() < bytes
        };
        assert!(is_limited(10, 40_000, false));
        assert!(!is_limited(10, 40_000, true));
        assert!(is_limited(11, 40_000, true));
        assert!(is_limited(10, 200_000, true));
    }

    // Goal: a follower that falls silent before its first answer is not taken for empty.
    #[test]
    fn silence_does_not_move_a_probe() {
        let mut progress = Progress::new(Index(100));
        progress.on_silent();
        assert_eq!(progress.next(), Index(101));
    }

    // Goal: a follower that seemed lost gets short Appends, and long ones once it answers quickly.
    #[test]
    fn lost_follower_starts_slowly() {
        let mut progress = Progress::new(Index::ZERO);
        progress.on_silent();
        progress.on_interval(Index(1_000), false);
        assert_eq!(progress.append_bytes_max(), 2 << 10);
        for index in (1..=11).map(Index) {
            progress.on_sent(index, progress.append_bytes_max());
            progress.on_matched(index);
        }
        assert_eq!(progress.append_bytes_max(), 1 << 20);
    }
}
