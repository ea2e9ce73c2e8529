//! The task that measures the regions that this node leads, finds idle ones, and sizes the journal.

use std::{sync::Arc, time::Duration};

use consensus_core::Index;
use tokio::time::{Instant, sleep, timeout};

use super::{IDLE_PAUSE, Measured};
use crate::{
    base::sync::lock,
    config::table::JOURNAL_SEGMENT,
    node::{Shared, directory::LocalDirectory},
};

/// The task pauses for so many times as long as it has measured.
const PAUSE_FACTOR: u32 = 100;

/// After so long without an entry, a region is idle.
const IDLE_AFTER: Duration = Duration::from_secs(30);

pub(super) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let segment = node.settings().get(&JOURNAL_SEGMENT).0;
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
            if status.leader != Some(node.id)
                || is_known
                || !region.group.log.status.has_caught_up()
            {
                continue;
            }
            let measured = region.group.log.replica().ask(move |host| {
                let (began, key_lifetime) = (Instant::now(), host.replica().key_lifetime());
                Some((
                    Measured { at, size: host.server.measure(host.now())?, key_lifetime },
                    began.elapsed(),
                ))
            });
            if let Some((measured, took)) = measured.await.flatten() {
                let epoch = measured.size.epoch;
                if lock(&region.state).measured.replace(measured).map_or(0, |it| it.size.epoch)
                    != epoch
                {
                    directory.regions.wake();
                }
                sleep(took * PAUSE_FACTOR).await;
            }
        }
        node.records.allow_segments((snapshots / 2).div_ceil(segment) as usize);
        // After a split or a merge, the old sizes are far off.
        timeout(IDLE_PAUSE, directory.regions.spans_changed.notified()).await.ok();
    }
}

fn is_newly_idle((known, since): &mut (Index, Option<Instant>), applied: Index) -> bool {
    if std::mem::replace(known, applied) != applied {
        *since = Some(Instant::now());
    }
    since.take_if(|it| it.elapsed() >= IDLE_AFTER).is_some()
}
