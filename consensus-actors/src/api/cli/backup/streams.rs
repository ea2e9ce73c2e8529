//! Where a backup comes from and goes to: files, pipes, devices, and the answer of a node.

use std::{
    fs::{File, Metadata},
    io::{self, BufReader, IsTerminal, Read},
    os::{
        fd::AsFd,
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::Path,
};

use crate::{
    api::cli::progress::Ticker, node::data_directory::seed::format::Reader,
    storage::operator_files::follow_links,
};

/// The name of standard input and output.
const STANDARD: &str = "-";

pub(in crate::api::cli) fn open_input(path: &Path) -> io::Result<Reader<impl Read + use<>>> {
    let file = if path == STANDARD { duplicate(io::stdin())? } else { File::open(path)? };
    Reader::new(BufReader::new(Input {
        file: refuse_terminal(file)?,
        bytes: 0,
        ticker: Ticker::new(),
    }))
}

/// A file that shows how much of it was read.
struct Input {
    file: File,
    bytes: usize,
    ticker: Ticker,
}

impl Read for Input {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(out)?;
        self.bytes += count;
        self.ticker.show(format_args!("{} MiB so far", self.bytes >> 20));
        Ok(count)
    }
}

/// Opens a pipe, a device or a descriptor. Returns `None` for a file that may be replaced.
pub(super) fn open_output(path: &Path) -> io::Result<Option<File>> {
    let file = if is_standard_output(path) {
        duplicate(io::stdout())?
    } else {
        let Ok(found) = path.metadata() else { return Ok(None) };
        let kind = found.file_type();
        let is_stream = kind.is_fifo() || kind.is_char_device() || is_descriptor(path);
        if !is_stream {
            check_replaceable(path, &found)?;
            return Ok(None);
        }
        File::options().append(true).open(path)?
    };
    let found = file.metadata()?;
    if !found.file_type().is_char_device() && is_same(&found, io::stderr()) {
        return Err(io::Error::other(
            "messages would be mixed into the backup; send standard error elsewhere",
        ));
    }
    refuse_terminal(file).map(Some)
}

/// Refuses to replace anything but an empty file or an earlier backup.
fn check_replaceable(path: &Path, found: &Metadata) -> io::Result<()> {
    let is_backup = || File::open(path).and_then(Reader::new).is_ok();
    if found.is_file() && (found.len() == 0 || is_backup()) {
        return Ok(());
    }
    Err(io::Error::other("it exists and is not a backup; name another file"))
}

pub(in crate::api::cli) fn is_standard_output(path: &Path) -> bool {
    path == STANDARD || path.metadata().is_ok_and(|file| is_same(&file, io::stdout()))
}

/// Returns whether a path leads to an open file of this process, as `/dev/fd/3` does.
fn is_descriptor(path: &Path) -> bool {
    let Ok(descriptors) = Path::new("/dev/fd").canonicalize() else { return false };
    follow_links(path)
        .filter_map(|link| link.parent()?.canonicalize().ok())
        .any(|directory| directory == descriptors)
}

fn is_same(file: &Metadata, stream: impl AsFd) -> bool {
    let Ok(stream) = duplicate(stream).and_then(|opened| opened.metadata()) else { return false };
    stream.dev() == file.dev() && stream.ino() == file.ino()
}

fn duplicate(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

fn refuse_terminal(file: File) -> io::Result<File> {
    if file.is_terminal() {
        return Err(io::Error::other("it is a terminal; name a file, or use a pipe"));
    }
    Ok(file)
}

/// The answer of a node. It tells a lost connection from other errors.
pub(super) struct Download<'a> {
    pub(super) body: ureq::BodyReader<'a>,
    /// Why no more bytes arrive.
    pub(super) ended: Option<String>,
}

impl Read for Download<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.body.read(out);
        self.ended = match &read {
            Ok(0) if !out.is_empty() => Some("its answer ended early".to_owned()),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        };
        read
    }
}
