//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::{cmp::Ordering, sync::Arc};

use super::{
    config::Config, epoch_proof::EpochProof, keyring::Keyring, message::Message, mutant::Mutant,
    state::State,
};
use crate::{
    base::{bug_switch::Bugs, node_mutant::Mutant as NodeMutant},
    contract::{log::Index, read::ReadLevel},
};

pub(super) fn prepare_quorum_off_by_one(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::PrepareQuorumOffByOne) { needed - 1 } else { needed }
}

pub(super) fn commit_quorum_off_by_one(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::CommitQuorumOffByOne) { needed - 1 } else { needed }
}

pub(super) fn leap_approved<'a>(
    config: &'a Config,
    next: Option<&'a Arc<Keyring>>,
) -> Option<&'a Arc<Keyring>> {
    if config.has_bug(Mutant::LeapApproved) {
        config.history().after(config.keyring().epoch())
    } else {
        next
    }
}

pub(super) fn checkpoint_of_one(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::CheckpointOfOne) { 1 } else { needed }
}

pub(super) fn quorum_of_three_f_plus_one(config: &Config) -> Option<usize> {
    config.has_bug(Mutant::QuorumOfThreeFPlusOne).then(|| 2 * config.keyring().faulty_max() + 1)
}

pub(super) fn own_keyring_wins(state: &State, decided: Keyring) -> Keyring {
    if state.config.has_bug(Mutant::OwnKeyringWins)
        && let Some(own) = state.approved()
    {
        return own.without_clients();
    }
    decided
}

pub(super) fn unchecked_proofs(state: &State, offered: &[EpochProof]) -> Option<Vec<EpochProof>> {
    state.config.has_bug(Mutant::EpochProofUnchecked).then(|| offered.to_vec())
}

/// Returns the index at which a read is answered although the group has not ordered it.
pub(super) fn unordered_read(state: &State, level: ReadLevel) -> Option<Index> {
    let needs_order = matches!(level, ReadLevel::Linearizable | ReadLevel::Lease);
    let skips_order = state.config.has_bug(Mutant::ReadNotOrdered)
        || (state.has_executed_stop() && state.config.has_bug(Mutant::ReadAfterStop));
    (needs_order && skips_order).then_some(state.index)
}

pub(super) fn time_of_one_replica(config: &Config, distrusted: usize) -> usize {
    if config.log.node_bugs().has(NodeMutant::TimeOfOneReplica) { 0 } else { distrusted }
}

pub(super) fn earliest_view_wins(config: &Config, order: Ordering) -> Ordering {
    if config.has_bug(Mutant::EarliestViewWins) { order.reverse() } else { order }
}

pub(super) fn stop_of_one(config: &Config, needed: usize, approvals: usize) -> usize {
    if config.has_bug(Mutant::StopOfOne) { approvals } else { needed }
}

pub(super) fn client_trusts_proof<'a>(
    bugs: Bugs<Mutant>,
    valid: &'a [EpochProof],
    offered: &'a [EpochProof],
) -> &'a [EpochProof] {
    if bugs.has(Mutant::ClientTrustsProof) { offered } else { valid }
}

pub(super) fn reply_of_one(bugs: Bugs<Mutant>, distrusted: usize) -> usize {
    if bugs.has(Mutant::ReplyOfOne) { 0 } else { distrusted }
}

/// Tells whether a message is sent before the records that it depends on are durable.
pub(super) fn skips_durability(config: &Config, message: &Message) -> bool {
    let bugs = [
        (Mutant::ProposalNotDurable, matches!(message, Message::PrePrepare(..))),
        (Mutant::PrepareNotDurable, matches!(message, Message::Prepare(_))),
        (Mutant::CommitNotDurable, matches!(message, Message::Commit(_))),
        (Mutant::ViewChangeNotDurable, matches!(message, Message::ViewChange(_))),
        (Mutant::ExecutedNotDurable, matches!(message, Message::Executed(_))),
    ];
    bugs.into_iter().any(|(bug, concerns_message)| concerns_message && config.has_bug(bug))
}

pub(super) fn one_view_change_joined(config: &Config, faulty: usize) -> usize {
    if config.has_bug(Mutant::OneViewChangeJoined) { 0 } else { faulty }
}
