//! A simulated node: a process of the protocol, a replica, a client, a disk and a clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::{
    clocks::PeerClocks,
    disks::PeerDisks,
    event::Event,
    fault::Fault,
    journal_disk::JournalDisk,
    machine::{Clock, Machine, ProcessState},
    presence::Presence,
    protocol::{Adversary, FaultyReplica},
    random::Random,
    releases::ReleaseState,
    rollout::Edition,
    script::Environment,
    snapshot_disk::{SnapshotDisk, SnapshotReadError},
};
#[cfg(feature = "mutants")]
use crate::mutants::Bug;
use crate::{
    client::{Admin, Attempt, CallId, Client, Patience},
    error::SubmitError,
    journal::Config,
    log::{Decided, Index},
    log_protocol::LogProtocol,
    members::NodeId,
    membership::Membership,
    process::{GroupId, Submission, Ticket, Token},
    read::{Read, ReadLevel},
    replica::{Program, Replica, Versions},
    snapshot::{Cut, Order, SnapshotId},
    state_machine::StateMachine,
    time::Time,
};

/// The client that waits for the answer to a ticket.
#[derive(Clone, Debug)]
pub(super) struct Requester {
    pub(super) node: NodeId,
    pub(super) attempt: Attempt,
    pub(super) query: Option<(Bytes, ReadLevel)>,
}

/// An output of the protocol that the replica handles a little later.
#[derive(Clone, Debug)]
pub(super) enum ProtocolOutput {
    Apply(Decided),
    ReadReady(Ticket, Index),
    Answer(Ticket, SubmitError),
    Done(Ticket),
    Route(Option<NodeId>),
    Take(Cut),
    Restore(SnapshotId),
}

/// A job on a node's snapshots.
#[derive(Clone, Debug)]
pub(super) enum SnapshotJob<S> {
    /// Take no snapshot, although one was requested.
    Skip,
    /// Write a snapshot of this state.
    Save(Cut, Box<Replica<S>>),
    /// Read or store a part of a snapshot, or remove old snapshots.
    Order(Order),
}

/// The settings of a host: its node, its group and its release.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostSettings {
    pub(super) group: GroupId,
    pub(super) node: NodeId,
    pub(super) seed: u64,
    /// The release that the node runs.
    pub(super) program: Program,
    /// The versions that the group uses at the beginning.
    pub(super) versions: Versions,
    #[cfg(feature = "mutants")]
    pub(super) bug: Option<Bug>,
}

impl HostSettings {
    fn snapshot_disk(&self, environment: &Environment) -> SnapshotDisk {
        let seed = (self.seed, self.node.number());
        let snapshot_disk =
            SnapshotDisk::new(seed, self.group, environment.snapshots, environment.faults);
        #[cfg(feature = "mutants")]
        let snapshot_disk = snapshot_disk.with_bug(self.bug);
        snapshot_disk
    }

    /// Makes the replica before its first command.
    fn replica<S: StateMachine>(&self) -> Replica<S> {
        let replica = Replica::new(self.group).with_program(self.program);
        self.with_known_bug(replica.with_versions(self.versions))
    }

    /// Returns the replica with the known bug of the run, if the run has one.
    pub(super) fn with_known_bug<S: StateMachine>(&self, replica: Replica<S>) -> Replica<S> {
        #[cfg(feature = "mutants")]
        if let Some(Bug::Replica(mutant)) = self.bug {
            return replica.with_mutant(mutant);
        }
        replica
    }
}

