//! Tells a cluster from another one with the same name, by the data directories of its nodes.

use sha2::{Digest, Sha256};

use super::Identity;

impl Identity {
    /// Returns a hash for the data directory of each node that this one has met, including its own.
    /// The incarnations themselves prove a membership, and so must not be shown.
    pub(crate) fn fingerprint_numbers(&self) -> Vec<u64> {
        let peers = self.peer_table.peers().into_iter();
        let incarnations = peers.filter_map(|(_, peer)| peer.incarnation).chain([self.incarnation]);
        incarnations.map(fingerprint).collect()
    }

    /// Returns the same hashes as text.
    pub(crate) fn fingerprints(&self) -> Vec<String> {
        self.fingerprint_numbers().iter().map(|number| format!("{number:016x}")).collect()
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn own_fingerprint(&self) -> u64 {
        fingerprint(self.incarnation)
    }

    /// Returns whether this node has met a majority of its cluster, or is its only member.
    #[cfg(feature = "postgres")]
    pub(crate) fn knows_its_cluster(&self) -> bool {
        let peers = self.peer_table.peers();
        let is_about_to_join = self.founders.is_empty() && peers.is_empty();
        let is_only_member = peers.values().all(|peer| peer.removed) && !is_about_to_join;
        // A node without an address has no peers outside of its process.
        self.address.is_none() || is_only_member || self.has_met_majority()
    }
}

fn fingerprint(incarnation: u128) -> u64 {
    let hash = Sha256::digest(format!("fingerprint {incarnation}"));
    u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}
