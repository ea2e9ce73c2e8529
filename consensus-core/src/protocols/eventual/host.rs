//! What a replica and its host exchange: the configuration, inputs, effects and the status.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    call::{Answered, Failure, Request},
    journal::JournalRecord,
    machine::Machine,
    message::Message,
    metadata::{Metadata, MetadataCommand},
    mutant::Mutant,
    view::Members,
};
use crate::{
    base::{bug_switch::Bugs, time::Time},
    contract::{
        membership::voters::NodeId,
        process::{GroupId, Ticket, Token},
    },
    state::{
        containment::Tracker,
        dot::{Dot, Writer},
        replica::{KEY_LIFETIME, KEYS_MAX},
    },
};

/// The configuration of a replica.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The group.
    pub group: GroupId,
    /// The first replicas; empty on a node that joins.
    pub founders: BTreeSet<NodeId>,
    /// The identity of this start. It must never have been used.
    pub writer: Writer,
    /// The user's state machine.
    pub machine: Machine,
    /// When a request to a peer is sent again.
    pub retry_after: Duration,
    /// The interval at which replicas compare their hash trees.
    pub sync_every: Duration,
    /// How far another clock may be ahead and still move this one.
    pub clock_error_max: Duration,
    /// The maximum number of idempotency keys.
    pub keys_max: usize,
    /// How long an idempotency key is kept. One replica removes keys for all.
    pub key_lifetime: Duration,
    /// The highest version of the program to which the group is raised.
    pub version_max: u32,
    /// The journal is not compacted before it has grown by this many bytes.
    pub checkpoint_bytes: usize,
    /// The size of the journal's files.
    pub segment_bytes: usize,
    pub(super) tracker: Option<Arc<dyn Tracker>>,
    pub(crate) bugs: Bugs<Mutant>,
}

impl Config {
    /// Creates a configuration with default values, for a node that joins.
    pub fn new(node: NodeId, group: GroupId, writer: Writer, machine: Machine) -> Self {
        Self {
            node,
            group,
            founders: BTreeSet::new(),
            writer,
            machine,
            retry_after: Duration::from_millis(250),
            sync_every: Duration::from_secs(1),
            clock_error_max: Duration::from_secs(10),
            keys_max: KEYS_MAX,
            key_lifetime: KEY_LIFETIME,
            version_max: u32::MAX,
            checkpoint_bytes: 16 << 20,
            segment_bytes: 16 << 20,
            tracker: None,
            bugs: Bugs::default(),
        }
    }
}

/// An input from the host to a replica.
#[derive(Clone, Debug)]
pub enum Input {
    /// The clock has advanced.
    Tick,
    /// Calls, each with the ticket that its answer repeats.
    Calls(Vec<(Ticket, Request)>),
    /// A peer's message; the sender was authenticated by the transport.
    Receive(NodeId, Message),
    /// All records up to this one are durable.
    Persisted(Token),
    /// The state and the members of the group's log, as far as this node knows them.
    Metadata(Box<Metadata>, Members),
    /// The failure detector trusts a peer (true), or suspects it (false).
    Presence(NodeId, bool),
    /// The disk is full (true), or has room again (false).
    StorageFull(bool),
    /// The journal wants to remove old records that this group still needs.
    MakeRoom,
}

/// An action that a replica requests from its host.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Make a record durable, in the order of the tokens. Answered by [`Input::Persisted`].
    Persist {
        /// The record's number.
        token: Token,
        /// The record.
        record: JournalRecord,
    },
    /// Send a message. The network may lose it.
    Send(NodeId, Message),
    /// A call has run. Has the last dot of its change, if it made one.
    Ran(Ticket, Option<Dot>),
    /// Answer a caller.
    Answer(Ticket, Result<Answered, Failure>),
    /// Records older than this one are no longer needed.
    Compact(Token),
    /// Propose a command to the group's log. It may be lost.
    Propose(MetadataCommand),
}

/// The state of a replica, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// Whether this node is one of the replicas.
    pub is_replica: bool,
    /// Whether it counts for quorums.
    pub is_counted: bool,
    /// Whether it still pulls what it has missed before its start, from peers that it can reach.
    pub is_catching_up: bool,
    /// It has all writes that were acknowledged at a quorum before this time.
    #[serde(skip)]
    pub complete_until: Option<Time>,
    /// The replicas that are voters.
    pub voters: Vec<NodeId>,
    /// The version of the program that commands see.
    pub version: u32,
    /// The number of the present round.
    pub round: u64,
    /// The number of keys with a record, including deleted ones whose marks are still needed.
    pub keys: usize,
    /// The number of idempotency keys.
    pub idempotency_keys: usize,
    /// The number of keys with marks or parts that later rounds will drop.
    pub pending_keys: usize,
    /// For each peer, the number of keys that it may lack.
    pub hints: BTreeMap<NodeId, usize>,
    /// The nodes whose clocks are too far ahead.
    pub clocks_ahead: Vec<NodeId>,
    /// How often two replicas had different data under the same version.
    pub mismatches: u64,
    /// A key that is not merged with a peer's state, because the result would be too large.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unmerged_key: Option<String>,
    /// A hash of all records. Replicas with the same hash are equal.
    pub digest: String,
}
