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
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
    },
    config::{
        Layers,
        sharding::is_split_off,
        table::{ELECTION_TIMEOUT, LEASE, PROTOCOL},
    },
    group::hosted::HostedType,
    node::Shared,
};

/// Waits until a group can start safely with its present settings, and stores them. `layers` has
/// the settings from the program's code.
///
/// # Errors
/// [`Code::Config`] if a change is never safe, and [`Code::Disk`].
pub(super) async fn adopt(node: &Shared, name: &str, kind: &HostedType, layers: &Layers) -> Result {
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

    let events = kind.state.effects.events.filter(|_| settings.get(&PROTOCOL).is_byzantine());
    let retain =
        keep_retention(name, stored.retain, events.map(|limit| (limit.items, limit.bytes)))?;
    let timeout_ms = settings.get(&ELECTION_TIMEOUT).as_micros().div_ceil(1_000) as u64;
    let promise_ms = if settings.get(&LEASE) { timeout_ms } else { 0 };
    if promise_ms == stored.promise_ms && retain == stored.retain {
        return Ok(());
    }
    if promise_ms < stored.promise_ms && !KnownBug::LongerPromiseForgotten.is_back() {
        outlast_promise(node, directory.opened_at, Duration::from_millis(stored.promise_ms))
            .await?;
    }
    let store = directory.store.clone();
    let name = name.to_owned();
    on_actor(node, move |_| {
        let written = store.change(|file| {
            let stored = file.groups.entry(name.clone()).or_default();
            stored.promise_ms = promise_ms;
            stored.retain = retain;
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

/// Returns the limits of retained events to store for a group under PBFT. Its replicas must agree on
/// the hashes of their snapshots, which include these events.
fn keep_retention(
    group: &str,
    stored: Option<(usize, usize)>,
    declared: Option<(usize, usize)>,
) -> Result<Option<(usize, usize)>> {
    if let Some((events, bytes)) = stored
        && declared.is_some()
        && declared != stored
    {
        let message = format!(
            "group {group:?} retains {events} events and {bytes} bytes, which cannot change under \
             pbft; restore the previous `retain(..)`, or restore a backup into a new cluster"
        );
        return Err(Error::new(Code::Config, message));
    }
    Ok(stored.or(declared))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a release may add events and be rolled back, but may not retain another number of them.
    #[test]
    fn retention_under_pbft_is_kept() {
        let first = Some((10, 500));
        for (stored, declared) in [(None, first), (first, first), (first, None)] {
            assert_eq!(keep_retention("g", stored, declared), Ok(first));
        }
        let refused = keep_retention("g", first, Some((20, 500))).expect_err("it has changed");
        assert!(refused.message().contains("retains 10 events"), "{refused}");
    }
}
