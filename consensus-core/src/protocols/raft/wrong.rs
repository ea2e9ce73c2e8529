//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::time::Duration;

use super::{
    Entry, Raft,
    candidate::Candidate,
    config::Config,
    follower::Append,
    leader::Leader,
    message::{AppendResult, Message, Payload, Term},
    mutant::Mutant,
    progress::Progress,
    state::State,
};
use crate::{
    base::{node_mutant::Mutant as NodeMutant, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{Effect, Effects, Submission, Ticket, Token},
        quorum::{Quorum, Tally},
    },
    protocols::leadership::{ReadBug, ReadRounds},
    storage::snapshot::Cut,
};

pub(super) fn tally_kept_across_terms(
    state: &State,
    former: &mut Candidate,
    mut next: Candidate,
) -> Candidate {
    if state.has_bug(Mutant::TallyKeptAcrossTerms) {
        next.tally = std::mem::take(&mut former.tally);
    }
    next
}

pub(super) fn candidate_votes_for_another(state: &State, granted: bool) -> bool {
    granted || state.has_bug(Mutant::CandidateVotesForAnother)
}

pub(super) fn duplicate_votes_count(state: &State, tally: &Tally, from: NodeId) -> NodeId {
    if !state.has_bug(Mutant::DuplicateVotesCount) {
        return from;
    }
    state.membership().members().find(|voter| !tally.has(*voter)).unwrap_or(from)
}

pub(super) fn joint_skipped(state: &State, target: &Membership) -> Option<Membership> {
    state.has_bug(Mutant::JointSkipped).then(|| target.clone())
}

pub(super) fn track_members_on_commit(
    state: &mut State,
    leader: &mut Leader,
    out: &mut Effects<Raft>,
) {
    if state.has_bug(Mutant::ConfiguredOnCommit) {
        leader.add_progress(state, out);
    }
}

pub(super) fn configured_on_commit(state: &State) -> Option<&Membership> {
    state.has_bug(Mutant::ConfiguredOnCommit).then(|| state.membership_at(state.committed()))
}

pub(super) fn transfer_vote_unchecked(
    state: &State,
    request: &Message,
    log_end: (Index, Term),
) -> (Index, Term) {
    if state.has_bug(Mutant::TransferVoteUnchecked)
        && matches!(request, Message::Vote { transfer: true, .. })
    {
        return (state.log.last_index(), state.log.last_term());
    }
    log_end
}

pub(super) fn vote_forgotten_under_leader(state: &mut State) {
    if state.has_bug(Mutant::VoteForgottenUnderLeader) {
        state.voted_for = None;
    }
}

pub(super) fn full_disk_acknowledges(
    state: &State,
    leader: NodeId,
    covered: Index,
    out: &mut Effects<Raft>,
) {
    if state.has_bug(Mutant::FullDiskAcknowledges) {
        let result = AppendResult::Matched(covered);
        state.reply(leader, Message::AppendReply { term: state.term(), result }, out);
    }
}

pub(super) fn delete_then_append(state: &mut State, after: Index, out: &mut Effects<Raft>) {
    if state.has_bug(Mutant::DeleteThenAppend) && after < state.log.last_index() {
        state.replace(after, Vec::new(), out);
    }
}

pub(super) fn accepts_mismatch(state: &State, prev_index: Index) -> bool {
    if prev_index <= state.log.last_index() {
        state.has_bug(Mutant::ConflictingPrevAccepted)
    } else {
        state.has_bug(Mutant::GapAccepted)
    }
}

/// Miscounts the entries of an Append that the log already has.
pub(super) fn held_entries(state: &State, append: &Append, held: usize) -> usize {
    let sent = append.entries.len();
    if state.has_bug(Mutant::EntriesComparedByIndex) {
        let after_prev = state.log.last_index().0.saturating_sub(append.prev_index.0);
        return sent.min(after_prev as usize);
    }
    let rewrites_all = state.has_bug(Mutant::TruncateOnOlderAppend)
        || (state.has_bug(Mutant::DeleteThenAppend) && held < sent);
    if rewrites_all { 0 } else { held }
}

pub(super) fn gap_accepted(state: &State, after: Index) -> Index {
    if state.has_bug(Mutant::GapAccepted) { after.min(state.log.last_index()) } else { after }
}

pub(super) fn followers_assumed_equal(state: &State, leader: &mut Leader) {
    if state.has_bug(Mutant::FollowersAssumedEqual) {
        for progress in leader.progress.values_mut() {
            progress.assume_matched(state.log.last_index());
        }
    }
}

pub(super) fn probes_purged_log(
    state: &State,
    hint: Index,
    hint_term: Term,
    agree: Index,
) -> Index {
    if state.has_bug(Mutant::PurgedLeaderProbesOn) {
        state.log.last_not_after(hint_term, hint).0
    } else {
        agree
    }
}

/// Lets a refusal change up to where the follower's log is known to match.
pub(super) fn after_conflict(state: &State, progress: &mut Progress, agree: Index) {
    if state.has_bug(Mutant::FollowersAssumedEqual) {
        *progress = Progress::new(agree);
        progress.on_conflict(agree);
    }
    if state.has_bug(Mutant::RejectionAdvancesMatch) {
        progress.on_matched(agree);
    }
}

