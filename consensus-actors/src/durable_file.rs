//! Directories and small files that survive a crash.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use serde::Serialize;

use crate::{
    descriptors,
    error::{Error, Result},
    journal::sync_directory,
};

/// Makes a directory and those above it that are missing, each durable in the one above.
pub(crate) fn create_durably(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = parent_of(path);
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

/// Reads a file without the byte order mark and the white space that editors add.
pub(crate) fn read_text(path: &Path, advice: &str) -> Result<String> {
    let text = fs::read_to_string(path)
        .map_err(|error| Error::of_file(path, format!("{error}; {advice}")))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// The permissions of a file that only its owner reads, and of one that all read.
pub(crate) const SECRET: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;

/// Replaces a text file atomically.
pub(crate) fn write_file(path: &Path, text: &str, mode: u32) -> Result {
    let written = write_atomically(path, mode, |file| file.write_all(text.as_bytes()));
    written.map_err(|error| Error::new(crate::Code::Disk, format!("{}: {error}", path.display())))
}

/// Replaces a file with what `write` writes. After an error, the old file is unchanged.
pub(crate) fn write_atomically<T>(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<T>,
) -> io::Result<T> {
    create_durably(parent_of(path))?;
    let draft: PathBuf = path.with_added_extension(format!("{:08x}.part", getrandom::u32()?));
    let mut file =
        File::options().read(true).write(true).create_new(true).mode(mode).open(&draft)?;
    let written = write(&mut file).and_then(|value| {
        file.sync_all()?;
        fs::rename(&draft, path)?;
        sync_directory(parent_of(path)).map(|()| value)
    });
    written.inspect_err(|_| drop(fs::remove_file(&draft)))
}
