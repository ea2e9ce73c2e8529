//! The handshake between nodes that have keys, and so do not trust each other.
//!
//! A node proves its id with a signature that names the other node. No third node gets that
//! signature, so a faulty node cannot pose as another. This does not protect against an attacker
//! who reads the network.
//!
//! While the members change, two nodes may know different keyrings. So a node signs under several,
//! and its peer needs only one of them.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use consensus_core::{
    GroupId, LogProtocol, NodeId, Token,
    codec::{Decode, Encode},
    journal::Recovered,
    pbft::{Connect, Keyring, Pbft, Signed, Signer, keyring_in_record},
    sorted::SortedMap,
};

use super::peer_rejection::{Cause, PeerRejection};
use crate::{
    base::sync::lock,
    net::keys::{Keys, verifier},
};

/// The number of keyrings under which a node signs, apart from its first one. A peer that has
/// missed so many changes needs a new `public.json`.
const LATER_PROOFS_MAX: usize = 9;

/// A node's keys, and the refusals of its peers.
pub(crate) struct PeerAuth {
    node: NodeId,
    cluster: String,
    known: Mutex<KnownKeys>,
    refusals: Mutex<SortedMap<NodeId, Cause>>,
}

struct KnownKeys {
    /// The keys that the node's owner has given it.
    own: Keys,
    /// Whether the node has found these keys at its start, and they do not count as approved yet.
    is_unchecked: bool,
    /// The keyrings that groups have used, by their epochs.
    used: SortedMap<u64, Arc<Keyring>>,
    /// The present epoch of each group under PBFT.
    epochs: SortedMap<GroupId, u64>,
}

/// The signatures with which a node proves its id.
#[derive(Default)]
pub(super) struct IdProofs {
    /// The signature under the node's first keyring. Earlier releases know only this one.
    pub(super) first: Option<Bytes>,
    /// The signatures under the latest other keyrings, each with its epoch.
    pub(super) later: Vec<(u64, Bytes)>,
}

impl KnownKeys {
    /// Returns all keyrings in the order of their epochs. What a group has used counts over what the
    /// owner has listed.
    fn keyrings(&self) -> Vec<Arc<Keyring>> {
        let mut keyrings = self.used.clone();
        for listed in self.own.history.keyrings() {
            keyrings.entry(listed.epoch()).or_insert_with(|| Arc::clone(listed));
        }
        keyrings.values().cloned().collect()
    }

    /// Returns the keyrings under which a peer may prove its id. A key that was rotated counts only
    /// until all groups have left the epochs that list it.
    fn keyrings_for(&self, peer: NodeId) -> Vec<Arc<Keyring>> {
        let mut keyrings = self.keyrings();
        let latest_key = keyrings.iter().rev().find_map(|keyring| keyring.replica(peer)).copied();
        keyrings.retain(|keyring| {
            let is_in_use = self.epochs.values().any(|epoch| *epoch == keyring.epoch());
            is_in_use || keyring.replica(peer) == latest_key.as_ref()
        });
        keyrings
    }
}

impl PeerAuth {
    pub(crate) fn new(keys: Keys, cluster: &str, node: NodeId) -> Arc<Self> {
        let known = KnownKeys {
            own: keys,
            is_unchecked: false,
            used: SortedMap::new(),
            epochs: SortedMap::new(),
        };
        Arc::new(Self {
            node,
            cluster: cluster.to_owned(),
            known: Mutex::new(known),
            refusals: Mutex::default(),
        })
    }

    /// Returns the keys that the node's owner has given it.
    pub(crate) fn keys(&self) -> Keys {
        lock(&self.known).own.clone()
    }

    pub(crate) fn set_keys(&self, keys: Keys) {
        let mut known = lock(&self.known);
        known.own = keys;
        known.is_unchecked = false;
    }

    /// Notes that the keys serve to sign and to verify, but approve no change until they are set
    /// again.
    pub(crate) fn mark_keys_unchecked(&self) {
        lock(&self.known).is_unchecked = true;
    }

    pub(crate) fn has_unchecked_keys(&self) -> bool {
        lock(&self.known).is_unchecked
    }