/// A node.
pub(super) struct Host<P: LogProtocol, S: StateMachine> {
    pub(super) settings: HostSettings,
    pub(super) machine: Machine<Event>,
    /// Whether a fault has damaged the disk, or is planned to. The node may be unable to start
    /// again.
    pub(super) may_lose_disk: bool,
    /// Whether a fault has damaged the disk.
    pub(super) is_disk_damaged: bool,
    /// Whether a write to the journal went to the wrong place, and that write or a later one was
    /// torn. Then a durable batch may be lost without a trace.
    pub(super) is_overwritten: bool,
    pub(super) adversary: Option<Box<dyn Adversary<P>>>,
    /// Changes the messages of the process, if the node is a faulty replica.
    pub(super) liar: Option<Box<dyn FaultyReplica<P::Message>>>,
    pub(super) process: Option<P>,
    /// The role and term, and the membership, when they were last recorded.
    pub(super) role: (&'static str, u64),
    pub(super) membership: Membership,
    /// The last index that the log's snapshot covered, when that was last recorded.
    pub(super) covered: Index,
    pub(super) journal_disk: JournalDisk,
    pub(super) snapshot_disk: SnapshotDisk,
    pub(super) snapshot_jobs: VecDeque<SnapshotJob<S>>,
    pub(super) durable: Token,
    pub(super) is_committing: bool,
    pub(super) is_full: bool,
    /// Messages that wait for a record, by ascending token.
    pub(super) held: VecDeque<(Token, NodeId, P::Message)>,
    pub(super) replica: Replica<S>,
    /// The release that the node runs, in runs that have several; the latest versions that any of
    /// its releases knew; and what it knows of the releases of other nodes.
    pub(super) edition: Edition,
    pub(super) known_versions: Versions,
    pub(super) release_state: Option<Box<ReleaseState>>,
    /// What the node knows of the clocks of other nodes, in runs where some run ahead by days.
    pub(super) peer_clocks: Option<Box<PeerClocks>>,
    /// What the node knows of the disks of other nodes, in runs where some are replaced by older
    /// copies.
    pub(super) peer_disks: Option<Box<PeerDisks>>,
    /// Whether the replica was read from a snapshot.
    pub(super) is_restored: bool,
    pub(super) inbox: VecDeque<ProtocolOutput>,
    pub(super) is_applying: bool,
    ticket: u64,
    pub(super) requesters: BTreeMap<Ticket, Requester>,
    pub(super) waiting: BTreeSet<(Index, Ticket)>,
    pub(super) client: Client,
    /// The operation that each call of the client belongs to.
    pub(super) calls: BTreeMap<CallId, usize>,
    /// The requests of operators that wait for an answer.
    pub(super) requests: BTreeMap<CallId, Admin>,
    patience: Patience,
    /// Copies of messages that are delivered when this node becomes the leader, since late copies
    /// do the most harm then.
    pub(super) late_copies: VecDeque<(NodeId, u64, Bytes)>,
    /// The planned disk fault that has not happened yet.
    pub(super) planned_disk_fault: Option<Fault>,
    /// Calls of clients that were not passed to the protocol yet.
    pub(super) submissions: Vec<Submission>,
    pub(super) reads: Vec<Read>,
    pub(super) admins: Vec<(Ticket, Admin)>,
    pub(super) is_batching: bool,
    /// Whether a slow disk completes nothing until it is fast again.
    pub(super) is_disk_stalled: bool,
    /// The ticket of a request to shut down that is not answered yet.
    pub(super) shutdown_ticket: Option<Ticket>,
    /// Until when the replica is behind, and whether the process knows that it is.
    pub(super) behind_until: Time,
    pub(super) is_behind: bool,
    pub(super) presence: Presence,
    /// Whether the node leads a quiescent group.
    pub(super) is_quiescent_leader: bool,
}

const HOSTS: u64 = 3 << 32;

impl<P: LogProtocol, S: StateMachine> Host<P, S> {
    /// Makes a node that was never started.
    pub(super) fn new(
        settings: HostSettings,
        environment: &Environment,
        adversary: Option<Box<dyn Adversary<P>>>,
    ) -> Self {
        let number = settings.node.number();
        let config = Config::builder().segment_bytes(environment.segment_bytes).build();
        let config = config.expect("the simulator draws valid segment lengths");
        let drift = environment.drift.get(number as usize - 1).copied().unwrap_or_default();
        let timeout = environment.election_timeout;
        let patience = Patience { retry_after: timeout, pause: timeout / 10 };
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
            replica: settings.replica(),
            edition: Edition::Former,
            known_versions: Versions::FIRST,
            release_state: None,
            peer_clocks: None,
            peer_disks: None,
            is_restored: false,
            inbox: VecDeque::new(),
            is_applying: false,
            ticket: 0,
            requesters: BTreeMap::new(),
            waiting: BTreeSet::new(),
            client: Client::new(patience),
            calls: BTreeMap::new(),
            requests: BTreeMap::new(),
            patience,
            late_copies: VecDeque::new(),
            planned_disk_fault: None,
            submissions: Vec::new(),
            reads: Vec::new(),
            admins: Vec::new(),
            is_batching: false,
            is_disk_stalled: false,
            shutdown_ticket: None,
            behind_until: Time::ZERO,
            is_behind: false,
            presence: Presence::default(),
            is_quiescent_leader: false,
            settings,
        }
    }

