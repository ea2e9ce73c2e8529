//! The definitions of all settings. [`super`] describes how to add one.

use std::{path::PathBuf, time::Duration};

use consensus_core::journal;

use super::{
    key::{Key, Setting},
    kind::{Address, Addresses, Choice, Peers, Size, Typed, Value},
    sharding::Sharding,
};
use crate::{
    base::suggest::{did_you_mean, listed},
    config::{
        choices::{DecisionProtocol, Interference, TlsMode},
        constants::{COMMAND_BYTES_MAX, FRAME_BYTES_MAX},
        heuristic::HeuristicDecision,
        node_names::{NODE_NAME_DEFAULT, NodeNames},
        placement::Placement,
        protocols::Protocol,
    },
};

macro_rules! settings {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty = $key:expr;)+) => {
        $($(#[doc = $doc])+ pub(crate) static $name: Setting<$type> =
            $key.with_doc(concat!($($doc, "\n"),+));)+

        /// All settings, in the order in which they are shown.
        pub(crate) static TABLE: &[&Key] = &[$(&$name.key),+];
    };
}

settings! {
    /// The node's id: 1 or higher, unique in the cluster, and never reused.
    ID: u64 = Key::node("id").required().check(node_id);

    /// The name of the cluster. Data directories and connections are checked against it.
    CLUSTER: String = Key::node("cluster").required().check(not_empty);

    /// The founders of the cluster, including this node, with the addresses of their peer ports.
    /// Later starts may omit it, and members are then changed with `add`, `remove` and `replace`.
    /// Without `peers` and `join`, the node founds a cluster of its own. If several sources name
    /// peers, only the one with the highest precedence counts.
    PEERS: Peers = Key::node("peers");

    /// The peer ports of a cluster that this node joins. The node becomes a member once `add` has
    /// been run there. Requires `listen`. Later starts may omit it.
    JOIN: Addresses = Key::node("join");

    /// The address on which the node accepts connections from peers. Default: the node's address in
    /// `peers`. Without either, the node has no peer port.
    LISTEN: Address = Key::node("listen");

    /// The address or name at which peers reach this node, if it is not the one on which it
    /// listens.
    ADVERTISE: Address = Key::node("advertise");

    /// The address on which the node serves HTTP: `/v1`, the console, metrics and the program's own
    /// routes. Without it, the node serves HTTP only at `public_http`.
    HTTP: Address = Key::node("http");

    /// The host names under which a reverse proxy forwards requests, separated by commas:
    /// `counter.example`. Requests that name another machine are refused, because any web page can
    /// make a browser send them. Name only hosts for which the proxy checks who is calling. Over TLS,
    /// these are the hosts whose pages may call the node, besides the node's own.
    HTTP_HOSTS: String = Key::node("http_hosts").check(not_empty);

    /// The address on which the node serves only the program's own routes and the health checks.
    /// No caller is trusted there without credentials. It may be beyond loopback without TLS.
    PUBLIC_HTTP: Address = Key::node("public_http");

    /// The directory with the certificate `tls.crt` and the key `tls.key` for `public_http`.
    /// Without it, that address serves plain HTTP. Changed files are used within seconds.
    PUBLIC_TLS_DIR: PathBuf = Key::node("public_tls_dir").check(not_empty);

    /// Whether the node serves the web console at `/console`.
    CONSOLE: bool = Key::node("console").default("true");

    /// The directory for the node's data. A relative path starts at the working directory of the
    /// process.
    DATA: PathBuf = Key::node("data").required().check(not_empty);

    /// The directory with this node's certificate `tls.crt`, its key `tls.key`, and the trusted
    /// authorities `ca.crt`. Changed files are used within seconds.
    TLS_DIR: PathBuf = Key::node("tls.dir").check(not_empty);

    /// Whether the peer port uses TLS: off, optional or required. Default: required with `tls.dir`,
    /// and off without. Only required allows an address beyond loopback.
    TLS_MODE: TlsMode = Key::node("tls.mode").check(choice::<TlsMode>);

    /// The DNS name by which a certificate names its node. It need not resolve.
    TLS_NODE_NAME: String = Key::node("tls.node_name").default(NODE_NAME_DEFAULT).check(node_name);

    /// Whether HTTP needs TLS and a token or client certificate on loopback, too. On other
    /// addresses it always does.
    HTTP_TLS: bool = Key::node("http_tls").default("false");

    /// The file with the roles of client certificates and tokens. Default: `access.toml` in
    /// `tls.dir`, if it exists.
    ACCESS: PathBuf = Key::node("access").check(not_empty);

    /// The directory with `public.json` and this node's secret key, from `keys generate`. pbft
    /// needs it. A node with keys accepts only the listed nodes as peers, so all nodes of a cluster
    /// have keys or none has, and the members cannot change.
    KEYS: PathBuf = Key::node("keys").check(not_empty);

    /// The shortest time without a message from a leader after which a replica campaigns. Each
    /// timeout is drawn at random between this value and twice this value. A client also waits this
    /// long before it sends a request again. With pbft, it is how long a request may wait before
    /// the primary is suspected.
    ELECTION_TIMEOUT: Duration = Key::node("election_timeout").default("1s").dev("300ms");

    /// The interval between a leader's heartbeats. It must be at most a third of
    /// `election_timeout`.
    HEARTBEAT: Duration = Key::node("heartbeat").default("100ms").dev("60ms");

    /// The protocol that replicates the group: raft, multi_paxos, zab, epaxos, pbft or eventual. All
    /// members must use the same one. It cannot be changed while the group has data.
    PROTOCOL: Protocol = Key::group("protocol").default("raft").check(protocol);

    /// The number of groups of a family, up to 1024. The keys of the family are spread over them.
    /// All nodes must use the same number. It cannot be changed after the family was founded.
    GROUPS: u64 = Key::group("groups").default("4").check(above_zero);

    /// Where a family has its replicas: fixed (on all nodes), or in regions that split and spread
    /// over the nodes, by hash or by range of keys. The only possible change is from fixed to hash.
    /// Regions need raft or multi_paxos.
    SHARDING: Sharding = Key::group("sharding").default("fixed").check(choice::<Sharding>);

    /// The name of the nodes that may fail together with this one, such as a rack. The replicas of
    /// a region are kept in different zones. Default: the node is a zone of its own.
    ZONE: String = Key::node("zone").check(zone);

    /// The number of replicas of each region, from 1 to 9. The highest value on any node counts.
    REGIONS_REPLICAS: u64 = Key::group("regions.replicas").default("3").check(replicas);

    /// After how long the replicas of a silent node are made anew on other nodes.
    REGIONS_DEAD_AFTER: Duration = Key::node("regions.dead_after").default("300s").check(above_zero);

    /// The encoded size of regions beyond which no replica moves to this node. Default: half of the
    /// memory that the process can use when it starts.
    REGIONS_CAPACITY: Size = Key::node("regions.capacity").check(above_zero);

    /// How many replicas a node sends or receives at once.
    REGIONS_COPIES_MAX: u64 = Key::node("regions.copies_max").default("2").check(above_zero);

    /// How many bytes of replicas a node sends or receives in a second, on average.
    REGIONS_COPY_RATE: Size = Key::node("regions.copy_rate").default("32MiB").check(above_zero);

    /// The encoded size beyond which a region is split.
    REGIONS_SPLIT_BYTES: Size = Key::node("regions.split_bytes").default("32MiB").check(above_zero);

    /// The calls in a second beyond which a region is split, if that lasts for 30 seconds.
    REGIONS_SPLIT_CALLS: u64 = Key::node("regions.split_calls").default("10000").check(above_zero);

    /// For how long two neighbours must together stay below a quarter of both limits to be merged.
    REGIONS_MERGE_AFTER: Duration = Key::node("regions.merge_after").default("600s");

    /// For how long commands may wait for a split or a merge. It is then aborted, and tried later.
    REGIONS_FREEZE_MAX: Duration = Key::node("regions.freeze_max").default("1s").check(above_zero);

    /// For how long a merged region tells late callers that its keys have moved.
    REGIONS_LINGER: Duration = Key::node("regions.linger").default("60s").check(above_zero);

    /// Whether the leaders of groups that are no regions are spread over the nodes too. Default:
    /// true if the node has a sharded family.
    BALANCE_LEADERS: bool = Key::node("balance_leaders");

    /// What the group does if a transaction stays in doubt because its home group cannot be
    /// reached: wait, commit or abort. If the home has decided otherwise, the transaction takes
    /// effect only in part. `tx list` shows these decisions until `tx forget`.
    HEURISTIC_DECISION: HeuristicDecision =
        Key::group("heuristic_decision").default("wait").check(choice::<HeuristicDecision>);

    /// How long the group waits for the home group before `heuristic_decision` applies.
    HEURISTIC_AFTER: Duration = Key::group("heuristic_after").default("3600s");

    /// The number of acceptors that must promise before a proposer leads, with multi_paxos.
    /// Default: a majority. The sum of `phase1` and `phase2` must be greater than the number of
    /// acceptors. All members should use the same value.
    PHASE1: u64 = Key::group("phase1").check(above_zero);

    /// The number of acceptors that must accept a command, with multi_paxos. Default: a majority.
    /// With a lower number, commands wait for fewer disks, but more acceptors must be available to
    /// elect a leader.
    PHASE2: u64 = Key::group("phase2").check(above_zero);

    /// The actors and threads for the group's roles on this node, with multi_paxos. With
    /// `together`, one actor has all roles. With `apart`, three actors share the node's thread.
    /// With `acceptor` or `learner`, this role has a thread of its own, and with `threads` each of
    /// these two has one. Nodes may use different values.
    PLACEMENT: Placement = Key::group("placement").default("together").check(choice::<Placement>);

    /// Which commands of a family need an order, with epaxos. With `key`, only those of one key do,
    /// and others commit in one round trip. With `all`, waiting commands share their messages,
    /// which is cheaper where nodes are close. Nodes may use different values.
    INTERFERENCE: Interference =
        Key::group("interference").default("key").check(choice::<Interference>);

    /// The protocol for the cluster's decisions: paxos or fast_paxos. With fast_paxos, a decision
    /// without competing values takes one round trip instead of two, while about three quarters of
    /// the voters are available: all of three, four of five. All nodes must use the same
    /// protocol. It cannot be changed while there are decisions.
    DECISIONS_PROTOCOL: DecisionProtocol =
        Key::node("decisions.protocol").default("paxos").check(choice::<DecisionProtocol>);

    /// The deadline of calls that do not set one.
    DEADLINE: Duration = Key::group("deadline").default("5s").check(above_zero);

    /// Whether a replica asks a majority before it campaigns. Then a replica that was cut off does
    /// not depose a working leader when it comes back. All members should use the same value.
    PRE_VOTE: bool = Key::group("pre_vote").default("true");

    /// Whether a leader steps down after an election timeout without answers from a majority. It
    /// also makes voters refuse other candidates while they receive messages from a leader. All
    /// members should use the same value.
    CHECK_QUORUM: bool = Key::group("check_quorum").default("true");

    /// Whether the members use leases. With a lease, the leader answers queries of the level
    /// `lease` from its own state, because voters have told it for how long they refuse other
    /// candidates. Requires `check_quorum`, and clocks that keep the limit `clock_drift`. All
    /// members should use the same value. Before a member is restarted with a shorter
    /// `election_timeout`, or without `check_quorum`, leases must be turned off on all members.
    /// zab and epaxos refuse it.
    LEASE: bool = Key::group("lease").default("false");

    /// The maximum difference in rate between the clocks of two members, in percent, from 1 to 50.
    /// Leases are shorter by this share. On Linux and macOS, a machine may be suspended. A virtual
    /// machine whose clocks stop while its host pauses it exceeds any limit.
    CLOCK_DRIFT: u64 = Key::group("clock_drift").default("10").check(clock_drift);

    /// How much slower the time in the log advances while it is ahead of the clocks, in percent,
    /// from 0 to 50. With 0, timers run at normal speed, and the time stays ahead. pbft ignores it.
    CLOCK_SLEW: u64 = Key::group("clock_slew").default("50").check(clock_slew);

    /// How far the time of a proposal may be from a backup's clock, with pbft. A faulty primary can
    /// move the time that commands see by this much. A node whose clock is further off counts as
    /// faulty.
    CLOCK_ERROR_MAX: Duration = Key::group("clock_error_max").default("10s").check(above_zero);

    /// The node's priority as a leader, from 0 to 255. Without a leader, a replica of priority 100
    /// campaigns after one to two election timeouts. A higher priority narrows this range, which
    /// ends at 1.25 election timeouts for priority 255. A lower priority delays the campaign by a
    /// hundredth of an election timeout for each step. A replica of priority 0 campaigns after five
    /// to six election timeouts, if no other replica has. Without `pre_vote`, all replicas campaign
    /// after one to two. A leader also transfers leadership to a node of higher priority that has
    /// caught up, and that has been in contact for ten election timeouts without a gap.
    /// With zab, it delays no replica, and decides between equal logs.
    PRIORITY: u64 = Key::group("priority").default("100").check(priority);

    /// The highest version of its program to which the group is raised. Default: the latest version
    /// that all members have. Until the group is raised, its members can go back to the previous
    /// release.
    VERSION_MAX: u64 = Key::group("version_max").check(above_zero);

    /// The maximum time for a node's shutdown. In this time the node transfers its leaderships,
    /// answers calls in progress, and writes waiting records to disk.
    SHUTDOWN_GRACE: Duration = Key::node("shutdown_grace").default("5s");

    /// The number of bytes of commands after which a message with log entries is full, up to 1MiB.
    APPEND_BYTES_MAX: Size = Key::group("append_bytes_max").default("1MiB").check(append_bytes);

    /// The maximum number of messages with log entries that a follower has not answered.
    /// Connections with a longer round-trip time need a higher value.
    APPEND_WINDOW: u64 = Key::group("append_window").default("64").check(above_zero);

    /// The maximum number of bytes of commands that a follower has not answered. It limits the
    /// memory that a slow follower costs the leader.
    APPEND_WINDOW_BYTES: Size =
        Key::group("append_window_bytes").default("16MiB").check(above_zero);

    /// The maximum number of commands, and of reads, in progress on a leader. At the limit, the
    /// leader refuses more.
    PROPOSALS_MAX: u64 = Key::group("proposals_max").default("16384").check(above_zero);

    /// The maximum number of bytes of commands in progress on a leader. At the limit, the leader
    /// refuses more. It must be at least 1MiB, so that the longest command can be accepted.
    PROPOSALS_BYTES_MAX: Size =
        Key::group("proposals_bytes_max").default("64MiB").check(proposals_bytes);

    /// The maximum number of idempotency keys that a group keeps. At the limit, the leader refuses
    /// new keys. A key takes about 40 bytes of memory beyond its own length and that of its reply,
    /// and is part of each snapshot. Eventual groups and groups of sagas need several times as much,
    /// so their default is 1048576. A group of sagas can have the same number of keys of
    /// `start_once` in addition.
    IDEMPOTENCY_KEYS_MAX: u64 =
        Key::group("idempotency_keys_max").default("10000000").check(above_zero);

    /// How long a group keeps an idempotency key, from 1s to 365d. It must be longer than callers
    /// repeat a call. A new value takes effect when a majority, and all members that are up, have
    /// it. It also applies to the keys that are stored. Keys of `start_once` are kept for a day.
    IDEMPOTENCY_KEY_LIFETIME: Duration =
        Key::group("idempotency_key_lifetime").default("86400s").check(key_lifetime);

    /// The maximum number of log entries that a learner may lack when it becomes a voter. With a
    /// high value, the new voter may delay commits until it has caught up. With a low value, a
    /// learner may never become a voter under load.
    CATCH_UP_SLACK: u64 = Key::group("catch_up_slack").default("1000");

    /// The number of log entries after which a replica takes a snapshot and removes the log before
    /// it. The snapshot is taken up to a quarter earlier, at a different entry on each node,
    /// because it delays the replica. After a snapshot of more than 1MiB, the next one waits until
    /// as many bytes of commands have been committed, but at most four times `snapshot.bytes`.
    /// Commands that share an entry count as one.
    SNAPSHOT_EVERY: u64 = Key::group("snapshot.every").default("100000").check(above_zero);

    /// The number of bytes of commands after which a replica takes a snapshot, however few entries
    /// they are. The snapshot is taken up to a quarter earlier, as with `snapshot.every`.
    SNAPSHOT_BYTES: Size = Key::group("snapshot.bytes").default("64MiB").check(above_zero);

    /// The number of snapshots that are kept for each group. Snapshots that are being sent to peers
    /// are kept in addition.
    SNAPSHOT_KEEP: u64 = Key::group("snapshot.keep").default("2").check(above_zero);

    /// Whether snapshots and digests are made from a second copy of the state, so that callers do
    /// not wait while the state is copied. Another thread applies each command to this copy, which
    /// doubles the memory of the state and the processor time of commands. Nodes may use different
    /// values.
    SNAPSHOT_STANDBY: bool = Key::group("snapshot.standby").default("false");

    /// The interval at which replicas compare digests of their states, or 0s for never. Each
    /// comparison copies and encodes the state. All members should use the same value.
    DIGEST_EVERY: Duration = Key::group("digest_every").default("300s");

    /// The number of threads that run the groups, from 1 to 1024. Groups are assigned to them in
    /// turn, in the order in which they are hosted. More than one helps if several groups are busy
    /// and the machine has idle cores.
    THREADS: u64 = Key::node("threads").default("1").check(threads);

    /// The number of threads that serve HTTP, from 1 to 1024. Without it, there is one for each
    /// core, and at most 16. `public_http` has as many again.
    HTTP_WORKERS: u64 = Key::node("http_workers").check(threads);

    /// Whether the group's state has a thread of its own. A state that is large to copy or slow to
    /// apply then delays only its own callers.
    OWN_THREAD: bool = Key::group("own_thread").default("false");

    /// Whether an idle group stops its heartbeats. Its followers then expect none while the
    /// leader's node is alive.
    REST: bool = Key::group("rest").default("true");

    /// The size of each journal file. Disk space is freed in units of this size, and no record can
    /// be longer. It must be a multiple of 512, from 5MiB to 1GiB.
    JOURNAL_SEGMENT: Size =
        Key::node("journal.segment_bytes").default("16MiB").check(segment);

    /// The events that are logged to standard error: a level, or levels for parts of the program,
    /// such as info,consensus_actors=trace.
    LOG: String = Key::node("log").default("info,actix_server=warn").check(log_filter);

    /// The HTTP address of the node that commands such as `status` and `call` use. Default: `http`
    /// in the configuration, or that of the first node that has one there, then 127.0.0.1:4701.
    ADDR: Address = Key::tool("addr");

    /// The file with the token that commands such as `status` send instead of a certificate.
    TOKEN_FILE: PathBuf = Key::tool("token_file");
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
