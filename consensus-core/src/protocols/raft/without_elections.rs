//! Raft's replication for a protocol that chooses its leaders in another way, as Zab does.
//!
//! That protocol must give the guarantee of an election: a quorum has durably accepted this leader
//! alone for its term, and no member of that quorum had a later log.

use super::{
    Follower, Leader, Message, Raft, State, Term, progress::Progress, replicating::replicate,
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effects, Input},
        role::{Seated, advance},
    },
};

impl State {
    /// Handles an input while there is no leader. Returns whether it has raised the term.
    pub(crate) fn step_without_leader(
        &mut self,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Raft>,
    ) -> bool {
        let has_raised = Raft::preempt(self, now, &input, out).is_some();
        match input {
            // A follower would campaign, or follow the sender.
            Input::Tick | Input::Receive { .. } => {}
            Input::Control(control) => self.on_control(now, control, out),
            Input::Submit(_) | Input::Persisted { .. } | Input::Snapshot(_) => {
                advance(&mut Follower::new(), self, now, input, out);
            }
        }
        has_raised
    }

    /// Accepts a leader for a later term, in one record.
    pub(crate) fn accept_term(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        out: &mut Effects<Raft>,
    ) {
        assert!(term > self.term, "terms only increase");
        self.term = term;
        self.voted_for = leader;
        self.follow(None, out);
        self.persist_vote(out);
    }

    /// Tells whether the term is durable.
    pub(crate) fn is_term_durable(&self) -> bool {
        self.term_barrier().is_none()
    }
}

impl Leader {
    /// Tells whether a follower is being sent a snapshot that goes beyond `index`.
    pub(crate) fn sends_snapshot_beyond(&self, follower: NodeId, index: Index) -> bool {
        let snapshot = self.progress.get(&follower).and_then(Progress::snapshot_in_transfer);
        snapshot.is_some_and(|snapshot| snapshot.index > index)
    }

    /// Continues the replication to a follower after `index`.
    pub(crate) fn resume_after(
        &mut self,
        state: &State,
        follower: NodeId,
        index: Index,
        out: &mut Effects<Raft>,
    ) {
        let Some(progress) = self.progress.get_mut(&follower) else { return };
        progress.on_conflict(index);
        replicate(state, follower, progress, out);
    }
}

impl Message {
    /// Tells whether the message belongs to an election.
    pub(crate) fn is_of_election(&self) -> bool {
        matches!(
            self,
            Self::PreVote { .. }
                | Self::PreVoteReply { .. }
                | Self::Vote { .. }
                | Self::VoteReply { .. }
        )
    }
}
