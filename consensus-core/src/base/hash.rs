//! Hashes for which no client can make two equal ones.

use sha2::{Digest, Sha256};

/// Returns the hash of `parts`. `purpose` keeps hashes of different things apart.
pub(crate) fn sha256(purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in [purpose.as_bytes()].iter().chain(parts) {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Returns the digest of a command with an idempotency key, under PBFT.
pub(crate) fn keyed_digest(command: &[u8]) -> u128 {
    let half = sha256("command", &[command]).first_chunk().copied();
    u128::from_le_bytes(half.expect("a hash has 32 bytes"))
}
