//! What makes the journal fast in the file system of this machine: files that are prepared in
//! advance, and writes that bypass the page cache.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use super::{sequential::SequentialWriter, spare::Spare};
use crate::{base::descriptors, surroundings::system_disk::PRIVATE_FILE};

/// The journal's directory in the file system of this machine.
pub(super) struct LocalFiles {
    directory: PathBuf,
    spare: Spare,
    /// The file that was written last. `None` after any other change of that file.
    tail: Option<Tail>,
}

/// A file that is written from front to back.
struct Tail {
    name: String,
    file: File,
    writer: SequentialWriter,
}

impl LocalFiles {
    /// `length` is the length of all files in the directory.
    pub(super) fn new(directory: &Path, length: u64) -> Self {
        Self { directory: directory.to_owned(), spare: Spare::new(directory, length), tail: None }
    }

    pub(super) fn prepare_first_file(&mut self) {
        self.spare.prepare_now();
    }

    /// Creates a file of zeros. The caller must sync the directory.
    pub(super) fn create(&mut self, name: &str, length: u64) -> io::Result<()> {
        let path = self.directory.join(name);
        match self.spare.take(length) {
            Some(spare_path) => fs::rename(spare_path, path),
            None => create_filled(&path, length).map(drop),
        }
    }

    /// Writes into the part of a file that has only zeros.
    pub(super) fn write_last(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let continued =
            self.tail.take().filter(|tail| tail.name == name && tail.writer.end() == offset);
        let mut tail = match continued {
            Some(tail) => tail,
            None => {
                let path = self.directory.join(name);
                let file = open_existing(&path)?;
                let writer = SequentialWriter::open(&file, &path, offset);
                Tail { name: name.to_owned(), file, writer }
            }
        };
        tail.writer.write(&tail.file, bytes)?;
        self.tail = Some(tail);
        self.spare.notify_written(offset, bytes.len() as u64);
        Ok(())
    }

    /// Returns whether the device has these bytes. After a failed sync, the page cache may have
    /// others, so it is bypassed.
    #[cfg(target_os = "linux")]
    pub(super) fn is_on_device(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<bool> {
        use std::os::unix::fs::FileExt;

        // Such a read needs whole blocks, both in the file and in memory.
        const BLOCK: usize = 4 << 10;
        let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        let path = self.directory.join(name);
        let file =
            descriptors::open(|| OpenOptions::new().read(true).custom_flags(flags).open(&path))?;
        file.sync_data()?;
        let skipped = offset as usize % BLOCK;
        let length = (skipped + bytes.len()).next_multiple_of(BLOCK);
        let mut buffer = vec![0; length + BLOCK];
        let start = buffer.as_ptr().align_offset(BLOCK);
        let blocks = &mut buffer[start..start + length];
        let read = file.read_at(blocks, offset - skipped as u64)?;
        Ok(blocks.get(skipped..read).is_some_and(|stored| stored.starts_with(bytes)))
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn is_on_device(&self, _: &str, _: u64, _: &[u8]) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Drops the writer of a file that is changed in another way, because it keeps a block of it.
    pub(super) fn drop_tail(&mut self, name: &str) {
        self.tail.take_if(|tail| tail.name == name);
    }

    /// Renames a file so that it can become a later one. Returns false if it must be deleted.
    pub(super) fn keep_for_reuse(&mut self, name: &str) -> bool {
        self.spare.released.keep(&self.directory.join(name))
    }
}

/// Creates a file of `length` that has no space on the disk yet. An existing file is replaced.
pub(super) fn create_sparse(path: &Path, length: u64) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true).mode(PRIVATE_FILE);
    let file = descriptors::open(|| options.open(path))?;
    file.set_len(length)?;
    Ok(file)
}

/// Opens an existing file to read and write it.
pub(super) fn open_existing(path: &Path) -> io::Result<File> {
    descriptors::open(|| OpenOptions::new().read(true).write(true).open(path))
}

/// Creates a durable file of `length` zeros, as fast as the disk allows.
pub(super) fn create_filled(path: &Path, length: u64) -> io::Result<File> {
    let file = create_sparse(path, length)?;
    let writer = SequentialWriter::open(&file, path, 0);
    write_zeros(&file, writer, length, 1 << 20, |_| Ok(()))?;
    Ok(file)
}

/// Fills a file of `length` with zeros and makes it durable. After each piece of `piece` bytes
/// it calls `pause` with the number of bytes written.
pub(super) fn write_zeros(
    file: &File,
    mut writer: SequentialWriter,
    length: u64,
    piece: usize,
    mut pause: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<()> {
    let zeros = vec![0; piece.min(usize::try_from(length).unwrap_or(piece))];
    let mut done = 0;
    while done < length {
        let piece = usize::try_from(length - done).unwrap_or(usize::MAX).min(zeros.len());
        writer.write(file, zeros.get(..piece).unwrap_or_default())?;
        done += piece as u64;
        pause(done)?;
    }
    file.sync_all()
}

/// Allocates the `length` bytes of a file without writing them. They read as zeros, whatever the
/// file had before. Some file systems cannot do this.
#[cfg(target_os = "linux")]
pub(super) fn reserve(file: &File, length: u64) -> io::Result<()> {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::ZERO_RANGE, 0, length)?;
    file.sync_all()
}

#[cfg(not(target_os = "linux"))]
pub(super) fn reserve(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
