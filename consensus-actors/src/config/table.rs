//! The definitions of all settings. [`super`] describes how to add one.

use std::{path::PathBuf, time::Duration};

use consensus_core::journal;

use super::{
    key::{Key, Setting},
    kind::{Address, Addresses, Choice, Peers, Size, Typed, Value},
    sharding::Sharding,
    variation::{Change, Differ},
};
use crate::{
    base::suggest::{did_you_mean, listed},
    config::{
        choices::{DecisionProtocol, Interference, Storage, TlsMode},
        constants::{COMMAND_BYTES_MAX, FRAME_BYTES_MAX},
        heuristic::HeuristicDecision,
        node_names::{NODE_NAME_DEFAULT, NodeNames},
        placement::Placement,
        protocols::Protocol,
    },
};

macro_rules! settings {
    ($(
        $(#[doc = $doc:literal])+ $name:ident: $type:ty = $key:expr => $differ:expr, $change:expr;
    )+) => {
        $($(#[doc = $doc])+ pub(crate) static $name: Setting<$type> =
            $key.varies($differ, $change).with_doc(concat!($($doc, "\n"),+));)+

        /// All settings, in the order in which they are shown.
        pub(crate) static TABLE: &[&Key] = &[$(&$name.key),+];
    };
}

const USE_NODES: &str = "give the number of nodes with --nodes";
const USE_BASE_PORT: &str = "choose other ports with --base-port";

const BY_LEADER: Differ = Differ::Tolerated("The value of the group's leader applies.");
const BY_DRIVER: Differ = Differ::Tolerated("The value of the node that places regions applies.");
const MORE_ELECTIONS: Differ = Differ::Tolerated("A difference can cause needless elections.");
const NO_START: Change = Change::No("The node refuses to start.");

settings! {
    /// The node's id: 1 or higher, unique in the cluster, and never reused.
    ID: u64 = Key::node("id").required().check(node_id).chosen_by_dev(USE_NODES)
        => Differ::Yes, NO_START;

    /// The name of the cluster. A node refuses data directories and connections that belong to a
    /// cluster with another name.
    CLUSTER: String = Key::node("cluster").required().check(not_empty)
        .chosen_by_dev("to name a cluster, start its nodes with `serve`")
        => Differ::No("The nodes refuse each other."), NO_START;

    /// The initial nodes of the cluster, including this node, with the addresses of their peer
    /// ports, on which the nodes talk to each other. You may omit this setting after the first
    /// start. To change the members later, use `add`, `remove` and `replace`. A node with neither
    /// `peers` nor `join` is the only initial node. Each initial node needs `init` once. Lists from
    /// several sources are not merged: the source with the highest precedence wins.
    PEERS: Peers = Key::node("peers").chosen_by_dev(USE_NODES)
        => Differ::No("Initial nodes that list different ids refuse each other."),
        Change::Guarded("Addresses may change. With other ids, the node refuses to start.");

    /// The peer addresses of an existing cluster that this node should join. The node becomes a
    /// member when you run `add` on that cluster. This setting requires `listen`, and you may omit
    /// it on later starts.
    JOIN: Addresses = Key::node("join")
        .chosen_by_dev("to join a cluster, start a node with `serve`")
        => Differ::Yes, Change::Guarded("An initial node refuses to start with this setting.");

    /// The address on which the node accepts connections from peers. Default: the node's address in
    /// `peers`. Without either, the node has no peer port.
    LISTEN: Address = Key::node("listen").chosen_by_dev(USE_BASE_PORT)
        => Differ::Yes, Change::Yes;

    /// The address at which peers reach this node. Set it if that address differs from `listen`.
    ADVERTISE: Address = Key::node("advertise").chosen_by_dev(USE_BASE_PORT)
        => Differ::Yes, Change::Yes;

    /// The address on which the node serves HTTP: `/v1`, the console, metrics and the program's own
    /// routes. Without it, the node serves HTTP only at `public_http`.
    HTTP: Address = Key::node("http").chosen_by_dev(USE_BASE_PORT)
        => Differ::Yes, Change::Yes;

    /// Additional host names that the `http` address accepts, separated by commas. Over plain HTTP,
    /// a node refuses requests whose `Host` or `Origin` header names another machine, because any
    /// web page can make a browser send them. If a reverse proxy forwards requests for
    /// `counter.example`, list that name here, and make sure that the proxy authenticates its
    /// callers. Over TLS, this setting lists the other hosts whose web pages may call the node.
    HTTP_HOSTS: String = Key::node("http_hosts").check(not_empty)
        => Differ::Yes, Change::Yes;

    /// The address on which the node serves only the program's own routes and the health checks. No
    /// caller is trusted there without credentials. Unlike `http`, this address may be reachable
    /// from other machines without TLS.
    PUBLIC_HTTP: Address = Key::node("public_http").chosen_by_dev(USE_BASE_PORT)
        => Differ::Yes, Change::Yes;

    /// The directory with the certificate `tls.crt` and the key `tls.key` for `public_http`.
    /// Without it, that address serves plain HTTP. Changed files are used within seconds.
    PUBLIC_TLS_DIR: PathBuf = Key::node("public_tls_dir").check(not_empty)
        => Differ::Yes, Change::Yes;

    /// Whether the node serves the web console at `/console`.
    CONSOLE: bool = Key::node("console").default("true")
        => Differ::Yes, Change::Yes;

    /// The directory for the node's data. A relative path starts at the working directory of the
    /// process.
    DATA: PathBuf = Key::node("data").required().check(not_empty)
        .chosen_by_dev("give the directory for all nodes with --data")
        => Differ::Yes,
        Change::Guarded("Move the files too. Peers refuse a node that has lost its data.");

    /// The directory with this node's certificate `tls.crt`, its key `tls.key`, and the trusted
    /// authorities `ca.crt`. Changed files are used within seconds.
    TLS_DIR: PathBuf = Key::node("tls.dir").check(not_empty)
        => Differ::Yes, Change::Yes;

    /// Whether the peer port uses TLS: off, optional or required. Use `optional`, which accepts
    /// connections with and without TLS, while you switch a running cluster to TLS. The default is
    /// `required` if `tls.dir` is set, and `off` otherwise. A peer address other than loopback
    /// needs `required`.
    TLS_MODE: TlsMode = Key::node("tls.mode").check(choice::<TlsMode>)
        => Differ::Yes, Change::Yes;

    /// The DNS name that identifies a node in its certificate. `{id}` stands for the node's id. The
    /// name does not have to resolve.
    TLS_NODE_NAME: String = Key::node("tls.node_name").default(NODE_NAME_DEFAULT).check(node_name)
        => Differ::Tolerated("A node refuses peers whose certificates lack the name."), Change::Yes;

    /// Whether a loopback `http` address requires TLS and a token or client certificate. Any other
    /// `http` address always requires them. The default is `true` if `tls.mode` is `required`. With
    /// `false`, every caller on the node's machine is an operator.
    HTTP_TLS: bool = Key::node("http_tls")
        => Differ::Yes, Change::Yes;

    /// The file with the roles of client certificates and tokens. Default: `access.toml` in
    /// `tls.dir`, if it exists.
    ACCESS: PathBuf = Key::node("access").check(not_empty)
        => Differ::Yes, Change::Yes;

    /// The directory with the signing keys that pbft needs. It contains `public.json` and this
    /// node's secret key, which `keys generate` creates. A node with keys accepts only the nodes in
    /// `public.json` as peers. So either all nodes of a cluster have keys or none has, and a
    /// change of the members needs a new `public.json`, which `keys change` writes.
    KEYS: PathBuf = Key::node("keys").check(not_empty)
        .chosen_by_dev("it generates keys if you give --protocol pbft")
        => Differ::Yes, Change::Guarded("Peers refuse a node that lacks its key.");

    /// How long a replica waits for a message from the leader before it starts an election. Each
    /// actual timeout is drawn at random between this value and twice this value. A client also
    /// waits this long before it retries a request. With pbft, the replicas suspect the primary
    /// (the leader) when a request has waited this long.
    ELECTION_TIMEOUT: Duration = Key::node("election_timeout").default("1s").dev("300ms")
        => MORE_ELECTIONS,
        Change::Guarded("With leases, a node with a shorter value first waits out the old one.");

    /// The interval between a leader's heartbeats. It must be at most a third of
    /// `election_timeout`.
    HEARTBEAT: Duration = Key::node("heartbeat").default("100ms").dev("60ms")
        => MORE_ELECTIONS, Change::Yes;

    /// The protocol that replicates the group: raft, multi_paxos, zab, epaxos, pbft or eventual.
    PROTOCOL: Protocol = Key::group("protocol").default("raft").check(protocol)
        => Differ::No("Only nodes with the same protocol vote together, and `add` refuses others."),
        Change::No("The node refuses to host the group. Restore a backup instead.");

    /// The number of groups over which a family spreads its keys, up to 1024.
    GROUPS: u64 = Key::group("groups").default("4").check(above_zero)
        => Differ::No("Nodes with different numbers share no group, and `add` refuses them."),
        Change::No("The node refuses to host the family.");

    /// How a family is distributed over the nodes: fixed, hash or range. With `fixed`, every node
    /// stores the whole family. With `hash` or `range`, the family is divided into regions (shards)
    /// by the hashes of its keys or by key range, and the regions split and move between nodes
    /// automatically. Regions need raft, multi_paxos or zab.
    SHARDING: Sharding = Key::group("sharding").default("fixed").check(choice::<Sharding>)
        => Differ::No("A family is sharded only once all members agree."),
        Change::Guarded("The node refuses any change but that from `fixed` to `hash`.");

    /// The failure domain of this node, such as its rack or availability zone. The replicas of a
    /// region are kept in different zones. By default, each node is a zone of its own.
    ZONE: String = Key::node("zone").check(zone)
        => Differ::Yes, Change::Yes;

    /// The number of replicas of each region, from 1 to 9.
    REGIONS_REPLICAS: u64 = Key::group("regions.replicas").default("3").check(replicas)
        => Differ::Tolerated("The highest value applies."), Change::Yes;

    /// How long a node may be unreachable before its region replicas are rebuilt on other nodes.
    REGIONS_DEAD_AFTER: Duration = Key::node("regions.dead_after").default("300s").check(above_zero)
        => BY_DRIVER, Change::Yes;

    /// How much region data this node may hold, measured by its serialized size. No replica moves
    /// to the node beyond this limit. Default: half of the memory that the process can use when it
    /// starts, or a third of the volume of `rows/` if all sharded families are on disk.
    REGIONS_CAPACITY: Size = Key::node("regions.capacity").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// How many region replicas a node may send or receive at the same time.
    REGIONS_COPIES_MAX: u64 = Key::node("regions.copies_max").default("2").check(above_zero)
        => BY_DRIVER, Change::Yes;

    /// How many bytes per second a node may send or receive, on average, to copy region replicas.
    REGIONS_COPY_RATE: Size = Key::node("regions.copy_rate").default("32MiB").check(above_zero)
        => BY_DRIVER, Change::Yes;

    /// The serialized size above which a region is split. If all sharded families are on disk, the
    /// default is 256MiB.
    REGIONS_SPLIT_BYTES: Size = Key::node("regions.split_bytes").default("32MiB").check(above_zero)
        => BY_DRIVER, Change::Yes;

    /// The number of calls per second above which a region is split. The load must last for 30
    /// seconds.
    REGIONS_SPLIT_CALLS: u64 = Key::node("regions.split_calls").default("10000").check(above_zero)
        => BY_DRIVER, Change::Yes;

    /// How long two adjacent regions must stay small and quiet before they are merged. Together,
    /// they must stay below a quarter of both `regions.split_bytes` and `regions.split_calls`.
    REGIONS_MERGE_AFTER: Duration = Key::node("regions.merge_after").default("600s")
        => BY_DRIVER, Change::Yes;

    /// How long a split or merge may block commands. A split or merge that takes longer is aborted
    /// and retried later.
    REGIONS_FREEZE_MAX: Duration = Key::node("regions.freeze_max").default("1s").check(above_zero)
        => BY_LEADER, Change::Yes;

    /// How long a region remains after it has been merged into another. During this time, it tells
    /// callers that its keys have moved.
    REGIONS_LINGER: Duration = Key::node("regions.linger").default("60s").check(above_zero)
        => BY_DRIVER, Change::Yes;

    /// Whether the leaders of unsharded groups are spread over the nodes, as the leaders of regions
    /// are. Default: true if the node has a sharded family.
    BALANCE_LEADERS: bool = Key::node("balance_leaders")
        => Differ::Tolerated("Leaders may be spread unevenly."), Change::Yes;

    /// What a group does with a prepared transaction whose coordinator group is unreachable: wait,
    /// commit or abort. The coordinator group stores the transaction's decision. If you choose
    /// `commit` or `abort` and the coordinator group has decided the opposite, the transaction
    /// takes effect only in part. `tx list` shows such forced decisions until you run `tx forget`.
    HEURISTIC_DECISION: HeuristicDecision =
        Key::group("heuristic_decision").default("wait").check(choice::<HeuristicDecision>)
        => BY_LEADER, Change::Yes;

    /// How long a group waits for a transaction's coordinator group before it applies
    /// `heuristic_decision`.
    HEURISTIC_AFTER: Duration = Key::group("heuristic_after").default("3600s")
        => BY_LEADER, Change::Yes;

    /// With multi_paxos, the number of acceptors (voters) needed to elect a leader. Default: a
    /// majority. The sum of `phase1` and `phase2` must be greater than the number of acceptors.
    PHASE1: u64 = Key::group("phase1").check(above_zero)
        => Differ::Tolerated("The group uses the median of its voters' first values."),
        Change::No("Only a new node takes a new value.");

    /// With multi_paxos, the number of acceptors (voters) needed to commit a command. Default: a
    /// majority. With a lower number, commands wait for fewer disks, but more acceptors must be
    /// available to elect a leader.
    PHASE2: u64 = Key::group("phase2").check(above_zero)
        => Differ::Tolerated("The leader's value applies, raised to fit the group's `phase1`."),
        Change::Yes;

    /// With multi_paxos, where a replica runs its three Paxos roles: proposer, acceptor and
    /// learner. With `together`, one task runs all three. With `apart`, three tasks share the
    /// node's thread. With `acceptor` or `learner`, the named role gets its own thread. With
    /// `threads`, the acceptor and the learner each get a thread.
    PLACEMENT: Placement = Key::group("placement").default("together").check(choice::<Placement>)
        => Differ::Yes, Change::Yes;

    /// With epaxos, which commands of a family conflict and must be ordered. With `key`, only
    /// commands for the same key conflict, and other commands commit in one round trip. With `all`,
    /// all commands conflict, but waiting commands are batched, which is cheaper if the nodes are
    /// close to each other.
    INTERFERENCE: Interference =
        Key::group("interference").default("key").check(choice::<Interference>)
        => Differ::Yes, Change::Yes;

    /// The protocol that `decide` uses: paxos or fast_paxos. With fast_paxos, a decision without
    /// competing values takes one round trip instead of two. This needs about three quarters of the
    /// voters to be available: three of three, or four of five.
    DECISIONS_PROTOCOL: DecisionProtocol =
        Key::node("decisions.protocol").default("paxos").check(choice::<DecisionProtocol>)
        => Differ::Tolerated("Only equal nodes vote together, and `add` refuses others."),
        Change::Guarded("A node that has stored decisions refuses to start.");

    /// How long a call may take, unless the caller sets its own deadline.
    DEADLINE: Duration = Key::group("deadline").default("5s").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// How long one command or query of your program may run. The member with the lowest id ends
    /// itself after this time. Each further member waits half of this time longer, so that only one
    /// node is down at a time. A command fails if no member finishes it. A sink or a saga's step may
    /// block its thread for this long beyond its own time limit.
    CALL_TIME_MAX: Duration = Key::group("call_time_max").default("30s").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// Whether a replica checks that a majority would vote for it before it starts an election.
    /// This keeps a replica that returns from a network partition from deposing a working leader.
    PRE_VOTE: bool = Key::group("pre_vote").default("true")
        => MORE_ELECTIONS, Change::Yes;

    /// Whether a leader steps down after an election timeout without answers from a majority. It
    /// also makes voters refuse other candidates while they receive messages from a leader.
    /// While disks are slow, a Raft or Zab leader waits three more timeouts.
    CHECK_QUORUM: bool = Key::group("check_quorum").default("true")
        => MORE_ELECTIONS, Change::Yes;

    /// Whether the group uses leader leases. The voters promise not to elect another leader for a
    /// certain time, so the leader can answer queries at the read level `lease` without contacting
    /// them. Leases require `check_quorum`, and clocks whose rates differ by no more than
    /// `clock_drift`. zab and epaxos do not support leases.
    LEASE: bool = Key::group("lease").default("false")
        => Differ::Tolerated("Only the voters that have it on count for a lease."),
        Change::Guarded("After you turn it off, the node first waits for an election timeout.");

    /// The maximum difference in rate between the clocks of two members, in percent, from 1 to 50.
    /// Leases are shortened by this percentage. On Linux and macOS, leases stay safe if a machine
    /// is suspended. No value makes them safe on a virtual machine whose clocks stop while its host
    /// pauses it.
    CLOCK_DRIFT: u64 = Key::group("clock_drift").default("10").check(clock_drift)
        => Differ::Tolerated("Between a leader and a voter, the shorter lease applies."),
        Change::Yes;

    /// How much a group's time slows down while it is ahead of the nodes' clocks, in percent, from
    /// 0 to 50. The time that commands and timers see never goes back, so it is ahead after you
    /// correct clocks that were fast. Slowing it down lets the clocks catch up. With 0, timers run
    /// at normal speed, and the group's time stays ahead.
    CLOCK_SLEW: u64 = Key::group("clock_slew").default("50").check(clock_slew)
        => Differ::Tolerated("The leader's value applies, or with pbft that of several replicas."),
        Change::Yes;

    /// How far a node's clock may differ from those of the others. With any protocol, `doctor`
    /// reports a clock that is further from the median than half of this value. In an
    /// eventual group, nodes do not adopt the time of a clock that is further ahead than this, and
    /// `status` names its node. With pbft, this limits how far the timestamp that the primary (the
    /// leader) proposes may differ from a replica's clock. A faulty primary can shift the time that
    /// commands see by this much, and a node whose clock is further off counts as faulty.
    CLOCK_ERROR_MAX: Duration = Key::group("clock_error_max").default("10s").check(above_zero)
        => Differ::Tolerated("Each node judges the clocks by its own value."), Change::Yes;

    /// How strongly this node is preferred as leader, from 0 to 255. A leader transfers leadership
    /// to a node of higher priority once that node has caught up and has stayed in contact for ten
    /// election timeouts, except with multi_paxos. The priority also sets how soon a replica starts
    /// an election. At 100, it waits for one to two election timeouts, and at 255 for at most 1.25.
    /// Each point below 100 adds a hundredth of an election timeout. At 0, it waits for five to six
    /// election timeouts. Without `pre_vote`, the priority does not affect this wait. With zab, it
    /// does not affect the wait either, but breaks ties between replicas with equal logs.
    PRIORITY: u64 = Key::group("priority").default("100").check(priority)
        => Differ::Yes, Change::Yes;

    /// The highest version of your replicated type that the group may switch to. By default, the
    /// group switches to the latest version that all members support. You can roll back to the
    /// previous release only until the group switches, so set this to the current version while you
    /// try a new release.
    VERSION_MAX: u64 = Key::group("version_max").check(above_zero)
        => Differ::Tolerated("A leader with a higher value may switch the version."),
        Change::Guarded("A lower value does not undo a switch.");

    /// The maximum time for a node's shutdown. In this time the node transfers its leaderships,
    /// answers calls in progress, and writes waiting records to disk. Its last snapshots may take
    /// longer.
    SHUTDOWN_GRACE: Duration = Key::node("shutdown_grace").default("5s")
        => Differ::Yes, Change::Yes;

    /// The SHA-256 of an earlier program whose commands this node may run again, or several with
    /// commas. Set it only if that program is lost and no node has the state. If a command has
    /// changed since, the result differs from what its callers were told.
    REPLAY_FROM: String = Key::node("replay_from").check(builds)
        => Differ::Yes, Change::Yes;

    /// How many bytes of commands a leader batches into one message to a follower, up to 1MiB.
    APPEND_BYTES_MAX: Size = Key::group("append_bytes_max").default("1MiB").check(append_bytes)
        => Differ::Yes, Change::Yes;

    /// How many unacknowledged messages with log entries a leader may have in flight to a follower.
    /// Connections with a longer round-trip time need a higher value.
    APPEND_WINDOW: u64 = Key::group("append_window").default("64").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// How many unacknowledged bytes of commands a leader may have in flight to a follower. This
    /// limits the memory that a slow follower costs the leader.
    APPEND_WINDOW_BYTES: Size =
        Key::group("append_window_bytes").default("16MiB").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// The maximum number of commands, and of reads, in progress on a leader. At the limit, the
    /// leader refuses more.
    PROPOSALS_MAX: u64 = Key::group("proposals_max").default("16384").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// The maximum number of bytes of commands in progress on a leader. At the limit, the leader
    /// refuses more. It must be at least 1MiB, so that the longest command can be accepted.
    PROPOSALS_BYTES_MAX: Size =
        Key::group("proposals_bytes_max").default("64MiB").check(proposals_bytes)
        => Differ::Yes, Change::Yes;

    /// The maximum number of idempotency keys that a group keeps. At the limit, the leader refuses
    /// new keys. Each key takes its own length, the length of its reply and about 40 more bytes of
    /// memory, and is part of each snapshot. Eventual groups and groups that store sagas need
    /// several times as much, so their default is 1048576. For sagas, the keys of `start_once` are
    /// counted separately, with the same limit.
    IDEMPOTENCY_KEYS_MAX: u64 =
        Key::group("idempotency_keys_max").default("10000000").check(above_zero)
        => BY_LEADER, Change::Yes;

    /// How long a group keeps an idempotency key, from 1s to 365d. Choose a time longer than your
    /// callers keep retrying. A new value takes effect once a majority of the members is running,
    /// and every running member has that value. It then also applies to keys that are already
    /// stored. The keys of a saga's `start_once` are always kept for a day.
    IDEMPOTENCY_KEY_LIFETIME: Duration =
        Key::group("idempotency_key_lifetime").default("86400s").check(key_lifetime)
        => Differ::Tolerated("A group keeps its lifetime. An eventual one uses the longest."),
        Change::Yes;

    /// The maximum number of log entries that a learner may lack when it becomes a voter. With a
    /// high value, the new voter may delay commits until it has caught up. With a low value, a
    /// learner may never become a voter under load.
    CATCH_UP_SLACK: u64 = Key::group("catch_up_slack").default("1000")
        => Differ::Yes, Change::Yes;

    /// The number of log entries after which a replica takes a snapshot and deletes older entries.
    /// Commands that are batched into one entry count once. A snapshot delays the replica, so each
    /// node takes it at a different point, up to 25% early. Large states are saved less often.
    /// After a snapshot of more than 1MiB, the replica also waits until the new commands are as
    /// large as that snapshot, or reach four times `snapshot.bytes`.
    SNAPSHOT_EVERY: u64 = Key::group("snapshot.every").default("100000").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// The number of bytes of commands after which a replica takes a snapshot, even if it has not
    /// reached `snapshot.every`. Each node takes the snapshot up to 25% early.
    SNAPSHOT_BYTES: Size = Key::group("snapshot.bytes").default("64MiB").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// The number of snapshots that are kept for each group. Snapshots that are being sent to peers
    /// are kept in addition.
    SNAPSHOT_KEEP: u64 = Key::group("snapshot.keep").default("2").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// Whether snapshots and digests are made from a second copy of the state, so that callers do
    /// not wait while the state is copied. Another thread applies each command to this copy, which
    /// doubles the memory of the state and the processor time of commands.
    SNAPSHOT_STANDBY: bool = Key::group("snapshot.standby").default("false")
        => Differ::Yes, Change::Yes;

    /// Where this node keeps the states of a family: memory or disk. On disk, a family can be much
    /// larger than the memory. This needs the Cargo feature `disk`, and raft, multi_paxos or zab. A
    /// node converts its data when the value changes.
    STORAGE: Storage = Key::group("storage").default("memory").check(choice::<Storage>)
        => Differ::Yes, Change::Yes;

    /// The memory that all families on disk share on this node. Three eighths are their cache. The
    /// rest holds changes until the next checkpoint, and log entries.
    STORAGE_MEMORY: Size = Key::node("storage_memory").default("1GiB").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// The disk space in which this node keeps the last hour's log entries while `backup follow`
    /// runs. An archiver that falls further behind must copy the states again.
    BACKUP_SPOOL: Size = Key::node("backup_spool").default("1GiB").check(above_zero)
        => Differ::Yes, Change::Yes;

    /// The age from which the last backup is overdue, for `doctor` and the alert. 0s turns that off.
    /// Without this setting, it is 26 hours after `backup save`, and usually 10 minutes once
    /// `backup follow` has run.
    BACKUP_AGE_MAX: Duration = Key::node("backup_age_max")
        => Differ::Yes, Change::Yes;

    /// The interval at which replicas compare digests (hashes) of their states to detect
    /// divergence. 0s turns the comparison off. Each comparison copies and serializes the state.
    /// For a family on disk, the default is a day.
    DIGEST_EVERY: Duration = Key::group("digest_every").default("300s")
        => Differ::Tolerated("Replicas are compared less often, or not at all."), Change::Yes;

    /// The number of threads that run the protocols of the groups, from 1 to 1024. Groups are assigned to them in
    /// turn, in the order in which they are hosted. More than one helps if several groups are busy
    /// and the machine has idle cores.
    THREADS: u64 = Key::node("threads").default("1").check(threads)
        => Differ::Yes, Change::Yes;

    /// The number of threads that serve HTTP, from 1 to 1024. Default: one for each core, up to 16.
    /// `public_http` has a separate pool of the same size.
    HTTP_WORKERS: u64 = Key::node("http_workers").check(threads)
        => Differ::Yes, Change::Yes;

    /// Whether an idle group stops sending heartbeats. Its followers then start no election as long
    /// as the leader's node is alive. An idle multi_paxos group keeps sending heartbeats.
    REST: bool = Key::group("rest").default("true")
        => Differ::Yes, Change::Yes;

    /// The size of each file of the journal, the node's write-ahead log. Disk space is freed in
    /// units of this size, and no record can be longer. It must be a multiple of 512, from 5MiB to
    /// 1GiB.
    JOURNAL_SEGMENT: Size =
        Key::node("journal.segment_bytes").default("16MiB").check(segment)
        => Differ::Yes, Change::Yes;

    /// What the node logs to standard error: a level, or levels for parts of the program, such as
    /// info,consensus_actors=trace.
    LOG: String = Key::node("log").default("info,actix_server=warn").check(log_filter)
        => Differ::Yes, Change::Yes;

    /// The HTTP address of the node that subcommands such as `status` and `call` connect to. The
    /// default is the setting `http`. Without that, it is the `http` address of the first node in
    /// the configuration that has one, or else 127.0.0.1:4701.
    ADDR: Address = Key::tool("addr")
        => Differ::Yes, Change::Yes;

    /// The file with the token that subcommands such as `status` send instead of a certificate.
    TOKEN_FILE: PathBuf = Key::tool("token_file")
        => Differ::Yes, Change::Yes;
}

fn node_id(value: &Value) -> Result<(), String> {
    match value {
        Value::Count(0) => Err("0 is not a node id; ids start at 1".to_owned()),
        _ => Ok(()),
    }
}

fn node_name(value: &Value) -> Result<(), String> {
    NodeNames::parse(&value.to_string()).map(drop)
}

fn not_empty(value: &Value) -> Result<(), String> {
    match value {
        Value::Text(text) if text.is_empty() => Err("it must not be empty".to_owned()),
        _ => Ok(()),
    }
}

fn above_zero(value: &Value) -> Result<(), String> {
    match value {
        Value::Duration(Duration::ZERO) | Value::Count(0) | Value::Size(0) => {
            Err("it must be above zero".to_owned())
        }
        _ => Ok(()),
    }
}

fn choice<T: Choice>(value: &Value) -> Result<(), String> {
    let Value::Text(name) = value else { return Ok(()) };
    let known = || T::ALL.iter().map(|choice| choice.name());
    if known().any(|known| known == name) {
        return Ok(());
    }
    let what = T::NOUN;
    let meant = did_you_mean(name, known());
    Err(format!("there is no {what} {name:?}{meant}; there are {}", listed(known())))
}

fn protocol(value: &Value) -> Result<(), String> {
    let missing =
        if let Value::Text(name) = value { Protocol::missing_feature(name) } else { None };
    missing.map_or_else(|| choice::<Protocol>(value), Err)
}

fn priority(value: &Value) -> Result<(), String> {
    match value {
        Value::Count(256..) => Err("it must be from 0 to 255".to_owned()),
        _ => Ok(()),
    }
}

fn clock_drift(value: &Value) -> Result<(), String> {
    match value {
        Value::Count(1..=50) => Ok(()),
        _ => Err("it must be from 1 to 50 percent; 10 is usual".to_owned()),
    }
}

fn clock_slew(value: &Value) -> Result<(), String> {
    match value {
        Value::Count(0..=50) => Ok(()),
        _ => Err("it must be from 0 to 50 percent".to_owned()),
    }
}

fn builds(value: &Value) -> Result<(), String> {
    let check = |build: &str| build.trim().parse::<consensus_core::internal::Build>().map(drop);
    value.to_string().split(',').try_for_each(check).map_err(str::to_owned)
}

fn log_filter(value: &Value) -> Result<(), String> {
    let filter = tracing_subscriber::EnvFilter::try_new(value.to_string());
    filter.map(drop).map_err(|error| format!("{error}; write a level, such as info"))
}

fn append_bytes(value: &Value) -> Result<(), String> {
    // A frame has room for more than this, because a message also contains data other than
    // commands, and its last command may have the maximum length.
    const MAX: u64 = FRAME_BYTES_MAX as u64 / 4;
    match value {
        Value::Size(1..=MAX) => Ok(()),
        _ => Err("it must be above zero and at most 1MiB, to fit into a frame".to_owned()),
    }
}

fn proposals_bytes(value: &Value) -> Result<(), String> {
    match value {
        Value::Size(bytes) if *bytes < COMMAND_BYTES_MAX as u64 => {
            Err("it must be 1MiB or more, to allow the longest command".to_owned())
        }
        _ => Ok(()),
    }
}

fn key_lifetime(value: &Value) -> Result<(), String> {
    match value {
        Value::Duration(duration)
            if (1..=365 * 86_400).contains(&duration.as_secs())
                && duration.subsec_nanos().is_multiple_of(1_000_000) =>
        {
            Ok(())
        }
        _ => Err("it must be from 1s to 365d, in whole milliseconds".to_owned()),
    }
}

fn replicas(value: &Value) -> Result<(), String> {
    match value {
        Value::Count(1..=9) => Ok(()),
        _ => Err("it must be from 1 to 9".to_owned()),
    }
}

fn zone(value: &Value) -> Result<(), String> {
    match value {
        Value::Text(name) if name.len() > 255 => Err("it may have 255 bytes at most".to_owned()),
        _ => not_empty(value),
    }
}

fn threads(value: &Value) -> Result<(), String> {
    match value {
        Value::Count(1..=1024) => Ok(()),
        _ => Err("it must be from 1 to 1024".to_owned()),
    }
}

/// The minimum length of a segment, so that it can hold the longest record. A follower receives the
/// entries of a record in one frame. The records of a leader are shorter.
const SEGMENT_BYTES_MIN: usize = FRAME_BYTES_MAX + (1 << 20);

fn segment(value: &Value) -> Result<(), String> {
    let Value::Size(bytes) = value else { return Ok(()) };
    let bytes = usize::try_from(*bytes).map_err(|error| error.to_string())?;
    if bytes < SEGMENT_BYTES_MIN {
        let record = Size(FRAME_BYTES_MAX as u64);
        let segment = Size(SEGMENT_BYTES_MIN as u64);
        return Err(format!(
            "a segment must have room for the longest record, which can take {}; set {} or more",
            record.into_value(),
            segment.into_value(),
        ));
    }
    let config = journal::Config::builder().segment_bytes(bytes).build();
    config.map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::config::kind::Kind;

    // Goal: the table is consistent. Names follow the same rules and are unique in every source,
    // all defaults can be read and pass their checks, and every setting has a description.
    #[test]
    fn table_is_consistent() {
        let mut spellings = BTreeSet::new();
        for key in TABLE {
            let small = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"_.".contains(&b);
            assert!(key.name.bytes().all(small), "{}", key.name);
            assert!(!key.name.contains("__"), "{}: two underscores are a section", key.name);
            for spelling in [key.flag(), key.variable()] {
                assert!(spellings.insert(spelling.clone()), "{spelling} is there twice");
            }
            for text in [key.default, key.dev].into_iter().flatten() {
                let value = key.kind.parse(text).expect("a default can be read");
                assert_eq!((key.check)(&value), Ok(()), "{}", key.name);
                assert_eq!(value.to_string(), text, "{} is written as it is shown", key.name);
            }
            assert!(key.doc().ends_with('.'), "{} says what it is", key.name);
            assert!(key.default.is_none() || !key.required, "{}", key.name);
        }
        assert_eq!(PEERS.key.kind, Kind::Peers);
        assert_eq!(ELECTION_TIMEOUT.key.variable(), "CONSENSUS_ELECTION_TIMEOUT");
        assert_eq!(JOURNAL_SEGMENT.key.variable(), "CONSENSUS_JOURNAL__SEGMENT_BYTES");
        assert_eq!(JOURNAL_SEGMENT.key.flag(), "journal-segment-bytes");
    }

    // Goal: a follower can write everything that a leader sends in one frame, with the shortest
    // allowed segments and with the default.
    #[test]
    fn every_segment_holds_the_longest_record() {
        let read = |text: &str| Kind::Size.parse(text).expect("a size");
        let default = JOURNAL_SEGMENT.key.default.expect("there is a default");
        for (text, may_be) in [(default, true), ("5MiB", true), ("5242368", false)] {
            let value = read(text);
            assert_eq!(segment(&value).is_ok(), may_be, "{text}");
            let Value::Size(bytes) = value else { panic!("{text} is a size") };
            let config = journal::Config::builder().segment_bytes(bytes as usize).build();
            let config = config.expect("the journal takes it");
            assert!(!may_be || config.payload_bytes_max() >= FRAME_BYTES_MAX, "{text}");
        }
    }
}
