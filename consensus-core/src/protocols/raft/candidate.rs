//! The Candidate: requests votes in a new term (5.2).

use std::hash::Hasher;

use super::{
    Raft, follower::Follower, leader::Leader, message::Message, pre_candidate::PreCandidate,
    state::State, transfer::CampaignTrigger,
};
use crate::{
    base::time::Time,
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects, Input, Token},
        quorum::{Tally, Verdict},
        role::{Next, Step},
    },
};

/// Proof that a majority voted for this replica in its current term; only a candidate can make one.
#[derive(Debug)]
pub(super) struct Elected(());

/// The role of a replica that campaigns.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The record of the vote for itself. Like any other vote, it counts once it is durable.
    own_vote: Token,
    pub(super) tally: Tally,
}

impl Candidate {
    /// Starts an election: a new term, a vote for itself, and a request to all other voters.
    pub(super) fn campaign(
        trigger: CampaignTrigger,
        state: &mut State,
        now: Time,
        out: &mut Effects<Raft>,
    ) -> Self {
        let own_vote = state.start_term(out);
        state.reset_election_timer(now);
        let transfer = matches!(trigger, CampaignTrigger::OrderedByLeader(_));
        let candidate = Self { own_vote, tally: Tally::default() };
        for peer in state.other_voters() {
            // Sent once the term and the whole log that the request describes are durable
            // (RAFT-P04).
            out.push(Effect::Send {
                to: state.config.peer(peer),
                message: Message::Vote {
                    term: state.term(),
                    last_index: state.log.last_index(),
                    last_term: state.log.last_term(),
                    transfer,
                },
                after: Some(own_vote),
            });
        }
        candidate
    }

    /// Hashes into `out` what [`Raft::fingerprint`] promises.
    pub(super) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        // `own_vote` is always the record of the current vote, which the state hashes.
        let Self { own_vote: _, tally } = self;
        tally.fingerprint(name, out);
    }

    fn on_tick(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) -> Next<Raft> {
        match state.timed_out(now) {
            // The candidate has not won and may no longer reach a majority, so it holds a pre-vote
            // again.
            Some(proof) if state.needs_pre_vote() => {
                Next::Become(PreCandidate::ask_for_votes(proof, state, now, out).into())
            }
            Some(proof) => {
                let next = Self::campaign(CampaignTrigger::TimedOut(proof), state, now, out);
                Next::Become(next.into())
            }
            None => Next::Stay,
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
                Next::Stay
            }
            Message::Vote { .. } => {
                // The candidate has voted for itself in this term.
                let granted = false;
                let reply = Message::VoteReply { term: state.term(), granted };
                state.reply(from, reply, out);
                Next::Stay
            }
            Message::VoteReply { granted, .. } => self.on_vote(state, now, from, granted, out),
            // Another replica has won this term, so this one follows (5.2).
            Message::Append { .. }
            | Message::Heartbeat { .. }
            | Message::Rest { .. }
            | Message::TimeoutNow { .. }
            | Message::InstallSnapshot { .. } => {
                Next::Redeliver(Follower::new().into(), Input::Receive { from, message })
            }
            // Answers to messages of an earlier role. They cannot be of this term.
            Message::PreVoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::RestReply { .. }
            | Message::SnapshotReply { .. } => Next::Stay,
            // Only a leader can answer.
            Message::ReadIndex { .. } => Next::Stay,
        }
    }

    /// Counts a vote, including the candidate's own.
    fn on_vote(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        granted: bool,
        out: &mut Effects<Raft>,
    ) -> Next<Raft> {
        if state.membership().is_voter(from) {
            self.tally.count(from, granted);
        }
        match state.quorum().verdict(&self.tally) {
            Verdict::Won => Next::Become(Leader::new(Elected(()), state, now, out).into()),
            Verdict::Lost => Next::Become(Follower::new().into()),
            Verdict::Pending => Next::Stay,
        }
    }
}

impl Step<Raft> for Candidate {
    fn name(&self) -> &'static str {
        "candidate"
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
            Input::Persisted { upto } => {
                state.on_persisted(upto, out);
                if upto >= self.own_vote {
                    return self.on_vote(state, now, state.id(), true, out);
                }
            }
            Input::Snapshot(report) => {
                state.on_report(report, out);
                // A replica without its state cannot lead.
                if state.is_lost() {
                    return Next::Become(Follower::new().into());
                }
            }
            Input::Control(control) => state.on_control(now, control, out),
        }
        Next::Stay
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Raft>) {}
}
