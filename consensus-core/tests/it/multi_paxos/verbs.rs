//! The commands of Multi-Paxos's golden scripts.

use std::str::FromStr;

use consensus_core::{Index, NodeId, multi_paxos::Ballot, paxos::Round};

use crate::verbs::Millis;

/// A command of a script.
#[derive(goldenscript::Command)]
pub(super) enum Verb {
    /// Starts a new cluster.
    Cluster {
        /// How many nodes are members.
        #[arg(key)]
        nodes: Option<u64>,
        /// How many further nodes are not members.
        #[arg(key)]
        new: Option<u64>,
        /// The node that leads at the start. All nodes know it.
        #[arg(key)]
        leader: Option<NodeId>,
        /// How many acceptors must promise, and how many must accept. Majorities by default.
        #[arg(key)]
        prepare: Option<usize>,
        #[arg(key)]
        accept: Option<usize>,
        /// Whether members use leases.
        #[arg(key)]
        lease: Option<bool>,
        /// The number of command bytes at which a message is full.
        #[arg(key)]
        bytes: Option<usize>,
        /// How many Accepts to one acceptor may be unanswered.
        #[arg(key)]
        window: Option<usize>,
        /// How many commands may be in flight.
        #[arg(key)]
        proposals: Option<usize>,
        /// After how many slots a snapshot is taken.
        #[arg(key)]
        snapshots: Option<u64>,
        /// How many slots that a snapshot covers are kept.
        #[arg(key)]
        tail: Option<u64>,
        /// The length of a snapshot's chunks.
        #[arg(key)]
        chunk: Option<usize>,
    },
    /// Lets time pass on some nodes until their election timers have run out.
    Timeout(Vec<NodeId>),
    /// Advances a node's clock by one heartbeat interval.
    Heartbeat(NodeId),
    /// Makes a node start a ballot of this round. All other nodes support it, and its round is
    /// durable. No node has received its Prepare.
    Campaign { node: NodeId, round: u64 },
    /// Advances the clocks of all nodes, or of those named, and sends them a tick.
    Advance {
        passed: Millis,
        #[arg(optional)]
        nodes: Vec<NodeId>,
    },
    /// Advances the clocks of nodes without a tick, as if their processes were paused.
    Pause { passed: Millis, nodes: Vec<NodeId> },
    /// Lets time pass on all nodes, one heartbeat interval at a time, while all messages arrive and
    /// all disks write.
    Run(Millis),
    /// Submits a command: `submit 1 put a 1`.
    Submit { node: NodeId, command: Vec<String> },
    /// Reads the value of a key, linearizably or at another level.
    Read {
        node: NodeId,
        key: String,
        /// How old the state may be.
        #[arg(key)]
        stale: Option<Millis>,
        /// The slot that the state must include.
        #[arg(key)]
        after: Option<u64>,
        /// Whether the answer may depend on a lease.
        #[arg(key)]
        lease: Option<bool>,
    },
    /// Asks a node to change the membership, with all steps in one change:
    /// `change 1 "voter 4" "remove 3"`.
    Change { node: NodeId, steps: Vec<String> },
    /// Shows the configuration that each node uses.
    Members,
    /// Asks a node to hand over leadership.
    Transfer { node: NodeId, to: Option<NodeId> },
    /// Tells a node that its process is about to end.
    Resign(NodeId),
    /// Makes the oldest records of a node durable, all by default.
    Persist { node: NodeId, count: Option<usize> },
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
    /// Copies a message of a link to the end of the link.
    Duplicate {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
    },
    /// Makes a node receive a message that no node sent. From then on no invariants are checked,
    /// only the trace.
    ///
    /// `kind` is the message's name. `values` are written `put a 1, noop`, `votes` are written
    /// `3@1.2 put a 1, 4@1.2 noop`.
    Forge {
        from: NodeId,
        to: NodeId,
        kind: String,
        #[arg(key)]
        ballot: Option<BallotArgument>,
        /// The ballot of the leader that told the sender to campaign, or the ballot that was
        /// promised.
        #[arg(key)]
        by: Option<BallotArgument>,
        #[arg(key)]
        first: Option<u64>,
        #[arg(key)]
        upto: Option<u64>,
        #[arg(key)]
        last: Option<u64>,
        #[arg(key)]
        base: Option<u64>,
        #[arg(key)]
        chosen: Option<u64>,
        #[arg(key)]
        round: Option<u64>,
        #[arg(key)]
        promise: Option<Millis>,
        #[arg(key)]
        values: Option<String>,
        #[arg(key)]
        votes: Option<String>,
    },
    /// Cuts all links between these nodes and all others, in both directions.
    Partition(Vec<NodeId>),
    /// Cuts a link in one direction.
    Cut { from: NodeId, to: NodeId },
    /// Repairs all links.
    Heal,
    /// Stops a node. The oldest `kept` of its waiting records still become durable.
    Crash {
        node: NodeId,
        #[arg(key)]
        kept: Option<usize>,
    },
    /// Starts a node from its disk.
    Restart(NodeId),
    /// Asks a node for a snapshot of the chosen values.
    Snapshot(NodeId),
    /// Writes the oldest snapshot that was requested from a node.
    Save(NodeId),
    /// Changes a bit in each snapshot of a node that is down.
    Damage(NodeId),
    /// Asks a node to write its state again, so that the journal can delete old records.
    Makeroom(NodeId),
    /// Reports to a node that its disk is full.
    Full(NodeId),
    /// Reports to a node that its disk has room again.
    Room(NodeId),
    /// Reports to a node that too many entries wait to be applied.
    Behind(NodeId),
    /// Reports to a node that its replica has caught up.
    Caughtup(NodeId),
    /// Delivers messages and writes records until there are none left, among the nodes named, or
    /// all. No time passes.
    Stabilize(#[arg(optional)] Vec<NodeId>),
    /// Shows the status of all nodes.
    Status,
    /// Shows for how long a node holds a lease.
    Lease(NodeId),
    /// Shows the state of all replicas.
    State,
    /// Shows the records on the disks of these nodes.
    Journal(Vec<NodeId>),
    /// Shows the messages in flight.
    Network,
}

/// A ballot such as `3.2`, or `7/3.2` under the configuration of slot 7.
#[derive(Clone, Copy)]
pub(super) struct BallotArgument(pub(super) Ballot);

impl FromStr for BallotArgument {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (era, text) = text.split_once('/').unwrap_or(("0", text));
        let era = Index(era.parse().map_err(|_| "an era is a slot")?);
        let parse = |(round, node): (&str, &str)| {
            let round = Round(round.parse().ok()?);
            let node = node.parse().ok()?;
            Some(Self(Ballot { era, round, node }))
        };
        text.split_once('.').and_then(parse).ok_or("a ballot is written 3.2")
    }
}
