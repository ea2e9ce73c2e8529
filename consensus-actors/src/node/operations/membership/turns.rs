//! Lets requests for different changes of the members take turns.
//!
//! Each group orders the changes that it gets, but two groups may order them differently. If three
//! nodes are removed at once, each group then keeps another one. So a node announces its request
//! before it asks its peers for theirs. Of two nodes that reach each other, at least one sees the
//! other's request, and steps back.
//!
//! A turn lasts only as long as its request, so an abandoned change blocks no other.

use std::{sync::Mutex, time::Duration};

use tokio::time::{Instant, sleep};

use super::{request::MembershipRequest, survey::surveyed_peers};
use crate::{
    base::sync::lock,
    config::table::ELECTION_TIMEOUT,
    node::{
        Shared,
        peer_questions::{Question, ask_each},
    },
};

/// A node that has stepped back tries again after a random time of up to so many milliseconds.
const PAUSE_MS_MAX: u64 = 100;

/// The changes that this node is making or is about to make, as an operator reads them.
#[derive(Default)]
pub(in crate::node) struct AnnouncedChanges(Mutex<Vec<String>>);

impl AnnouncedChanges {
    pub(in crate::node) fn list(&self) -> Vec<String> {
        lock(&self.0).clone()
    }
}

/// Announces a change until it is dropped.
pub(super) struct Turn<'a> {
    announced: &'a AnnouncedChanges,
    change: String,
}

impl<'a> Turn<'a> {
    /// Waits until no reachable node makes another change.
    ///
    /// # Errors
    /// The change that is still being made at the time `until`.
    pub(super) async fn take(
        node: &'a Shared,
        request: &MembershipRequest,
        until: Instant,
    ) -> Result<Self, String> {
        loop {
            let turn = Self { announced: &node.announced_changes, change: request.to_string() };
            lock(&turn.announced.0).push(turn.change.clone());
            let Some(rival) = find_rival(node, &turn.change).await else { return Ok(turn) };
            drop(turn);
            if Instant::now() >= until {
                return Err(rival);
            }
            let pause_ms = node.surroundings.platform.random().unwrap_or_default() % PAUSE_MS_MAX;
            sleep(Duration::from_millis(1 + pause_ms)).await;
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut announced = lock(&self.announced.0);
        if let Some(place) = announced.iter().position(|change| *change == self.change) {
            announced.remove(place);
        }
    }
}

/// Returns a change other than `own` that this node or a peer has announced.
async fn find_rival(node: &Shared, own: &str) -> Option<String> {
    // With keys, the owners' approvals order the changes, and a faulty node could invent a rival.
    if node.identity.auth.is_some() {
        return None;
    }
    let limit = node.settings.lock().get(&ELECTION_TIMEOUT);
    let mut announced = node.announced_changes.list();
    let peers = surveyed_peers(node);
    let of_peers = ask_each::<Vec<String>>(node, peers, &Question::AnnouncedChanges, limit).await;
    announced.extend(of_peers.into_iter().flat_map(|(_, changes)| changes));
    announced.into_iter().find(|change| change != own)
}
