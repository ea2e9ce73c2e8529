//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use crate::{base::bug_switch::Bugs, contract::membership::voters::NodeId, state::replica::Mutant};

pub(super) fn raised_too_early(
    bugs: Bugs<Mutant>,
    here: NodeId,
    members: impl Iterator<Item = NodeId>,
) -> impl Iterator<Item = NodeId> {
    members.filter(move |member| *member == here || !bugs.has(Mutant::RaisedTooEarly))
}
