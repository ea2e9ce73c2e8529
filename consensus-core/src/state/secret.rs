//! The secret from which a group's random numbers are derived.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::contract::log::Index;

/// Bytes that a node has drawn from the operating system. They are never shown.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entropy(pub [u8; 32]);

impl fmt::Debug for Entropy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Entropy(..)")
    }
}

/// The entropy that a group has adopted through its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secret {
    pub(crate) entropy: Entropy,
    /// The index, as commands see it, of the entry that has brought it.
    pub(crate) since: u64,
}

impl Secret {
    /// Returns the seed of the command at `index`, given the one that anybody can compute.
    pub(crate) fn hide(&self, index: Index, public_seed: [u8; 32]) -> [u8; 32] {
        // A transaction that was prepared earlier must get the same numbers when it commits.
        if index.0 < self.since {
            return public_seed;
        }
        Sha256::new().chain_update(self.entropy.0).chain_update(public_seed).finalize().into()
    }
}