    /// Records the keyring that a group uses from now on.
    pub(crate) fn record_keyring(&self, group: GroupId, keyring: &Keyring) {
        let mut known = lock(&self.known);
        known.epochs.insert(group, keyring.epoch());
        known.used.insert(keyring.epoch(), Arc::new(keyring.clone()));
    }

    /// Notes the keyrings in the journal. A new group may be hosted before the groups that use them.
    pub(crate) fn read_journal(&self, recovered: &Recovered) {
        let mut known = lock(&self.known);
        let history = known.own.history.clone();
        let is_of_pbft = |records: &&Vec<(Token, Bytes)>| {
            records.first().is_some_and(|(_, record)| Pbft::has_written(record))
        };
        for records in recovered.records.values().filter(is_of_pbft) {
            let mut latest_first = records.iter().rev();
            let keyring = latest_first.find_map(|(_, record)| keyring_in_record(&history, record));
            known.used.extend(keyring.map(|keyring| (keyring.epoch(), Arc::new(keyring))));
        }
    }

    /// Returns the latest keyring that a group uses. Without such a group, it is the owner's latest.
    pub(crate) fn keyring_in_force(&self) -> Arc<Keyring> {
        let known = lock(&self.known);
        let in_use = known.used.values().next_back();
        Arc::clone(in_use.unwrap_or_else(|| known.own.history.latest()))
    }

    /// Returns whether a group under PBFT runs on this node, or has records in its journal.
    pub(crate) fn has_run_pbft(&self) -> bool {
        !lock(&self.known).used.is_empty()
    }

    /// Returns the latest listed keyring that has exactly this node and `peers`.
    pub(crate) fn keyring_with(&self, peers: &[NodeId]) -> Option<Arc<Keyring>> {
        let members = BTreeSet::from_iter(peers.iter().copied().chain([self.node]));
        let history = self.keys().history;
        let mut listed = history.keyrings().iter();
        listed.rfind(|keyring| keyring.replicas().eq(members.iter().copied())).cloned()
    }

    /// Returns the listed keyring that adds this node.
    pub(crate) fn joining_keyring(&self) -> Arc<Keyring> {
        let history = self.keys().history;
        let first = history.keyrings().iter().find(|keyring| keyring.replica(self.node).is_some());
        Arc::clone(first.expect("a node is listed in its own keys"))
    }

    /// Returns the latest keyring that the owner has listed or a group has used.
    pub(crate) fn latest_keyring(&self) -> Arc<Keyring> {
        lock(&self.known).keyrings().pop().expect("the owner has listed a keyring")
    }

    /// Returns this node's proofs for a peer.
    pub(super) fn proofs(&self, peer: NodeId) -> IdProofs {
        let known = lock(&self.known);
        let history = known.own.history.clone();
        let keyrings = known.keyrings();
        drop(known);
        let sign = |keyring: &Arc<Keyring>| {
            let secret = history.secret_for(keyring, self.node)?.clone();
            let signer = Signer::new(secret, verifier(keyring, &self.cluster, GroupId(0)));
            Some(Bytes::from(signer.sign(self.node, Connect(peer)).encoded()))
        };
        let Some((first, later)) = keyrings.split_first() else { return IdProofs::default() };
        let later =
            later.iter().rev().filter_map(|keyring| Some((keyring.epoch(), sign(keyring)?)));
        IdProofs { first: sign(first), later: later.take(LATER_PROOFS_MAX).collect() }
    }

