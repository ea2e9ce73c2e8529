//! The peers with which this process has completed a handshake.

use std::sync::{Arc, Mutex};

use consensus_core::{NodeId, sorted::SortedMap};

use crate::base::sync::lock;

/// The peers that have been connected at some time, and whether each then knew moments. Clones share
/// the same state.
#[derive(Clone, Default)]
pub(crate) struct Greeted(Arc<Mutex<SortedMap<NodeId, bool>>>);

impl Greeted {
    /// Begins with peers that are in this process, and need no handshake.
    pub(crate) fn in_process(peers: impl Iterator<Item = NodeId>) -> Self {
        Self(Arc::new(Mutex::new(peers.map(|peer| (peer, true)).collect())))
    }

    pub(super) fn add(&self, peer: NodeId, knows_moments: bool) {
        lock(&self.0).insert(peer, knows_moments);
    }

    pub(crate) fn knows_moments(&self, peer: NodeId) -> bool {
        lock(&self.0).get(&peer) == Some(&true)
    }

    /// Returns false for a peer that has not been connected.
    pub(super) fn lacks_moments(&self, peer: NodeId) -> bool {
        lock(&self.0).get(&peer) == Some(&false)
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> + use<> {
        Vec::from_iter(lock(&self.0).keys().copied()).into_iter()
    }
}
