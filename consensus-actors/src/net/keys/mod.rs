//! The keys of nodes and clients under PBFT, and the evidence that their signatures leave.

pub(crate) mod change;
pub(crate) mod evidence;
pub(crate) mod files;
pub(crate) mod renewal;
pub(crate) mod signed_calls;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use consensus_core::{
    GroupId, NodeId,
    pbft::{KeyHistory, Keyring, SecretKey, Signer, Verifier},
};

use self::files::{
    PUBLIC_FILE, node_file, read_keyrings, read_secret, rotated_file, rotated_files,
};
use crate::base::error::{Error, Result};

/// The secret key of a node or a client, and the public keys of all.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    /// The latest keyring.
    pub(crate) keyring: Arc<Keyring>,
    /// The latest secret key.
    pub(crate) secret: SecretKey,
    pub(crate) history: KeyHistory,
}

impl Keys {
    /// Reads the keys of a node.
    pub(crate) fn of_node(directory: &Path, node: NodeId) -> Result<Self> {
        let keyrings = read_keyrings(directory)?;
        let first_file = node_file(directory, node.number());
        let of_epochs =
            keyrings.iter().map(|keyring| rotated_file(directory, node.number(), keyring.epoch()));
        let mut listed_files = Vec::from_iter(of_epochs.chain([first_file.clone()]));
        // Former keys are deleted after a rotation.
        listed_files.retain(|file| file.exists());
        let mut secrets: Vec<_> =
            listed_files.iter().map(|file| read_secret(file)).collect::<Result<_>>()?;

        // After a restore, a key is named for an epoch that is no longer listed. Such a file may
        // also be unused, so its error matters only if the node's key is missing.
        let mut unreadable = None;
        for file in rotated_files(directory, node.number()) {
            if listed_files.contains(&file) {
                continue;
            }
            match read_secret(&file) {
                Ok(secret) => secrets.push(secret),
                Err(error) => unreadable = Some(error),
            }
        }
        if secrets.is_empty() && unreadable.is_none() {
            unreadable = read_secret(&first_file).err();
        }
        let history = history_in(directory, keyrings, secrets)?;
        Self::of_history(history, node).ok_or_else(|| {
            let reason = format!(
                "no secret key here is the one that {PUBLIC_FILE} lists for {node}; use the newest \
                 files of one cluster, or run `keys change DIR --rotate {}` if that key is lost",
                node.number()
            );
            unreadable.unwrap_or_else(|| Error::of_file(directory, reason))
        })
    }

    /// Reads only the public keys, for a tool that reads logs.
    pub(crate) fn of_reader(directory: &Path) -> Result<Self> {
        let history = history_in(directory, read_keyrings(directory)?, Vec::new())?;
        Ok(Self::without_secret(history))
    }

    /// Returns keys whose secret is a placeholder, so that no node accepts what they sign.
    pub(crate) fn without_secret(history: KeyHistory) -> Self {
        let secret = SecretKey::from_bytes(&[0; 32]);
        Self { keyring: Arc::clone(history.latest()), secret, history }
    }

    /// Returns the keys of a node; `None` if the history lacks the node's latest secret key.
    pub(crate) fn of_history(history: KeyHistory, node: NodeId) -> Option<Self> {
        let secret = history.latest_secret(node)?.clone();
        Some(Self { keyring: Arc::clone(history.latest()), secret, history })
    }

    fn of_one(keyring: Arc<Keyring>, secret: SecretKey) -> Self {
        Self { history: KeyHistory::of_one(Arc::clone(&keyring), secret.clone()), keyring, secret }
    }

    /// Reads the key of a client, and the public keys beside it.
    pub(crate) fn of_client(file: &Path) -> Result<Self> {
        let directory = file.parent().map(PathBuf::from).unwrap_or_default();
        // A client does not trust the keys of earlier epochs.
        let latest = read_keyrings(&directory)?.pop().expect("the file has a latest keyring");
        let keys = Self::of_one(latest, read_secret(file)?);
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

    /// Returns the keys of a node in a cluster within this process. They are not secret.
    pub(crate) fn in_process(node: NodeId, nodes: &[NodeId]) -> Self {
        let replicas =
            nodes.iter().map(|node| (*node, key_in_process(*node, 1).public())).collect();
        let keyring = Keyring::new(1, replicas, &[]).expect("there are few nodes, with small ids");
        Self::of_one(Arc::new(keyring), key_in_process(node, 1))
    }

    /// Returns the signer for a group, under the latest keyring.
    pub(crate) fn signer(&self, cluster: &str, group: GroupId) -> Signer {
        Signer::new(self.secret.clone(), verifier(&self.keyring, cluster, group))
    }
}

fn history_in(
    directory: &Path,
    keyrings: Vec<Arc<Keyring>>,
    secrets: Vec<SecretKey>,
) -> Result<KeyHistory> {
    KeyHistory::new(keyrings, secrets)
        .map_err(|error| Error::of_file(&directory.join(PUBLIC_FILE), error))
}

/// Returns the key that a node within this process gets in an epoch. It is not secret.
pub(crate) fn key_in_process(node: NodeId, epoch: u64) -> SecretKey {
    let mut bytes = [node.number() as u8; 32];
    bytes[..8].copy_from_slice(&epoch.to_le_bytes());
    SecretKey::from_bytes(&bytes)
}

/// Returns the verifier for a group.
pub(crate) fn verifier(keyring: &Arc<Keyring>, cluster: &str, group: GroupId) -> Verifier {
    let verifier = Verifier::new(Arc::clone(keyring), cluster, group);
    #[cfg(feature = "simulation")]
    let verifier = with_cache_of_thread(verifier);
    verifier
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
