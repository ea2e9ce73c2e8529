//! Detects that the journal of a node is missing. The data directory of the first release does not
//! record whether the node ever wrote to its journal. In that case other files show it.

use std::{fs, io, path::Path};

use super::identity_file::{IdentityFile, SavedPeer};
use crate::{
    base::error::{Code, Error},
    config::Settings,
};

/// The directory that file systems create in their root.
const LOST_AND_FOUND: &str = "lost+found";

/// Tells whether a directory is empty, apart from the files of its file system.
pub(crate) fn is_empty(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        if entry?.file_name() != LOST_AND_FOUND {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the error of a node that must not start, since it may have forgotten what it had
/// acknowledged.
pub(super) fn create_error(identity_file: &IdentityFile, settings: &Settings, what: &str) -> Error {
    let (path, id) = (settings.data.join("journal"), identity_file.node.number());
    let instead = if identity_file.peers.is_empty() {
        "restore a backup of the data directory".to_owned()
    } else {
        format!(
            "replace the node: start another with an empty --data, a new --id and --join, and run \
             `replace {id} NEW ADDRESS`"
        )
    };
    let message = format!(
        "the journal in {} is missing ({what}), with everything that this node had acknowledged; \
         restore it (is its disk mounted?), or {instead}",
        path.display()
    );
    Error::new(Code::JournalCorrupt, message)
}

/// Tells whether the node ever wrote to its journal, judged by other files.
///
/// A node that has met its peers votes or follows a moment later. A node that founded a cluster
/// alone votes as soon as it hosts a group, and creates a directory for the snapshots of that
/// group.
pub(super) fn has_written_journal(path: &Path, identity_file: &IdentityFile) -> io::Result<bool> {
    let is_alone = identity_file.founders.len() == 1
        && identity_file.founders.contains_key(&identity_file.node);
    if identity_file.peers.values().any(SavedPeer::has_been_met) {
        return Ok(true);
    }
    for entry in fs::read_dir(path.join("snapshots"))? {
        let entry = entry?;
        if entry.file_name() == LOST_AND_FOUND || !entry.file_type()?.is_dir() {
            continue;
        }
        if is_alone || !is_empty(&entry.path())? {
            return Ok(true);
        }
    }
    Ok(false)
}
