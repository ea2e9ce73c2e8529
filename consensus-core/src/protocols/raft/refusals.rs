//! Which messages a replica accepts, and how it refuses requests.

use super::{
    Control, Raft,
    message::{AppendResult, Message, Term},
    state::State,
};
use crate::{
    base::time::Time,
    contract::{
        error::SubmitError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Submission, Ticket},
    },
    protocols::leadership::ReadState,
};

impl State {
    /// Tells whether a message may be handled: it comes from another node, and a correct replica
    /// could have sent it.
    ///
    /// An unknown sender may still be a member, of a configuration that this replica has not
    /// received yet. The replica follows it and votes for it (RAFT-P25). Campaigns of nodes that
    /// were removed for good are ignored: such a node may not know of its removal.
    pub(super) fn is_admissible(&self, from: NodeId, message: &Message) -> bool {
        let campaigns = matches!(message, Message::PreVote { .. } | Message::Vote { .. });
        let is_gone = || self.membership_at(self.committed()).is_retired(from);
        from != self.id() && message.is_plausible() && !(campaigns && is_gone())
    }

    /// Tells whether a message is handled: it is admitted and of the current term. The sender of a
    /// message of an earlier term is sent the current term (5.1).
    pub(super) fn should_handle(
        &self,
        from: NodeId,
        message: &Message,
        out: &mut Effects<Raft>,
    ) -> bool {
        if !self.is_admissible(from, message) {
            return false;
        }
        if message.term() < self.term() {
            self.answer_stale(from, message, out);
            return false;
        }
        // Later terms were adopted before this check, except for a campaign that was ignored
        // because the leader is alive.
        message.term() == self.term() || message.is_tentative()
    }

    /// Answers a message of an earlier term with the current term (5.1).
    pub(super) fn answer_stale(&self, to: NodeId, message: &Message, out: &mut Effects<Raft>) {
        let term = self.term();
        match message {
            Message::Vote { .. } => {
                self.reply(to, Message::VoteReply { term, granted: false }, out);
            }
            Message::Append { prev_index, .. } => {
                let hint = Index::ZERO;
                let hint_term = Term::default();
                let result = AppendResult::Conflict { refused: *prev_index, hint, hint_term };
                self.reply(to, Message::AppendReply { term, result }, out);
            }
            Message::Rest { .. } => {
                let priority = self.offered_priority();
                let round = 0;
                let message = Message::HeartbeatReply { term, round, priority, promise: None };
                self.reply(to, message, out);
            }
            Message::Heartbeat { round, .. } => {
                let round = *round;
                let priority = self.offered_priority();
                let message = Message::HeartbeatReply { term, round, priority, promise: None };
                self.reply(to, message, out);
            }
            // Only the term in this answer matters. It acknowledges nothing.
            Message::InstallSnapshot { .. } => {
                let result = AppendResult::Matched(Index::ZERO);
                self.reply(to, Message::AppendReply { term, result }, out);
            }
            Message::PreVote { .. } => {
                self.reply(to, Message::PreVoteReply { term, granted: false }, out);
            }
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            // The sender will soon receive a message of the new leader.
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::RestReply { .. }
            | Message::SnapshotReply { .. } => {}
        }
    }

    /// Handles the requests of the host and of operators in a role that does not lead.
    pub(super) fn on_control(&mut self, now: Time, control: Control, out: &mut Effects<Raft>) {
        match control {
            Control::TakeSnapshot => self.take_requested_snapshot(out),
            Control::MakeRoom => self.make_room(out),
            Control::Read(reads) => self.read_without_leader(now, reads, out),
            Control::Transfer { ticket, .. } | Control::Change { ticket, .. } => {
                self.refuse_tickets([ticket], out);
            }
            Control::Resign { ticket } => self.on_resign(ticket, out),
            Control::StorageFull(full) => self.set_storage_full(full),
            Control::Behind(behind) => self.behind = behind,
            Control::Silent(_) | Control::Alive(_) => {}
        }
    }

    /// Refuses commands, since this replica does not lead.
    pub(crate) fn refuse(&self, submissions: Vec<Submission>, out: &mut Effects<Raft>) {
        self.refuse_tickets(submissions.into_iter().map(|submission| submission.ticket), out);
    }

    /// Refuses the requests with these tickets, since this replica does not lead.
    pub(super) fn refuse_tickets(
        &self,
        tickets: impl IntoIterator<Item = Ticket>,
        out: &mut Effects<Raft>,
    ) {
        let leader = self.leader().filter(|leader| *leader != self.id());
        for ticket in tickets {
            out.push(Effect::Answer { ticket, error: SubmitError::NotLeader { leader } });
        }
    }
}
