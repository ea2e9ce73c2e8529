//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use crate::{base::bug_switch::Bugs, contract::log::Index, state::replica::Mutant};

pub(super) fn read_before_applied(bugs: Bugs<Mutant>, at: Index) -> Index {
    if bugs.has(Mutant::ReadBeforeApplied) { Index::ZERO } else { at }
}
