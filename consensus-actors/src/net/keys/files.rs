//! A directory of keys: `public.json` lists all public keys, and each secret key has a file of its
//! own that only its owner and a group of this process can read.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use consensus_core::{
    NodeId,
    pbft::{CLIENTS_MAX, Keyring, PublicKey, REPLICAS_MAX, SecretKey},
    sorted::SortedMap,
};
use rustix::process::{getegid, getgroups};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Error, Result},
    storage::operator_files::{PUBLIC, read_text, write_atomically},
    surroundings::DiskPath,
};

/// The file with the public keys.
pub(crate) const PUBLIC_FILE: &str = "public.json";

/// The content of [`PUBLIC_FILE`]. Keys are hexadecimal.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PublicKeys {
    pub(super) epoch: u64,
    pub(super) nodes: SortedMap<u64, String>,
    #[serde(default)]
    clients: SortedMap<String, String>,
    /// The epochs before this one, from the first to the last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) earlier: Vec<EarlierKeys>,
}

/// The nodes of an earlier epoch.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EarlierKeys {
    pub(super) epoch: u64,
    pub(super) nodes: SortedMap<u64, String>,
}

impl PublicKeys {
    pub(super) fn earlier_nodes(&self, epoch: u64) -> Option<&SortedMap<u64, String>> {
        self.earlier.iter().find(|earlier| earlier.epoch == epoch).map(|earlier| &earlier.nodes)
    }
}

fn key_bytes(text: &str) -> Option<[u8; 32]> {
    hex::decode(text).ok()?.try_into().ok()
}

pub(super) fn read_public(path: &Path) -> Result<PublicKeys> {
    let text = read_text(path, "copy it from another node, or run `keys generate DIR`")?;
    serde_json::from_str(&text).map_err(|error| {
        Error::of_file(path, format!("{error}; this is not a list of public keys"))
    })
}

/// Reads the public keys in a directory, from the first epoch to the latest.
pub(crate) fn read_keyrings(directory: &Path) -> Result<Vec<Arc<Keyring>>> {
    let path = directory.join(PUBLIC_FILE);
    let PublicKeys { epoch, nodes, clients, earlier } = read_public(&path)?;
    let key = |owner: String, text: &str| {
        let key = key_bytes(text).and_then(|bytes| PublicKey::from_bytes(&bytes));
        key.ok_or_else(|| {
            Error::of_file(&path, format!("{owner} has no valid key; copy its 64 digits again"))
        })
    };
    let replica = |(id, text): (&u64, &String)| {
        let node = NodeId::new(*id).ok_or_else(|| Error::of_file(&path, "node ids start at 1"))?;
        Ok((node, key(format!("node {id}"), text)?))
    };
    let keyring = |epoch, nodes: &SortedMap<u64, String>, clients: &[PublicKey]| {
        let replicas = nodes.iter().map(replica).collect::<Result<_>>()?;
        let keyring = Keyring::new(epoch, replicas, clients);
        keyring.map(Arc::new).map_err(|error| Error::of_file(&path, error))
    };
    let clients = clients.iter().map(|(name, text)| key(format!("client {name:?}"), text));
    let latest = keyring(epoch, &nodes, &clients.collect::<Result<Vec<_>>>()?);
    let earlier = earlier.iter().map(|keys| keyring(keys.epoch, &keys.nodes, &[]));
    earlier.chain([latest]).collect()
}

/// Reads a secret key. No error shows the file's content.
pub(crate) fn read_secret(path: &Path) -> Result<SecretKey> {
    let text = read_text(path, "copy the key from where `keys generate` has written it")?;
    let metadata = fs::metadata(path)?;
    let mode = metadata.mode() & 0o777;
    // Kubernetes gives a mounted secret to the pod's `fsGroup`, which is a supplementary group.
    let mut groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]);
    if is_exposed(mode, groups.any(|group| group.as_raw() == metadata.gid())) {
        return Err(Error::of_file(
            path,
            format!(
                "other users have access to this key (mode {mode:o}); run `chmod 600` on it, or \
                 give it mode 440 and a group of this process"
            ),
        ));
    }
    if text.contains("-----BEGIN") {
        return Err(Error::of_file(
            path,
            "this kind of key (PEM) is not supported for signing; use one from `keys generate`",
        ));
    }
    let bytes = key_bytes(&text)
        .ok_or_else(|| Error::of_file(path, "this is not a key from `keys generate`"))?;
    Ok(SecretKey::from_bytes(&bytes))
}

fn is_exposed(mode: u32, is_own_group: bool) -> bool {
    mode & 0o007 != 0 || mode & 0o070 != 0 && !is_own_group
}

