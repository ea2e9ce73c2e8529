//! How the code asks whether a known bug is switched on, for tests.

use super::{Message, State, mutant::Mutant};
use crate::quorum::Quorum;

impl State {
    /// Tells whether this known bug is switched on.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.config.has_bug(mutant)
    }

    /// Returns the quorum under the current configuration. With the bug `off_by_one`, one voter
    /// less is enough.
    pub(super) fn quorum(&self, off_by_one: Mutant) -> Quorum<'_> {
        let quorum = Quorum::of(self.membership());
        let quorum =
            if self.has_bug(Mutant::JointHalfDecides) { quorum.new_half() } else { quorum };
        quorum.short_by(usize::from(self.has_bug(off_by_one)))
    }

    /// Tells whether a replica could have sent this message. With the bug `TermLedTwice`, a replica
    /// campaigns in a term that it has led, which a correct one never does.
    pub(super) fn could_have_been_sent(&self, message: &Message) -> bool {
        message.is_plausible() || self.has_bug(Mutant::TermLedTwice)
    }

    /// Tells whether a bug ignores that a message is of another term.
    pub(super) fn ignores_wrong_term(&self, message: &Message) -> bool {
        let later = message.term() > self.term();
        match message {
            Message::VoteReply { .. } => !later && self.has_bug(Mutant::StaleVoteCounts),
            Message::Append { .. } => !later && self.has_bug(Mutant::StaleAppendTaken),
            Message::AppendReply { .. } => !later && self.has_bug(Mutant::StaleReplyCounts),
            Message::HeartbeatReply { .. } if later => {
                self.leader() == Some(self.id()) && self.has_bug(Mutant::LaterReplyCounts)
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Vote { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::Rest { .. }
            | Message::RestReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => false,
        }
    }

    /// Tells whether a bug sends an answer before everything that it promises is durable.
    pub(super) fn skips_durability(&self, answer: &Message) -> bool {
        match answer {
            Message::VoteReply { .. } => self.has_bug(Mutant::VoteReplyNotDurable),
            Message::AppendReply { .. } => self.has_bug(Mutant::AckNotDurable),
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Vote { .. }
            | Message::Append { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow { .. }
            | Message::Rest { .. }
            | Message::RestReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::SnapshotReply { .. } => false,
        }
    }
}
