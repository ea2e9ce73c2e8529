//! One node of a cluster under test: a replica, its disk and its host.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, Members, Membership, NodeId, Process, Ticket, Time, Token,
    raft::{self, Config, Message, PRIORITY_DEFAULT, Raft, Role},
    replica::Replica,
};

use crate::{
    bug,
    disk::{Disk, View},
    kv::Kv,
    snapshot_host::SnapshotHost,
};

/// The options of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) nodes: u64,
    /// The number of nodes that are not members.
    pub(crate) spares: u64,
    /// A member that stores no commands.
    pub(crate) witness: Option<NodeId>,
    pub(crate) catch_up_slack: u64,
    pub(crate) seed: u64,
    pub(crate) election_timeout: Duration,
    pub(crate) heartbeat: Duration,
    /// Off by default, since traces are shorter without it.
    pub(crate) pre_vote: bool,
    pub(crate) check_quorum: bool,
    pub(crate) lease: bool,
    /// A member without leases and check-quorum.
    pub(crate) without_check_quorum: Option<NodeId>,
    pub(crate) rests: bool,
    pub(crate) append_bytes_max: usize,
    pub(crate) append_window: usize,
    pub(crate) append_window_bytes: usize,
    pub(crate) proposals_max: usize,
    pub(crate) proposals_bytes_max: usize,
    /// The priorities of the nodes as leaders, in order. Missing ones have the default priority.
    pub(crate) priorities: Vec<u8>,
    /// After how many entries a snapshot is taken, and how many of the entries that it covers are
    /// kept.
    pub(crate) snapshot_entries: u64,
    pub(crate) tail_entries: u64,
    /// The length of a snapshot's chunks.
    pub(crate) chunk_bytes: usize,
    /// How many snapshots are kept.
    pub(crate) keep: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            spares: 0,
            witness: None,
            catch_up_slack: 0,
            seed: 0,
            election_timeout: Duration::from_secs(1),
            heartbeat: Duration::from_millis(100),
            pre_vote: false,
            check_quorum: false,
            lease: false,
            without_check_quorum: None,
            rests: false,
            append_bytes_max: 1 << 20,
            append_window: 64,
            append_window_bytes: 1 << 20,
            proposals_max: 4_096,
            proposals_bytes_max: 1 << 20,
            priorities: Vec::new(),
            snapshot_entries: u64::MAX,
            tail_entries: 0,
            chunk_bytes: 1 << 20,
            keep: 2,
        }
    }
}

impl Options {
    fn priority(&self, id: NodeId) -> u8 {
        let place = id.number() as usize - 1;
        self.priorities.get(place).copied().unwrap_or(PRIORITY_DEFAULT)
    }

    /// Returns the ids of the nodes.
    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes + self.spares).map(id)
    }

    /// Returns the membership that a node starts with.
    fn membership(&self, node: NodeId) -> Membership {
        if node.number() > self.nodes {
            return Membership::default();
        }
        let members = Members::new((1..=self.nodes).map(id)).expect("a cluster has nodes");
        self.witness
            .iter()
            .fold(members.into(), |known: Membership, witness| known.with_witness(*witness))
    }
}

/// A replica and its host.
#[derive(Debug)]
pub(crate) struct Node {
    /// The configuration for each start, without the offset of request numbers.
    builder: raft::Builder,
    pub(crate) config: Config,
    starts: u64,
    /// The running replica. While the node is down, the one that its disk would restore.
    pub(crate) raft: Raft,
    pub(crate) up: bool,
    /// The time since the host started. It differs between hosts.
    pub(crate) clock: Duration,
    pub(crate) disk: Disk<View>,
    /// Messages that wait for a record to be durable.
    pub(crate) held: Vec<(Token, NodeId, Message)>,
    pub(crate) replica: Replica<Kv>,
    /// The complete snapshots, and those that are still to be written.
    pub(crate) snapshots: SnapshotHost,
    /// The accepted commands and reads without an answer. A read has the index that it must see,
    /// and its query.
    pub(crate) open: BTreeMap<Ticket, Option<(Index, Bytes)>>,
    /// Reads that wait until the replica has applied the index.
    pub(crate) ready: Vec<(Index, Ticket, Bytes)>,
}

impl Node {
    /// Starts a node whose disk is empty.
    pub(crate) fn new(id: NodeId, options: &Options) -> Self {
        let group = GroupId::named("test");
        let builder = Config::builder(id, group, options.membership(id))
            .election_timeout(options.election_timeout)
            .heartbeat(options.heartbeat)
            .pre_vote(options.pre_vote)
            .check_quorum(options.check_quorum && options.without_check_quorum != Some(id))
            .lease(options.lease && options.without_check_quorum != Some(id))
            .rests(options.rests)
            .seed(options.seed << 8 | id.number())
            .append_bytes_max(options.append_bytes_max)
            .append_window(options.append_window)
            .catch_up_slack(options.catch_up_slack)
            .append_window_bytes(options.append_window_bytes)
            .proposals_max(options.proposals_max)
            .proposals_bytes_max(options.proposals_bytes_max)
            .snapshot_entries(options.snapshot_entries)
            .tail_entries(options.tail_entries)
            .priority(options.priority(id));
        let builder = bug::configured(builder);
        let config = builder.clone().build().expect("test configurations are valid");
        let raft = Raft::recover(config.clone(), Time::ZERO, []).expect("nothing is wrong");
        Self {
            builder,
            config,
            starts: 1,
            raft,
            up: true,
            clock: Duration::ZERO,
            disk: Disk::default(),
            held: Vec::new(),
            replica: bug::replica(Replica::new(group)),
            snapshots: SnapshotHost::new(group, options.chunk_bytes, options.keep),
            open: BTreeMap::new(),
            ready: Vec::new(),
        }
    }

    pub(crate) fn leads(&self) -> bool {
        self.up && matches!(self.raft.role(), Role::Leader(_))
    }

    pub(crate) fn now(&self) -> Time {
        Time::after_start(self.clock)
    }

    /// Checks that the entries which the replica considers durable are on the disk.
    pub(crate) fn check_durable(&self) {
        let state = self.raft.state();
        let view = self.disk.view();
        let base = state.log().base();
        let stable = state.stable().0 as usize;
        let count = stable.saturating_sub(base.0 as usize);
        let terms = state.log().from(base.next()).iter().map(|entry| entry.term).take(count);
        assert!(
            terms.eq(view.log.iter().copied().skip(base.0 as usize).take(count)),
            "{} takes entries for durable that are not",
            self.config.id()
        );
    }

    /// Prepares another start of the node. Each start numbers its requests from another offset.
    pub(crate) fn prepare_start(&mut self) {
        let config = self.builder.clone().reads_from(self.starts * 100).build();
        self.config = config.expect("test configurations are valid");
        self.starts += 1;
    }

    /// Rebuilds the replica from its disk, as a restart would.
    pub(crate) fn recovered(&self) -> Raft {
        let raft = Raft::recover(self.config.clone(), self.now(), self.disk.records());
        let raft = raft.expect("a disk that lost nothing durable recovers");
        let state = raft.state();
        let view = self.disk.view();
        assert_eq!((state.term(), state.voted_for()), (view.term, view.voted_for));
        let base = state.log().base();
        let terms = state.log().from(base.next()).iter().map(|entry| entry.term);
        let written = view.log.iter().copied().skip(base.0 as usize);
        assert!(terms.eq(written), "the log is what was written");
        raft
    }
}

/// Returns the node with this number.
pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("tests use positive numbers")
}
