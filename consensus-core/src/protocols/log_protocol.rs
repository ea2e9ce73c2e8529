//! The interface of a protocol that replicates a log, for its hosts: the actors of a node, and the
//! simulator.

use std::{collections::BTreeMap, error::Error, fmt, time::Duration};

use bytes::Bytes;

use crate::{
    base::{
        codec::{Decode, Encode},
        time::{Time, WallTime},
    },
    client::Admin,
    contract::{
        error::RecoverError,
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{GroupId, Input, Process, Status, Ticket, Token},
        read::Read,
    },
    protocols::{
        leadership::PRIORITY_DEFAULT,
        pbft::{ByzantineConfig, KeyHistory, Signer},
        sim_hooks::{
            fault::{Faults, Profile},
            log::{FaultyReplica, Judge},
        },
    },
    storage::snapshot::Cut,
};

/// A protocol that replicates a log: one process on each node, which serves a replica.
///
/// Most methods create an input for a notice or a request of the host. A protocol that does not
/// need it returns [`Input::Tick`].
pub trait LogProtocol: Process<Message: Encode + Decode, Record: Encode + Decode> {
    /// The invariants, checked after each step of a simulation.
    type Judge: Judge<Self> + fmt::Debug;

    /// Whether the two phases can have quorums that are not majorities.
    const FLEXIBLE_QUORUMS: bool = false;

    /// Whether the protocol tolerates replicas that lie. It then needs [`LogConfig::byzantine`].
    const BYZANTINE: bool = false;

    /// The most voters of a group.
    const VOTERS_MAX: usize = crate::contract::membership::change::MEMBERS_MAX;

    /// What hosts must refuse under this protocol, each with the message for the user.
    const LACKS: &'static [(Capability, &'static str)] = &[];

    /// Returns the faults that simulations of this protocol can have. Some faults need a feature
    /// that not every protocol has.
    fn faults() -> Faults {
        Profile::All.faults()
    }

    /// Returns the known bugs that simulations of this protocol can show.
    #[cfg(feature = "mutants")]
    fn bugs() -> Vec<crate::protocols::mutants::Bug> {
        Vec::new()
    }

    /// Returns what makes a replica tell these `lies`, together with the other `faulty` ones.
    /// `None` if the protocol tolerates no lies.
    fn faulty_replica(
        config: &Self::Config,
        faulty: &[NodeId],
        lies: Faults,
    ) -> Option<Box<dyn FaultyReplica<Self::Message>>> {
        let _ = (config, faulty, lies);
        None
    }

    /// Creates the configuration of a node's process.
    ///
    /// # Errors
    /// The rule that the values break.
    fn configure(config: &LogConfig) -> Result<Self::Config, Box<dyn Error + Send + Sync>>;

    /// Creates the input for a tick. A protocol that checks timestamps reads the wall clock.
    fn tick(wall_clock: impl FnOnce() -> WallTime) -> Input<Self> {
        let _ = wall_clock;
        Input::Tick
    }

    /// Creates the input for read requests.
    fn read(reads: Vec<Read>) -> Input<Self>;

    /// Creates the input for reads of a family, each with the hash of its key if it has one.
    fn read_keys(reads: Vec<(Read, Option<u64>)>) -> Input<Self> {
        Self::read(reads.into_iter().map(|(read, _)| read).collect())
    }

    /// Creates the input for a request of an operator.
    fn admin(ticket: Ticket, admin: Admin) -> Input<Self>;

    /// Creates the input that the node's owner has given it other keys.
    fn keys(history: KeyHistory) -> Input<Self> {
        let _ = history;
        Input::Tick
    }

    /// Returns the signer of the present epoch, if the protocol signs.
    fn signer(&self) -> Option<&Signer> {
        None
    }

    /// Creates the input that the node will shut down.
    fn resign(ticket: Ticket) -> Input<Self>;

    /// Creates the input that the disk is full, or has space again.
    fn storage_full(full: bool) -> Input<Self>;

    /// Creates the input that the replica has too many entries to apply, or can take more again.
    fn behind(behind: bool) -> Input<Self>;

    /// Creates the input that the replica has stopped applying entries, or continues.
    fn stopped(stopped: bool) -> Input<Self> {
        let _ = stopped;
        Input::Tick
    }

    /// Creates the input that a node is present, or is silent.
    fn presence(node: NodeId, present: bool) -> Input<Self>;

    /// Creates the input that requests a snapshot.
    fn take_snapshot() -> Input<Self> {
        Input::Tick
    }

    /// Creates the input that requests new records for the old ones that the process still needs,
    /// so that the journal can delete the old ones.
    fn make_room() -> Input<Self> {
        Input::Tick
    }

    /// Returns whether an encoded record was written by this protocol.
    fn has_written(record: &[u8]) -> bool {
        let _ = record;
        true
    }

    /// Returns the records of a replica whose log begins at a restored snapshot. A protocol
    /// that returns none reads [`LogConfig::restored_index`], and its host provides the state.
    fn first_records(cut: &Cut) -> Vec<Self::Record> {
        let _ = cut;
        Vec::new()
    }

    /// Returns the log in the records of one node, for a recovery without a majority.
    ///
    /// # Errors
    /// [`RecoverError`] if the records contradict each other.
    fn stored_log(
        config: Self::Config,
        records: Vec<(Token, Self::Record)>,
    ) -> Result<StoredLog, RecoverError> {
        let _ = config;
        Ok(StoredLog { unusable: records.len(), ..StoredLog::default() })
    }

    /// Returns until when, by its own clock, the process answers reads under a lease.
    fn lease_until(&self) -> Option<Time>;

    /// Returns whether the process treats its group as idle, so that heartbeats stop.
    fn is_at_rest(&self) -> bool;

    /// Returns the point at which the log of a restored process begins. The state at that point is
    /// in a snapshot.
    fn snapshot(&self) -> Option<Cut>;

    /// Returns the status for operators.
    fn status(&self) -> Status;

    /// Describes a message, for traces.
    fn describe_message(message: &Self::Message) -> String;

    /// Describes a record, for traces.
    fn describe_record(record: &Self::Record) -> String;
}

