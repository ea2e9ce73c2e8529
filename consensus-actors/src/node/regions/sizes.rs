//! The task that measures the regions that this node leads, finds idle ones, and sizes the journal.

use std::{sync::Arc, time::Duration};

use consensus_core::{Index, sorted::SortedSet};
use tokio::time::{Instant, sleep, timeout};

use super::{HostedRegion, IDLE_PAUSE, Measured};
use crate::{
    base::sync::lock,
    config::table::JOURNAL_SEGMENT,
    node::{Shared, directory::LocalDirectory},
};

/// The task pauses for so many times as long as it has measured.
const PAUSE_FACTOR: u32 = 20;

/// After so long without an entry, a region is idle.
const IDLE_AFTER: Duration = Duration::from_secs(30);

pub(super) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let segment = node.settings().get(&JOURNAL_SEGMENT).0;
    let mut measured_regions = SortedSet::new();
    loop {
        let mut snapshots = 0;
        for region in directory.regions.all() {
            let (status, at) = region.group.log.status.read();
            snapshots += region.group.log.status.snapshot_bytes();
            if is_newly_idle(&mut lock(&region.state).applied, at) {
                region.group.log.replica().run(|host| host.on_idle());
            }
            let is_known = lock(&region.state)
                .measured
                .as_ref()
                .is_some_and(|it| it.at == at && it.size.calls == 0)
                && !region.group.log.status.was_called.load(std::sync::atomic::Ordering::Relaxed);
            if status.leader != Some(node.id) {
                if measured_regions.remove(&region.id) {
                    region.group.log.replica().run(|host| host.server.end_measurements());
                }
                continue;
            }
            if is_known || !region.group.log.status.has_caught_up() {
                continue;
            }
            measured_regions.insert(region.id);
            if let Some(measured) = measure(&region, at).await {
                let epoch = measured.size.epoch;
                let former = lock(&region.state).measured.replace(measured);
                if former.map_or(0, |former| former.size.epoch) != epoch {
                    directory.regions.wake();
                }
            }
        }
        node.records.allow_segments((snapshots / 2).div_ceil(segment) as usize);
        // After a split or a merge, the old sizes are far off.
        timeout(IDLE_PAUSE, directory.regions.spans_changed.notified()).await.ok();
    }
}

/// Measures a region that has applied the entry `at`, in short steps with pauses between them.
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
        let (measured, took) = step.await??;
        sleep(took * PAUSE_FACTOR).await;
        if measured.is_some() {
            return measured;
        }
    }
}

fn is_newly_idle((known, since): &mut (Index, Option<Instant>), applied: Index) -> bool {
    if std::mem::replace(known, applied) != applied {
        *since = Some(Instant::now());
    }
    since.take_if(|it| it.elapsed() >= IDLE_AFTER).is_some()
}
