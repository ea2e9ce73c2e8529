//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::time::Duration;

use bytes::Bytes;

use super::{
    call::Failure,
    completeness::{Claim, Completeness, DotRange},
    counting::Stability,
    host::{Config, Effect},
    mutant::Mutant,
    record::Record,
    replica::Replica,
    writing::Batch,
};
use crate::{
    base::node_mutant::Mutant as NodeMutant,
    contract::{membership::voters::NodeId, process::Token},
    state::dot::{Context, Writer},
};

pub(super) fn claim_counts_before_pull(replica: &mut Replica, claim: Option<&Claim>) {
    if replica.config.bugs.has(Mutant::ClaimCountsBeforePull)
        && let Some(claim) = claim
    {
        replica.add_complete(claim.complete.clone());
    }
}

pub(super) fn compacted_before_rewritten(replica: &Replica, first: Token, out: &mut Vec<Effect>) {
    if replica.config.bugs.has(Mutant::CompactedBeforeRewritten) {
        out.push(Effect::Compact(first));
    }
}

pub(super) fn range_across_gap(replica: &Replica, mut range: DotRange) -> DotRange {
    if replica.config.bugs.has(Mutant::RangeAcrossGap) {
        range.after = 0;
    }
    range
}

pub(super) fn journal_assumed_complete(replica: &Replica, complete: &mut Completeness) {
    if replica.config.bugs.has(Mutant::JournalAssumedComplete) {
        complete.dots.vector.merge(&replica.seen);
    }
}

pub(super) fn open_run_folded(stability: &Stability<'_>, writer: Writer) -> bool {
    stability.bugs.has(Mutant::OpenRunFolded) && stability.stable.vector.get(&writer) > 0
}

pub(super) fn delete_leaves_no_mark(
    replica: &Replica,
    command: Option<&Bytes>,
    record: &mut Record,
) {
    if command.is_none() && replica.has_bug_in_outage(Mutant::DeleteLeavesNoMark) {
        *record = Record::default();
    }
}

pub(super) fn reads_from_too_few(replica: &Replica, answered: usize, needed: usize) -> bool {
    replica.config.bugs.has(Mutant::ReadQuorumTooSmall) && answered + 1 >= needed
}

pub(super) fn fetch_trusts_token(replica: &Replica, record: &mut Record, token: &Context) {
    if replica.config.bugs.has(Mutant::FetchTrustsToken) {
        record.context.merge(token);
    }
}

pub(super) fn writer_reused(config: &Config, writer: Writer) -> Writer {
    if config.bugs.has(Mutant::WriterReused) { Writer(config.node.number()) } else { writer }
}

pub(super) fn mark_dropped_early(replica: &Replica, record: &Record) -> bool {
    replica.has_bug_in_outage(Mutant::MarkDroppedEarly)
        && replica.round.finished > 0
        && record.items.is_empty()
}

pub(super) fn copied_from_one(replica: &Replica, pulled: usize) -> bool {
    replica.config.bugs.has(Mutant::CopiedFromOne) && pulled > 0
}

pub(super) fn round_ends_with_majority(replica: &Replica, finished: usize, all: usize) -> bool {
    replica.config.bugs.has(Mutant::RoundEndsWithMajority) && 2 * finished > all
}

pub(super) fn own_key_lifetime_used(config: &Config) -> Option<Duration> {
    config.node_bugs.has(NodeMutant::OwnKeyLifetimeUsed).then_some(config.key_lifetime)
}

pub(super) fn hint_counts_as_replica(replica: &Replica, batch: &mut Batch, peer: NodeId) -> bool {
    if !replica.config.bugs.has(Mutant::HintCountsAsReplica) {
        return false;
    }
    batch.stored.insert(peer, true);
    true
}

pub(super) fn store_answered_before_durable(replica: &Replica, after: Token) -> Token {
    if replica.config.bugs.has(Mutant::StoreAnsweredBeforeDurable) {
        replica.journal.durable
    } else {
        after
    }
}

pub(super) fn too_few_means_not_applied(replica: &Replica, failure: Failure) -> Failure {
    if replica.config.bugs.has(Mutant::TooFewMeansNotApplied) {
        Failure::NoReplica
    } else {
        failure
    }
}
