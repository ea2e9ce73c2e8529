//! Writes a file from front to back, past the page cache where the file system allows it.
//!
//! A node reads its journal only when it starts. So the cache has no use, but costs a copy, memory,
//! and a search for changed pages at each sync.
//!
//! A direct write covers whole blocks. It repeats the start of its first block, and pads its last
//! block with zeros. The page cache writes the same blocks, so a crash has the same effects. A
//! direct write is not durable: the file must still be synced.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

/// The alignment of offsets, lengths and memory. It is a multiple of the sector size of disks.
const BLOCK: usize = 4 << 10;

/// The maximum length of one direct write. It limits the memory of a writer.
const WRITE_BYTES_MAX: usize = 1 << 20;

/// Writes into the part of a file that has only zeros. The length of the file does not change.
pub(super) struct SequentialWriter {
    /// The offset at which the next write starts.
    end: u64,
    /// `None` if the writes go through the page cache.
    direct: Option<DirectFile>,
}

impl SequentialWriter {
    /// Prepares writes from `start` on. `file` is the open file at `path`.
    pub(super) fn open(file: &File, path: &Path, start: u64) -> Self {
        let direct = DirectFile::open(file, path, start).inspect_err(|error| {
            tracing::debug!(path = %path.display(), %error, "writing through the page cache");
        });
        Self { end: start, direct: direct.ok() }
    }

    /// Returns the offset at which the next write starts.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Returns whether writes bypass the page cache.
    pub(super) fn is_direct(&self) -> bool {
        self.direct.is_some()
    }

    /// Writes `bytes` after those of the last write. `file` is the one that `open` got.
    ///
    /// # Errors
    /// Any error of the file system. A part of the bytes may be written then.
    pub(super) fn write(&mut self, file: &File, bytes: &[u8]) -> io::Result<()> {
        match self.direct.as_mut().map(|direct| direct.write(self.end, bytes)) {
            None => file.write_all_at(bytes, self.end)?,
            Some(Ok(())) => {}
            Some(Err(error)) => {
                // Its memory may no longer have the block at `end`.
                self.direct = None;
                // Some file systems accept direct reads of a block, but only larger writes.
                if error.kind() != io::ErrorKind::InvalidInput {
                    return Err(error);
                }
                file.write_all_at(bytes, self.end)?;
            }
        }
        self.end += bytes.len() as u64;
        Ok(())
    }
}

/// A file that is open for direct writes.
struct DirectFile {
    file: File,
    /// Its [`aligned`] part begins with the bytes that are written of the current block.
    memory: Vec<u8>,
}

impl DirectFile {
    fn open(cached: &File, path: &Path, start: u64) -> io::Result<Self> {
        // The padding of the last block would make the file longer.
        if !cached.metadata()?.len().is_multiple_of(BLOCK as u64) {
            return Err(io::Error::other("the file ends within a block"));
        }
        // At the limit of open files, the page cache is better than to wait for a descriptor.
        let file = open_direct(path)?;
        let mut memory = vec![0; WRITE_BYTES_MAX + BLOCK];
        let block = aligned(&mut memory).split_at_mut(BLOCK).0;
        file.read_exact_at(block, start - start % BLOCK as u64)?;
        Ok(Self { file, memory })
    }

    /// Writes `bytes` at `offset`, where the last write has ended.
    fn write(&mut self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let buffer = aligned(&mut self.memory);
        while !bytes.is_empty() {
            let repeated = (offset % BLOCK as u64) as usize;
            let (part, rest) = bytes.split_at(bytes.len().min(WRITE_BYTES_MAX - repeated));
            let filled = repeated + part.len();
            let blocks = buffer.split_at_mut(filled.next_multiple_of(BLOCK)).0;
            let (content, padding) = blocks.split_at_mut(filled);
            content.split_at_mut(repeated).1.copy_from_slice(part);
            padding.fill(0);
            self.file.write_all_at(blocks, offset - repeated as u64)?;
            buffer.copy_within(filled - filled % BLOCK..filled, 0);
            offset += part.len() as u64;
            bytes = rest;
        }
        Ok(())
    }
}

