//! The events of a simulated group that replicates a log.

use bytes::Bytes;

use crate::{
    base::time::Time,
    client::Attempt,
    contract::{log::Index, membership::voters::NodeId, process::Token},
    sim::{common::group, workloads::workload::Body},
    state::{divergence::Report, replica::ClockReading},
};

/// What a node reports with each message, in runs where that matters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerReport {
    pub(crate) clocks: Option<ClockReading>,
    /// How many batches of the node's journal are durable.
    pub(crate) journal: Option<u64>,
}

/// An event. A `u64` beside a node is the run of the node's process: an event for an earlier run is
/// dropped.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A node's timer fires.
    Tick(NodeId, u64),
    /// A peer's message arrives.
    Message {
        from: NodeId,
        to: NodeId,
        number: u64,
        report: PeerReport,
        bytes: Bytes,
    },
    /// A client's request arrives.
    Request {
        from: NodeId,
        to: NodeId,
        attempt: Attempt,
        bytes: Bytes,
    },
    /// The response to a client's request arrives. For a query, `seen` is the index of the state
    /// that it saw.
    Response {
        from: NodeId,
        to: NodeId,
        bytes: Bytes,
        seen: Option<Index>,
    },
    /// A disk has written and synced.
    Commit(NodeId, u64),
    /// A node learns that records are durable.
    Persisted(NodeId, u64, Token),
    /// A replica applies committed entries.
    Apply(NodeId, u64),
    /// A job on a node's snapshots runs.
    SnapshotJob(NodeId, u64),
    /// A caller calls.
    Call(usize),
    /// A fault begins, or ends.
    FaultBegins(usize),
    FaultEnds(usize),
    /// A process starts again.
    Restart(NodeId, u64),
    /// A paused process continues.
    Resume(NodeId, u64),
    /// The node that led when the fault began is cut off.
    CutOff(usize, NodeId),
    /// An operation that the node must answer is tried again.
    Probe(NodeId, Body, Time),
    /// The calls that a node has gathered are passed to its server.
    StartCalls(NodeId, u64),
    /// The requests of a node's server are passed to its process.
    Submit(NodeId, u64),
    /// The digest of a peer's state arrives.
    Digest {
        from: NodeId,
        to: NodeId,
        report: Box<Report>,
    },
    /// A heartbeat of another node's process arrives. `generation` is the run of that process.
    Heartbeat {
        from: NodeId,
        to: NodeId,
        generation: u64,
    },
    /// The links that were cut when a leader changed the membership are repaired.
    SplitsMended,
    /// A process crashes and restarts at once. This repeats until the given time.
    RestartAgain(NodeId, Time),
    /// The connection to another node is lost, so the node reports the peer as silent.
    ConnectionLost {
        node: NodeId,
        peer: NodeId,
    },
    /// A node's report of its release arrives. `report_id` is the run of the node's process and the
    /// number of the report.
    Release {
        from: NodeId,
        to: NodeId,
        report_id: (u64, u64),
        bytes: Bytes,
    },
    /// A connection is restored, and a node reports its release again.
    Announce {
        node: NodeId,
        to: NodeId,
        generation: u64,
    },
    /// The receiver of messages answers.
    Delivered {
        node: NodeId,
        generation: u64,
        id: u64,
        upto: u64,
    },
    /// An incident happens.
    Incident(usize),
    /// All faults are repaired.
    Mend,
}

impl Event {
    /// Returns the node that has sent the message, if the event is a message of another node.
    pub(crate) fn source(&self) -> Option<NodeId> {
        match self {
            Self::Message { from, .. }
            | Self::Heartbeat { from, .. }
            | Self::Release { from, .. }
            | Self::Digest { from, .. }
            | Self::Request { from, .. }
            | Self::Response { from, .. } => Some(*from),
            Self::Tick(..)
            | Self::Delivered { .. }
            | Self::StartCalls(..)
            | Self::Submit(..)
            | Self::Commit(..)
            | Self::Persisted(..)
            | Self::Apply(..)
            | Self::SnapshotJob(..)
            | Self::Call(_)
            | Self::FaultBegins(_)
            | Self::FaultEnds(_)
            | Self::Restart(..)
            | Self::Resume(..)
            | Self::Probe(..)
            | Self::CutOff(..)
            | Self::RestartAgain(..)
            | Self::ConnectionLost { .. }
            | Self::Announce { .. }
            | Self::Incident(_)
            | Self::SplitsMended
            | Self::Mend => None,
        }
    }
}

impl group::Event for Event {
    fn resume(node: NodeId, generation: u64) -> Self {
        Self::Resume(node, generation)
    }

    fn receiver(&self) -> Option<NodeId> {
        match self {
            Self::Tick(node, _)
            | Self::Delivered { node, .. }
            | Self::StartCalls(node, _)
            | Self::Submit(node, _)
            | Self::Digest { to: node, .. }
            | Self::Commit(node, _)
            | Self::Persisted(node, ..)
            | Self::Apply(node, _)
            | Self::SnapshotJob(node, _)
            | Self::Message { to: node, .. }
            | Self::Heartbeat { to: node, .. }
            | Self::Release { to: node, .. }
            | Self::Announce { node, .. }
            | Self::Request { to: node, .. }
            | Self::Response { to: node, .. } => Some(*node),
            Self::Call(_)
            | Self::FaultBegins(_)
            | Self::FaultEnds(_)
            | Self::Restart(..)
            | Self::Resume(..)
            | Self::Probe(..)
            | Self::CutOff(..)
            | Self::RestartAgain(..)
            | Self::ConnectionLost { .. }
            | Self::Incident(_)
            | Self::SplitsMended
            | Self::Mend => None,
        }
    }
}
