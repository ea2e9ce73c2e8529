//! The addresses of peers: those that they reported last, and others that were reported by other
//! nodes.

use std::collections::BTreeMap;

use consensus_core::NodeId;

use super::{Cause, Claim, PeerTable};
use crate::base::sync::lock;

/// The greatest number of other possible addresses that are remembered for a peer.
const OTHER_ADDRESSES_MAX: usize = 8;

impl PeerTable {
    /// Returns the peers that this node connects to, with their addresses.
    pub(in crate::net::transport) fn reachable(&self) -> BTreeMap<NodeId, String> {
        let inner = lock(&self.0.inner);
        let here = |(node, peer): (&NodeId, &super::Peer)| {
            (!peer.removed && !peer.address.is_empty()).then(|| (*node, peer.address.clone()))
        };
        inner.peers.iter().filter_map(here).collect()
    }

    /// Returns the address of a peer, if it is known and the peer was not removed.
    pub(crate) fn address(&self, peer: NodeId) -> Option<String> {
        self.reachable().remove(&peer)
    }

    /// Returns all possible addresses of a peer, the last known one first.
    pub(in crate::net::transport) fn addresses(&self, peer: NodeId) -> Vec<String> {
        let inner = lock(&self.0.inner);
        let known = inner.peers.get(&peer).map(|peer| peer.address.clone());
        let other_addresses = inner.other_addresses.get(&peer).into_iter().flatten().cloned();
        known.into_iter().filter(|address| !address.is_empty()).chain(other_addresses).collect()
    }

    /// Records another possible address of a peer, as other nodes report it.
    pub(in crate::net::transport) fn add_possible_address(&self, peer: NodeId, address: String) {
        let mut inner = lock(&self.0.inner);
        if address.is_empty() || inner.peers.get(&peer).is_none_or(|peer| peer.address == address) {
            return;
        }
        let known = inner.other_addresses.entry(peer).or_default();
        if known.len() < OTHER_ADDRESSES_MAX {
            known.insert(address);
        }
    }

    /// Records the current address of an accepted caller.
    pub(in crate::net::transport) fn update_address(&self, caller: &Claim) {
        if let Some(address) = &caller.address {
            self.set_address(caller.node, address);
        }
    }

    /// Records that there is a connection to a peer at `address`.
    pub(in crate::net::transport) fn record_connected(&self, peer: NodeId, address: &str) {
        let mut inner = lock(&self.0.inner);
        inner.refusals.remove(&peer);
        inner.other_addresses.remove(&peer);
        drop(inner);
        self.set_address(peer, address);
    }

    /// Records that a peer cannot be reached. If it refused this node because of another process of
    /// this node, that process may have ended.
    pub(in crate::net::transport) fn record_unreachable(&self, peer: NodeId) {
        let mut inner = lock(&self.0.inner);
        if inner.refusals.get(&peer).is_some_and(|refusal| refusal.cause == Cause::Copy) {
            inner.refusals.remove(&peer);
        }
    }

    /// Records the current address of a known peer.
    fn set_address(&self, node: NodeId, address: &str) {
        let mut inner = lock(&self.0.inner);
        if let Some(peer) = inner.peers.get_mut(&node)
            && !address.is_empty()
            && peer.address != address
        {
            tracing::info!(node = %self.0.node, peer = %node, %address, "the peer has a new address");
            address.clone_into(&mut peer.address);
            self.0.storing.request_write();
            self.0.changed.notify_one();
        }
    }
}
