//! What a host passes to a server, and what it gets back.

use std::{sync::Arc, time::Duration, vec::IntoIter};

use bytes::Bytes;

use crate::{
    base::time::{Time, WallTime},
    client::{
        Admin, Answered, Ask, Attempt, Attempted, CallError, CallId, Failure, Response, RetryTimes,
        Sender,
    },
    contract::{
        error::SubmitError,
        log::{Decided, Index},
        membership::{Membership, voters::NodeId},
        process::{self, GroupId, Submission, Ticket},
        read::Read,
    },
    protocols::{log_protocol::LogProtocol, pbft},
    state::{
        containment::{Hold, Tracker},
        divergence::{Report, Verdict},
        effects::Item,
        history::{Builds, Entropy},
        releases::Release,
        replica::{
            AnyReplica, ClockReading, KEY_LIFETIME, KEYS_MAX, Observation, Observer, Reply,
            Versions, invariants::Checks,
        },
        rows::ReadFailure,
        spans::{Layout, Routes},
        transaction::{Action, Heuristic},
    },
    storage::snapshot::{Cut, SnapshotId},
};

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The group.
    pub group: GroupId,
    /// When calls are sent again.
    pub timeouts: RetryTimes,
    /// The number of the first attempt, below 2^62. It must differ at each start, so that late
    /// answers to the previous process are not mistaken for new ones.
    pub first_attempt: Attempt,
    /// The deadline of calls that have none of their own.
    pub deadline: Duration,
    /// How often peers report their clocks.
    pub heartbeat: Duration,
    /// How much slower the time in the log advances while it is ahead of the clocks, in percent.
    pub clock_slew: u8,
    /// The highest version of its program to which the group is raised.
    pub version_max: u32,
    /// The number of idempotency keys at which the leader refuses new ones.
    pub keys_max: usize,
    /// This node's setting for the lifetime of idempotency keys.
    pub key_lifetime: Duration,
    /// How often replicas compare their states; zero for never.
    pub digest_every: Duration,
    /// What the group decides alone for transactions that stay in doubt.
    pub heuristic: Option<Heuristic>,
    /// How many replicas may lie; `None` if replicas trust each other.
    pub faulty_max: Option<usize>,
    /// Whether each node proposes for its own callers.
    pub is_leaderless: bool,
    /// Whether this node then marks the commands of a family that commute with those of other keys.
    pub interferes_by_key: bool,
    /// Whether the replica waits for [`Input::Restored`] before it applies an entry.
    pub is_restoring: bool,
    /// The reason, if an earlier process has found that the state has diverged.
    pub divergence: Option<String>,
    /// For a region: its root, and the layout of its family.
    pub root: Option<(GroupId, Layout)>,
    /// The largest command that the leader takes. A simulation lowers it.
    pub command_bytes_max: usize,
    /// The latest version of the framework that this node reports. A simulation lowers it.
    pub framework_version: u32,
    /// This node's build, and those whose commands it may run; `None` if it runs those of any build.
    pub builds: Option<Builds>,
    /// Random bytes, from which the group may take its secret. Without them, it makes no claims.
    pub entropy: Option<Entropy>,
    /// The function that the simulation of a service wants to be told of each command.
    pub observer: Option<Observer>,
    /// What is told which of the user's calls runs.
    pub tracker: Option<Arc<dyn Tracker>>,
    /// See [`Server::set_hold`](super::Server::set_hold).
    pub(super) hold: Option<Hold>,
    /// The known bug that is put back.
    #[cfg(feature = "mutants")]
    pub bug: Option<crate::state::replica::Mutant>,
    /// The invariants that a simulation checks after each entry; `None` in production.
    pub checks: Option<Checks>,
}

impl Config {
    /// Returns the defaults for a group with this election timeout.
    pub fn new(node: NodeId, group: GroupId, timeout: Duration) -> Self {
        Self {
            node,
            group,
            timeouts: RetryTimes { retry_after: timeout, pause: timeout / 10 },
            first_attempt: Attempt(1),
            deadline: timeout * 10,
            heartbeat: timeout / 10,
            clock_slew: crate::state::replica::VoterClocks::DEFAULT_SLEW,
            version_max: u32::MAX,
            keys_max: KEYS_MAX,
            key_lifetime: KEY_LIFETIME,
            digest_every: Duration::ZERO,
            heuristic: None,
            faulty_max: None,
            is_leaderless: false,
            interferes_by_key: false,
            is_restoring: false,
            divergence: None,
            root: None,
            command_bytes_max: super::COMMAND_BYTES_MAX,
            framework_version: crate::state::replica::FRAMEWORK_VERSION,
            builds: None,
            entropy: None,
            observer: None,
            tracker: None,
            hold: None,
            checks: None,

            #[cfg(feature = "mutants")]
            bug: None,
        }
    }