/// Returns the part of `memory` that starts at a multiple of [`BLOCK`].
fn aligned(memory: &mut [u8]) -> &mut [u8] {
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK;
    memory.split_at_mut(start).1
}

#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;

    let direct = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    File::options().read(true).write(true).custom_flags(direct).open(path)
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Writes pieces of these lengths to a file of `length`, and compares the file after each. The
    /// writer is opened again before every third piece. Returns whether all writes were direct.
    fn check_writes(length: usize, pieces: impl IntoIterator<Item = usize>) -> bool {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path();
        let file = file.as_file();
        file.set_len(length as u64).unwrap();
        let mut expected = vec![0; length];
        let mut end = 0;
        let mut is_direct = true;
        let mut writer = SequentialWriter::open(file, path, 0);
        for (number, piece) in pieces.into_iter().enumerate() {
            if number % 3 == 2 {
                writer = SequentialWriter::open(file, path, writer.end());
            }
            let bytes: Vec<u8> = (end..end + piece).map(|at| (at % 251 + 1) as u8).collect();
            writer.write(file, &bytes).unwrap();
            expected[end..end + piece].copy_from_slice(&bytes);
            end += piece;
            assert!(fs::read(path).unwrap() == expected, "piece {number} of {piece} bytes");
            is_direct &= writer.is_direct();
        }
        is_direct
    }

    // Goal: after each write, the file has all bytes so far, then only zeros, and its old length.
    // Method: writes that start and end within blocks, at their borders, and at the end of the
    // file, and writes that are longer than the writer's memory.
    #[test]
    fn file_has_exactly_what_was_written() {
        let probe = tempfile::NamedTempFile::new().unwrap();
        let is_supported = open_direct(probe.path()).is_ok();
        let short = [1, 63, BLOCK - 64, BLOCK, 1, BLOCK, 3 * BLOCK - 2, 1, 0, 700, BLOCK - 700];
        assert_eq!(check_writes(short.iter().sum(), short), is_supported);
        let long = [512, WRITE_BYTES_MAX, WRITE_BYTES_MAX - 512, 2 * WRITE_BYTES_MAX + 9, 100];
        assert_eq!(check_writes(5 * WRITE_BYTES_MAX, long), is_supported);
    }

    // Goal: a failed write is reported, and can be repeated without a loss of earlier bytes.
    // Method: the handle for direct writes is replaced by one that can only read.
    #[test]
    fn failed_write_can_be_repeated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path();
        let file = file.as_file();
        file.set_len(2 * BLOCK as u64).unwrap();
        let mut writer = SequentialWriter::open(file, path, 0);
        writer.write(file, &[1; 100]).unwrap();
        let memory = vec![0; WRITE_BYTES_MAX + BLOCK];
        writer.direct = Some(DirectFile { file: File::open(path).unwrap(), memory });
        assert!(writer.write(file, &[2; BLOCK]).is_err());
        writer.write(file, &[2; BLOCK]).unwrap();
        let expected = [&[1; 100][..], &[2; BLOCK], &[0; BLOCK - 100]].concat();
        assert!(fs::read(path).unwrap() == expected);
    }

    // Goal: if the file system refuses a direct write, this and later writes use the page cache.
    // Method: the handle for direct writes is replaced by a file of the kernel that takes only
    // numbers, and refuses other bytes with the same error.
    #[cfg(target_os = "linux")]
    #[test]
    fn refused_direct_write_uses_the_page_cache() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path();
        let file = file.as_file();
        file.set_len(BLOCK as u64).unwrap();
        let mut writer = SequentialWriter::open(file, path, 0);
        let refusing = File::options().write(true).open("/proc/self/oom_score_adj").unwrap();
        let memory = vec![0; WRITE_BYTES_MAX + BLOCK];
        writer.direct = Some(DirectFile { file: refusing, memory });
        writer.write(file, b"first ").unwrap();
        writer.write(file, b"second").unwrap();
        assert!(!writer.is_direct());
        assert!(fs::read(path).unwrap().starts_with(b"first second\0"));
    }

    // Goal: a file that ends within a block keeps its length, which recovery checks.
    #[test]
    fn file_that_ends_within_a_block_does_not_grow() {
        assert!(!check_writes(BLOCK + 512, [512, BLOCK - 64, 64]));
    }
}
