//! Symmetry reduction: states that differ only in the ids of their nodes count as one.
//!
//! There are six ways to rename three nodes. Everything that contains node ids is hashed once for
//! each of them, and the key of a state is the smallest of its six hashes.

use std::hash::Hasher;

use consensus_core::NodeId;
use twox_hash::XxHash3_64;

use crate::{
    NODES,
    host::{id, position},
};

/// The number of ways to rename the nodes.
pub(crate) const WAYS: usize = 6;

/// The new position of each node, for each way.
const PLACES: [[usize; NODES]; WAYS] =
    [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// One hash for each way to rename the nodes.
pub(crate) type Marks = [u64; WAYS];

/// Returns the new position of the node at `position`.
pub(crate) fn place(way: usize, position: usize) -> usize {
    PLACES[way][position]
}

/// Returns the new id of a node.
pub(crate) fn name(way: usize, node: NodeId) -> NodeId {
    id(place(way, position(node)))
}

/// Records the hashed bytes, so that they can be compared exactly.
#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Hasher for Writer {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        XxHash3_64::oneshot(&self.0)
    }
}
