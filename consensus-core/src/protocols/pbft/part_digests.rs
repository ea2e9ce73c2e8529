//! The digests by which each part of a snapshot can be verified when it arrives.
//!
//! The digest of a part covers its bytes and the digest of the next part. A quorum signs the digest
//! of the first part. The checksums of the manifest would not do: a liar can forge them.

use super::keys::Digest;

/// The digests of a snapshot's parts. They are computed from the last part to the first.
#[derive(Clone, Debug)]
pub(super) struct PartDigests {
    parts: u32,
    /// The digest of the end, of the last part, of the one before it, and so on.
    reversed: Vec<Digest>,
}

/// Returns the digest of a part. `rest` is the digest of the next one.
pub(super) fn part_digest(bytes: &[u8], rest: Digest) -> Digest {
    Digest::of("part", &[bytes, rest.as_bytes()])
}

impl PartDigests {
    pub(super) fn new(parts: u32) -> Self {
        Self { parts, reversed: vec![Digest::of("end", &[])] }
    }

    /// Returns the part to add next; `None` if all were added.
    pub(super) fn missing(&self) -> Option<u32> {
        self.parts.checked_sub(self.reversed.len() as u32)
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        let rest = *self.reversed.last().expect("the digest of the end is always there");
        self.reversed.push(part_digest(bytes, rest));
    }

    /// Returns the digest of the whole snapshot, once all parts were added.
    pub(super) fn root(&self) -> Option<Digest> {
        self.reversed.get(self.parts as usize).copied()
    }

    /// Returns the digest after a part; `None` if it is not known, or there is no such part.
    pub(super) fn after(&self, part: u32) -> Option<Digest> {
        self.reversed.get(self.parts.checked_sub(part)?.checked_sub(1)? as usize).copied()
    }
}