    /// Checks that `peer` has signed for `addressee` under a keyring that this node accepts.
    pub(super) fn check(
        &self,
        peer: NodeId,
        addressee: NodeId,
        proofs: &IdProofs,
    ) -> Result<(), PeerRejection> {
        let known = lock(&self.known);
        let first_epoch = known.keyrings()[0].epoch();
        let accepted = known.keyrings_for(peer);
        drop(known);
        let is_proven = |keyring: &Arc<Keyring>| {
            let later = proofs.later.iter().find(|(epoch, _)| *epoch == keyring.epoch());
            let first = proofs.first.as_ref().filter(|_| keyring.epoch() == first_epoch);
            let Some(bytes) = later.map(|(_, bytes)| bytes).or(first) else { return false };
            Signed::<Connect>::decode_all(bytes.clone()).is_ok_and(|proof| {
                (proof.signer, proof.body.0) == (peer, addressee)
                    && verifier(keyring, &self.cluster, GroupId(0)).is_signed(&proof)
            })
        };
        if accepted.iter().rev().any(is_proven) {
            return Ok(());
        }
        let node = self.node;
        let reason = format!(
            "{peer} has not proven its id to {node}; start all nodes with --keys and the same \
             public.json, and run `keys approve` on {node} if that file has changed"
        );
        Err(PeerRejection::new(Cause::Mistaken, reason))
    }

    pub(super) fn record_accepted(&self, peer: NodeId) {
        lock(&self.refusals).remove(&peer);
    }

    /// Returns the cause that this node believes. Some causes take a node out of service, so they
    /// count only once a correct peer is among those that name them.
    pub(super) fn record_refusal(&self, peer: NodeId, cause: Cause) -> Cause {
        let keyring = self.keyring_in_force();
        let mut refusals = lock(&self.refusals);
        refusals.insert(peer, cause);
        refusals.retain(|refuser, _| keyring.replica(*refuser).is_some());
        let equal = refusals.values().filter(|other| **other == cause).count();
        let is_believed = cause == Cause::Unknown || equal >= keyring.one_correct();
        if is_believed { cause } else { Cause::Mistaken }
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::pbft::KeyHistory;

    use super::*;
    use crate::net::keys::key_in_process;

    fn nodes() -> [Arc<PeerAuth>; 4] {
        let ids = [1, 2, 3, 4].map(|id| NodeId::new(id).unwrap());
        ids.map(|id| PeerAuth::new(Keys::in_process(id, &ids), "test", id))
    }

    fn accepts(node: &PeerAuth, peer: &PeerAuth) -> bool {
        node.check(peer.node, node.node, &peer.proofs(node.node)).is_ok()
    }

    // Goal: a faulty node cannot pose as another, neither with its own proof nor with one it got.
    #[test]
    fn proof_is_valid_for_one_pair() {
        let [first, second, faulty, _] = nodes();
        assert!(accepts(&second, &first));
        let signer = faulty.keys().signer("test", GroupId(0));
        let forged = signer.sign(first.node, Connect(second.node)).encoded().into();
        let forged = IdProofs { first: Some(forged), later: Vec::new() };
        for proofs in
            [IdProofs::default(), first.proofs(faulty.node), faulty.proofs(second.node), forged]
        {
            assert!(second.check(first.node, second.node, &proofs).is_err());
        }
    }

    // Goal: during a rotation, a node reaches peers that know only one of its keys. Afterwards, the
    // old key is worthless.
    #[test]
    fn rotated_key_counts_until_no_group_uses_it() {
        let [rotated, approving, outdated, _] = nodes();
        let thief = PeerAuth::new(rotated.keys(), "test", rotated.node);
        let old = rotated.keys().keyring;
        let epoch_of_key = |node| if node == rotated.node { 2 } else { 1 };
        let secret = |node| key_in_process(node, epoch_of_key(node));
        let replicas = old.replicas().map(|node| (node, secret(node).public())).collect();
        let new = Arc::new(Keyring::new(2, replicas, &[]).unwrap());
        for auth in [&rotated, &approving] {
            let secrets = vec![key_in_process(auth.node, 1), secret(auth.node)];
            let history = KeyHistory::new(vec![Arc::clone(&old), Arc::clone(&new)], secrets);
            auth.set_keys(Keys::of_history(history.unwrap(), auth.node).unwrap());
        }
        approving.record_keyring(GroupId(1), &old);
        assert!(accepts(&outdated, &rotated) && accepts(&approving, &rotated));
        assert!(accepts(&approving, &thief));

        approving.record_keyring(GroupId(1), &new);
        assert!(accepts(&approving, &rotated) && accepts(&approving, &outdated));
        assert!(!accepts(&approving, &thief));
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
