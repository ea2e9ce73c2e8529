//! The task that measures the regions that this node leads, finds idle ones, and sizes the journal.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use consensus_core::{Index, sorted::SortedSet};
use tokio::time::{Instant, sleep, timeout};

use super::{HostedRegion, IDLE_PAUSE, Measured, Regions};
use crate::{base::sync::lock, config::table::JOURNAL_SEGMENT, node::Shared};

/// The task pauses for so many times as long as it has measured.
const PAUSE_FACTOR: u32 = 20;

/// A region that hangs must not keep the others from being measured.
const STEP_TIME_MAX: Duration = Duration::from_secs(5);

/// Keeps the measurements of the regions that this node leads current. They go into its report,
/// from which the driver decides on splits, merges and moves. Each round also lets idle regions
/// free memory, and adapts the journal's limit to the size of the snapshots.
pub(super) async fn run(node: Arc<Shared>, regions: Arc<Regions>) {
    let segment_bytes = node.settings.current().get(&JOURNAL_SEGMENT).0;
    let mut measured_regions = SortedSet::new();
    loop {
        let mut snapshot_bytes = 0;
        for region in regions.all() {
            let (status, applied) = region.group.log.status.read();
            snapshot_bytes += region.group.log.status.snapshot_bytes();
            if lock(&region.state).activity.becomes_idle(applied) {
                region.group.log.replica().run(|host| host.on_idle());
            }
            let is_known = has_current_measurement(&region, applied);
            if status.leader != Some(node.id) {
                // A former leader frees the memory that makes repeated measurements cheap.
                if measured_regions.remove(&region.id) {
                    region.group.log.replica().run(|host| host.server.end_measurements());
                }
                continue;
            }
            if is_known || !region.group.log.status.has_caught_up() {
                continue;
            }
            measured_regions.insert(region.id);
            if let Some(measured) = measure(&region, applied).await {
                let epoch = measured.size.epoch;
                let former = lock(&region.state).measured.replace(measured);
                // After a split or a merge, the driver waits for the size of the new span.
                if former.map_or(0, |former| former.size.epoch) != epoch {
                    regions.wake();
                }
            }
        }
        // The journal may grow to half the size of all snapshots before groups must make room.
        node.records.allow_segments((snapshot_bytes / 2).div_ceil(segment_bytes) as usize);
        // After a split or a merge, the old sizes are far off.
        timeout(IDLE_PAUSE, regions.spans_changed.notified()).await.ok();
    }
}

/// Measures a region that has applied the entry `at`, in short steps with pauses between them. The
/// steps run on the actor that serves calls, so the pauses keep callers from waiting long. Returns
/// `None` if the actor has ended or has no state at present.
async fn measure(region: &HostedRegion, at: Index) -> Option<Measured> {
    loop {
        let step = region.group.log.replica().ask(move |host| {
            let began = Instant::now();
            let mut measured = None;
            if host.server.prepare_measurement() {
                let size = host.server.measure(host.now())?;
                measured = Some(Measured { at, size, key_lifetime: host.replica().key_lifetime() });
            }
            Some((measured, began.elapsed()))
        });
        let (measured, took) = timeout(STEP_TIME_MAX, step).await.ok()???;
        sleep(STEP_TIME_MAX.min(took * PAUSE_FACTOR)).await;
        if measured.is_some() {
            return measured;
        }
    }
}

/// Returns whether the last measurement has found no calls, and no entry or call has come since.
fn has_current_measurement(region: &HostedRegion, applied: Index) -> bool {
    let state = lock(&region.state);
    let Some(measured) = &state.measured else { return false };
    let was_called = region.group.log.status.was_called.load(Ordering::Relaxed);
    measured.at == applied && measured.size.calls == 0 && !was_called
}
