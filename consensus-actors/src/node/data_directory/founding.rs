//! The mark that lets an empty data directory found a cluster.
//!
//! A volume that is not mounted looks like a new directory. A majority of such nodes would serve
//! an empty cluster, and accept writes. So a founder needs this mark, which `init` writes once, and
//! which `identity.json` replaces at the first start.

use std::io;

use super::{
    IDENTITY,
    missing_journal::{LOST_AND_FOUND, is_empty_directory},
    seed,
};
use crate::{
    base::error::{Code, Error, Result},
    config::Settings,
    storage::durable_file::replace_file,
    surroundings::DiskPath,
};

const MARK: &str = "new-cluster";

/// The folders that may be volumes of their own, and then exist before the first start.
const MOUNT_POINTS: [&str; 3] = ["journal", "snapshots", "rows"];

/// Marks an empty directory, and creates it if it is missing.
///
/// # Errors
/// [`Code::Config`] if the directory has other content, and [`Code::Disk`].
pub(crate) fn mark(directory: &DiskPath) -> Result {
    let shown = directory.display();
    let failed = |error| unusable(directory, &error);
    directory.create_directory().map_err(failed)?;
    let names = directory.list().map_err(failed)?;
    // An interrupted `init` may have left the draft of the mark.
    let is_content = |name: &&String| {
        *name != LOST_AND_FOUND && !name.starts_with(MARK) && !is_empty_volume(directory, name)
    };
    if let Some(name) = names.iter().find(is_content) {
        let message = format!(
            "{shown} is not empty, since it has {name:?}; `init` is only for the first start of a \
             new cluster, and a node with data starts without it"
        );
        return Err(Error::new(Code::Config, message));
    }
    let text = "This directory may found a new cluster. The node removes this file.\n";
    replace_file(directory, MARK, text.as_bytes()).map_err(failed)
}

/// Checks that a node has data, joins a cluster, or may found one. `how_to_found` is the advice
/// for a new cluster, since a program with its own `main` has no `init`.
///
/// # Errors
/// [`Code::Config`] with the three ways to go on, and [`Code::Disk`].
pub(crate) fn check(settings: &Settings, directory: &DiskPath, how_to_found: &str) -> Result {
    // A journal without an identity has its own error.
    let has_journal = directory.join("journal").exists() && !is_empty_volume(directory, "journal");
    // A restore writes its manifest last.
    let has_seed = directory.join(seed::DIRECTORY).join(seed::MANIFEST).exists();
    let has_content = has_journal
        || has_seed
        || directory.join(IDENTITY).exists()
        || directory.join(MARK).exists();
    if has_content || settings.founds_if_empty || !settings.join.is_empty() {
        return Ok(());
    }
    // A directory that cannot be read, such as that of another user, is not known to be empty.
    if let Err(error) = directory.list()
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(unusable(directory, &error));
    }
    let shown = directory.display();
    let message = format!(
        "the data directory {shown} is empty; if the node has had data, mount its volume; to found \
         a new cluster, {how_to_found}; to add this node to a cluster, use --join"
    );
    Err(Error::new(Code::Config, message))
}

/// Removes the mark of a directory that has got its identity.
pub(super) fn unmark(directory: &DiskPath) -> io::Result<()> {
    directory.join(MARK).remove_if_present()
}

fn is_empty_volume(directory: &DiskPath, name: &str) -> bool {
    MOUNT_POINTS.contains(&name) && is_empty_directory(&directory.join(name)).unwrap_or(false)
}

fn unusable(directory: &DiskPath, error: &io::Error) -> Error {
    let message = format!("cannot use the data directory {}: {error}", directory.display());
    Error::new(Code::Disk, message)
}
