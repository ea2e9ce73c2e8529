//! The files that an operator names: certificates, keys and backups. They are always in the file
//! system of this machine, also if a node has another disk.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Mutex,
};

use rustix::fs::{AtFlags, CWD, linkat};

use crate::{
    base::{
        error::{Error, Result},
        sync::lock,
    },
    surroundings::DiskPath,
};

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
    written.map_err(|error| {
        Error::new(crate::base::error::Code::Disk, format!("{}: {error}", path.display()))
    })
}

/// The most symbolic links that are followed in a row, as in Linux.
const LINKS_MAX: usize = 40;

/// Returns `path`, and each path to which its symbolic links lead. The last one need not exist.
pub(crate) fn follow_links(path: &Path) -> impl Iterator<Item = PathBuf> {
    let next = |link: &PathBuf| Some(parent_of(link).join(link.read_link().ok()?));
    std::iter::successors(Some(path.to_owned()), next).take(LINKS_MAX + 1)
}

/// The temporary names of the files that [`write_atomically`] is writing.
static DRAFTS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Removes unfinished files, and ends the process.
pub(crate) fn exit_without_drafts(code: i32) -> ! {
    let drafts = lock(&DRAFTS);
    for draft in drafts.iter() {
        let _ = fs::remove_file(draft);
    }
    std::process::exit(code)
}

/// Replaces a regular file with what `write` writes. After an error, the old file is unchanged. A
/// symbolic link stays, and its target is replaced.
pub(crate) fn write_atomically<T>(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<T>,
) -> io::Result<T> {
    let mut draft = Draft::create(path, mode)?;
    let value = write(&mut draft.file)?;
    draft.finish().map(|()| value)
}

/// An unfinished file. Where the file system allows it, it has no name, so that not even a killed
/// process leaves it behind.
struct Draft {
    file: File,
    /// The path of its descriptor, if it has no name.
    descriptor: Option<PathBuf>,
    name: PathBuf,
    target: PathBuf,
}

impl Draft {
    fn create(path: &Path, mode: u32) -> io::Result<Self> {
        if path.try_exists()? && !path.is_file() {
            return Err(io::Error::other("it is not a regular file; name another one"));
        }
        DiskPath::local(parent_of(path)).create_directory()?;
        let target = follow_links(path).last().expect("it begins with the path");
        let name = target.with_file_name(format!("{:016x}.part", getrandom::u64()?));
        let mut options = File::options();
        options.read(true).write(true).mode(mode);
        let mut drafts = lock(&DRAFTS);
        let (file, descriptor) = match open_unnamed(parent_of(&target), options.clone()) {
            Some((file, descriptor)) => (file, Some(descriptor)),
            None => (options.create_new(true).open(&name)?, None),
        };
        drafts.push(name.clone());
        Ok(Self { file, descriptor, name, target })
    }

    fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        if let Some(descriptor) = &self.descriptor {
            linkat(CWD, descriptor, CWD, &self.name, AtFlags::SYMLINK_FOLLOW)?;
            // The number of links has changed.
            self.file.sync_all()?;
        }
        fs::rename(&self.name, &self.target)?;
        DiskPath::local(parent_of(&self.target)).sync_directory()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        fs::remove_file(&self.name).ok();
        lock(&DRAFTS).retain(|name| *name != self.name);
    }
}

/// Opens a file without a name. Returns it with the path of its descriptor.
#[cfg(target_os = "linux")]
fn open_unnamed(directory: &Path, mut options: fs::OpenOptions) -> Option<(File, PathBuf)> {
    use std::os::fd::AsRawFd;
    let flags = rustix::fs::OFlags::TMPFILE.bits().cast_signed();
    let file = options.custom_flags(flags).open(directory).ok()?;
    let descriptor = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    descriptor.exists().then_some((file, descriptor))
}

#[cfg(not(target_os = "linux"))]
fn open_unnamed(_: &Path, _: fs::OpenOptions) -> Option<(File, PathBuf)> {
    None
}
