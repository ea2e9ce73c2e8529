//! Decides when the file of a replica is rewritten: if it has much free space or the old format, or
//! if an erasure asks for it.

use std::{sync::Arc, time::Duration};

use consensus_core::Time;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{file::Rewritten, jobs::FileJob};
use crate::group::replica::ReplicaHost;

/// A file is rewritten if it takes more than so many times the size of its rows.
const SIZE_FACTOR_MAX: u64 = 3;

/// The next rewrite of a file waits so many times as long as the last one took, and `PAUSE_MIN`.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Rewrites {
    /// When the present rewrite began, and the node's permit for it.
    running: Option<(Time, OwnedSemaphorePermit)>,
    not_before: Time,
    /// The erasures that wait for the next rewrite.
    requests: Vec<oneshot::Sender<()>>,
    /// Those that had asked before the present one began.
    earlier_requests: Vec<oneshot::Sender<()>>,
}

impl ReplicaHost {
    /// Reports to `done` when the file has been replaced by one without the leftovers of earlier
    /// checkpoints. Drops it if the replica loses its rows first.
    pub(crate) fn request_rewrite(&mut self, done: oneshot::Sender<()>) {
        let Some(disk) = &mut self.on_disk else { return };
        disk.rewrites.requests.push(done);
        disk.rewrites.not_before = Time::ZERO;
        self.rewrite_if_requested();
    }

    /// A rewrite cannot begin after a spill, so a busy replica must try right after a checkpoint.
    pub(super) fn rewrite_if_requested(&mut self) {
        if self.on_disk.as_ref().is_some_and(|disk| !disk.rewrites.requests.is_empty()) {
            let file_bytes = self.publish_storage();
            self.rewrite_if_due(self.now(), file_bytes);
        }
    }

    pub(super) fn rewrite_if_due(&mut self, now: Time, file_bytes: u64) {
        let Some(disk) = &mut self.on_disk else { return };
        let Some(rows) = &disk.rows else { return };
        // An empty file takes some space too.
        let overhead = self.context.surroundings.limits.chunk_bytes as u64;
        let is_due = match rows.usage().stored_bytes {
            Some(stored) => file_bytes > SIZE_FACTOR_MAX * stored + overhead,
            // The file has format 1.
            None => true,
        };
        disk.rewrites.requests.retain(|done| !done.is_closed());
        if (is_due || !disk.rewrites.requests.is_empty())
            && disk.jobs.problem().is_none()
            && now >= disk.rewrites.not_before
            && let Ok(permit) = Arc::clone(&disk.resources.rewrites).try_acquire_owned()
        {
            disk.rewrites.running = Some((now, permit));
            disk.rewrites.earlier_requests = std::mem::take(&mut disk.rewrites.requests);
            self.add_job(FileJob::Rewrite { is_first_step: true });
        }
    }

    /// Once a checkpoint is in a file that names its owner, no release can need the seed any more.
    pub(super) fn finish_conversion(&mut self) {
        let Some(disk) = &mut self.on_disk else { return };
        let has_format = disk.rows.as_ref().is_some_and(|rows| rows.usage().stored_bytes.is_some());
        if has_format && disk.checkpoint.is_some() && !disk.is_chained {
            disk.is_chained = true;
            self.add_job(FileJob::FinishConversion);
        }
    }

    pub(super) fn on_rewrite_step(&mut self, result: Rewritten) {
        let now = self.now();
        if let Rewritten::Partly = result {
            // A spill begins only while no job waits, and must go before the next step.
            self.keep_within_budget(now);
            return self.add_job(FileJob::Rewrite { is_first_step: false });
        }
        let Some(disk) = &mut self.on_disk else { return };
        if let Rewritten::Wholly(view) = result
            && let Some(rows) = &disk.rows
        {
            rows.on_rewritten(view);
            tracing::info!(group = %self.context.name, "the file of rows was rewritten");
            for done in disk.rewrites.earlier_requests.drain(..) {
                done.send(()).ok();
            }
        }
        let rewrites = &mut disk.rewrites;
        rewrites.requests.append(&mut rewrites.earlier_requests);
        if let Some((began, _permit)) = rewrites.running.take() {
            let took = now.since(began);
            let is_awaited = !rewrites.requests.is_empty();
            let pause = if is_awaited { took } else { PAUSE_MIN.max(PAUSE_FACTOR * took) };
            rewrites.not_before = now + pause;
        }
    }
}
