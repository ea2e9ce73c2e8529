//! The commands of golden scripts for protocols that choose one value.

use std::str::FromStr;

use consensus_core::{
    NodeId, RoleId,
    paxos::{ACCEPTOR, LEARNER, PROPOSER},
};

use crate::verbs::Millis;

/// A command of a script.
#[derive(goldenscript::Command)]
pub(super) enum Verb {
    /// Starts a new cluster.
    Cluster {
        /// How many nodes have all roles.
        #[arg(key)]
        nodes: Option<u64>,
        /// How many further nodes do not accept.
        #[arg(key)]
        learners: Option<u64>,
        /// How many acceptors must promise, and how many must accept.
        #[arg(key)]
        prepare: Option<usize>,
        #[arg(key)]
        accept: Option<usize>,
        /// How many acceptors must vote for a value in a fast round, if the protocol has fast
        /// rounds.
        #[arg(key)]
        fast: Option<usize>,
    },
    /// Submits a value to a node's proposer.
    Propose { node: NodeId, value: String },
    /// Asks a node's proposer for the chosen value.
    Read(NodeId),
    /// Advances the clocks of all nodes, or of those named, and sends them a tick.
    Advance {
        passed: Millis,
        #[arg(optional)]
        nodes: Vec<NodeId>,
    },
    /// Makes the oldest records of a role durable, all by default.
    Persist {
        role: NodeRole,
        #[arg(optional)]
        count: Option<usize>,
    },
    /// Delivers messages of a link, oldest first: all of them, or `count`. With `at`, it delivers
    /// the message at that position, counted from 0.
    Deliver {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
        #[arg(optional)]
        count: Option<usize>,
    },
    /// Drops messages of a link. It selects them as `deliver` does.
    Drop {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
        #[arg(optional)]
        count: Option<usize>,
    },
    /// Copies a message of a link to the end of the link: the message `at` a position, or the
    /// oldest.
    Duplicate {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
    },
    /// Cuts all links between these nodes and all others, in both directions.
    Partition(Vec<NodeId>),
    /// Cuts a link in one direction.
    Cut { from: NodeId, to: NodeId },
    /// Repairs all links.
    Heal,
    /// Stops a node. Records that are not durable are lost.
    Crash(NodeId),
    /// Starts a node from its disks.
    Restart(NodeId),
    /// Delivers messages and writes records until there are none left, among the nodes named, or
    /// all. No time passes.
    Stabilize(#[arg(optional)] Vec<NodeId>),
    /// Runs the whole cluster for a number of beats. In each beat of 100 ms all records become
    /// durable, the messages in flight arrive, and all nodes get a tick.
    Beat(u64),
    /// Shows the status of all nodes.
    Status,
    /// Shows the messages in flight.
    Network,
}

/// A role of a node, such as `a2`.
#[derive(Clone, Copy)]
pub(super) struct NodeRole(pub(super) NodeId, pub(super) RoleId);

impl FromStr for NodeRole {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let seats = [("p", PROPOSER), ("a", ACCEPTOR), ("l", LEARNER)];
        let parsed = seats.into_iter().find_map(|(letter, seat)| {
            let node = text.strip_prefix(letter)?.parse().ok()?;
            Some(Self(node, seat))
        });
        parsed.ok_or("a role is written p1, a1 or l1")
    }
}
