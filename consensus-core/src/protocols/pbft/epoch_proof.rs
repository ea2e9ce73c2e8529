//! The proofs that an epoch may end, and that it has ended.

use super::{
    keyring::Keyring,
    keys::Digest,
    message::{Approval, Checkpoint, Sequence, Signed, StableCheckpoint},
    signing::Verifier,
};

/// The number of changes whose proofs a replica keeps. A node or a client that has missed more
/// needs a new list of keys from its owner.
pub const PROOFS_MAX: usize = 64;

/// The proof that the owners of a quorum want the next keyring. It takes a position like a batch,
/// and that position is the last one of its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The next replicas.
    pub next: Keyring,
    /// The approvals of a quorum.
    pub approvals: Vec<Signed<Approval>>,
}

impl Stop {
    /// Returns the digest under which the stop is proposed. No batch has it, so a release that knows
    /// no stops can never execute past one.
    pub fn digest(&self) -> Digest {
        Digest::of("stop", &[self.next.digest().as_bytes()])
    }
}

/// The proof that an epoch has ended with a certain state, and which replicas continue from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochProof {
    /// The replicas of the epoch that has ended.
    pub previous: Keyring,
    /// The replicas of the next epoch.
    pub next: Keyring,
    /// The equal checkpoints at the stop, signed by a quorum of the previous replicas.
    pub checkpoints: Vec<Signed<Checkpoint>>,
    /// The digest of the client table at the stop.
    pub clients: Digest,
}

/// The proofs of consecutive changes, as a remote client gets them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochProofs(pub Vec<EpochProof>);

/// What a replica needs to enter a later epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Succession {
    /// The proofs of consecutive changes, from the earliest to the latest.
    pub proofs: Vec<EpochProof>,
    /// The checkpoint of the last proof, or a later one.
    pub checkpoint: StableCheckpoint,
}

/// Returns what the checkpoint at a stop has in place of the digest of the client table. By signing
/// it, a replica also signs the next keyring.
pub(super) fn final_clients_digest(clients: Digest, next: &Keyring) -> Digest {
    Digest::of("final clients", &[clients.as_bytes(), next.digest().as_bytes()])
}

impl EpochProof {
    /// Returns the position of the stop.
    pub fn sequence(&self) -> Sequence {
        self.checkpoints.first().map(|vote| vote.body.sequence()).unwrap_or_default()
    }

    /// Returns whether this proof ends the epoch of `verifier`.
    pub fn ends(&self, verifier: &Verifier) -> bool {
        let Some(first) = self.checkpoints.first() else { return false };
        let keyring = verifier.keyring();
        self.previous.digest() == keyring.digest()
            && self.next.epoch() > keyring.epoch()
            && first.body.clients == final_clients_digest(self.clients, &self.next)
            && self.checkpoints.iter().all(|vote| vote.body == first.body)
            && verifier.are_signed_by_quorum(&self.checkpoints)
    }

    /// Returns whether `stable` is the checkpoint at the stop.
    pub(super) fn has_checkpoint(&self, stable: &StableCheckpoint) -> bool {
        stable.checkpoints == self.checkpoints && stable.clients.digest() == self.clients
    }
}

/// Returns the proofs that lead on from the epoch of `verifier`, as far as they are valid. Each is
/// verified with the keys of the epoch that it ends.
pub(super) fn proofs_after<'a>(verifier: &Verifier, proofs: &'a [EpochProof]) -> &'a [EpochProof] {
    let present = verifier.keyring().digest();
    let Some(first) = proofs.iter().position(|proof| proof.previous.digest() == present) else {
        return &[];
    };
    let mut verifier = verifier.clone();
    let is_valid = |proof: &&EpochProof| {
        let ends_epoch = proof.ends(&verifier);
        verifier = verifier.with_replicas_of(&proof.next);
        ends_epoch
    };
    let valid_count = proofs.iter().skip(first).take(PROOFS_MAX).take_while(is_valid).count();
    proofs.get(first..first + valid_count).unwrap_or_default()
}