    /// Gives a new or restored replica its indexes, and what its host has configured.
    pub(super) fn prepare(&self, replica: &mut AnyReplica) {
        replica.build_indexes();
        replica.set_builds(self.builds.clone());
        #[cfg(feature = "mutants")]
        if let Some(bug) = self.bug {
            replica.set_bugs(crate::base::bug_switch::Bugs::only(bug));
        }
        replica.local.observation = self.observer.map(Observation::new);
        replica.local.tracker.clone_from(&self.tracker);
        replica.local.hold = self.hold;
    }
}

/// The time of a step, and what the node knows at that time.
#[derive(Clone, Copy)]
pub struct Now<'a> {
    /// The node's monotonic clock.
    pub time: Time,
    /// The rest.
    pub node: &'a dyn NodeView,
}

/// What a node knows outside the server. Most steps need none of it, so the server asks.
pub trait NodeView {
    /// Returns the node's wall clocks.
    fn clocks(&self, now: Time) -> ClockReading;
    /// Returns the last clock reading of each peer, and when it arrived.
    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)>;
    /// Returns the group's members, as the protocol has them.
    fn membership(&self) -> Membership;
    /// Returns the members, and an index after which none has left.
    fn membership_since(&self) -> (Membership, Index) {
        (self.membership(), Index::ZERO)
    }

    /// Returns the members, and as learners all nodes to which a replica may move. They all must
    /// know a version or a command before the group uses it.
    fn possible_members(&self) -> Membership {
        self.membership()
    }

    /// Returns whether the group is a region, and all nodes know regions.
    fn is_region(&self) -> bool {
        false
    }

    /// Returns whether the group may have had an earlier life, in a cluster from which this one was
    /// restored. Its numbers must then be higher than those of that life.
    fn may_have_run_before(&self) -> bool {
        false
    }

    /// Returns whether the protocol's status names this node as the leader.
    fn is_named_leader(&self) -> bool {
        true
    }

    /// Returns the node that the protocol's status names as the leader.
    fn named_leader(&self) -> Option<NodeId> {
        None
    }

    /// Returns whether a peer can be reached.
    fn is_present(&self, peer: NodeId) -> bool;
    /// Returns whether a backup holds back new commands.
    fn is_paused(&self) -> bool;

    /// Returns the hosted group with this name, or the group of a family that has this key.
    fn find_group(&self, name: &str, key: Option<&str>) -> Option<GroupId>;

    /// Returns the table that a name means, if it is one of a keyspace. The name of the keyspace itself
    /// means the empty table.
    fn table_named(&self, name: &str) -> Option<&'static str> {
        let _ = name;
        None
    }

    /// Returns how many calls of a sink may run; `None` if the node has no such sink yet.
    fn sink_limits(&self, name: &str) -> Option<super::Limits> {
        let _ = name;
        Some(super::Limits::default())
    }

    /// Returns the owners of the keys of a root.
    fn routes(&self, root: GroupId) -> Option<Arc<Routes>> {
        let _ = root;
        None
    }
}

/// An output of the protocol for the server.
#[derive(Debug)]
pub enum ProtocolOutput {
    /// Apply these entries.
    Apply(IntoIter<Decided>),
    /// Answer a read once `at` is applied.
    ReadReady { ticket: Ticket, at: Index },
    /// A command or read is refused.
    Answer { ticket: Ticket, error: SubmitError },
    /// An operator's request is done.
    Done { ticket: Ticket },
    /// Take a snapshot of the state at this point.
    TakeSnapshot(Cut),
    /// A requested snapshot is not taken.
    DeclineSnapshot,
    /// Replace the state with this snapshot.
    RestoreSnapshot(SnapshotId),
    /// A remote client needs a signed reply, or a replica is proven to be faulty.
    Notice(Box<pbft::Notice>),
    /// Send calls to this leader from now on.
    Route { leader: Option<NodeId> },
}

