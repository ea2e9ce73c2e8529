//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    Entry, Raft,
    leader::Leader,
    message::{Message, Term},
    mutant::Mutant,
    state::State,
};
use crate::{
    contract::{
        error::SubmitError,
        log::Index,
        membership::Membership,
        process::{Effect, Effects, Ticket, Token},
        quorum::Quorum,
    },
    protocols::leadership::ReadBug,
};

pub(super) fn joint_skipped(state: &State, target: &Membership) -> Option<Membership> {
    state.has_bug(Mutant::JointSkipped).then(|| target.clone())
}

pub(super) fn not_durable(state: &State, answer: &Message, after: Option<Token>) -> Option<Token> {
    let bug = match answer {
        Message::VoteReply { .. } => Mutant::VoteReplyNotDurable,
        Message::AppendReply { .. } => Mutant::AckNotDurable,
        _ => return after,
    };
    after.filter(|_| !state.has_bug(bug))
}

pub(super) fn accepts_mismatch(state: &State, prev_index: Index) -> bool {
    state.has_bug(Mutant::ConflictingPrevAccepted) && prev_index <= state.log.last_index()
}

pub(super) fn held_entries(state: &State, held: usize) -> usize {
    if state.has_bug(Mutant::TruncateOnOlderAppend) { 0 } else { held }
}

pub(super) fn lost_lead_denies_commands(state: &State, error: SubmitError) -> SubmitError {
    if state.has_bug(Mutant::LostLeadDeniesCommands) {
        SubmitError::NotLeader { leader: None }
    } else {
        error
    }
}

/// Serves a read without a round of its own. Returns whether it did.
pub(super) fn takes_read(
    state: &State,
    leader: &mut Leader,
    ticket: Ticket,
    out: &mut Effects<Raft>,
) -> bool {
    if state.has_bug(Mutant::ReadUnconfirmed) && state.committed() >= leader.noop {
        out.push(Effect::ReadReady { ticket, at: state.committed() });
        return true;
    }
    false
}

pub(super) fn read_pair_of_new_voters<'a>(state: &State, quorum: Quorum<'a>) -> Quorum<'a> {
    if state.has_bug(Mutant::ReadPairOfNewVoters) { quorum.new_half() } else { quorum }
}

pub(super) fn has_read_bug(state: &State, bug: ReadBug) -> bool {
    state.has_bug(match bug {
        ReadBug::LagIgnored => Mutant::StaleLagIgnored,
        ReadBug::TokenIgnored => Mutant::TokenIgnored,
    })
}

pub(super) fn conflicting_tail_kept(state: &State, after: Index) -> Vec<Entry> {
    if state.has_bug(Mutant::ConflictingTailKept) {
        state.log.from(after.next()).to_vec()
    } else {
        Vec::new()
    }
}

/// Appends what [`conflicting_tail_kept`] has saved from the replaced log.
pub(super) fn put_tail_back(state: &mut State, tail: Vec<Entry>) {
    state.extend(tail);
}

pub(super) fn up_to_date_by_length(
    state: &State,
    (last_term, last_index): (Term, Index),
) -> Option<bool> {
    state
        .has_bug(Mutant::UpToDateByLength)
        .then(|| (last_index, last_term) >= (state.log.last_index(), state.log.last_term()))
}
