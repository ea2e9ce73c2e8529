//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Next, leading::Leading, preparing::Elected, state::State};
use crate::{
    contract::process::{Effect, Effects, Ticket},
    protocols::multi_paxos::{Role, mutant::Mutant},
};

pub(super) fn lead_unelected(state: &mut State, out: &mut Effects<Role>) -> Option<Next> {
    if !state.config.has_bug(Mutant::NewAcceptorsNotAsked) {
        return None;
    }
    let (ballot, _) = state.begin_ballot(out);
    Some(Next::Lead(Elected { ballot, known: state.known, values: Vec::new() }))
}

/// Serves a read without a round of its own. Returns whether it did.
pub(super) fn takes_read(
    state: &State,
    leading: &mut Leading,
    ticket: Ticket,
    out: &mut Effects<Role>,
) -> bool {
    if state.config.has_bug(Mutant::ReadUnconfirmed) && leading.knows_all() {
        out.push(Effect::ReadReady { ticket, at: leading.chosen() });
        return true;
    }
    false
}
