//! The links of a cluster under test. Encoded messages wait on them until the test moves them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use consensus_core::{Address, NodeId, codec::Decode};

/// One direction between two nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Link {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
}

/// An encoded message from one role to another.
#[derive(Clone, Hash)]
pub(crate) struct Packet {
    pub(super) from: Address,
    pub(super) to: Address,
    pub(crate) bytes: Bytes,
}

impl Packet {
    pub(crate) fn message<M: Decode>(&self) -> M {
        super::decode(&self.bytes)
    }
}

#[derive(Clone, Default, Hash)]
pub(crate) struct Links {
    /// No queue is empty, so that the same packets in flight always have the same hash.
    queues: BTreeMap<Link, VecDeque<Packet>>,
    /// The links that lose new packets.
    cut: BTreeSet<Link>,
}

impl Links {
    /// Returns the links that have packets in flight, and how many.
    pub(crate) fn busy(&self) -> Vec<(Link, usize)> {
        self.queues.iter().map(|(link, queue)| (*link, queue.len())).collect()
    }

    /// Returns all packets in flight, link by link.
    pub(crate) fn packets(&self) -> impl Iterator<Item = &Packet> {
        self.queues.values().flatten()
    }

    pub(crate) fn count(&self, link: Link) -> usize {
        self.queues.get(&link).map_or(0, VecDeque::len)
    }

    /// Returns the packet at position `at` of a link. The oldest is at 0.
    pub(crate) fn peek(&self, link: Link, at: usize) -> Option<&Packet> {
        self.queues.get(&link)?.get(at)
    }

    /// Removes the packet at position `at` from a link, and returns it.
    pub(crate) fn take(&mut self, link: Link, at: usize) -> Packet {
        let packet = self.queues.get_mut(&link).and_then(|queue| queue.remove(at));
        if self.count(link) == 0 {
            self.queues.remove(&link);
        }
        packet.expect("the test names a message that is in flight")
    }

    /// Adds a packet at the end of its link. Returns false if the link loses it.
    pub(super) fn put(&mut self, packet: &Packet) -> bool {
        let link = Link { from: packet.from.node, to: packet.to.node };
        if self.cut.contains(&link) {
            return false;
        }
        self.queues.entry(link).or_default().push_back(packet.clone());
        true
    }

    /// Copies the packet at position `at` to the end of its link. Returns false if there is none.
    pub(crate) fn duplicate(&mut self, link: Link, at: usize) -> bool {
        let Some(packet) = self.peek(link, at).cloned() else { return false };
        self.queues.entry(link).or_default().push_back(packet);
        true
    }

    /// Loses the packets in flight on the chosen links.
    pub(crate) fn clear(&mut self, is_chosen: impl Fn(Link) -> bool) {
        self.queues.retain(|link, _| !is_chosen(*link));
    }

    /// Cuts a link in one direction. New packets on it are lost.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert(Link { from, to });
    }

    /// Repairs all links.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }
}
