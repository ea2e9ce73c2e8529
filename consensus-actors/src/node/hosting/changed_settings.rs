//! Compares the settings of a group with those of the node's earlier processes, before it starts.
//!
//! With leases, a voter promises its leader to vote for no other node for an election timeout. The
//! protocols keep that promise across a restart only if their settings stay the same. So a group
//! that now promises less starts only when the old promise has run out.

use std::time::Duration;

use consensus_core::Outcome;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::node_actor::on_actor;
use crate::{
    base::error::{Code, Error, Result},
    config::{
        Layers,
        sharding::is_split_off,
        table::{ELECTION_TIMEOUT, LEASE},
    },
    node::Shared,
};

/// Waits until a group can start safely with its present settings, and stores them. `layers` has
/// the settings from the program's code.
///
/// # Errors
/// [`Code::Config`] if the settings are invalid, and [`Code::Disk`].
pub(super) async fn adopt(node: &Shared, name: &str, layers: &Layers) -> Result {
    let Some(directory) = &node.directory else { return Ok(()) };
    // Such a region is hosted after its root, with the settings of the same family.
    if is_split_off(name) {
        return Ok(());
    }
    node.groups.check_free(name)?;
    let mut node_settings = node.settings.current();
    node_settings.add(name, layers.clone())?;
    let settings = node_settings.group(name);
    let stored = directory.store.settings_of(name);

    let timeout_ms = settings.get(&ELECTION_TIMEOUT).as_micros().div_ceil(1_000) as u64;
    let promise_ms = if settings.get(&LEASE) { timeout_ms } else { 0 };
    if promise_ms == stored.promise_ms {
        return Ok(());
    }
    if promise_ms < stored.promise_ms {
        outlast_promise(node, directory.opened_at, Duration::from_millis(stored.promise_ms))
            .await?;
    }
    let store = directory.store.clone();
    let name = name.to_owned();
    on_actor(node, move |_| {
        let written = store.change(|file| {
            file.groups.entry(name.clone()).or_default().promise_ms = promise_ms;
        });
        written.map_err(|error| {
            Error::new(Code::Disk, format!("cannot store the settings of group {name:?}: {error}"))
        })
    })
    .await
}

/// Waits for the end of a promise that was made before `opened_at`.
async fn outlast_promise(node: &Shared, opened_at: Instant, promise: Duration) -> Result {
    let id = node.id;
    let (end, ended) = oneshot::channel();
    // The caller's thread may have no timers.
    node.thread.spawn(async move {
        if let Some(wait) = promise.checked_sub(opened_at.elapsed()) {
            tracing::info!(
                node = %id, ?wait,
                "`lease` or `election_timeout` has changed; waiting until earlier leases have ended"
            );
            sleep(wait).await;
        }
        end.send(()).ok();
    });
    ended.await.map_err(|_| Error::stopping(Outcome::NotApplied))
}
