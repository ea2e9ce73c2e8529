//! Checksums ("sums") that are valid at one place only.

use bytes::BufMut;
use twox_hash::XxHash3_64;

use super::JournalId;

/// The length of a sum.
pub(super) const SUM_BYTES: usize = 8;

/// Bits that are set in the last byte of every sum, so that it is never zero, not even with one bit
/// flipped.
///
/// That byte is written last. If it is zero, the end of the batch or header was not written.
const ENDED: u64 = 0x81 << 56;

/// The place of a header or a batch. The sum is seeded with it, so it does not match at any other
/// place.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) journal: JournalId,
    pub(super) segment: u64,
    pub(super) offset: usize,
}

impl Place {
    /// Returns the sum of `bytes` at this place.
    pub(super) fn sum(self, bytes: &[u8]) -> u64 {
        let mut seed = [0; 32];
        let mut fields = seed.as_mut_slice();
        fields.put_u128_le(self.journal.0);
        fields.put_u64_le(self.segment);
        fields.put_u64_le(self.offset as u64);
        sum(XxHash3_64::oneshot(&seed), bytes)
    }
}

/// Returns the sum of `bytes` under `seed`.
pub(super) fn sum(seed: u64, bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(seed, bytes) | ENDED
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a single flipped bit never makes the last byte of a sum zero, which would mean that it
    // was not written.
    #[test]
    fn the_last_byte_is_not_zero_even_with_a_bit_flipped() {
        for seed in 0..2_000 {
            let last = sum(seed, b"anything").to_le_bytes()[SUM_BYTES - 1];
            assert!(last.count_ones() >= 2, "{last:08b}");
        }
    }
}
