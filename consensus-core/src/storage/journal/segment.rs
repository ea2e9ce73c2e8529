//! The files of a journal: their names and their headers.

use bytes::{Buf, BufMut};

use super::{
    Disk, DiskError, JournalError, JournalId,
    batch::Link,
    config::SEGMENT_BYTES_MAX,
    sum::{Place, SUM_BYTES},
};

/// The unit that a disk writes either wholly or not at all.
pub(super) const SECTOR_BYTES: usize = 512;
/// The header has a sector of its own, which is never written again.
pub(super) const HEADER_BYTES: usize = SECTOR_BYTES;
/// The first bytes of a segment. None of them is zero, so that the start of a header is never
/// mistaken for unwritten space.
const MAGIC: [u8; 8] = *b"rjournal";
/// The version of the format. Magic, version and sum have the same offsets in every version.
const VERSION: u32 = 1;

const SUFFIX: &str = ".journal";
const UNFINISHED_SUFFIX: &str = ".journal.new";

/// Returns the name of segment `number`.
pub(super) fn name(number: u64) -> String {
    format!("{number:016x}{SUFFIX}")
}

/// Returns the name of segment `number` while it is being created.
pub(super) fn unfinished_name(number: u64) -> String {
    format!("{number:016x}{UNFINISHED_SUFFIX}")
}

/// Returns whether `file` is a segment whose creation was not finished.
pub(super) fn is_unfinished_name(file: &str) -> bool {
    file.ends_with(UNFINISHED_SUFFIX)
}

/// Returns the number of the segment with the name `file`; `None` if that is not the name of a
/// segment.
pub(super) fn number(file: &str) -> Option<u64> {
    let number = u64::from_str_radix(file.strip_suffix(SUFFIX)?, 16).ok()?;
    (name(number) == file).then_some(number)
}

/// Creates segment `number` with `length` bytes that start with `content`; replaces an existing
/// one.
///
/// The file gets its name last, when all of it is durable. So after a crash, a file with that name
/// is always a whole segment.
pub(super) fn install<D: Disk>(
    disk: &mut D,
    number: u64,
    length: usize,
    content: &[u8],
) -> Result<(), DiskError> {
    let unfinished = unfinished_name(number);
    disk.create(&unfinished, length as u64)?;
    disk.write(&unfinished, 0, content)?;
    disk.sync(&unfinished)?;
    disk.rename(&unfinished, &name(number))
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) journal: JournalId,
    pub(super) number: u64,
    /// The length of the file.
    pub(super) length: usize,
    /// The link of the segment's first batch: its number, and the sum of the batch before it.
    pub(super) first: Link,
}

impl Header {
    /// Returns the first sector of the segment.
    pub(super) fn encode(self) -> Vec<u8> {
        self.encode_as(VERSION)
    }

    fn encode_as(self, version: u32) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.put_slice(&MAGIC);
        bytes.put_u32_le(version);
        bytes.put_u32_le(0);
        bytes.put_u128_le(self.journal.0);
        bytes.put_u64_le(self.number);
        bytes.put_u64_le(self.length as u64);
        bytes.put_u64_le(self.first.number);
        bytes.put_u64_le(self.first.previous);
        bytes.resize(HEADER_BYTES - SUM_BYTES, 0);
        let sum = self.place().sum(&bytes);
        bytes.put_u64_le(sum);
        bytes
    }

    /// Reads the header of segment `number` of `journal` from `bytes`, the content of `file`.
    ///
    /// Returns `None` if the file ends within the header, or the end of the header is missing and
    /// only zeros follow. No batch was written to such a file.
    ///
    /// # Errors
    /// [`JournalError`], if `bytes` start with anything else than the header of this segment.
    pub(super) fn read(
        bytes: &[u8],
        file: &str,
        number: u64,
        journal: JournalId,
    ) -> Result<Option<Self>, JournalError> {
        let corrupt = |reason| JournalError::Corrupt { file: file.to_owned(), offset: 0, reason };
        let is_magic = |magic: &[u8]| MAGIC.starts_with(magic);

        let header = bytes.get(..HEADER_BYTES).filter(|header| header.last() != Some(&0));
        let Some(header) = header else {
            let written = without_trailing_zeros(bytes);
            if !is_magic(written.get(..MAGIC.len()).unwrap_or(written)) {
                return Err(JournalError::UnknownFormat { file: file.to_owned() });
            }
            if written.len() > HEADER_BYTES {
                return Err(corrupt("the end of its header is missing, and batches follow"));
            }
            return Ok(None);
        };

        let (fields, mut sum) = header.split_at(HEADER_BYTES - SUM_BYTES);
        let mut input = fields;
        if !is_magic(&input.copy_to_bytes(MAGIC.len())) {
            return Err(JournalError::UnknownFormat { file: file.to_owned() });
        }
        let version = input.get_u32_le();
        let _reserved = input.get_u32_le();
        let header = Self {
            journal: JournalId(input.get_u128_le()),
            number: input.get_u64_le(),
            length: usize::try_from(input.get_u64_le()).unwrap_or(usize::MAX),
            first: Link { number: input.get_u64_le(), previous: input.get_u64_le() },
        };
        if sum.get_u64_le() != header.place().sum(fields) {
            return Err(corrupt("its header does not match the header's sum"));
        }
        if version != VERSION {
            return Err(JournalError::UnknownVersion {
                file: file.to_owned(),
                version,
                known: VERSION,
            });
        }
        if header.journal != journal {
            return Err(JournalError::Foreign {
                file: file.to_owned(),
                found: header.journal,
                expected: journal,
            });
        }
        if header.number != number {
            return Err(JournalError::Misnamed { file: file.to_owned(), number: header.number });
        }
        if header.length > SEGMENT_BYTES_MAX || header.length < bytes.len() {
            return Err(corrupt("its length differs from the length in its header"));
        }
        Ok(Some(header))
    }

    fn place(self) -> Place {
        Place { journal: self.journal, segment: self.number, offset: 0 }
    }
}

/// Returns `bytes` up to the last one that is not zero.
pub(super) fn without_trailing_zeros(bytes: &[u8]) -> &[u8] {
    // When a node starts, most of a segment is zeros. Comparing them in blocks is faster.
    const ZEROS: &[u8] = &[0; 4_096];
    let mut bytes = bytes;
    while let Some(rest) = bytes.strip_suffix(ZEROS) {
        bytes = rest;
    }
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    bytes.get(..end).unwrap_or(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a segment with another format version is refused because of its version, not as
    // damaged.
    #[test]
    fn other_format_version_is_refused() {
        let journal = JournalId(9);
        let header = Header { journal, number: 3, length: 8_192, first: Link::FIRST };
        let read = |bytes: &[u8]| Header::read(bytes, "file", 3, journal);
        assert_eq!(read(&header.encode()), Ok(Some(header)));
        let refused =
            JournalError::UnknownVersion { file: "file".to_owned(), version: 2, known: 1 };
        assert_eq!(read(&header.encode_as(2)), Err(refused));
    }

    // Goal: each name belongs to exactly one number, so that no segment is read twice.
    #[test]
    fn names_and_numbers_match() {
        for expected in [0, 1, 0xabc, u64::MAX] {
            assert_eq!(number(&name(expected)), Some(expected));
            assert!(is_unfinished_name(&unfinished_name(expected)));
            assert_eq!(number(&unfinished_name(expected)), None);
        }
        for strange in ["1.journal", "000000000000000A.journal", "+000000000000001.journal", ""] {
            assert_eq!(number(strange), None, "{strange}");
        }
    }
}
