//! The peers with which this process has completed a handshake.

use std::sync::{Arc, Mutex};

use consensus_core::{NodeId, sorted::SortedSet};

use crate::base::sync::lock;

/// The peers that have been connected at some time. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Greeted(Arc<Mutex<SortedSet<NodeId>>>);

impl Greeted {
    /// Begins with peers that are in this process, and need no handshake.
    pub(crate) fn in_process(peers: impl Iterator<Item = NodeId>) -> Self {
        Self(Arc::new(Mutex::new(peers.collect())))
    }

    pub(super) fn add(&self, peer: NodeId) {
        lock(&self.0).insert(peer);
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> + use<> {
        Vec::from_iter(lock(&self.0).iter().copied()).into_iter()
    }
}
