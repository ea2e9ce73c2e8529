//! The task that copies the directory's state from a peer while this node's replica is behind.
//!
//! That replica applies nothing while the disk is full, and shows no state after a start while the
//! directory has no majority. The node must still learn of new regions, and delete the replicas
//! that have moved away. Any committed state is safe for that, whatever its age.

use std::{sync::Arc, time::Duration};

use consensus_core::directory::Directory;
use tokio::time::sleep;

use super::{IDLE_PAUSE, Regions};
use crate::node::{Shared, peer_questions::Question};

/// How long a peer may take to send its state.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches the directory's state from the most advanced peer, whenever this node has not reached
/// that peer's index after a pause. The other tasks read the copy through `newest_state`; the local
/// replica of the directory is not changed.
pub(super) async fn run(node: Arc<Shared>, regions: Arc<Regions>) {
    loop {
        let reports = regions.reports(&node);
        let indexes = reports.iter().map(|(peer, report)| (report.directory_index, *peer));
        let most_advanced = indexes.max();
        // A healthy replica reaches that index meanwhile.
        sleep(IDLE_PAUSE).await;
        let own_index = regions.directory.newest().map_or(0, |(index, _)| index);
        if let Some((index, peer)) = most_advanced
            && own_index < index
            && regions.has_families()
        {
            let asked = node.questions.ask_within(peer, &Question::Directory, ANSWER_TIMEOUT);
            let answer: Option<(u64, Directory)> = asked.await;
            if let Some((index, state)) = answer {
                regions.directory.offer_state(index, Arc::new(state));
            }
        }
    }
}
