//! Signs and verifies. Each signature covers the cluster, the group, the epoch with its replicas,
//! and the type of the statement, so it is valid nowhere else.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use super::{
    key_history::KeyHistory,
    keyring::Keyring,
    keys::{Digest, PublicKey, SecretKey, Signature},
    message::{Signable, Signed},
    request::{Request, RequestBody},
};
use crate::{
    base::codec::{Encode, put_u64},
    contract::{membership::voters::NodeId, process::GroupId},
};

/// The type of a client's request. The types of statements are [`Signable::KIND`].
const REQUEST: u8 = 1;

/// The number of signatures that a simulation remembers.
const CACHE_SLOTS: usize = 1 << 13;

/// The work of a replica since its start, for operators. No decision depends on it.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Counters {
    /// The signatures that were made.
    pub signed: AtomicU64,
    /// The signatures that were verified.
    pub verified: AtomicU64,
    /// The messages that were sent to other replicas.
    pub messages: AtomicU64,
}

/// Verifies the signatures of one group. Clones share their counters.
#[derive(Clone)]
pub struct Verifier {
    keyring: Arc<Keyring>,
    cluster: Arc<str>,
    group: GroupId,
    domain: Digest,
    counters: Arc<Counters>,
    /// Hashes of the signatures that clones have made. Empty outside of simulations.
    cache: Arc<[AtomicU64]>,
}

/// Returns the digest with which all signed bytes of a group begin in one epoch.
fn domain(cluster: &str, group: GroupId, keyring: &Keyring) -> Digest {
    let group = group.0.to_le_bytes();
    Digest::of("consensus pbft 1", &[cluster.as_bytes(), &group, keyring.digest().as_bytes()])
}

impl Verifier {
    /// Creates the verifier for a group of a cluster.
    pub fn new(keyring: Arc<Keyring>, cluster: &str, group: GroupId) -> Self {
        Self {
            domain: domain(cluster, group, &keyring),
            keyring,
            cluster: cluster.into(),
            group,
            counters: Arc::default(),
            cache: Arc::default(),
        }
    }

    /// Returns the verifier of the same group and clients for the epoch of `keyring`.
    #[must_use]
    pub fn with_replicas_of(&self, keyring: &Keyring) -> Self {
        self.with_keyring(keyring.with_clients_of(&self.keyring))
    }

    /// Returns the verifier of the same group for other keys.
    pub(super) fn with_keyring(&self, keyring: Keyring) -> Self {
        let domain = domain(&self.cluster, self.group, &keyring);
        Self { keyring: Arc::new(keyring), domain, ..self.clone() }
    }

    /// Accepts a signature that a clone has made without verifying it. All other signatures are
    /// verified. This is for simulations only, since an attacker could find equal hashes.
    #[doc(hidden)]
    #[must_use]
    pub fn with_cache(self) -> Self {
        Self { cache: (0..CACHE_SLOTS).map(|_| AtomicU64::new(0)).collect(), ..self }
    }

    /// Shares the cache of `other`, which may belong to another group or cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn with_cache_of(self, other: &Self) -> Self {
        Self { cache: Arc::clone(&other.cache), ..self }
    }

    /// Returns the keys.
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns the counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns whether a statement is signed by the replica that it names (PBFT-P13).
    pub fn is_signed<T: Signable>(&self, signed: &Signed<T>) -> bool {
        let Signed { signer, body, signature } = signed;
        let key = self.keyring.replica(*signer);
        key.is_some_and(|key| self.verify(key, &self.statement_bytes(*signer, body), signature))
    }

    /// Returns whether exactly a quorum of the replicas has signed one statement each.
    pub(super) fn are_signed_by_quorum<T: Signable>(&self, signed: &[Signed<T>]) -> bool {
        has_signers(signed, self.keyring.quorum())
            && signed.iter().all(|statement| self.is_signed(statement))
    }

    /// Returns whether a request is signed by the client that it names.
    pub fn is_signed_request(&self, Request { body, signature }: &Request) -> bool {
        let key = self.keyring.client(body.client.key);
        key.is_some_and(|key| self.verify(key, &self.request_bytes(body), signature))
    }

    fn statement_bytes<T: Signable>(&self, signer: NodeId, body: &T) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        self.domain.encode(&mut bytes);
        bytes.push(T::KIND);
        put_u64(&mut bytes, signer.number());
        body.encode(&mut bytes);
        bytes
    }

    fn request_bytes(&self, body: &RequestBody) -> Vec<u8> {
        [self.domain.as_bytes(), &[REQUEST][..], body.digest().as_bytes()].concat()
    }

    fn verify(&self, key: &PublicKey, bytes: &[u8], signature: &Signature) -> bool {
        self.counters.verified.fetch_add(1, Relaxed);
        let cached = self.cache_slot(key, bytes, signature);
        cached.is_some_and(|(slot, hash)| slot.load(Relaxed) == hash)
            || key.has_signed(bytes, signature)
    }

    fn cache_slot(
        &self,
        key: &PublicKey,
        bytes: &[u8],
        signature: &Signature,
    ) -> Option<(&AtomicU64, u64)> {
        if self.cache.is_empty() {
            return None;
        }
        let hash = twox_hash::XxHash3_64::oneshot(
            &[&key.to_bytes(), bytes, &signature.encoded()].concat(),
        );
        Some((self.cache.get(hash as usize % CACHE_SLOTS)?, hash))
    }
}

/// Returns whether exactly `count` replicas have one statement each. Replicas pass proofs on, so a
/// padded one could make their messages too long.
pub(super) fn has_signers<T>(signed: &[Signed<T>], count: usize) -> bool {
    let signers: BTreeSet<_> = signed.iter().map(|statement| statement.signer).collect();
    signers.len() == count && signed.len() == count
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Verifier").field(&self.domain).finish()
    }
}

/// Signs for one replica or client of a group.
#[derive(Clone, Debug)]
pub struct Signer {
    key: Arc<SecretKey>,
    verifier: Verifier,
}

impl Signer {
    /// Creates the signer for the verifier's group.
    pub fn new(key: SecretKey, verifier: Verifier) -> Self {
        Self { key: Arc::new(key), verifier }
    }

    /// Returns a signer with the same key for another epoch.
    pub(super) fn with_verifier(&self, verifier: Verifier) -> Self {
        Self { key: Arc::clone(&self.key), verifier }
    }

    /// Returns the history of a node that knows only this signer's keys.
    pub(super) fn history(&self) -> KeyHistory {
        KeyHistory::of_one(Arc::clone(&self.verifier.keyring), SecretKey::clone(&self.key))
    }

    /// Returns the verifier of the group.
    pub fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    /// Returns the public key.
    pub fn public(&self) -> PublicKey {
        self.key.public()
    }

    /// Signs a statement. It is valid only if the key is that of the replica `signer`.
    pub fn sign<T: Signable>(&self, signer: NodeId, body: T) -> Signed<T> {
        let signature = self.sign_bytes(&self.verifier.statement_bytes(signer, &body));
        Signed { signer, body, signature }
    }

    /// Signs a request. It is valid only if it names this key.
    pub fn sign_request(&self, body: RequestBody) -> Request {
        let signature = self.sign_bytes(&self.verifier.request_bytes(&body));
        Request { body: Arc::new(body), signature }
    }

    fn sign_bytes(&self, bytes: &[u8]) -> Signature {
        self.verifier.counters.signed.fetch_add(1, Relaxed);
        let signature = self.key.sign(bytes);
        if let Some((slot, hash)) = self.verifier.cache_slot(&self.public(), bytes, &signature) {
            slot.store(hash, Relaxed);
        }
        signature
    }
}
