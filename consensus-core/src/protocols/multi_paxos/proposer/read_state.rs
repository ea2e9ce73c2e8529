//! Connects a proposer to the shared code for reads.

use super::state::State;
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    protocols::{
        leadership::{Confirmed, ReadSettings, ReadState},
        multi_paxos::{Message, Role},
    },
};

impl ReadState for State {
    type Process = Role;

    fn read_settings(&self) -> ReadSettings {
        ReadSettings {
            node: self.config.id(),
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

    fn send_read_index(&self, id: u64, lease: bool, out: &mut Effects<Role>) {
        let Some(leader) = self.leader else { return };
        let to = self.config.proposer(leader);
        let message = Message::ReadIndex { id, lease };
        out.push(Effect::Send { to, message, after: None });
    }
}
