//! The keys of nodes and clients under PBFT, and the evidence that their signatures leave.

pub(crate) mod evidence;
pub(crate) mod files;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use consensus_core::{
    GroupId, NodeId,
    pbft::{Keyring, SecretKey, Signer, Verifier},
};

use self::files::{PUBLIC_FILE, node_file, read_keyring, read_secret};
use crate::base::error::{Error, Result};

/// The secret key of a node or a client, and the public keys of all.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) secret: SecretKey,
}

impl Keys {
    /// Reads the keys of a node.
    pub(crate) fn of_node(directory: &Path, node: NodeId) -> Result<Self> {
        let file = node_file(directory, node.number());
        let keys = Self::read(directory, &file)?;
        if keys.keyring.replica(node) != Some(&keys.secret.public()) {
            return Err(Error::of_file(
                &file,
                format!(
                    "{PUBLIC_FILE} does not list this key for {node}; use the files of one cluster"
                ),
            ));
        }
        Ok(keys)
    }

    /// Reads the key of a client, and the public keys beside it.
    pub(crate) fn of_client(file: &Path) -> Result<Self> {
        let keys = Self::read(&file.parent().map(PathBuf::from).unwrap_or_default(), file)?;
        let id = keys.secret.public().id();
        if keys.keyring.client(id).is_none() || keys.keyring.is_replica(id) {
            return Err(Error::of_file(
                file,
                format!(
                    "{PUBLIC_FILE} does not list this key as a client's; run \
                     `keys generate DIR --client NAME`"
                ),
            ));
        }
        Ok(keys)
    }

    fn read(directory: &Path, secret: &Path) -> Result<Self> {
        Ok(Self { keyring: Arc::new(read_keyring(directory)?), secret: read_secret(secret)? })
    }

    /// Returns the keys of a node in a cluster within this process. They are not secret.
    pub(crate) fn in_process(node: NodeId, nodes: &[NodeId]) -> Self {
        Self::of_epoch_in_process(node, nodes, 1)
    }

    /// Returns such keys for a later epoch, as a restored cluster needs them.
    pub(crate) fn of_epoch_in_process(node: NodeId, nodes: &[NodeId], epoch: u64) -> Self {
        let key = |node: NodeId| SecretKey::from_bytes(&[node.number() as u8; 32]);
        let keyring = Keyring::new(
            epoch,
            nodes.iter().map(|node| (*node, key(*node).public())).collect(),
            &[],
        );
        Self {
            keyring: Arc::new(keyring.expect("there are few nodes, with small ids")),
            secret: key(node),
        }
    }

    /// Returns the signer for a group.
    pub(crate) fn signer(&self, cluster: &str, group: GroupId) -> Signer {
        let verifier = Verifier::new(Arc::clone(&self.keyring), cluster, group);
        #[cfg(feature = "simulation")]
        let verifier = with_cache_of_thread(verifier);
        Signer::new(self.secret.clone(), verifier)
    }
}

/// Lets simulated nodes, which share a thread, skip the verification of signatures that one of
/// them has made. That would be most of their work.
#[cfg(feature = "simulation")]
fn with_cache_of_thread(verifier: Verifier) -> Verifier {
    let is_simulated = cfg!(test) || crate::base::simulation::hooks().is_some();
    if !is_simulated {
        return verifier;
    }
    thread_local! {
        static FIRST: std::cell::OnceCell<Verifier> = const { std::cell::OnceCell::new() };
    }
    let first = FIRST.with(|first| first.get_or_init(|| verifier.clone().with_cache()).clone());
    verifier.with_cache_of(&first)
}
