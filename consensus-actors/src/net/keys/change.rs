//! Writes the next epoch into a directory of keys, as `keys change` does.

use std::path::{Path, PathBuf};

use super::files::{
    EarlierKeys, PUBLIC_FILE, PublicKeys, draw_key, node_file, read_keyrings, read_public,
    rotated_file, write_keys,
};
use crate::{
    base::error::{Error, Result},
    config::constants::NODES_MIN,
};

/// The difference between two epochs. It concerns one member, so that the replicas that continue
/// always include a correct one with the state.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyChange {
    Add(u64),
    Remove(u64),
    Replace {
        old: u64,
        new: u64,
    },
    Rotate(u64),
    /// Repeats the keys of an earlier epoch, which abandons the changes that are listed after it.
    BackTo(u64),
}

/// The result of [`change_keys`].
pub(crate) struct ChangedKeys {
    pub(crate) epoch: u64,
    /// The file with the new secret key, if there is one.
    pub(crate) secret_file: Option<PathBuf>,
}

/// Adds an epoch to `public.json`, and generates the secret key that it needs. No key is replaced.
pub(crate) fn change_keys(directory: &Path, change: KeyChange) -> Result<ChangedKeys> {
    // This refuses a file that no node could read.
    read_keyrings(directory)?;
    let path = directory.join(PUBLIC_FILE);
    let mut public = read_public(&path)?;
    check(&public, change).map_err(|reason| Error::of_file(&path, reason))?;

    public.earlier.push(EarlierKeys { epoch: public.epoch, nodes: public.nodes.clone() });
    public.epoch += 1;
    if let KeyChange::Remove(old) | KeyChange::Replace { old, .. } = change {
        public.nodes.remove(&old);
    }
    if let KeyChange::BackTo(epoch) = change {
        public.nodes = public.earlier_nodes(epoch).expect("the epoch was checked").clone();
    }
    let new_key = match change {
        KeyChange::Add(new) | KeyChange::Replace { new, .. } => {
            Some((new, node_file(directory, new)))
        }
        KeyChange::Rotate(node) => Some((node, rotated_file(directory, node, public.epoch))),
        KeyChange::Remove(_) | KeyChange::BackTo(_) => None,
    };
    let mut secrets = Vec::new();
    if let Some((node, file)) = &new_key {
        if file.exists() {
            let reason = "this key exists already, so public.json may be outdated; take the file that \
                          the nodes have, and move the key away only if that file does not list it";
            return Err(Error::of_file(file, reason));
        }
        let (secret_text, public_text) = draw_key()?;
        public.nodes.insert(*node, public_text);
        secrets.push((file.clone(), secret_text));
    }
    write_keys(directory, &secrets, &public).map_err(|error| Error::of_file(directory, error))?;
    Ok(ChangedKeys { epoch: public.epoch, secret_file: new_key.map(|(_, file)| file) })
}

fn check(public: &PublicKeys, change: KeyChange) -> Result<(), String> {
    let node_count = public.nodes.len();
    if public.epoch == u64::MAX {
        return Err("the epoch cannot be increased any more".to_owned());
    }
    if let KeyChange::Remove(member)
    | KeyChange::Rotate(member)
    | KeyChange::Replace { old: member, .. } = change
        && !public.nodes.contains_key(&member)
    {
        return Err(format!("node {member} is not listed; name one of the present nodes"));
    }
    if let KeyChange::Add(new) | KeyChange::Replace { new, .. } = change {
        let was_listed = public.earlier.iter().any(|earlier| earlier.nodes.contains_key(&new));
        if new == 0 || was_listed || public.nodes.contains_key(&new) {
            return Err(format!(
                "a new node cannot have the id {new}; choose a positive id that was never used"
            ));
        }
    }
    match change {
        KeyChange::Add(_) if node_count >= consensus_core::pbft::REPLICAS_MAX => {
            Err(format!("there may be at most {node_count} nodes; remove one first"))
        }
        KeyChange::Remove(_) if node_count as u64 <= NODES_MIN => Err(format!(
            "at least {NODES_MIN} nodes must remain; use --add together with --remove to replace a node"
        )),
        KeyChange::BackTo(epoch) => match public.earlier_nodes(epoch) {
            None => {
                Err(format!("there is no earlier epoch {epoch}; name the one that is in force"))
            }
            Some(nodes) if *nodes == public.nodes => Err(format!(
                "the last epoch has the keys of epoch {epoch} already; approve this file"
            )),
            Some(_) => Ok(()),
        },
        KeyChange::Add(_)
        | KeyChange::Remove(_)
        | KeyChange::Replace { .. }
        | KeyChange::Rotate(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::keys::files::generate_keys;

    // Goal: going back keeps the abandoned epochs in the file, and repeating it does not revive them.
    #[test]
    fn going_back_adds_an_epoch() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        generate_keys(directory, 1..=4, &[]).unwrap();
        change_keys(directory, KeyChange::Add(5)).unwrap();
        change_keys(directory, KeyChange::Rotate(2)).unwrap();
        change_keys(directory, KeyChange::BackTo(1)).unwrap();
        for refused in [KeyChange::BackTo(1), KeyChange::BackTo(9), KeyChange::Add(5)] {
            assert!(change_keys(directory, refused).is_err(), "{refused:?}");
        }
        let public = read_public(&directory.join(PUBLIC_FILE)).unwrap();
        assert_eq!((public.epoch, public.earlier.len()), (4, 3));
        assert_eq!(public.earlier_nodes(1), Some(&public.nodes));
    }
}
