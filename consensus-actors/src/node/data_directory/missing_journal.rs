//! Detects that the journal of a node is missing. The data directory of the first release does not
//! record whether the node ever wrote to its journal. In that case other files show it.

use std::io;

use super::identity_file::{IdentityFile, SavedPeer};
use crate::{
    base::error::{Code, Error},
    config::Settings,
    net::transport::lost_disk_remedy,
    surroundings::DiskPath,
};

/// The directory that file systems create in their root.
pub(super) const LOST_AND_FOUND: &str = "lost+found";

/// Tells whether a directory is empty, apart from the files of its file system.
pub(crate) fn is_empty_directory(directory: &DiskPath) -> io::Result<bool> {
    Ok(directory.list()?.iter().all(|name| name == LOST_AND_FOUND))
}

/// Returns the error of a node that must not start, since it may have forgotten what it had
/// acknowledged.
pub(in crate::node) fn create_error(
    identity_file: &IdentityFile,
    settings: &Settings,
    what: &str,
) -> Error {
    let path = settings.data.join("journal");
    let instead = if identity_file.peers.is_empty() {
        "restore a backup of the data directory".to_owned()
    } else {
        let successor = "another with an empty --data, a new --id";
        let remedy = lost_disk_remedy(identity_file.node, settings.has_keys(), successor);
        format!("replace the node: {remedy}")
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
pub(super) fn has_written_journal(
    path: &DiskPath,
    identity_file: &IdentityFile,
) -> io::Result<bool> {
    let is_alone = identity_file.founders.len() == 1
        && identity_file.founders.contains_key(&identity_file.node);
    if identity_file.peers.values().any(SavedPeer::has_been_met) {
        return Ok(true);
    }
    let snapshots = path.join("snapshots");
    for name in snapshots.list()? {
        let directory = snapshots.join(&name);
        if name == LOST_AND_FOUND || !directory.is_directory() {
            continue;
        }
        if is_alone || !is_empty_directory(&directory)? {
            return Ok(true);
        }
    }
    Ok(false)
}
