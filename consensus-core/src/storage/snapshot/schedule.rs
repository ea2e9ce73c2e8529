//! Decides when the next snapshot is taken.

use super::Saved;
use crate::contract::{log::Index, membership::voters::NodeId};

/// The maximum length of a small snapshot. It is written within milliseconds, so the next one need
/// not wait for a minimum of new commands.
const SMALL_BYTES: u64 = 1 << 20;

/// The thresholds after which a snapshot is taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotThresholds {
    /// The number of entries.
    pub(crate) entries: u64,
    /// The number of bytes of commands.
    pub(crate) bytes: usize,
    /// This node. Other nodes take their snapshots at other entries.
    pub(crate) node: NodeId,
}

impl SnapshotThresholds {
    /// Returns the number of entries and bytes after which the next snapshot is taken, if the last
    /// one was at `last`.
    ///
    /// They are up to a quarter lower than configured, by a different amount on each node. If all
    /// replicas copied their state at the same entry, the whole group would pause.
    fn after(self, last: Index) -> (u64, usize) {
        const PARTS: u64 = 64;
        // Multiplying by this odd constant (about 2^64 divided by the golden ratio) spreads small
        // numbers.
        let mixed =
            (self.node.number() ^ last.0.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let earlier = mixed >> 60;
        let bytes = self.bytes - self.bytes / PARTS as usize * earlier as usize;
        (self.entries - self.entries / PARTS * earlier, bytes)
    }
}

/// The point of the last snapshot, and the bytes that were committed since then.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct SnapshotSchedule {
    last_start: Index,
    new_bytes: usize,
}

impl SnapshotSchedule {
    /// Records that a snapshot at `at` is being taken. The thresholds count from there.
    pub(crate) fn on_started(&mut self, at: Index) {
        self.last_start = at;
        self.new_bytes = 0;
    }

    /// Records that there is a snapshot at `at`, taken here or received from a peer.
    pub(crate) fn on_snapshot(&mut self, at: Index) {
        self.last_start = self.last_start.max(at);
    }

    /// Adds newly committed `bytes`, up to the entry at `upto`, and returns whether a snapshot must
    /// be taken.
    ///
    /// If the `last` snapshot is not small, the next one waits until as many bytes of commands were
    /// committed as that one has. So no more is written for snapshots than for the log (Ongaro's
    /// dissertation, 5.1.3). For a very large snapshot, four times `thresholds.bytes` are enough.
    pub(crate) fn advance(
        &mut self,
        bytes: usize,
        upto: Index,
        thresholds: SnapshotThresholds,
        last: Option<&Saved>,
    ) -> bool {
        self.new_bytes = self.new_bytes.saturating_add(bytes);
        let since = upto.0.saturating_sub(self.last_start.0);
        let (entries, enough_bytes) = thresholds.after(self.last_start);
        let length = last.map_or(0, |saved| saved.length);
        let fresh = self.new_bytes as u64;
        let repays = length <= SMALL_BYTES || fresh >= length.min(4 * thresholds.bytes as u64);
        since > 0 && (since >= entries || self.new_bytes >= enough_bytes) && repays
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: replicas with the same log take their snapshots at different entries: never later than
    // configured, and at most a quarter earlier.
    #[test]
    fn replicas_take_snapshots_at_different_entries() {
        for last in [0, 100_000, 1_234_567] {
            let due = |node| {
                let node = NodeId::new(node).expect("from 1 on");
                SnapshotThresholds { entries: 100_000, bytes: 64 << 20, node }.after(Index(last))
            };
            let mut all: Vec<_> = (1..=3).map(due).collect();
            assert!(all.iter().all(|(entries, _)| (75_000..=100_000).contains(entries)), "{all:?}");
            assert!(all.iter().all(|(_, bytes)| (48 << 20..=64 << 20).contains(bytes)), "{all:?}");
            all.sort_unstable();
            let apart = all.windows(2).map(|pair| pair[1].0 - pair[0].0).min();
            assert!(apart >= Some(1_000), "{all:?}");
        }
    }
}
