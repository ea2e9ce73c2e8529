//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Next, leading::Leading, preparing::Elected, promises::PromisePage, state::State};
use crate::{
    base::{bug_switch::Bugs, time::Time},
    contract::{
        log::Index,
        process::{Effect, Effects, Ticket},
    },
    protocols::multi_paxos::{Config, Role, mutant::Mutant},
};

pub(super) fn lead_unelected(state: &mut State, out: &mut Effects<Role>) -> Option<Next> {
    if !state.config.has_bug(Mutant::NewAcceptorsNotAsked) {
        return None;
    }
    let (ballot, _) = state.begin_ballot(out);
    Some(Next::Lead(Elected { ballot, known: state.known, values: Vec::new() }))
}

pub(super) fn promise_quorum_off_by_one(state: &State, needed: usize) -> usize {
    if state.config.has_bug(Mutant::PromiseQuorumOffByOne) { (needed - 1).max(1) } else { needed }
}

pub(super) fn merged_by_position(bugs: Bugs<Mutant>, mut page: PromisePage) -> PromisePage {
    if bugs.has(Mutant::MergedByPosition) {
        for (vote, slot) in page.votes.iter_mut().zip(page.first.0..) {
            vote.slot = Index(slot);
        }
    }
    page
}

pub(super) fn gap_ends_recovery(bugs: Bugs<Mutant>, gap: u64) -> bool {
    gap > 0 && bugs.has(Mutant::GapEndsRecovery)
}

pub(super) fn lease_ignores_drift(config: &Config, drift: u8) -> u8 {
    if config.has_bug(Mutant::LeaseIgnoresDrift) { 0 } else { drift }
}

pub(super) fn one_acceptor_less(config: &Config, off_by_one: Mutant, position: usize) -> usize {
    if config.has_bug(off_by_one) { position + 1 } else { position }
}

/// Serves a read without a round of its own. Returns whether it did.
pub(super) fn takes_read(
    state: &State,
    leading: &mut Leading,
    ticket: Ticket,
    out: &mut Effects<Role>,
) -> bool {
    if state.config.has_bug(Mutant::ReadUnconfirmed) && leading.knows_all(state) {
        out.push(Effect::ReadReady { ticket, at: leading.chosen() });
        return true;
    }
    if state.config.has_bug(Mutant::ReadJoinsRunningRound) {
        leading.reads.join(ticket);
        return true;
    }
    false
}

pub(super) fn lease_timed_at_answer(state: &State, sent: Time, now: Time) -> Time {
    if state.config.has_bug(Mutant::LeaseTimedAtAnswer) { now } else { sent }
}
