//! A simulated node: a process of the protocol, a server, a disk and a clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::{
    journal_disk::JournalDisk,
    presence::Presence,
    snapshot_disk::{SnapshotDisk, SnapshotReadError},
};
#[cfg(feature = "mutants")]
use crate::protocols::mutants::Bug;
use crate::{
    base::time::Time,
    client::Admin,
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{GroupId, Ticket, Token},
        read::ReadLevel,
    },
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{
            fault::Fault,
            log::{Adversary, FaultyReplica},
            random::Random,
        },
    },
    server::{self, ProtocolInput, ProtocolOutput},
    sim::{
        common::machine::{Clock, Machine, ProcessState},
        faults::{
            clocks::PeerClocks, disks::PeerDisks, releases::ReleaseReports, rollout::Edition,
        },
        log::{event::Event, script::Environment},
    },
    state::replica::{AnyReplica, Program, StateType, Versions},
    storage::{
        journal::Config,
        snapshot::{Cut, Order, SnapshotId},
    },
};

/// A caller on a node.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// The caller of the operation with this number.
    Operation(usize),
    Operator(Admin),
    /// The server, with the id of a delivery.
    Delivery(u64),
}

/// The server of a simulated node, and its inputs and effects.
pub(crate) type Server = server::Server<Caller, NodeId>;
pub(crate) type ServerInput = server::Input<Caller, NodeId>;
pub(crate) type ServerEffect = server::Effect<Caller, NodeId>;

/// A job on a node's snapshots.
pub(crate) enum SnapshotJob {
    /// Take no snapshot, although one was requested.
    Skip,
    /// Write a snapshot of this state.
    Save(Cut, Box<AnyReplica>),
    /// Read or store a part of a snapshot, or remove old snapshots.
    Order(Order),
}

/// The settings of a host: its node, its group and its release.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostSettings {
    pub(crate) group: GroupId,
    pub(crate) node: NodeId,
    pub(crate) seed: u64,
    pub(crate) state: &'static StateType,
    /// The release that the node runs.
    pub(crate) program: Program,
    /// The versions that the group uses at the beginning.
    pub(crate) versions: Versions,
    #[cfg(feature = "mutants")]
    pub(crate) bug: Option<Bug>,
}

impl HostSettings {
    fn snapshot_disk(&self, environment: &Environment) -> SnapshotDisk {
        SnapshotDisk::new(
            self.seed,
            self.node.number(),
            self.group,
            environment.snapshots,
            environment.faults,
        )
    }

    /// Makes the replica before its first command.
    pub(crate) fn replica(&self) -> Box<AnyReplica> {
        let mut replica = self.state.replica(self.group);
        replica.set_program(self.program);
        replica
    }

    /// Puts back the known bug of the run, if the run has one.
    pub(crate) fn add_known_bug(&self, replica: &mut AnyReplica) {
        #[cfg(feature = "mutants")]
        if let Some(Bug::Replica(mutant)) = self.bug {
            replica.set_bugs(crate::base::bug_switch::Bugs::only(mutant));
        }
        let _ = replica;
    }
}

