//! The Follower: answers candidates and leaders, and campaigns when it receives messages of neither
//! (5.2).

use std::hash::Hasher;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    Raft,
    candidate::Candidate,
    log::TermAt,
    message::{AppendResult, Entry, Message, Term},
    mutant::Mutant,
    pre_candidate::PreCandidate,
    state::State,
    transfer::CampaignTrigger,
};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effects, Input},
        role::{Next, Step},
    },
    protocols::{leadership::FollowerReads, raft::Control},
};

/// The role of a replica that neither leads nor campaigns.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    /// Reads that wait for the leader's answer.
    pub(super) reads: FollowerReads,
}

impl Follower {
    /// Makes the role that every replica starts in.
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Hashes into `out` what [`Raft::fingerprint`] promises.
    pub(crate) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { reads } = self;
        reads.fingerprint(out);
    }

    fn on_tick(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) -> Next<Raft> {
        if state.is_at_rest() {
            return Next::Stay;
        }
        match state.timed_out(now) {
            Some(proof) if state.needs_pre_vote() => {
                Next::Become(PreCandidate::ask_for_votes(proof, state, now, out).into())
            }
            Some(proof) => {
                let trigger = CampaignTrigger::TimedOut(proof);
                Next::Become(Candidate::campaign(trigger, state, now, out).into())
            }
            None => {
                state.drop_silent_leader(now, out);
                self.reads.on_tick(state, now, out);
                Next::Stay
            }
        }
    }

    fn on_receive(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        message: Message,
        out: &mut Effects<Raft>,
    ) -> Next<Raft> {
        if !state.should_handle(from, &message, out) {
            return Next::Stay;
        }

        match message {
            Message::PreVote { term, last_index, last_term } => {
                state.answer_pre_vote(now, from, term, last_index, last_term, out);
            }
            Message::Vote { last_index, last_term, .. } => {
                let log_end = (last_index, last_term);
                self.on_vote(state, now, from, log_end, out);
            }
            Message::Append { prev_index, prev_term, entries, commit, .. } => {
                self.on_leader(state, now, from, out);
                let append = Append { prev_index, prev_term, entries, commit };
                self.on_append(state, from, append, out);
            }
            Message::Heartbeat { commit, round, .. } => {
                self.on_leader(state, now, from, out);
                self.on_heartbeat(state, now, from, commit, round, out);
            }
            Message::ReadIndexReply { id, index, .. } => {
                self.on_read_index_reply(state, now, id, index, out);
            }
            Message::Rest { commit, .. } => {
                self.on_leader(state, now, from, out);
                self.on_rest(state, from, commit, out);
            }
            Message::TimeoutNow { last_index, last_term, .. } => {
                return self.on_timeout_now(state, now, from, last_index, last_term, out);
            }
            Message::InstallSnapshot { snapshot, part, bytes, .. } => {
                self.on_leader(state, now, from, out);
                state.on_install_snapshot(from, snapshot, part, bytes, out);
            }
            // Answers to messages that this replica sent in an earlier role, and a request that
            // only a leader can answer.
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::RestReply { .. }
            | Message::ReadIndex { .. }
            | Message::SnapshotReply { .. } => {}
        }
        Next::Stay
    }

    /// Grants the vote to the first candidate of the term whose log is up to date (5.2, 5.4.1).
    fn on_vote(
        &mut self,
        state: &mut State,
        now: Time,
        candidate: NodeId,
        (last_index, last_term): (Index, Term),
        out: &mut Effects<Raft>,
    ) {
        // A repeated request gets the same answer again, since the first one may have been lost
        // (RAFT-P10).
        let free = state.can_vote_for(candidate) || state.has_bug(Mutant::VotesTwice);
        let up_to_date = state.is_up_to_date(last_index, last_term)
            || state.has_bug(Mutant::VoteWithoutUpToDateCheck);
        let granted = free && up_to_date;
        if granted {
            state.vote_for(candidate, out);
            state.reset_election_timer(now);
        }
        state.reply(candidate, Message::VoteReply { term: state.term(), granted }, out);
    }

    /// Follows the leader of the current term, which sent a message, and resets the election timer.
    fn on_leader(&mut self, state: &mut State, now: Time, leader: NodeId, out: &mut Effects<Raft>) {
        state.follow(Some(leader), out);
        state.on_leader_message(now);
    }

    /// Appends entries if the logs agree on the entry before them (5.3).
    fn on_append(
        &mut self,
        state: &mut State,
        leader: NodeId,
        append: Append,
        out: &mut Effects<Raft>,
    ) {
        let term = state.term();
        let reply = |state: &State, result, out: &mut Effects<Raft>| {
            state.reply(leader, Message::AppendReply { term, result }, out);
        };
        // Entries up to the commit index are the same on every replica. Report the commit index as
        // matched.
        if append.prev_index < state.committed() {
            reply(state, AppendResult::Matched(state.committed()), out);
            return;
        }
        if !append.matches_log(state) {
            let (hint, hint_term) = state.log.last_not_after(append.prev_term, append.prev_index);
            let result = AppendResult::Conflict { refused: append.prev_index, hint, hint_term };
            reply(state, result, out);
            return;
        }
        let covered = Index(append.prev_index.0 + append.entries.len() as u64);
        // Commit only up to the last entry that this message covers. Later entries may be of
        // another leader (RAFT-P06).
        let commit = append.commit.min(covered);
        let (after, missing) = append.missing_entries(state);
        // A replica with a full disk or a large backlog takes no entries. It sends no answer, and
        // the leader retries.
        if (state.storage_full() || state.behind) && !missing.is_empty() {
            return;
        }

        if !missing.is_empty() {
            state.append(after, missing, out);
        }
        state.commit_to(commit, |_| None, out);
        reply(state, AppendResult::Matched(covered), out);
    }

    /// Updates the commit index, and confirms to the leader that it still leads this term.
    fn on_heartbeat(
        &mut self,
        state: &mut State,
        now: Time,
        leader: NodeId,
        commit: Index,
        round: u64,
        out: &mut Effects<Raft>,
    ) {
        // The leader limits the index to what this replica acknowledged. The check protects this
        // replica if it restarted, or if the leader has a bug.
        let commit = commit.min(state.log.last_index());
        state.commit_to(commit, |_| None, out);
        let is_urgent = state.note_round(now, round);
        state.reply_heartbeat(leader, round, is_urgent, out);
        state.ask_for_snapshot_if_lost(leader, out);
    }

    fn on_read_index_reply(
        &mut self,
        state: &mut State,
        now: Time,
        id: u64,
        index: Index,
        out: &mut Effects<Raft>,
    ) {
        // The leader has committed this index. If the entry here is of its term, the two logs are
        // equal up to that entry (5.3).
        if state.log.term_at(index) == TermAt::Known(state.term()) {
            state.commit_to(index.min(state.log.last_index()), |_| None, out);
        }
        self.reads.on_reply(state, now, id, index, out);
    }

    /// Campaigns at once, since the leader transfers leadership to this replica (dissertation
    /// 3.10).
    fn on_timeout_now(
        &mut self,
        state: &mut State,
        now: Time,
        leader: NodeId,
        last_index: Index,
        last_term: Term,
        out: &mut Effects<Raft>,
    ) -> Next<Raft> {
        if state.offered_priority().is_none() {
            // The answer states that this replica is unfit to lead, so that the leader chooses
            // another one.
            state.reply_heartbeat(leader, 0, false, out);
            return Next::Stay;
        }
        let order = state.accept_campaign_order(last_index, last_term);
        let Some(trigger) = order.map(CampaignTrigger::OrderedByLeader) else { return Next::Stay };
        Next::Become(Candidate::campaign(trigger, state, now, out).into())
    }
}

