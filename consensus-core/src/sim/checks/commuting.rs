//! One log for the checks, although replicas order the entries of different keys differently.
//!
//! That log has the entries in the order in which the first replica applied each. It agrees with
//! all replicas on barriers, and on the order of each key.

use crate::{
    contract::{
        log::{Decided, Index},
        membership::voters::NodeId,
    },
    protocols::log_protocol::LogProtocol,
    sim::log::world::World,
    state::replica::commuting_key,
};

impl<P: LogProtocol> World<'_, P> {
    /// Returns the place in that log of an entry that a node has just applied.
    pub(crate) fn place_in_log(&mut self, node: NodeId, decided: &Decided) -> usize {
        let before = decided.index.previous();
        let Some(key) = decided.command.as_deref().and_then(commuting_key) else {
            self.host(node).unsettled.clear();
            return before.0 as usize;
        };
        let place = self.next_place(node, before, key);
        self.host(node).unsettled.insert(place);
        place
    }

    /// Returns the last index of that log at which a key has the state that it has on this node.
    pub(crate) fn seen_in_log(&mut self, node: NodeId, key: Option<u64>) -> Index {
        let server = &self.host(node).server;
        let applied = server.replica().applied();
        match key {
            Some(key) if server.config().interferes_by_key => {
                Index(self.next_place(node, applied, key) as u64)
            }
            _ => applied,
        }
    }

    /// Returns the first place that concerns a key, and that the node has not applied.
    fn next_place(&self, node: NodeId, applied: Index, key: u64) -> usize {
        let unsettled = &self.hosts.get(&node).expect("the node has applied entries").unsettled;
        let mut later = self.decided.iter().enumerate().skip(applied.0 as usize - unsettled.len());
        let next = later.find(|(place, entry)| {
            !unsettled.contains(place)
                && entry
                    .command
                    .as_deref()
                    .and_then(commuting_key)
                    .is_none_or(|entry_key| entry_key == key)
        });
        next.map_or(self.decided.len(), |(place, _)| place)
    }
}
