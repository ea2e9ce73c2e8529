//! The public keys of a cluster's replicas and clients, and the quorums that follow from them.

use std::collections::BTreeMap;

use super::keys::{Digest, KeyId, PublicKey};
use crate::{
    base::{codec::put_u64, sorted::SortedMap},
    contract::membership::voters::NodeId,
};

/// The maximum number of replicas. It keeps a new view, which has a quorum of proofs for each open
/// position, within one frame.
pub const REPLICAS_MAX: usize = 16;

/// The maximum number of client keys. It keeps the client table within one frame.
pub const CLIENTS_MAX: usize = 64;

/// The public keys of the replicas and clients. All of them use the same keyring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyring {
    epoch: u64,
    pub(super) replicas: BTreeMap<NodeId, PublicKey>,
    /// All keys. Each replica is also the client for its own callers.
    clients: SortedMap<KeyId, PublicKey>,
}

/// The rule that a list of keys breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyringError {
    /// There is no replica, or there are too many.
    #[error("there must be 1 to {REPLICAS_MAX} replicas")]
    Replicas,
    /// There are too many clients.
    #[error("there may be at most {CLIENTS_MAX} client keys")]
    Clients,
    /// A key is listed twice.
    #[error("a key is listed twice; each replica and client needs its own")]
    SharedKey,
    /// The epochs of a list of keyrings do not ascend.
    #[error("each epoch must be higher than the earlier ones")]
    Epochs,
}

impl Keyring {
    /// Creates a keyring. `epoch` numbers the list of replicas.
    ///
    /// # Errors
    /// [`KeyringError`] with the rule that the keys break.
    pub fn new(
        epoch: u64,
        replicas: BTreeMap<NodeId, PublicKey>,
        clients: &[PublicKey],
    ) -> Result<Self, KeyringError> {
        if !(1..=REPLICAS_MAX).contains(&replicas.len()) {
            return Err(KeyringError::Replicas);
        }
        if clients.len() > CLIENTS_MAX {
            return Err(KeyringError::Clients);
        }
        let all: SortedMap<_, _> =
            replicas.values().chain(clients).map(|key| (key.id(), *key)).collect();
        if all.len() < replicas.len() + clients.len() {
            return Err(KeyringError::SharedKey);
        }
        Ok(Self { epoch, replicas, clients: all })
    }

    /// Returns the keyring as messages carry it. Each node has its own list of clients.
    #[must_use]
    pub fn without_clients(&self) -> Self {
        let clients = self.replicas.values().map(|key| (key.id(), *key)).collect();
        Self { epoch: self.epoch, replicas: self.replicas.clone(), clients }
    }

    /// Returns this keyring's replicas with the clients of `other`. The replicas of `other` do not
    /// become clients.
    pub(super) fn with_clients_of(&self, other: &Self) -> Self {
        let mut keyring = self.without_clients();
        for key in other.remote_clients() {
            keyring.clients.insert(key.id(), *key);
        }
        keyring
    }

    /// Returns whether `next` adds, removes or replaces at most one replica or key. The replicas that
    /// continue then include a correct one that has the state.
    pub fn is_one_step_from(&self, next: &Self) -> bool {
        let count_only_in = |one: &Self, other: &Self| {
            one.replicas.iter().filter(|(id, key)| other.replica(**id) != Some(key)).count()
        };
        count_only_in(self, next) <= 1 && count_only_in(next, self) <= 1
    }

    /// Returns the keys of the clients that are no replicas.
    pub fn remote_clients(&self) -> impl Iterator<Item = &PublicKey> {
        self.clients.values().filter(|key| !self.is_replica(key.id()))
    }

    /// Returns the epoch.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the replicas in ascending order.
    pub fn replicas(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.replicas.keys().copied()
    }

    /// Returns the key of a replica.
    pub fn replica(&self, replica: NodeId) -> Option<&PublicKey> {
        self.replicas.get(&replica)
    }

    /// Returns a key that may sign requests.
    pub fn client(&self, client: KeyId) -> Option<&PublicKey> {
        self.clients.get(&client)
    }

    /// Returns whether a key belongs to a replica.
    pub fn is_replica(&self, client: KeyId) -> bool {
        self.replicas.values().any(|key| key.id() == client)
    }

    /// Returns the number of replicas that may be faulty in any way.
    pub fn faulty_max(&self) -> usize {
        (self.replicas.len() - 1) / 3
    }

    /// Returns how many replicas are a quorum. Any two quorums share a correct replica (PBFT-P01).
    pub fn quorum(&self) -> usize {
        Self::quorum_of(self.replicas.len())
    }

    /// Returns how many of so many replicas are a quorum.
    pub fn quorum_of(replica_count: usize) -> usize {
        let faulty_max = replica_count.saturating_sub(1) / 3;
        (replica_count + faulty_max) / 2 + 1
    }

    /// Returns how many replicas always include a correct one.
    pub fn one_correct(&self) -> usize {
        self.faulty_max() + 1
    }

    /// Returns the digest of the epoch and the replicas. Clients may change within an epoch.
    pub fn digest(&self) -> Digest {
        let mut bytes = Vec::new();
        put_u64(&mut bytes, self.epoch);
        for (id, key) in &self.replicas {
            put_u64(&mut bytes, id.number());
            bytes.extend_from_slice(&key.to_bytes());
        }
        Digest::of("keyring", &[&bytes])
    }
}
