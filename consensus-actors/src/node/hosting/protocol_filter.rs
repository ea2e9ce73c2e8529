//! Keeps the nodes that host a group as an eventual one apart from those that host it with a log.
//!
//! Two protocols with logs cannot read each other's votes, and each needs a majority. So at most one
//! side serves. But an eventual group keeps its members in a Raft log with the group's id. Its nodes
//! would vote for a node that has the state itself in that log, and both sides would answer.
//!
//! So a node's report of its release ends with a byte that says whether the group is eventual there.
//! Earlier releases send none.

use std::{
    any::Any,
    sync::{Arc, Mutex},
};

use consensus_core::{
    NodeId,
    codec::{Decode, DecodeError},
    releases::Release,
    sorted::SortedSet,
};

use crate::{
    base::sync::lock,
    net::transport::{GroupReceiver, Item, Kind, PeerTable},
};

/// Drops the items of the peers that host a group in the other way.
pub(super) struct ProtocolFilter {
    receiver: Arc<dyn GroupReceiver>,
    peer_table: PeerTable,
    /// A copy of what the peer table knows, whose lock all groups share.
    ignored_peers: Mutex<SortedSet<NodeId>>,
}

impl ProtocolFilter {
    pub(super) fn new(receiver: Arc<dyn GroupReceiver>, peer_table: PeerTable) -> Self {
        Self { receiver, peer_table, ignored_peers: Mutex::default() }
    }

    fn on_release(&self, from: NodeId, item: &Item) -> Result<(), DecodeError> {
        let mut rest = item.bytes.clone();
        Release::decode(&mut rest)?;
        let is_eventual_here = self.peer_table.is_eventual(item.group);
        let differs = rest.first().is_some_and(|there| *there != u8::from(is_eventual_here));
        self.peer_table.record_other_protocol(item.group, from, differs);
        if !differs {
            lock(&self.ignored_peers).remove(&from);
            return Ok(());
        }
        let is_news = lock(&self.ignored_peers).insert(from);
        // The peer has missed this node's report if it has hosted the group later. A peer that
        // becomes present gets the report again. Only one side answers each time, so that ends.
        if is_news || !is_eventual_here {
            self.receiver.set_presence(from, true);
        }
        Ok(())
    }
}

impl GroupReceiver for ProtocolFilter {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        for release in items.iter().filter(|item| item.kind == Kind::Release) {
            self.on_release(from, release)?;
        }
        if lock(&self.ignored_peers).contains(&from) {
            return Ok(());
        }
        self.receiver.deliver(from, items)
    }

    fn take_decoded(&self, from: NodeId, message: &mut dyn Any) {
        if !lock(&self.ignored_peers).contains(&from) {
            self.receiver.take_decoded(from, message);
        }
    }

    fn set_presence(&self, peer: NodeId, present: bool) {
        self.receiver.set_presence(peer, present);
    }
}