/// An input of a server. `C` is a caller on this node, and `R` the sender of a request.
pub enum Input<C, R> {
    /// A caller on this node calls. With `may_batch`, its command may share an entry.
    Call { ask: Ask, caller: C, deadline: Option<Duration>, may_batch: bool, sender: Sender },
    /// A peer or a remote client sends a request.
    Request(R, Attempted),
    /// A remote client sends a signed request, under PBFT.
    SignedRequest(Box<pbft::Request>),
    /// A peer answers a request of this node.
    Response(Response),
    /// The protocol has these outputs. They wait for [`Self::Work`].
    Protocol(Vec<ProtocolOutput>),
    /// Carry out waiting outputs, until so many commands are applied or an effect needs the state.
    Work { commands: usize },
    /// Send what the inputs since the last flush have produced.
    Flush,
    /// Time has passed.
    Tick,
    /// A peer reports its release.
    PeerRelease(NodeId, Box<Release>),
    /// A peer can be reached again.
    PeerReachable(NodeId),
    /// A peer reports the digest of its state.
    PeerDigest(NodeId, Box<Report>),
    /// The result of [`Effect::ComputeDigest`].
    DigestComputed(Option<Box<Report>>),
    /// [`Config::digest_every`] has passed.
    DigestTimer,
    /// The replica from a snapshot, or why this program cannot read it.
    Restored(Result<Box<AnyReplica>, String>),
    /// The lent state will be away for long, so another node should lead.
    LongLoan,
    /// The lent state is back.
    Returned(Box<AnyReplica>),
    /// The result of [`Effect::Deliver`]: the receiver has the messages up to this revision. It is
    /// 0 after a failure.
    Delivered { id: u64, upto: u64 },
    /// The group has had no entry for long, so memory for many calls can be freed.
    Idle,
    /// Queries are watched, so the replica must note which keys change.
    Watched,
    /// Calls go to other nodes, as this one has no current replica. `None` ends that.
    Forward(Option<Box<Route>>),
    /// The node has started a replica of a region, or has deleted it. The calls of this node go on.
    /// No result of an earlier effect may follow, except for the responses of peers.
    Replace(Option<Box<NewReplica>>),
    /// The node begins to shut down, and may return with another build.
    Leave,
    /// The node shuts down, so another one must lead.
    Resign,
    /// The node has answered its callers, and proposes no further commands.
    Close,
}

/// What a node without a current replica knows of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The leader.
    pub leader: Option<NodeId>,
    /// A member that is up, for queries while there is no leader.
    pub reachable: Option<NodeId>,
    /// The versions that the group uses, and its lifetime of idempotency keys, once they are known.
    pub rules: Option<(Versions, Duration)>,
}

/// A replica that has started.
pub struct NewReplica {
    /// Its first state.
    pub state: Box<AnyReplica>,
    /// See [`Config::is_restoring`].
    pub is_restoring: bool,
    /// See [`Config::divergence`].
    pub divergence: Option<String>,
}

/// An action for the host.
pub enum Effect<C, R> {
    /// Answer a caller.
    Finish { call: CallId, caller: C, result: Result<Answered, CallError> },
    /// Answer a caller whose call was not started.
    Refuse(C, Refusal),
    /// Pass this to the protocol.
    Protocol(ProtocolInput),
    /// Send a request to a peer.
    Request(NodeId, Attempted),
    /// Answer a request.
    Respond(R, Response),
    /// Sign a reply, and send it to the remote clients that wait for it.
    SignReply(pbft::Reply),
    /// Send this node's release to a peer, or to all.
    SendRelease(Option<NodeId>),
    /// Send a digest to the other members.
    SendDigest(Box<Report>),
    /// Compute the digest of the state. Copy or borrow the state before the next step.
    ComputeDigest,
    /// Write a snapshot. Copy or borrow the state before the next step.
    TakeSnapshot(Box<Cut>),
    /// Report a failed snapshot to the protocol: some member could not read it.
    SkipSnapshot,
    /// Read a snapshot, and answer with [`Input::Restored`].
    RestoreSnapshot(SnapshotId),
    /// Report to the protocol that the state is lost, so that a peer sends a snapshot.
    DiscardState,
    /// Do the same, but keep the stored state until the snapshot has arrived.
    FetchState,
    /// A read of a row has failed, and the server has dropped its replica.
    ReadFailed(ReadFailure),
    /// Drop a replaced state, which may take long.
    Free(Box<AnyReplica>),
    /// Store why the state has diverged, for [`Config::divergence`].
    MarkDiverged(String),
    /// Finish a transaction whose coordinator has failed.
    Recover(Box<Action>),
    /// Send messages, and answer with [`Input::Delivered`].
    Deliver(Box<Delivery>),
    /// Take note of an event.
    Note(Event),
}

/// Messages on their way to one receiver.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The id for the answer.
    pub id: u64,
    /// The last of the messages.
    pub last: Item,
    /// The receiver.
    pub receiver: Receiver,
}

