//! The keys that the owner of a node has given it.

use std::sync::Arc;

use super::{
    keyring::{Keyring, KeyringError},
    keys::{Digest, SecretKey},
};
use crate::contract::membership::voters::NodeId;

/// The keyrings that a node's owner trusts, and the node's secret keys.
///
/// Listing a keyring approves the change to it. The earlier keyrings remain in the list, because
/// the groups of a cluster change one by one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyHistory {
    /// In the order of their epochs. There is at least one.
    keyrings: Vec<Arc<Keyring>>,
    secrets: Vec<SecretKey>,
}

impl KeyHistory {
    /// Creates a history. A node has two secret keys while its key is being rotated.
    ///
    /// # Errors
    /// [`KeyringError::Epochs`] if there is no keyring, or if the epochs do not ascend.
    pub fn new(keyrings: Vec<Arc<Keyring>>, secrets: Vec<SecretKey>) -> Result<Self, KeyringError> {
        let epochs_ascend = keyrings.is_sorted_by(|earlier, later| earlier.epoch() < later.epoch());
        if keyrings.is_empty() || !epochs_ascend {
            return Err(KeyringError::Epochs);
        }
        Ok(Self { keyrings, secrets })
    }

    /// Returns the history of a cluster that has never changed.
    pub fn of_one(keyring: Arc<Keyring>, secret: SecretKey) -> Self {
        Self { keyrings: vec![keyring], secrets: vec![secret] }
    }

    /// Returns the keyrings, from the earliest to the latest.
    pub fn keyrings(&self) -> &[Arc<Keyring>] {
        &self.keyrings
    }

    /// Returns the latest keyring. It lists the present clients.
    pub fn latest(&self) -> &Arc<Keyring> {
        self.keyrings.last().expect("a history has a keyring")
    }

    /// Returns the keyring with this digest.
    pub fn find(&self, digest: Digest) -> Option<&Arc<Keyring>> {
        self.keyrings.iter().find(|keyring| keyring.digest() == digest)
    }

    /// Returns the keyring that is listed after an epoch.
    pub fn after(&self, epoch: u64) -> Option<&Arc<Keyring>> {
        self.keyrings.iter().find(|keyring| keyring.epoch() > epoch)
    }

    /// Returns the secret key with which `node` signs under a keyring, if it has that key.
    pub fn secret_for(&self, keyring: &Keyring, node: NodeId) -> Option<&SecretKey> {
        let listed = keyring.replica(node)?;
        self.secrets.iter().find(|secret| secret.public() == *listed)
    }

    /// Returns the secret key of `node` in the last keyring that lists the node, if it has that key.
    pub fn latest_secret(&self, node: NodeId) -> Option<&SecretKey> {
        let keyring = self.keyrings.iter().rfind(|keyring| keyring.replica(node).is_some())?;
        self.secret_for(keyring, node)
    }
}

/// Returns the keyring that the owner approves as the successor of `present`: the latest one that
/// changes at most one replica.
///
/// This lets owners abandon a change without taking back an approval, which a faulty replica could
/// still use. They list a further keyring. A group skips the abandoned one unless it has entered it
/// already, and all groups arrive at the same keyring either way.
pub fn next_keyring<'a>(history: &'a KeyHistory, present: &Keyring) -> Option<&'a Arc<Keyring>> {
    let mut later = history.keyrings.iter().filter(|listed| listed.epoch() > present.epoch());
    later.rfind(|listed| present.is_one_step_from(listed))
}
