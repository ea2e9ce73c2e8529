//! Raft's implementation of the read functions that protocols share.

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Raft, message::Message, state::State};
#[cfg(feature = "mutants")]
use crate::protocols::leadership::ReadBug;
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    protocols::leadership::{Confirmed, ReadSettings, ReadState},
};

/// With so many requests for a read index in flight, a read seldom waits for an earlier one.
const READ_REQUESTS_MAX: usize = 16;

impl ReadState for State {
    type Process = Raft;

    fn read_settings(&self) -> ReadSettings {
        ReadSettings {
            node: self.id(),
            lease: self.config.lease(),
            reads_max: self.config.proposals_max(),
            give_up_after: self.config.election_timeout(),
            repeat_after: self.config.heartbeat(),
        }
    }

    fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    fn confirmed(&self) -> Option<Confirmed> {
        self.confirmed
    }

    fn set_confirmed(&mut self, confirmed: Confirmed) {
        self.confirmed = Some(confirmed);
    }

    fn next_read_id(&mut self) -> u64 {
        self.read_id += 1;
        self.read_id
    }

    fn read_requests_max(&self) -> usize {
        READ_REQUESTS_MAX
    }

    fn send_read_index(&self, id: u64, lease: bool, out: &mut Effects<Raft>) {
        let Some(leader) = self.leader else { return };
        // The request contains the term, so only the term must be durable.
        out.push(Effect::Send {
            to: self.config.peer(leader),
            message: Message::ReadIndex { term: self.term(), id, lease },
            after: self.term_barrier(),
        });
    }

    #[cfg(feature = "mutants")]
    fn has_read_bug(&self, bug: ReadBug) -> bool {
        wrong::has_read_bug(self, bug)
    }
}