pub(super) fn heartbeat_reply_advances_match(state: &State, progress: &mut Progress) {
    if state.has_bug(Mutant::HeartbeatReplyAdvancesMatch) {
        progress.on_matched(progress.next().previous());
    }
}

/// Counts entries that the leader has not synced, or counts the copy of a node that does not vote
/// in place of the slowest voter's.
pub(super) fn stored_by(state: &State, leader: &Leader, node: NodeId, stored: Index) -> Index {
    if node == state.id() {
        let counts_unsynced = state.has_bug(Mutant::LeaderCountsUnsynced);
        return if counts_unsynced { state.log.last_index() } else { stored };
    }
    let membership = state.membership();
    let copy = if state.has_bug(Mutant::LearnersCount) {
        membership.learners().map(|learner| leader.matched(learner)).max().unwrap_or_default()
    } else if state.has_bug(Mutant::RemovedLeaderCounts) && !membership.is_voter(state.id()) {
        state.stable()
    } else {
        return stored;
    };
    let peers = membership.voters().voters().filter(|voter| *voter != state.id());
    let slowest = peers.min_by_key(|voter| leader.matched(*voter));
    if slowest == Some(node) { stored.max(copy) } else { stored }
}

pub(super) fn lost_lead_denies_commands(state: &State, error: SubmitError) -> SubmitError {
    if state.has_bug(Mutant::LostLeadDeniesCommands) {
        SubmitError::NotLeader { leader: None }
    } else {
        error
    }
}

pub(super) fn deposed_leader_answers_reads(
    state: &State,
    reads: &mut ReadRounds,
    out: &mut Effects<Raft>,
) {
    if state.has_bug(Mutant::DeposedLeaderAnswersReads) {
        for ticket in reads.drain() {
            out.push(Effect::ReadReady { ticket, at: state.committed() });
        }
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
    if state.has_bug(Mutant::ReadJoinsRunningRound) {
        leader.reads.join(ticket);
        return true;
    }
    false
}

pub(super) fn read_round_reused(state: &State, reads: &mut ReadRounds) {
    if state.has_bug(Mutant::ReadRoundReused) {
        reads.reuse_previous_round();
    }
}

pub(super) fn stale_timed_at_reply(state: &State, asked_at: Time, now: Time) -> Time {
    if state.has_bug(Mutant::StaleTimedAtReply) { now } else { asked_at }
}

pub(super) fn skips_confirmation(state: &State, is_before_first_commit: bool) -> bool {
    if is_before_first_commit {
        state.has_bug(Mutant::ReadIndexBeforeFirstCommit)
    } else {
        state.has_bug(Mutant::ReadIndexUnconfirmed)
    }
}

pub(super) fn read_pair_of_new_voters<'a>(state: &State, quorum: Quorum<'a>) -> Quorum<'a> {
    if state.config.node_bugs.has(NodeMutant::ReadPairOfNewVoters) {
        quorum.new_half()
    } else {
        quorum
    }
}

pub(super) fn lease_ignores_drift(config: &Config, drift: u8) -> u8 {
    if config.has_bug(Mutant::LeaseIgnoresDrift) { 0 } else { drift }
}

pub(super) fn lease_counts_unpromised(
    state: &State,
    promise: Option<Duration>,
) -> Option<Duration> {
    if state.has_bug(Mutant::LeaseCountsUnpromised) && promise.is_none() {
        state.promise()
    } else {
        promise
    }
}

pub(super) fn lease_timed_at_answer(state: &State, sent: Time, now: Time) -> Time {
    if state.has_bug(Mutant::LeaseTimedAtAnswer) { now } else { sent }
}

pub(super) fn lease_checked_by_timer(state: &State, leader: &Leader, now: Time) -> Time {
    if state.has_bug(Mutant::LeaseCheckedByTimer) {
        leader.check_quorum.last_check(state.config.election_timeout())
    } else {
        now
    }
}

/// Makes reads wait for a request, since only then can they join a repeated one.
pub(super) fn read_requests_max(state: &State) -> Option<usize> {
    state.has_bug(Mutant::ReadJoinsRepeatedRequest).then_some(1)
}

pub(super) fn follower_reads_at_log_end(state: &State, index: Index) -> Index {
    if state.has_bug(Mutant::FollowerReadsAtLogEnd) {
        index.min(state.log.last_index())
    } else {
        index
    }
}

/// Tells whether a bug of the shared code for reads is switched on, under its name in Raft.
pub(super) fn has_read_bug(state: &State, bug: ReadBug) -> bool {
    match bug {
        ReadBug::LagIgnored => state.has_bug(Mutant::StaleLagIgnored),
        ReadBug::ConfirmedNotApplied => state.has_bug(Mutant::StaleReadNotApplied),
        ReadBug::TokenIgnored => state.has_bug(Mutant::TokenIgnored),
        ReadBug::TimedAtReply => state.has_bug(Mutant::StaleTimedAtReply),
        ReadBug::JoinsRepeatedRequest => state.has_bug(Mutant::ReadJoinsRepeatedRequest),
        ReadBug::LaterRequestConfirmed => {
            state.config.node_bugs.has(NodeMutant::ReadReplyCoversLater)
        }
        ReadBug::LeaseMixed => state.has_bug(Mutant::LeaseRequestMixed),
    }
}