/// A node.
pub(crate) struct Host<P: LogProtocol> {
    pub(crate) settings: HostSettings,
    pub(crate) machine: Machine<Event>,
    /// Whether a fault has damaged the disk, or is planned to. The node may be unable to start
    /// again.
    pub(crate) may_lose_disk: bool,
    /// Whether a fault has damaged the disk.
    pub(crate) is_disk_damaged: bool,
    /// Whether a write to the journal went to the wrong place, and that write or a later one was
    /// torn. Then a durable batch may be lost without a trace.
    pub(crate) is_overwritten: bool,
    pub(crate) adversary: Option<Box<dyn Adversary<P>>>,
    /// Changes the messages of the process, if the node is a faulty replica.
    pub(crate) liar: Option<Box<dyn FaultyReplica<P::Message>>>,
    pub(crate) process: Option<P>,
    /// The role and term, and the membership, when they were last recorded.
    pub(crate) role: (&'static str, u64),
    pub(crate) membership: Membership,
    /// The last index that the log's snapshot covered, when that was last recorded.
    pub(crate) covered: Index,
    pub(crate) journal_disk: JournalDisk,
    pub(crate) snapshot_disk: SnapshotDisk,
    pub(crate) snapshot_jobs: VecDeque<SnapshotJob>,
    pub(crate) durable: Token,
    pub(crate) is_committing: bool,
    pub(crate) is_full: bool,
    /// Messages that wait for a record, by ascending token.
    pub(crate) held: VecDeque<(Token, NodeId, P::Message)>,
    pub(crate) server: Server,
    /// The release that the node runs, in runs that have several, and the latest versions that any
    /// of its releases knew.
    pub(crate) edition: Edition,
    pub(crate) known_versions: Versions,
    /// How many snapshots its peers have skipped while they did not reach it.
    pub(crate) snapshots_skipped_without: u32,
    pub(crate) release_reports: ReleaseReports,
    /// What the node knows of the clocks of other nodes, in runs where some run ahead by days.
    pub(crate) peer_clocks: Option<PeerClocks>,
    /// What the node knows of the disks of other nodes, in runs where some are replaced by older
    /// copies.
    pub(crate) peer_disks: Option<Box<PeerDisks>>,
    /// The places in the checked log of the entries that were applied since the last barrier.
    pub(crate) unsettled: BTreeSet<usize>,
    /// The keys of the requests that peers have sent.
    pub(crate) queried: BTreeMap<(NodeId, u64), u64>,
    /// Whether the replica was read from a snapshot.
    pub(crate) is_restored: bool,
    /// The protocol's outputs, and the calls, on their way to the server.
    pub(crate) outputs: Vec<ProtocolOutput>,
    pub(crate) is_applying: bool,
    pub(crate) new_calls: VecDeque<ServerInput>,
    /// The operations whose callers wait at this node.
    pub(crate) calls: BTreeSet<usize>,
    /// The levels of the reads that wait, to count how reads are served.
    pub(crate) read_levels: BTreeMap<Ticket, ReadLevel>,
    pub(crate) digest_at: Time,
    /// Copies of messages that are delivered when this node becomes the leader, since late copies
    /// do the most harm then.
    pub(crate) late_copies: VecDeque<(NodeId, u64, Bytes)>,
    /// The planned disk fault that has not happened yet.
    pub(crate) planned_disk_fault: Option<Fault>,
    /// The server's requests on their way to the protocol.
    pub(crate) inputs: Vec<ProtocolInput>,
    /// Whether a slow disk completes nothing until it is fast again.
    pub(crate) is_disk_stalled: bool,

    /// Until when the replica is behind, and whether the process knows that it is.
    pub(crate) behind_until: Time,
    pub(crate) is_behind: bool,
    pub(crate) presence: Presence,
    /// Whether the node leads a quiescent group.
    pub(crate) is_quiescent_leader: bool,
}

const HOSTS: u64 = 3 << 32;

impl<P: LogProtocol> Host<P> {
    /// Makes a node that was never started.
    pub(crate) fn new(
        settings: HostSettings,
        environment: &Environment,
        adversary: Option<Box<dyn Adversary<P>>>,
    ) -> Self {
        let number = settings.node.number();
        let config = Config::builder().segment_bytes(environment.segment_bytes).build();
        let config = config.expect("the simulator draws valid segment lengths");
        let drift = environment.drift.get(number as usize - 1).copied().unwrap_or_default();
        let server =
            server::Config::new(settings.node, settings.group, environment.election_timeout);
        Self {
            machine: Machine::new(Clock::new(drift), Random::new(settings.seed, HOSTS + number)),
            may_lose_disk: false,
            is_disk_damaged: false,
            is_overwritten: false,
            adversary,
            liar: None,
            process: None,
            role: ("", 0),
            membership: Membership::default(),
            covered: Index::ZERO,
            journal_disk: JournalDisk::new(
                settings.seed,
                number,
                settings.group,
                config,
                environment.faults,
            ),
            snapshot_disk: settings.snapshot_disk(environment),
            snapshot_jobs: VecDeque::new(),
            durable: Token::default(),
            is_committing: false,
            is_full: false,
            held: VecDeque::new(),
            server: Server::new(server, settings.replica(), &mut Vec::new()),
            edition: Edition::Former,
            known_versions: Versions::FIRST,
            snapshots_skipped_without: 0,
            release_reports: ReleaseReports::default(),
            peer_clocks: None,
            peer_disks: None,
            unsettled: BTreeSet::new(),
            queried: BTreeMap::new(),
            is_restored: false,
            outputs: Vec::new(),
            is_applying: false,
            new_calls: VecDeque::new(),
            calls: BTreeSet::new(),
            read_levels: BTreeMap::new(),
            digest_at: Time::ZERO,
            late_copies: VecDeque::new(),
            planned_disk_fault: None,
            inputs: Vec::new(),
            is_disk_stalled: false,

            behind_until: Time::ZERO,
            is_behind: false,
            presence: Presence::default(),
            is_quiescent_leader: false,
            settings,
        }
    }

