//! The commands of Raft's golden scripts.

use std::{str::FromStr, time::Duration};

use consensus_core::{Index, NodeId, raft::Term};

/// A command of a script.
#[derive(goldenscript::Command)]
pub(crate) enum Verb {
    /// Starts a new cluster. `leader` is elected, and all nodes know it.
    Cluster {
        #[arg(key)]
        nodes: Option<u64>,
        #[arg(key)]
        leader: Option<NodeId>,
        /// The number of command bytes at which an Append is full.
        #[arg(key)]
        bytes: Option<usize>,
        /// How many Appends may be in flight to a follower.
        #[arg(key)]
        window: Option<usize>,
        /// The number of command bytes in flight to a follower at which it gets no more.
        #[arg(key)]
        window_bytes: Option<usize>,
        /// How many commands may be in flight.
        #[arg(key)]
        proposals: Option<usize>,
        /// The number of command bytes in flight at which no more commands are accepted.
        #[arg(key)]
        proposals_bytes: Option<usize>,
        /// How many further nodes are not members.
        #[arg(key)]
        spares: Option<u64>,
        /// A member that stores no commands.
        #[arg(key)]
        witness: Option<NodeId>,
        /// How many entries a learner may lack and still become a voter.
        #[arg(key)]
        slack: Option<u64>,
        /// After how many entries a snapshot is taken.
        #[arg(key)]
        snapshots: Option<u64>,
        /// How many entries that a snapshot covers are kept.
        #[arg(key)]
        tail: Option<u64>,
        /// The length of a snapshot's chunks.
        #[arg(key)]
        chunk: Option<usize>,
        /// How many snapshots are kept.
        #[arg(key)]
        keep: Option<usize>,
        /// Whether replicas use pre-vote.
        #[arg(key)]
        prevote: Option<bool>,
        /// Whether leaders step down without a majority, and voters refuse to vote while they have
        /// a leader.
        #[arg(key)]
        checkquorum: Option<bool>,
        /// Whether members use leases. Leases require check-quorum.
        #[arg(key)]
        lease: Option<bool>,
        /// A member without leases and check-quorum.
        #[arg(key)]
        without_check_quorum: Option<NodeId>,
        /// Whether an idle group stops its heartbeats.
        #[arg(key)]
        rests: Option<bool>,
        /// The priorities of the nodes as leaders, in order: `100 100 200`.
        #[arg(key)]
        priorities: Option<String>,
    },
    /// Restarts a node from a disk with this term, vote, and log. The log is given by the terms of
    /// its entries. `2+4` is an entry of term 2 that adds node 4 to the members.
    Given {
        node: NodeId,
        #[arg(key)]
        term: u64,
        #[arg(key)]
        vote: Option<NodeId>,
        #[arg(key)]
        log: Option<String>,
    },
    /// Lets time pass on some nodes until their election timers have run out.
    Timeout(Vec<NodeId>),
    /// Advances a node's clock by one heartbeat interval.
    Heartbeat(NodeId),
    /// Advances a node's clock without a tick, as if its process were paused.
    Pause { node: NodeId, passed: Millis },
    /// Lets time pass on all nodes.
    Advance(Millis),
    /// Submits a command: `submit 1 put a 1`. Repeats under one `key` apply once.
    Submit {
        node: NodeId,
        command: Vec<String>,
        #[arg(key)]
        key: Option<String>,
    },
    /// Reads the value of a key, linearizably or at another level.
    Read {
        node: NodeId,
        key: String,
        /// How old the state may be.
        #[arg(key)]
        stale: Option<Millis>,
        /// The index that the state must include.
        #[arg(key)]
        after: Option<u64>,
        /// Whether the answer may depend on a lease.
        #[arg(key)]
        lease: Option<bool>,
    },
    /// Lets time pass on all nodes, one heartbeat interval at a time, while all messages arrive and
    /// all disks write, except that of a `stalled` node.
    Run {
        passed: Millis,
        #[arg(key)]
        stalled: Option<NodeId>,
    },
    /// Tells a node that its process is about to end.
    Resign(NodeId),
    /// Asks a node to hand over leadership.
    Transfer { node: NodeId, to: Option<NodeId> },
    /// Asks a node to change the membership, with all steps in one change:
    /// `change 1 "voter 4" "remove 3"`. The steps are `learner`, `voter`, `promote`, `demote`,
    /// `remove`, `replace 3 4`, `witness` and `move`.
    Change { node: NodeId, steps: Vec<String> },
    /// Makes the oldest records of a node durable, all by default.
    Persist { node: NodeId, count: Option<usize> },
    /// Reports to a replica once more that its records up to this one are durable.
    Late { node: NodeId, upto: u64 },
    /// Delivers messages of a link, in order from position `at`, all by default.
    Deliver {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
        #[arg(key)]
        count: Option<usize>,
    },
    /// Drops messages of a link, all by default.
    Drop {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
        #[arg(key)]
        count: Option<usize>,
    },
    /// Copies a message of a link to the end of the link.
    Duplicate {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        at: Option<usize>,
    },
    /// Makes a node receive an Append that no node sent, as if the leader had divided its entries
    /// differently. `log` has the terms of the entries. They equal the entries that `given` makes.
    Forge {
        from: NodeId,
        to: NodeId,
        #[arg(key)]
        term: u64,
        #[arg(key)]
        prev: Position,
        #[arg(key)]
        log: Option<String>,
        #[arg(key)]
        commit: u64,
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
    /// Asks a node for a snapshot of the committed entries.
    Snapshot(NodeId),
    /// Asks a node to write the state of its log again, so that the journal can delete old records.
    Makeroom(NodeId),
    /// Writes the oldest snapshot that was requested from a node.
    Save(NodeId),
    /// Changes a bit in each snapshot of a node that is down.
    Damage(NodeId),
    /// Reports to a node that its disk is full.
    Full(NodeId),
    /// Reports to a node that its disk has room again.
    Room(NodeId),
    /// Reports to a replica that too many entries wait to be applied.
    Behind(NodeId),
    /// Reports to a replica that it has caught up.
    Caughtup(NodeId),
    /// Reports to a node that a peer does not answer.
    Silent { node: NodeId, peer: NodeId },
    /// Reports to a node that a peer answers again.
    Alive { node: NodeId, peer: NodeId },
    /// Delivers messages and writes records until there are none left, among the nodes named, or
    /// all. No time passes.
    Stabilize(#[arg(optional)] Vec<NodeId>),
    /// Shows the status of all nodes.
    Status,
    /// Shows for how long a node holds a lease.
    Lease(NodeId),
    /// Shows the membership that each node knows.
    Members,
    /// Shows the logs of some nodes.
    Log(Vec<NodeId>),
    /// Shows the state of all replicas.
    State,
    /// Shows the messages in flight.
    Network,
}

/// A duration such as `100ms`.
pub(crate) struct Millis(pub(crate) Duration);

impl FromStr for Millis {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.strip_suffix("ms").and_then(|text| text.parse().ok());
        number.map(|ms| Self(Duration::from_millis(ms))).ok_or("a duration is written 100ms")
    }
}

/// A position such as `3@2`.
#[derive(Clone, Copy)]
pub(crate) struct Position(pub(crate) Index, pub(crate) Term);

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('@');
        let parse = |(index, term): (&str, &str)| {
            Some(Self(Index(index.parse().ok()?), Term(term.parse().ok()?)))
        };
        parts.and_then(parse).ok_or("a position is written 3@2")
    }
}