/// The content of [`Message::Append`].
pub(super) struct Append {
    pub(super) prev_index: Index,
    prev_term: Term,
    pub(super) entries: Vec<Entry>,
    commit: Index,
}

impl Append {
    /// Tells whether the logs agree on the entry before the first one of this Append (5.3).
    fn matches_log(&self, state: &State) -> bool {
        mutant! { if wrong::accepts_mismatch(state, self.prev_index) { return true } }
        state.log.matches(self.prev_index, self.prev_term)
    }

    /// Returns the entries that the log lacks, and the index that they follow.
    ///
    /// Entries that the log already has are skipped, and the entries after them stay: a shorter or
    /// older Append does not contradict them (RAFT-P07).
    fn missing_entries(mut self, state: &State) -> (Index, Vec<Entry>) {
        let indexes = (self.prev_index.next().0..).map(Index);
        let is_held = |(entry, index): &(&Entry, Index)| state.log.matches(*index, entry.term);
        let held = self.entries.iter().zip(indexes).take_while(is_held).count();
        mutant! { let held = wrong::held_entries(state, held) }
        let after = Index(self.prev_index.0 + held as u64);
        self.entries.drain(..held);
        (after, self.entries)
    }
}

impl Step<Raft> for Follower {
    fn name(&self) -> &'static str {
        "follower"
    }

    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Raft>,
    ) -> Next<Raft> {
        match input {
            Input::Tick => return self.on_tick(state, now, out),
            Input::Receive { from, message } => {
                return self.on_receive(state, now, from, message, out);
            }
            Input::Submit(submissions) => state.refuse(submissions, out),
            Input::Persisted { upto } => state.on_persisted(upto, out),
            Input::Snapshot(report) => state.on_report(report, out),
            // A witness applies nothing, so the reads would wait forever.
            Input::Control(Control::Read(reads)) if state.has_no_state() => {
                state.refuse_reads(&reads, out);
            }
            Input::Control(Control::Read(reads)) => {
                self.reads.on_read(state, now, reads, out);
                // An idle follower must wake, since it repeats the request until the leader
                // answers.
                if !self.reads.is_empty() {
                    state.wake(now);
                }
            }
            Input::Control(control) => state.on_control(now, control, out),
        }
        Next::Stay
    }

    fn retire(&mut self, state: &mut State, out: &mut Effects<Raft>) {
        // The answers of the former leader may be lost.
        state.refuse_tickets(self.reads.drain(), out);
    }
}