/// Something that not every protocol has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// Reads under a lease.
    Leases,
    /// Voters that store no commands.
    Witnesses,
    /// Families whose groups are placed on some of the nodes.
    Sharding,
    /// Adding, removing and replacing members.
    MemberChanges,
    /// One node that orders all commands. Without it, commands of different keys have no order.
    Leader,
    /// Members that have the state, and do not vote.
    Learners,
}

impl Capability {
    /// Checks that this is not in the [`LogProtocol::LACKS`] of a protocol.
    ///
    /// # Errors
    /// The message for the user.
    pub fn check(self, lacks: &[(Self, &'static str)]) -> Result<(), &'static str> {
        match lacks.iter().find(|(lacking, _)| *lacking == self) {
            Some((_, message)) => Err(message),
            None => Ok(()),
        }
    }
}

/// The log on the disk of one node. Its last entries may not be committed.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StoredLog {
    /// The index of the snapshot before the entries; zero if there is none.
    pub after: Index,
    /// The term of that snapshot.
    pub snapshot_term: u64,
    /// The commands. An entry of the protocol itself is `None`.
    pub entries: Vec<Option<Bytes>>,
    /// The term of the last entry, if a log with a later term replaces a longer one.
    pub term: u64,
    /// How many more entries there are that follow a gap or lack their commands.
    pub unusable: usize,
    /// Whether the node is a witness, which stores no state.
    pub is_witness: bool,
    /// Under Multi-Paxos: the latest vote for each index, with its ballot in a sortable form.
    pub(crate) votes: BTreeMap<u64, ([u64; 3], Option<Bytes>)>,
    /// Under PBFT: the last epoch and view that the replica has entered.
    pub(crate) view: (u64, u64),
    /// Under PBFT: the entries after `entries` that are prepared in that view.
    pub(crate) prepared: Vec<Option<Bytes>>,
    /// Under EPaxos: the replica in each of its epochs, before it has executed the entries.
    #[cfg(feature = "epaxos")]
    pub(crate) epochs: BTreeMap<u64, super::epaxos::EPaxos>,
}

impl StoredLog {
    /// Fills the gaps in the logs of one group from each other, where the protocol allows that.
    /// Under Multi-Paxos the highest ballot counts, so a majority's disks have all that was chosen.
    /// Under PBFT, the logs of the latest view also get what their replicas have only prepared.
    pub fn combine(logs: &mut [&mut Self]) {
        #[cfg(feature = "epaxos")]
        super::epaxos::EPaxos::combine(logs);
        // What PBFT has prepared in an earlier view may have been replaced since.
        let latest_view = logs.iter().map(|log| log.view).max();
        for log in logs.iter_mut().filter(|log| Some(log.view) == latest_view) {
            log.entries.append(&mut log.prepared);
        }
        let mut votes = Vec::from_iter(logs.iter().flat_map(|log| log.votes.clone()));
        votes.sort_unstable_by_key(|(index, (ballot, _))| (*index, *ballot));
        if votes.is_empty() {
            return;
        }
        for log in logs {
            // The votes are sorted, so the one with the highest ballot replaces the others.
            log.votes.extend(votes.iter().cloned());
            let votes_before_gap = (log.after.0 + 1..).map_while(|index| log.votes.get(&index));
            log.entries = votes_before_gap.map(|(_, entry)| entry.clone()).collect();
            log.unusable = log.votes.range(log.last().next().0..).count();
        }
    }

    /// Lets the log begin after a later snapshot, which its node had not recorded yet.
    #[doc(hidden)]
    pub fn begin_after(&mut self, cut: &Cut) {
        let covered = (cut.index.0 - self.after.0) as usize;
        self.entries.drain(..covered.min(self.entries.len()));
        self.after = cut.index;
        self.snapshot_term = cut.term;
    }

    /// Returns the last usable index.
    pub fn last(&self) -> Index {
        Index(self.after.0 + self.entries.len() as u64)
    }
}

/// The configuration of a node's process, whatever the protocol. Each protocol takes what it has a
/// use for.
///
/// ```
/// use consensus_core::{GroupId, LogConfig, LogProtocol, Members, NodeId, raft::Raft};
///
/// let nodes = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
/// let members = Members::new(nodes).unwrap();
/// let mut config = LogConfig::new(nodes[0], GroupId::named("hits"), members);
/// config.lease = true;
/// let config = Raft::configure(&config).unwrap();
/// assert!(config.lease());
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogConfig {
    /// The node.
    pub id: NodeId,
    /// The group.
    pub group: GroupId,
    /// The group's initial membership; empty for a node that joins later.
    pub membership: Membership,
    /// The seed for random numbers.
    pub seed: u64,
    /// The number after which this process numbers its requests for read indexes. No earlier
    /// process of this node has used a higher one.
    pub reads_from: u64,
    /// The shortest time without a leader after which one is elected.
    pub election_timeout: Duration,
    /// How often a leader sends heartbeats.
    pub heartbeat: Duration,
    /// Whether a node asks the others before it campaigns.
    pub pre_vote: bool,
    /// Whether a leader steps down if it gets no answers from a majority.
    pub check_quorum: bool,
    /// Whether the node uses leases.
    pub lease: bool,
    /// The largest difference in rate between the clocks of two nodes, in percent.
    pub clock_drift: u8,
    /// Whether the group stops its heartbeats while there is nothing to do.
    pub rests: bool,
    /// Whether a leader tells the others at its next tick that its whole log is committed.
    pub announces_commits: bool,
    /// The node's priority as a leader.
    pub priority: u8,
    /// How many nodes must take part in an election; `None` for a majority.
    pub phase1: Option<usize>,
    /// How many nodes must store a command; `None` for a majority.
    pub phase2: Option<usize>,
    /// Set if other nodes may have other sizes, which the host then reports.
    pub(crate) quorum_rule: Option<super::multi_paxos::quorum_rule::QuorumRule>,
    /// The bytes of commands after which a message is full.
    pub append_bytes_max: usize,
    /// How many messages to a follower may be unanswered.
    pub append_window: usize,
    /// How many bytes of commands in unanswered messages to a follower stop the leader from sending
    /// more.
    pub append_window_bytes: usize,
    /// How many commands, and how many reads, may be in flight.
    pub proposals_max: usize,
    /// How many bytes of commands may be in flight.
    pub proposals_bytes_max: usize,
    /// How many entries a learner may lack to become a voter.
    pub catch_up_slack: u64,
    /// After how many entries a snapshot is taken.
    pub snapshot_entries: u64,
    /// After how many bytes of commands a snapshot is taken.
    pub snapshot_bytes: usize,
    /// How many parts of a snapshot may be unanswered.
    pub snapshot_window: u32,
    /// How many entries that a snapshot covers stay in memory, for slow followers.
    pub tail_entries: u64,
    /// The limit in bytes for the commands of these entries.
    pub tail_bytes: usize,
    /// How many bytes of commands stay in memory for a follower that is receiving an older
    /// snapshot.
    pub fed_bytes: usize,
    /// The index after which the log of a restored group begins; zero for other groups.
    pub restored_index: Index,
    /// The keys and checks, for a protocol whose replicas may lie.
    pub byzantine: Option<ByzantineConfig>,
    /// The known bug that is put back.
    #[cfg(feature = "mutants")]
    pub bug: Option<crate::protocols::mutants::Bug>,
}

impl LogConfig {
    /// Returns the default configuration of the process of node `id` in `group`.
    ///
    /// `membership` is the group's initial one, the same on all its first members. It is empty on a
    /// node that joins later.
    pub fn new(id: NodeId, group: GroupId, membership: impl Into<Membership>) -> Self {
        Self {
            id,
            group,
            membership: membership.into(),
            seed: id.number() ^ group.0,
            reads_from: 0,
            election_timeout: Duration::from_secs(1),
            heartbeat: Duration::from_millis(100),
            pre_vote: true,
            check_quorum: true,
            lease: false,
            // More than the rate of a clock changes when a time service corrects it quickly.
            clock_drift: 10,
            rests: true,
            announces_commits: false,
            priority: PRIORITY_DEFAULT,
            phase1: None,
            phase2: None,
            quorum_rule: None,
            // A message of this size stays far below the transport's limit of 4 MiB for a frame.
            append_bytes_max: 1 << 20,
            // Enough to fill a round trip. It also limits the memory for a follower that falls
            // behind.
            append_window: 64,
            append_window_bytes: 16 << 20,
            // More commands in flight would only add latency.
            proposals_max: 16_384,
            // This limits the log in memory, on the leader and on each follower.
            proposals_bytes_max: 64 << 20,
            // About the number of entries in flight to a follower under load.
            catch_up_slack: 1_000,
            // This limits the entries that a restart replays, and the size of the log in memory and
            // on disk.
            snapshot_entries: 100_000,
            snapshot_bytes: 64 << 20,
            // Parts of 1 MiB. They fill a link, but leave space for heartbeats.
            snapshot_window: 4,
            // Covers the entries that a follower misses during a restart or a short interruption.
            tail_entries: 5_000,
            tail_bytes: 16 << 20,
            // Covers the commands that are written during the transfer of a snapshot.
            fed_bytes: 128 << 20,
            restored_index: Index::ZERO,
            byzantine: None,
            #[cfg(feature = "mutants")]
            bug: None,
        }
    }

    /// Checks that the configuration needs nothing in the [`LogProtocol::LACKS`] of a protocol.
    ///
    /// # Errors
    /// The message for the user.
    pub fn check_capabilities(
        &self,
        lacks: &[(Capability, &'static str)],
    ) -> Result<(), &'static str> {
        if self.lease {
            Capability::Leases.check(lacks)?;
        }
        if self.membership.members().any(|node| self.membership.is_witness(node)) {
            Capability::Witnesses.check(lacks)?;
        }
        Ok(())
    }
}
