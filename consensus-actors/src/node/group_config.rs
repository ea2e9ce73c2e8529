//! Turns the settings of a group into the configuration of its protocol, and checks that they can
//! work. The start of a node and `config check` share these rules.

use consensus_core::{
    Capability, GroupId, LogConfig, LogProtocol, Membership, NodeId, regions::NODE_ID_MAX,
};

use crate::{
    config::{
        Settings,
        choices::Storage,
        protocols::{Protocol, with_protocol},
        table::{
            APPEND_BYTES_MAX, APPEND_WINDOW, APPEND_WINDOW_BYTES, CATCH_UP_SLACK, CHECK_QUORUM,
            CLOCK_DRIFT, ELECTION_TIMEOUT, HEARTBEAT, LEASE, PHASE1, PHASE2, PRE_VOTE, PRIORITY,
            PROPOSALS_BYTES_MAX, PROPOSALS_MAX, PROTOCOL, REST, SNAPSHOT_BYTES, SNAPSHOT_EVERY,
            STORAGE,
        },
    },
    group::replica::disk::file::FEATURE_MISSING,
};

pub(super) const KEYS_MISSING: &str = "pbft needs keys; run `keys generate DIR` and start four \
    nodes or more with `--keys DIR`, or try it with `dev --protocol pbft`";

/// Returns the configuration of one member of the group `name`.
pub(super) fn log_config(
    node: &Settings,
    name: &str,
    member: NodeId,
    first: Membership,
) -> LogConfig {
    let settings = node.group(name);
    let mut config = LogConfig::new(member, GroupId::named(name), first);
    config.election_timeout = settings.get(&ELECTION_TIMEOUT);
    config.heartbeat = settings.get(&HEARTBEAT);
    config.pre_vote = settings.get(&PRE_VOTE);
    config.check_quorum = settings.get(&CHECK_QUORUM);
    config.lease = settings.get(&LEASE);
    config.clock_drift = u8::try_from(settings.get(&CLOCK_DRIFT)).unwrap_or(u8::MAX);
    config.rests = settings.get(&REST);
    // Watches and streams at a follower must not wait for a heartbeat.
    config.announces_commits = true;
    config.priority = u8::try_from(settings.get(&PRIORITY)).unwrap_or(u8::MAX);
    config.phase1 = settings.find(&PHASE1).map(to_usize);
    config.phase2 = settings.find(&PHASE2).map(to_usize);
    config.append_bytes_max = to_usize(settings.get(&APPEND_BYTES_MAX).0);
    config.append_window = to_usize(settings.get(&APPEND_WINDOW));
    config.append_window_bytes = to_usize(settings.get(&APPEND_WINDOW_BYTES).0);
    config.proposals_max = to_usize(settings.get(&PROPOSALS_MAX));
    config.proposals_bytes_max = to_usize(settings.get(&PROPOSALS_BYTES_MAX).0);
    config.catch_up_slack = settings.get(&CATCH_UP_SLACK);
    config.snapshot_entries = settings.get(&SNAPSHOT_EVERY);
    config.snapshot_bytes = to_usize(settings.get(&SNAPSHOT_BYTES).0);
    config
}

/// Converts a limit. A limit beyond the machine's address space becomes the largest possible one.
fn to_usize(bound: u64) -> usize {
    usize::try_from(bound).unwrap_or(usize::MAX)
}

/// Checks that `member` could start the group `name` with these first members. The group's protocol
/// must be one that needs no keys.
pub(super) fn check_members(
    node: &Settings,
    name: &str,
    member: NodeId,
    first: &Membership,
) -> Result<(), String> {
    let config = log_config(node, name, member, first.clone());
    let checked =
        with_protocol!(node.group(name).get(&PROTOCOL), P => P::configure(&config).map(drop));
    checked.map_err(|error| error.to_string())
}

/// Checks that the family `name` can have the storage that is set for it.
pub(super) fn check_storage(node: &Settings, name: &str) -> Result<(), String> {
    let settings = node.group(name);
    if settings.get(&STORAGE) == Storage::Memory {
        return Ok(());
    }
    let protocol = settings.get(&PROTOCOL);
    if protocol == Protocol::Eventual || protocol.is_byzantine() || protocol.is_leaderless() {
        return Err(format!(
            "`storage = \"disk\"` cannot be used with {}; use raft, multi_paxos or zab, or keep \
             this family in memory",
            protocol.name()
        ));
    }
    if cfg!(feature = "disk") { Ok(()) } else { Err(FEATURE_MISSING.to_owned()) }
}

/// Checks that the family `name` can be sharded.
pub(super) fn check_sharding(
    node: &Settings,
    name: &str,
    has_keys: bool,
) -> Result<(), &'static str> {
    let settings = node.group(name);
    let protocol = settings.get(&PROTOCOL);
    if protocol == Protocol::Eventual {
        return Err("an eventual family has all keys on all nodes; use raft, multi_paxos or zab");
    }
    if protocol.is_byzantine() || has_keys {
        return Err(
            "with pbft or `keys`, each node stores all groups; use raft, multi_paxos or zab without keys",
        );
    }
    protocol.check(Capability::Sharding)?;
    if !settings.is_default(&PRIORITY) {
        return Err(
            "the placement driver chooses its leaders; set `priority` only for other groups",
        );
    }
    if settings.find(&PHASE1).is_some() || settings.find(&PHASE2).is_some() {
        return Err(
            "its number of voters changes; set `phase1` and `phase2` only for other groups",
        );
    }
    if node.id.number() > NODE_ID_MAX {
        return Err("the id of this node is too high; use ids below 2^40");
    }
    Ok(())
}
