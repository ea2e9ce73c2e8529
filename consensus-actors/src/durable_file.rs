//! Directories and small files that survive a crash.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use serde::Serialize;

use crate::{descriptors, journal::sync_directory};

/// Makes a directory and those above it that are missing, each durable in the one above.
pub(crate) fn create_durably(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    };
    create_durably(parent)?;
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => sync_directory(parent),
    }
}

/// Replaces a JSON file atomically: a crash leaves the old one or the new one.
pub(crate) fn replace_file(
    directory: &Path,
    name: &str,
    content: &impl Serialize,
) -> io::Result<()> {
    let draft = directory.join(format!("{name}.new"));
    let mut written = descriptors::open(|| File::create(&draft))?;
    written.write_all(&serde_json::to_vec_pretty(content)?)?;
    written.sync_all()?;
    fs::rename(&draft, directory.join(name))?;
    sync_directory(directory)
}
