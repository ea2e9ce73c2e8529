//! The PreCandidate: asks for the votes of a new term before it starts the term (dissertation 9.6).

use super::{
    Raft,
    candidate::Candidate,
    follower::Follower,
    message::{Message, Term},
    state::State,
    timer::TimedOut,
    transfer::CampaignTrigger,
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Input},
        quorum::{Tally, Verdict},
        role::{Next, Step},
    },
};

/// The role of a replica that has no leader and asks the voters whether they would elect it.
///
/// Its term does not change, so a replica that was cut off does not disturb the others when it
/// comes back.
#[derive(Clone, Debug)]
pub struct PreCandidate {
    /// The proof that allows it to campaign once a majority would vote for it.
    timed_out: TimedOut,
    tally: Tally,
}

impl PreCandidate {
    /// Asks all other voters, and counts its own vote.
    pub(super) fn ask_for_votes(
        timed_out: TimedOut,
        state: &mut State,
        now: Time,
        out: &mut Effects<Raft>,
    ) -> Self {
        state.follow(None, out);
        state.reset_election_timer(now);
        let mut tally = Tally::default();
        tally.count(state.id(), true);
        for peer in state.other_voters() {
            let message = Message::PreVote {
                term: state.term().next(),
                last_index: state.log.last_index(),
                last_term: state.log.last_term(),
            };
            // A pre-vote request promises nothing, so it does not wait for the disk. The later
            // request for votes does.
            out.push(Effect::Send { to: state.config.peer(peer), message, after: None });
        }
        Self { timed_out, tally }
    }

    pub(super) fn fingerprint(
        &self,
        name: &impl Fn(NodeId) -> NodeId,
        out: &mut impl std::hash::Hasher,
    ) {
        let Self { timed_out: _, tally } = self;
        tally.fingerprint(name, out);
    }

    fn on_tick(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) -> Next<Raft> {
        match state.timed_out(now) {
            Some(proof) => Next::Become(Self::ask_for_votes(proof, state, now, out).into()),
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
            Message::PreVoteReply { term, granted } => {
                self.on_reply(state, now, from, term, granted, out)
            }
            // Another replica leads or campaigns in this term. The replica becomes a follower to
            // answer.
            Message::Vote { .. }
            | Message::Append { .. }
            | Message::Heartbeat { .. }
            | Message::Rest { .. }
            | Message::TimeoutNow { .. }
            | Message::InstallSnapshot { .. } => {
                Next::Redeliver(Follower::new().into(), Input::Receive { from, message })
            }
            // Answers to messages that this replica sent in an earlier role.
            Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::RestReply { .. }
            | Message::SnapshotReply { .. } => Next::Stay,
            // Only a leader can answer.
            Message::ReadIndex { .. } => Next::Stay,
        }
    }

    fn on_reply(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        term: Term,
        granted: bool,
        out: &mut Effects<Raft>,
    ) -> Next<Raft> {
        // The grant answers an earlier pre-vote, for another term.
        if granted && term != state.term().next() {
            return Next::Stay;
        }
        if state.membership().is_voter(from) {
            self.tally.count(from, granted);
        }
        match state.membership().verdict(&self.tally) {
            Verdict::Won => {
                let proof = CampaignTrigger::TimedOut(self.timed_out.clone());
                Next::Become(Candidate::campaign(proof, state, now, out).into())
            }
            Verdict::Lost => Next::Become(Follower::new().into()),
            Verdict::Pending => Next::Stay,
        }
    }
}

impl State {
    /// Answers whether `candidate` would get the vote in `term`. This replica's state does not
    /// change.
    pub(super) fn answer_pre_vote(
        &self,
        now: Time,
        candidate: NodeId,
        term: Term,
        last_index: Index,
        last_term: Term,
        out: &mut Effects<Raft>,
    ) {
        let free = term > self.term() || self.can_vote_for(candidate);
        let up_to_date = self.is_up_to_date(last_index, last_term);
        if !free || self.refuses_other_candidates(now) || !up_to_date {
            let message = Message::PreVoteReply { term: self.term(), granted: false };
            self.reply(candidate, message, out);
            return;
        }
        let message = Message::PreVoteReply { term, granted: true };
        out.push(Effect::Send { to: self.config.peer(candidate), message, after: None });
    }
}

impl Step<Raft> for PreCandidate {
    fn name(&self) -> &'static str {
        "precandidate"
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