/// The receiver of a [`Delivery`].
#[derive(Clone, Debug)]
pub enum Receiver {
    /// A group, which gets this command. Its reply is a revision.
    Group(GroupId, Bytes),
    /// The sink that the only message names.
    Sink,
}

/// An input for the protocol.
#[derive(Debug)]
pub enum ProtocolInput {
    /// Propose commands.
    Submit(Vec<Submission>),
    /// Propose the signed request of a remote client.
    SubmitSigned(Box<pbft::Request>),
    /// Confirm reads.
    Read(Vec<Read>),
    /// Confirm reads of a family without a leader, each with the hash of its key if it has one.
    ReadKeys(Vec<(Read, Option<u64>)>),
    /// Carry out an operator's request.
    Admin(Ticket, Admin),
    /// Give up the leadership.
    Resign(Ticket),
    /// Too many entries wait to be applied (true), or few enough again (false).
    Behind(bool),
    /// A replica without a leader has stopped applying entries (true), or continues (false).
    Stopped(bool),
}

impl ProtocolInput {
    /// Returns the input for a protocol. A signed request needs a host that knows the protocol.
    pub fn into_input<P: LogProtocol>(
        self,
        signed: fn(pbft::Request) -> process::Input<P>,
    ) -> process::Input<P> {
        match self {
            Self::Submit(submissions) => process::Input::Submit(submissions),
            Self::SubmitSigned(request) => signed(*request),
            Self::Read(reads) => P::read(reads),
            Self::ReadKeys(reads) => P::read_keys(reads),
            Self::Admin(ticket, admin) => P::admin(ticket, admin),
            Self::Resign(ticket) => P::resign(ticket),
            Self::Behind(is_behind) => P::behind(is_behind),
            Self::Stopped(is_stopped) => P::stopped(is_stopped),
        }
    }
}

/// What has happened, for status, metrics, logs, traces and the simulator's checks.
#[derive(Debug)]
pub enum Event {
    /// A call that shares no request has got this id.
    Started(CallId),
    /// A call is sent as this entry.
    Attempted(CallId, Bytes),
    /// An entry was applied. `batched` is the number of its commands, if it is a batch.
    Applied { entry: Decided, reply: Option<Reply>, batched: Option<u8>, has_failure: bool },
    /// A claim was applied, and the state is confirmed until the next entry.
    Confirmed,
    /// A request to the protocol has ended.
    Answered { ticket: Ticket, is_query: bool, failure: Option<Failure> },
    /// An entry was refused because some replica could not apply it.
    Unreadable(String),
    /// Messages wait because the node lacks the group or family of this name.
    UnknownRecipient(String),
    /// A signed request is ignored.
    Ignored(Failure),
    /// Calls go to another leader.
    Rerouted,
    /// The group's versions, or the release of a member, have changed.
    ReleasesChanged,
    /// A command has written to this new field before the group uses it, so the value is lost.
    WriteDiscarded(&'static str),
    /// A command was refused for the same reason.
    WriteRefused(&'static str),
    /// The replica has stopped applying entries for this reason, or continues.
    Stopped(Option<String>),
    /// The group has decided to fail a call that this replica has yet to reach.
    CallFails,
    /// Whether the replica has all that was committed while it knew no leader.
    CaughtUp(bool),
    /// The time by the voters' clocks.
    VoterTime(WallTime),
    /// The leader advances the time in the log, since clocks were corrected.
    TimeAdvanced,
    /// The state at an index was compared with those of the peers.
    Compared(Index, Verdict),
    /// The present state of transactions.
    Transactions(TransactionStatus),
    /// A replica is proven to be faulty.
    Evidence(Box<pbft::Evidence>),
    /// The protocol takes no snapshot on this node.
    SnapshotDeclined,
    /// The result of [`Input::Resign`]: whether the node no longer leads, or no other node can.
    Resigned(bool),
}

/// Why a call is not started.
#[derive(Debug)]
pub enum Refusal {
    /// Too many calls are in flight.
    Busy(CallError),
    /// The key of a state is too long.
    LongKey(String),
    /// Only timers and messages may call the command.
    Internal(String),
    /// Callers may not delete states of this type.
    NotDeletable,
    /// The group's version, or the release of a member, lacks the command.
    UnknownCommand(String),
    /// The replicas of all voters have stopped, this one for this reason.
    AllStopped(String),
}

/// What the transactions of a group do, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionStatus {
    /// The number of transactions for which the group waits for the decision.
    pub in_doubt: usize,
    /// Since when it waits for the oldest of them.
    pub oldest: Option<WallTime>,
    /// The number of requests that wait for locks on this node.
    pub waiting: usize,
}
