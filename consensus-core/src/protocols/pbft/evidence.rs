//! Proof that a replica has signed two statements of which a correct one signs only one.

use std::fmt;

use super::{
    message::{Checkpoint, Commit, PrePrepare, Prepare, Signable, Signed},
    signing::Verifier,
};
use crate::contract::membership::voters::NodeId;

/// Two statements of a faulty replica that contradict each other. Anyone who knows the replicas'
/// keys can [check](Evidence::is_valid) them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Two proposals for one position in one view.
    PrePrepares(Signed<PrePrepare>, Signed<PrePrepare>),
    /// Votes for two proposals for one position in one view.
    Prepares(Signed<Prepare>, Signed<Prepare>),
    /// Votes for two decisions for one position in one view.
    Commits(Signed<Commit>, Signed<Commit>),
    /// Two states after one position.
    Checkpoints(Signed<Checkpoint>, Signed<Checkpoint>),
}

impl Evidence {
    /// Returns the faulty replica.
    pub fn replica(&self) -> NodeId {
        match self {
            Self::PrePrepares(first, _) => first.signer,
            Self::Prepares(first, _) => first.signer,
            Self::Commits(first, _) => first.signer,
            Self::Checkpoints(first, _) => first.signer,
        }
    }

    /// Returns whether both statements are signed by the same replica, and contradict each other.
    pub fn is_valid(&self, verifier: &Verifier) -> bool {
        fn are_signed<T: Signable>(
            verifier: &Verifier,
            (one, two): (&Signed<T>, &Signed<T>),
        ) -> bool {
            one.signer == two.signer && verifier.is_signed(one) && verifier.is_signed(two)
        }
        let contradict = |one: &PrePrepare, two: &PrePrepare| {
            (one.view, one.sequence) == (two.view, two.sequence) && one.digest != two.digest
        };
        match self {
            Self::PrePrepares(one, two) => {
                contradict(&one.body, &two.body) && are_signed(verifier, (one, two))
            }
            Self::Prepares(one, two) => {
                contradict(&one.body.0, &two.body.0) && are_signed(verifier, (one, two))
            }
            Self::Commits(one, two) => {
                contradict(&one.body.0, &two.body.0) && are_signed(verifier, (one, two))
            }
            Self::Checkpoints(one, two) => {
                one.body.sequence() == two.body.sequence()
                    && one.body != two.body
                    && are_signed(verifier, (one, two))
            }
        }
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replica = self.replica();
        let (kind, PrePrepare { view, sequence, .. }) = match self {
            Self::PrePrepares(one, _) => ("pre-prepares", one.body),
            Self::Prepares(one, _) => ("prepares", one.body.0),
            Self::Commits(one, _) => ("commits", one.body.0),
            Self::Checkpoints(one, _) => {
                let position = one.body.sequence().0;
                return write!(f, "{replica} signed two checkpoints for position {position}");
            }
        };
        write!(f, "{replica} signed two {kind} for position {} in view {}", sequence.0, view.0)
    }
}
