//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{epoch_proof::EpochProof, mutant::Mutant};
use crate::base::bug_switch::Bugs;

pub(super) fn client_trusts_proof<'a>(
    bugs: Bugs<Mutant>,
    valid: &'a [EpochProof],
    offered: &'a [EpochProof],
) -> &'a [EpochProof] {
    if bugs.has(Mutant::ClientTrustsProof) { offered } else { valid }
}
