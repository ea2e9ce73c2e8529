//! Estimates how long a sync takes at present, whatever it writes.
//!
//! Gates need that to tell a slow disk, which many calls can share, from a queue.

use std::time::Duration;

use tokio::time::Instant;

/// The estimate rises to slow syncs once they have lasted so long. So a short stall counts little.
const RISES_WITHIN: Duration = Duration::from_millis(500);

/// It falls more slowly, so that it covers the slow syncs of an erratic disk.
const FALLS_WITHIN: Duration = Duration::from_secs(10);

/// It also falls within about so many quick syncs, so that a single stall is soon forgotten.
const FALLS_WITHIN_SYNCS: f32 = 16.0;

/// Beyond this size, the bytes of a batch may be what makes it slow. They are taken to be written
/// at `BYTES_PER_SECOND_MIN`, and only the remaining time raises the estimate.
const SMALL_BATCH_BYTES: usize = 64 << 10;
const BYTES_PER_SECOND_MIN: f32 = 500_000.0;

/// The estimate is rounded down to a multiple of this. So that of a healthy disk is zero.
const STEP_MS: u16 = 20;

#[derive(Debug, Default)]
pub(super) struct SyncTime {
    seconds: f32,
    last_sync: Option<Instant>,
}

impl SyncTime {
    pub(super) fn note(&mut self, began: Instant, ended: Instant, bytes: usize) {
        let took = (ended - began).as_secs_f32();
        let for_bytes = bytes.saturating_sub(SMALL_BATCH_BYTES) as f32 / BYTES_PER_SECOND_MIN;
        let for_sync = took - for_bytes;
        let since_last = ended - self.last_sync.replace(ended).unwrap_or(began);
        if took < self.seconds {
            let weight = since_last.as_secs_f32() / FALLS_WITHIN.as_secs_f32();
            self.seconds -= (self.seconds - took) * weight.clamp(1.0 / FALLS_WITHIN_SYNCS, 1.0);
        } else if for_sync > self.seconds {
            let weight = for_sync / RISES_WITHIN.as_secs_f32();
            self.seconds += (for_sync - self.seconds) * weight.min(1.0);
        }
        // After a long stall, the estimate must not take minutes to fall.
        self.seconds = self.seconds.min(super::STALLED_AFTER.as_secs_f32());
    }

    /// Returns whether the disk has been idle for so long that the estimate says nothing.
    pub(super) fn is_outdated(&self) -> bool {
        self.last_sync.is_none_or(|ended| ended.elapsed() > FALLS_WITHIN)
    }

    pub(super) fn milliseconds(&self) -> u16 {
        (self.seconds * 1_000.0) as u16 / STEP_MS * STEP_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate_after(syncs_ms: &[u64], bytes: usize) -> u16 {
        let mut estimate = SyncTime::default();
        let mut began = Instant::now();
        for took in syncs_ms {
            let ended = began + Duration::from_millis(*took);
            estimate.note(began, ended, bytes);
            began = ended;
        }
        estimate.milliseconds()
    }

    // Goal: a slow disk is known at once, and is forgotten. A short stall or a long write is none.
    #[test]
    fn only_a_slow_disk_counts() {
        assert_eq!(estimate_after(&[1, 1_000], 100), 1_000);
        assert_eq!(estimate_after(&[&[60_000][..], &[1; 100]].concat(), 100), 0);
        assert_eq!(estimate_after(&[1, 90, 1], 100), 0);
        assert_eq!(estimate_after(&[1_000; 9], 8 << 20), 0);
    }
}
