//! The safety properties that the observer checks.

use super::ballot::Ballot;
use crate::contract::{log::Index, membership::voters::NodeId};

/// A safety property that was violated. Each variant describes the property.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A ballot has one value in a slot.
    #[error("one value: {ballot} has two values in slot {slot}")]
    OneValue {
        /// The ballot.
        ballot: Ballot,
        /// The slot.
        slot: Index,
    },
    /// A slot has one value, in all ballots that choose one.
    #[error("agreement: {ballot} chooses a second value in slot {slot}")]
    Agreement {
        /// The slot.
        slot: Index,
        /// The ballot that chooses another value.
        ballot: Ballot,
    },
    /// If an earlier ballot has chosen a value in a slot, later ballots propose no other value
    /// there (P2b).
    #[error("safe at: {ballot} proposes another value than the chosen one in slot {slot}")]
    SafeAt {
        /// The slot.
        slot: Index,
        /// The ballot.
        ballot: Ballot,
    },
    /// A slot is decided by the voters of the last configuration before it.
    #[error(
        "configuration: {ballot} decides slot {slot}, which the later configuration of slot \
         {configured} must decide"
    )]
    Era {
        /// The slot.
        slot: Index,
        /// The ballot.
        ballot: Ballot,
        /// The slot of the configuration that should decide.
        configured: Index,
    },
    /// A ballot that proposes a configuration proposes nothing after it.
    #[error("stop: {ballot} proposes a value in slot {slot}, after a configuration")]
    Stop {
        /// The ballot.
        ballot: Ballot,
        /// The slot.
        slot: Index,
    },
    /// A leader has promises of a quorum of the configuration under which it proposes.
    #[error("a node leads {ballot} without promises from a quorum of its configuration")]
    Unpromised {
        /// The ballot.
        ballot: Ballot,
    },
    /// Only values that were chosen are applied.
    #[error("{node} applies a value that was not chosen in slot {slot}")]
    AppliedUnchosen {
        /// The node.
        node: NodeId,
        /// The slot.
        slot: Index,
    },
    /// Slots are applied in order, each once.
    #[error("{node} applies slot {slot} after {after}")]
    Order {
        /// The node.
        node: NodeId,
        /// The slot.
        slot: Index,
        /// The slot that the node applied before.
        after: Index,
    },
    /// A message promises only what is durable on its sender's disk, and promises are kept.
    #[error("persist before promise: {node} {what}")]
    Promise {
        /// The sender.
        node: NodeId,
        /// A description of what the sender did.
        what: &'static str,
    },
    /// While a leader holds a lease, no node leads a later ballot.
    #[error("lease overlap: {later} has a leader, but that of {earlier} still holds a lease")]
    LeaseOverlap {
        /// The ballot of the lease.
        earlier: Ballot,
        /// The later ballot.
        later: Ballot,
    },
}