pub(super) fn node_file(directory: &Path, node: u64) -> PathBuf {
    directory.join(format!("node-{node}.key"))
}

/// Returns the file of the key that a node has got by a rotation in this epoch.
pub(super) fn rotated_file(directory: &Path, node: u64, epoch: u64) -> PathBuf {
    directory.join(format!("node-{node}.epoch-{epoch}.key"))
}

/// Returns the files of all keys that a node has got by rotations, in any epoch.
pub(super) fn rotated_files(directory: &Path, node: u64) -> Vec<PathBuf> {
    let prefix = format!("node-{node}.epoch-");
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let is_rotated_key = |name: &str| name.starts_with(&prefix) && name.ends_with(".key");
    let keys = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_rotated_key));
    keys.map(|entry| entry.path()).collect()
}

/// Returns the texts of a new secret key and of its public key.
pub(super) fn draw_key() -> Result<(String, String)> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(Error::application)?;
    let public = SecretKey::from_bytes(&bytes).public();
    Ok((hex::encode(bytes), hex::encode(public.to_bytes())))
}

/// Generates keys for PBFT, as `keys generate` does. Returns the files with the secret keys.
///
/// It writes `node-ID.key` for each node and `client-NAME.key` for each client into `directory`,
/// and adds their public keys to `public.json` there.
///
/// # Errors
/// [`Code::Config`](crate::Code::Config) if an id or a name is invalid or has a key already;
/// then nothing is written. Also if a file cannot be written.
pub fn generate_keys(
    directory: impl AsRef<Path>,
    nodes: impl IntoIterator<Item = u64>,
    clients: &[&str],
) -> Result<Vec<PathBuf>> {
    let directory = directory.as_ref();
    let path = directory.join(PUBLIC_FILE);
    let mut public = if path.exists() {
        read_public(&path)?
    } else {
        PublicKeys {
            epoch: 1,
            nodes: SortedMap::new(),
            clients: SortedMap::new(),
            earlier: Vec::new(),
        }
    };
    let mut secrets = Vec::new();
    let mut draw = |file: PathBuf, is_listed: bool| {
        if is_listed || file.exists() {
            return Err(Error::of_file(
                &file,
                "this key was generated before; use it, or choose another directory",
            ));
        }
        let (secret_text, public_text) = draw_key()?;
        secrets.push((file, secret_text));
        Ok(public_text)
    };
    for node in nodes {
        if node == 0 || public.nodes.len() >= REPLICAS_MAX {
            return Err(Error::of_file(
                &path,
                format!("there may be {REPLICAS_MAX} nodes, with ids from 1"),
            ));
        }
        public
            .nodes
            .insert(node, draw(node_file(directory, node), public.nodes.contains_key(&node))?);
    }
    for name in clients {
        if !is_client_name(name) || public.clients.len() >= CLIENTS_MAX {
            let reason = format!(
                "cannot add {name:?}: there may be {CLIENTS_MAX} clients, each named by up to 64 \
                 letters, digits, '-' and '_'"
            );
            return Err(Error::of_file(&path, reason));
        }
        let key =
            draw(directory.join(format!("client-{name}.key")), public.clients.contains_key(*name))?;
        public.clients.insert((*name).to_owned(), key);
    }
    write_keys(directory, &secrets, &public).map_err(|error| Error::of_file(directory, error))?;
    Ok(secrets.into_iter().map(|(file, _)| file).collect())
}

fn is_client_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

pub(super) fn write_keys(
    directory: &Path,
    secrets: &[(PathBuf, String)],
    public: &PublicKeys,
) -> std::io::Result<()> {
    DiskPath::local(directory).create_directory()?;
    for (path, secret) in secrets {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        writeln!(file, "{secret}")?;
        file.sync_all()?;
    }
    let json = serde_json::to_vec_pretty(public)?;
    write_atomically(&directory.join(PUBLIC_FILE), PUBLIC, |file| file.write_all(&json))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    // Goal: the group of this process may read a key, and no other group or user.
    #[test]
    fn only_the_own_group_may_read_a_key() {
        let directory = tempfile::tempdir().unwrap();
        let file = generate_keys(&directory, [1], &[]).unwrap().remove(0);
        for (mode, is_accepted) in [(0o400, true), (0o440, true), (0o444, false)] {
            fs::set_permissions(&file, PermissionsExt::from_mode(mode)).unwrap();
            assert_eq!(read_secret(&file).is_ok(), is_accepted, "{mode:o}");
        }
        assert!(is_exposed(0o440, false) && !is_exposed(0o600, false));
    }
}
