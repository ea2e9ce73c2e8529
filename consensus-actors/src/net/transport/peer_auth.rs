//! The handshake between nodes that have keys, and so do not trust each other.
//!
//! A node proves its id with a signature that names the other node. No third node gets that
//! signature, so a faulty node cannot pose as another. This does not protect against an attacker
//! who reads the network.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId,
    codec::{Decode, Encode},
    pbft::{Connect, Signed, Signer},
    sorted::SortedMap,
};

use super::peer_rejection::{Cause, PeerRejection};
use crate::{base::sync::lock, net::keys::Keys};

/// A node's keys, and the refusals of its peers.
pub(crate) struct PeerAuth {
    pub(crate) keys: Keys,
    node: NodeId,
    signer: Signer,
    refusals: Mutex<SortedMap<NodeId, Cause>>,
}

impl PeerAuth {
    pub(crate) fn new(keys: Keys, cluster: &str, node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            signer: keys.signer(cluster, GroupId(0)),
            keys,
            node,
            refusals: Mutex::default(),
        })
    }

    /// Returns this node's proof for a peer.
    pub(super) fn proof(&self, peer: NodeId) -> Bytes {
        self.signer.sign(self.node, Connect(peer)).encoded().into()
    }

    pub(super) fn check(&self, peer: NodeId, proof: Option<Bytes>) -> Result<(), PeerRejection> {
        let node = self.node;
        let proof = proof.and_then(|bytes| Signed::<Connect>::decode_all(bytes).ok());
        if proof.is_some_and(|proof| {
            (proof.signer, proof.body.0) == (peer, node) && self.signer.verifier().is_signed(&proof)
        }) {
            return Ok(());
        }
        let reason = format!(
            "{peer} has not proven its id to {node}; start all nodes with --keys and the same \
             public.json"
        );
        Err(PeerRejection::new(Cause::Mistaken, reason))
    }

    pub(super) fn record_accepted(&self, peer: NodeId) {
        lock(&self.refusals).remove(&peer);
    }

    /// Returns the cause that this node believes. Some causes take a node out of service, so they
    /// count only once a correct peer is among those that name them.
    pub(super) fn record_refusal(&self, peer: NodeId, cause: Cause) -> Cause {
        let mut refusals = lock(&self.refusals);
        refusals.insert(peer, cause);
        let equal = refusals.values().filter(|other| **other == cause).count();
        if equal >= self.keys.keyring.one_correct() { cause } else { Cause::Mistaken }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> [Arc<PeerAuth>; 4] {
        let ids = [1, 2, 3, 4].map(|id| NodeId::new(id).unwrap());
        ids.map(|id| PeerAuth::new(Keys::in_process(id, &ids), "test", id))
    }

    // Goal: a faulty node cannot pose as another, neither with its own proof nor with one it got.
    #[test]
    fn proof_is_valid_for_one_pair() {
        let [first, second, faulty, _] = nodes();
        assert!(second.check(first.node, Some(first.proof(second.node))).is_ok());
        let forged = faulty.signer.sign(first.node, Connect(second.node)).encoded().into();
        for proof in
            [None, Some(first.proof(faulty.node)), Some(faulty.proof(second.node)), Some(forged)]
        {
            assert!(second.check(first.node, proof).is_err());
        }
    }

    // Goal: a faulty node cannot make a correct one retire.
    #[test]
    fn refusal_of_one_peer_is_not_believed() {
        let [node, second, third, _] = nodes();
        assert_eq!(node.record_refusal(third.node, Cause::Copy), Cause::Mistaken);
        assert_eq!(node.record_refusal(second.node, Cause::OldDisk), Cause::Mistaken);
        assert_eq!(node.record_refusal(second.node, Cause::OldDisk), Cause::Mistaken);
        assert_eq!(node.record_refusal(third.node, Cause::OldDisk), Cause::OldDisk);
    }
}
