//! How a replica sends answers, and what must be durable before.

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Raft, message::Message, state::State};
use crate::base::bug_switch::mutant;
use crate::contract::{
    membership::voters::NodeId,
    process::{Effect, Effects},
};

impl State {
    /// Sends `message` once everything that it promises is durable.
    pub(super) fn reply(&self, to: NodeId, message: Message, out: &mut Effects<Raft>) {
        let after = self.barrier();
        mutant! { let after = wrong::not_durable(self, &message, after) }
        out.push(Effect::Send { to: self.config.peer(to), message, after });
    }

    /// Answers a heartbeat of the current term.
    ///
    /// The answer promises only the term. Even so, it is usually sent in order, after answers that
    /// wait for the disk: otherwise the leader would assume that those were lost. But a disk that is
    /// full or slow must not delay reads. `is_urgent` says that a slow one would.
    pub(super) fn reply_heartbeat(
        &self,
        to: NodeId,
        round: u64,
        is_urgent: bool,
        out: &mut Effects<Raft>,
    ) {
        let after =
            if is_urgent || self.storage_full() { self.term_barrier() } else { self.barrier() };
        let term = self.term();
        let priority = self.offered_priority();
        let promise = self.promise();
        let message = Message::HeartbeatReply { term, round, priority, promise };
        out.push(Effect::Send { to: self.config.peer(to), message, after });
    }
}