    /// Prepares the next run of the process. Only the disk is kept.
    pub(super) fn prepare_start(&mut self, now: Time) {
        self.machine.generation += 1;
        self.machine.state = ProcessState::Up;
        self.role = ("", 0);
        self.is_committing = false;
        self.is_full = false;
        self.replica = self.settings.replica();
        self.is_restored = false;
        self.is_applying = false;
        self.machine.clock.begin(now);
        if self.peer_clocks.is_some() {
            self.track_peer_clocks();
        }
        // Each run numbers its attempts from another start, so that a late response to an earlier
        // run matches no attempt.
        let first = Attempt(1 | self.machine.generation << 32);
        self.client = self.new_client().numbering_from(first);
    }

    fn new_client(&self) -> Client {
        let client = Client::new(self.patience).reading_from(self.settings.node);
        #[cfg(feature = "mutants")]
        if let Some(Bug::Client(mutant)) = self.settings.bug {
            return client.with_mutant(mutant);
        }
        client
    }

    /// Clears what a process loses when it ends. Returns the operations of its callers.
    pub(super) fn clear_process(&mut self) -> Vec<usize> {
        self.machine.generation += 1;
        self.machine.state = ProcessState::Down;
        self.machine.paused_events = None;
        self.machine.planned_crash = None;
        self.planned_disk_fault = None;
        self.shutdown_ticket = None;
        self.is_behind = false;
        self.presence = Presence::default();
        self.is_quiescent_leader = false;
        self.submissions.clear();
        self.reads.clear();
        self.admins.clear();
        self.is_batching = false;
        self.process = None;
        self.held.clear();
        self.inbox.clear();
        self.snapshot_jobs.clear();
        self.release_state = None;
        self.requesters.clear();
        self.waiting.clear();
        self.requests.clear();
        std::mem::take(&mut self.calls).into_values().collect()
    }

    /// Empties the disk. A process that starts from it has no record of earlier runs.
    pub(super) fn wipe(&mut self) {
        self.journal_disk.wipe();
        self.snapshot_disk.wipe();
        self.durable = Token::default();
    }

    pub(super) fn next_ticket(&mut self) -> Ticket {
        self.ticket += 1;
        Ticket(self.machine.generation << 32 | self.ticket)
    }

    /// Tells whether the protocol's invariants are checked on the node.
    pub(super) fn is_checked(&self) -> bool {
        !self.machine.is_excluded && self.adversary.is_none() && self.liar.is_none()
    }

    /// Tells whether the node must serve after all faults are repaired.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_checked() && !matches!(self.machine.state, ProcessState::Lost(_))
    }

    pub(super) fn leads(&self) -> bool {
        let status = self.process.as_ref().map(LogProtocol::status);
        self.machine.is_up()
            && status.is_some_and(|status| status.leader == Some(self.settings.node))
    }

    /// Replaces the replica by one that was read from a snapshot.
    pub(super) fn install_replica(&mut self, replica: Replica<S>) {
        self.replica = self.settings.with_known_bug(replica);
        self.is_restored = true;
        if let Some(state) = &mut self.release_state {
            state.on_restored();
        }
    }

    /// Tells whether a snapshot is intact, even if this release cannot read it.
    pub(super) fn is_snapshot_intact(&mut self, id: SnapshotId) -> bool {
        let restored = self.snapshot_disk.restore::<S>(self.settings.program, id);
        !matches!(restored, Err(SnapshotReadError::Damaged(_)))
    }

    /// Returns a remark for people if the replica was read from a snapshot.
    pub(super) fn snapshot_remark(&self) -> &'static str {
        if self.is_restored { " (restored from a snapshot)" } else { "" }
    }

    /// Returns the node to which the process is transferring the leadership.
    pub(super) fn transfer_target(&self) -> Option<NodeId> {
        self.process.as_ref().and_then(|process| process.status().transfer)
    }

    /// Tells whether the process has noticed that the disk stalls.
    pub(super) fn reports_disk_stall(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.status().disk_stalls)
    }

    /// Returns the index of the last entry in the log, while the node runs.
    pub(super) fn last(&self) -> Option<Index> {
        self.process.as_ref().map(|process| process.status().last)
    }

    /// Describes the state of the node, for people.
    pub(super) fn describe_state(&self) -> String {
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
            self.replica.applied(),
            self.calls.len()
        )
    }
}
