//! The links of a cluster under test. Encoded messages wait on them until the test moves them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Debug,
    marker::PhantomData,
};

use bytes::Bytes;
use consensus_core::{
    NodeId,
    codec::{Decode, Encode},
};

/// The links between nodes, one for each direction, which carry messages `M`.
#[derive(Debug)]
pub(crate) struct Links<M> {
    messages: BTreeMap<(NodeId, NodeId), VecDeque<Bytes>>,
    /// The links that lose new messages.
    cut: BTreeSet<(NodeId, NodeId)>,
    carries: PhantomData<M>,
}

impl<M> Default for Links<M> {
    fn default() -> Self {
        Self { messages: BTreeMap::new(), cut: BTreeSet::new(), carries: PhantomData }
    }
}

impl<M: Encode + Decode + PartialEq + Debug> Links<M> {
    /// Returns the messages in flight on a link, oldest first.
    pub(crate) fn in_flight(&self, from: NodeId, to: NodeId) -> Vec<M> {
        self.messages.get(&(from, to)).into_iter().flatten().map(decoded).collect()
    }

    /// Returns the links that have messages in flight, and how many.
    pub(crate) fn busy(&self) -> Vec<((NodeId, NodeId), usize)> {
        let busy = self.messages.iter().filter(|(_, messages)| !messages.is_empty());
        busy.map(|(link, messages)| (*link, messages.len())).collect()
    }

    /// Removes the message at position `at` from a link, and returns it.
    pub(crate) fn take(&mut self, from: NodeId, to: NodeId, at: usize) -> M {
        let message = self.messages.get_mut(&(from, to)).and_then(|link| link.remove(at));
        decoded(&message.expect("the test names a message that is in flight"))
    }

    /// Adds a message at the end of a link. Returns false if the link loses it.
    pub(crate) fn put(&mut self, from: NodeId, to: NodeId, message: &M) -> bool {
        if self.cut.contains(&(from, to)) {
            return false;
        }
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        let bytes = Bytes::from(bytes);
        assert_eq!(&decoded::<M>(&bytes), message, "messages survive the wire");
        self.messages.entry((from, to)).or_default().push_back(bytes);
        true
    }

    /// Copies the message at position `at` of a link to the end of the link.
    pub(crate) fn duplicate(&mut self, from: NodeId, to: NodeId, at: usize) {
        let link = self.messages.entry((from, to)).or_default();
        let message = link.get(at).expect("the test names a message that is in flight").clone();
        link.push_back(message);
    }

    /// Cuts a link in one direction. New messages on it are lost.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Repairs all links.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }
}

fn decoded<M: Decode>(bytes: &Bytes) -> M {
    M::decode_all(bytes.clone()).expect("the wire returns what was sent")
}
