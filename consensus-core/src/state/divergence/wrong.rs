//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::mutant::Mutant;
use crate::base::bug_switch::Bugs;

pub(super) fn minority_decides(bugs: Bugs<Mutant>, needed: usize) -> usize {
    if bugs.has(Mutant::MinorityDecides) { 1 } else { needed }
}
