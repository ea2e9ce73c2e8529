//! How a signing client and a replica use the numbers of attempts.
//!
//! A signed reply names its request by a digest, so these numbers are free for other uses. Earlier
//! releases always send 0, and ignore what they get.

use consensus_core::client::Attempt;

/// Marks a response with a signed reply.
pub(crate) const REPLY_ATTEMPT: Attempt = Attempt(0);

/// Marks a response with the proofs of later epochs.
pub(crate) const PROOFS_ATTEMPT: Attempt = Attempt(1);

/// Returns the attempt for a request that is signed in this epoch.
pub(crate) fn attempt_of_epoch(epoch: u64) -> Attempt {
    Attempt(epoch.saturating_add(1))
}

/// Returns the epoch in which a request is signed; `None` if its client cannot follow proofs.
pub(crate) fn epoch_of_attempt(attempt: Attempt) -> Option<u64> {
    attempt.0.checked_sub(1)
}