    /// Prepares the next run of the process. Only the disk is kept.
    pub(crate) fn prepare_start(&mut self, now: Time) {
        self.machine.generation += 1;
        self.machine.state = ProcessState::Up;
        self.role = ("", 0);
        self.is_committing = false;
        self.is_full = false;

        self.is_restored = false;
        self.is_applying = false;
        self.machine.clock.begin(now);
        if let Some(peer_clocks) = &mut self.peer_clocks {
            peer_clocks.clear();
        }
    }

    /// Clears what a process loses when it ends. Returns the operations of its callers.
    pub(crate) fn clear_process(&mut self) -> Vec<usize> {
        self.machine.generation += 1;
        self.machine.state = ProcessState::Down;
        self.machine.paused_events = None;
        self.machine.planned_crash = None;
        self.planned_disk_fault = None;

        self.is_behind = false;
        self.presence = Presence::default();
        self.is_quiescent_leader = false;
        self.inputs.clear();
        self.process = None;
        self.held.clear();
        self.unsettled.clear();
        self.outputs.clear();
        self.snapshot_jobs.clear();
        self.release_reports = ReleaseReports::default();
        self.new_calls.clear();
        self.read_levels.clear();
        std::mem::take(&mut self.calls).into_iter().collect()
    }

    /// Empties the disk. A process that starts from it has no record of earlier runs.
    pub(crate) fn wipe(&mut self) {
        self.journal_disk.wipe();
        self.snapshot_disk.wipe();
        self.durable = Token::default();
    }

    /// Leaves no room for the journal and for snapshots, or gives the room back.
    pub(crate) fn set_disks_full(&mut self, is_full: bool) {
        self.journal_disk.disk().set_full(is_full);
        self.snapshot_disk.disk().set_full(is_full);
    }

    /// Tells whether the protocol's invariants are checked on the node.
    pub(crate) fn is_checked(&self) -> bool {
        !self.machine.is_excluded && self.adversary.is_none() && self.liar.is_none()
    }

    /// Tells whether the node must serve after all faults are repaired.
    pub(crate) fn is_healthy(&self) -> bool {
        self.is_checked() && !matches!(self.machine.state, ProcessState::Lost(_))
    }

    pub(crate) fn leads(&self) -> bool {
        let status = self.process.as_ref().map(LogProtocol::status);
        self.machine.is_up()
            && status.is_some_and(|status| status.leader == Some(self.settings.node))
    }

    /// Tells whether a snapshot is intact, even if this release cannot read it.
    pub(crate) fn is_snapshot_intact(&mut self, id: SnapshotId) -> bool {
        let restored = self.snapshot_disk.restore(self.settings.replica(), id);
        !matches!(restored, Err(SnapshotReadError::Damaged(_)))
    }

    /// Returns a remark for people if the replica was read from a snapshot.
    pub(crate) fn snapshot_remark(&self) -> &'static str {
        if self.is_restored { " (restored from a snapshot)" } else { "" }
    }

    /// Returns the node to which the process is transferring the leadership.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        self.process.as_ref().and_then(|process| process.status().transfer)
    }

    /// Tells whether the process has noticed that the disk stalls.
    pub(crate) fn reports_disk_stall(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.status().disk_stalls)
    }

    /// Returns the index of the last entry in the log, while the node runs.
    pub(crate) fn last(&self) -> Option<Index> {
        self.process.as_ref().map(|process| process.status().last)
    }

    /// Describes the state of the node, for people.
    pub(crate) fn describe_state(&self) -> String {
        let Some(process) = &self.process else {
            return match &self.machine.state {
                ProcessState::Up => "is up".to_owned(),
                ProcessState::Down => "is down".to_owned(),
                ProcessState::Lost(why) => format!("cannot start again: {why}"),
            };
        };
        let status = process.status();
        format!(
            "is {}{} in term {} with the members {}: {} of {} entries are committed, {} are \
             applied, {} calls wait",
            if self.liar.is_some() { "a faulty " } else { "" },
            status.role,
            status.term,
            status.membership.describe(),
            status.committed,
            status.last,
            self.server.replica().applied(),
            self.calls.len()
        )
    }
}