pub(super) fn configuration_forgotten(state: &mut State) {
    if state.has_bug(Mutant::ConfigurationForgotten) {
        state.configurations.truncate_after(Index::ZERO);
    }
}

pub(super) fn vote_forgotten_on_restart(state: &mut State) {
    if state.has_bug(Mutant::VoteForgottenOnRestart) {
        state.voted_for = None;
    }
}

pub(super) fn overwritten_tail_returns(
    state: &State,
    after: Index,
    mut entries: Vec<Entry>,
) -> Vec<Entry> {
    if state.has_bug(Mutant::OverwrittenTailReturns) {
        let last = Index(after.0 + entries.len() as u64);
        entries.extend_from_slice(state.log.from(last.next()));
    }
    entries
}

pub(super) fn sent_counts_as_matched(state: &State, progress: &mut Progress, sent: Index) {
    if state.has_bug(Mutant::SentCountsAsMatched) {
        progress.on_matched(sent);
    }
}

pub(super) fn compacts_before_snapshot(state: &mut State, cut: &Cut, out: &mut Effects<Raft>) {
    if state.has_bug(Mutant::CompactsBeforeSnapshot) && cut.index > state.snapshots.covered() {
        state.persist_log_start(cut.clone(), false, out);
    }
}

pub(super) fn matching_suffix_wiped(state: &State, index: Index) -> bool {
    state.has_bug(Mutant::MatchingSuffixWiped) && index > state.committed
}

pub(super) fn snapshot_of_present_term(state: &State, term: u64) -> u64 {
    if state.has_bug(Mutant::SnapshotOfPresentTerm) { state.term.0 } else { term }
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

pub(super) fn install_not_recorded(state: &mut State, cut: &Cut) -> bool {
    if !state.has_bug(Mutant::InstallNotRecorded) {
        return false;
    }
    state.snapshots.cover(cut.clone());
    true
}

pub(super) fn snapshot_acknowledged_early(
    state: &mut State,
    leader: NodeId,
    index: Index,
    out: &mut Effects<Raft>,
) {
    if state.has_bug(Mutant::SnapshotAcknowledgedEarly) {
        state.acknowledge(leader, index, out);
    }
}

pub(super) fn witness_lets_go_early(state: &State, upto: Index) -> Index {
    if state.has_bug(Mutant::WitnessLetsGoEarly) { state.log.last_index() } else { upto }
}

pub(super) fn read_ids_restart(config: &Config, first_id: u64) -> u64 {
    if config.has_bug(Mutant::ReadIdsRestart) { 0 } else { first_id }
}

pub(super) fn term_led_twice(state: &State, next: Term) -> Term {
    let has_led = state.voted_for == Some(state.id()) && state.log.last_term() == state.term;
    if has_led && state.has_bug(Mutant::TermLedTwice) { state.term } else { next }
}

pub(super) fn up_to_date_by_length(
    state: &State,
    (last_term, last_index): (Term, Index),
) -> Option<bool> {
    state
        .has_bug(Mutant::UpToDateByLength)
        .then(|| (last_index, last_term) >= (state.log.last_index(), state.log.last_term()))
}

pub(super) fn compacts_log_with_vote(state: &State, needed: Token) -> Token {
    if state.has_bug(Mutant::CompactsLogWithVote) { state.vote_token } else { needed }
}

pub(super) fn compacts_early(state: &State, needed: Token, durable: Token) -> bool {
    state.has_bug(Mutant::CompactsBeforeDurable) && needed <= durable
}

pub(super) fn later_reply_counts(state: &State, message: &Message) -> bool {
    state.has_bug(Mutant::LaterReplyCounts) && state.ignores_wrong_term(message)
}

pub(super) fn transfer_takes_refused(
    state: &mut State,
    leader: &mut Leader,
    refused: &[Submission],
    out: &mut Effects<Raft>,
) {
    if state.has_bug(Mutant::TransferTakesRefused) {
        let commands = refused.iter().map(|submission| submission.command.clone());
        leader.append(state, commands.map(Payload::Command).collect(), out);
    }
}

pub(super) fn lease_after_aborted_transfer(state: &mut State) {
    if state.has_bug(Mutant::LeaseAfterAbortedTransfer) {
        state.handover.lease_blocked_until = Index::ZERO;
    }
}

pub(super) fn quorum_too_small<'a>(
    state: &State,
    off_by_one: Mutant,
    quorum: Quorum<'a>,
) -> Quorum<'a> {
    let quorum = if state.has_bug(Mutant::JointHalfDecides) { quorum.new_half() } else { quorum };
    quorum.short_by(usize::from(state.has_bug(off_by_one)))
}
