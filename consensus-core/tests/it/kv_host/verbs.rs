//! The verbs that Raft and Multi-Paxos add to those in `runner/verbs.rs`.
//!
//! | verb | what it does |
//! | --- | --- |
//! | `cluster [nodes=] [leader=]` | starts members; the leader is elected, and all know it |
//! | `cluster [chunk=] [keep=]` | sets the length of snapshots' chunks, and how many are kept |
//! | `timeout NODES`, `heartbeat NODES` | advances clocks until that timer has run out |
//! | `submit NODE put a 1 [key=]` | submits a command; repeats under one key apply once |
//! | `read NODE KEY [lease=true] [stale=100ms] [after=INDEX]` | reads, by default linearizably |
//! | `change NODE "voter 4" "remove 3"` | changes the membership, with all steps in one change |
//! | `transfer NODE [TO]` | asks a node to hand over leadership |
//! | `resign NODE` | tells it that its process is about to end |
//! | `snapshot NODE`, `save NODE` | requests a snapshot; writes the oldest requested one |
//! | `damage NODE` | changes a bit in each snapshot of a node that is down |
//! | `makeroom NODE` | asks it to write its state again, so that old records can be deleted |
//! | `full NODE`, `room NODE` | reports that its disk is full, or has room again |
//! | `behind NODE`, `caughtup NODE` | reports that too many entries wait to be applied, or not |
//! | `lease NODE`, `state` | shows how long a lease lasts; shows the state of all replicas |
//!
//! [`read_configs`] and each protocol's `read_options` have the other options of `cluster`.

use std::time::Duration;

use consensus_core::{
    Change, GroupId, Index, Input, LogConfig, Members, Membership, NodeId, ReadLevel, Submission,
    Ticket, Time, WallTime, client::Admin, mutants::Bug,
};

use super::{KvCluster, KvHost, KvProtocol};
use crate::{
    kv::{self, Command, Query},
    runner::{Arguments, Host, ScriptResult, id, verbs::BEAT},
};

/// The time after which every election timer has run out. Timeouts are drawn from T to 2T.
pub(crate) const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(2);

pub(crate) fn run<P: KvProtocol>(
    cluster: &mut KvCluster<P>,
    verb: &str,
    arguments: &mut Arguments<'_>,
) -> ScriptResult {
    match verb {
        "timeout" => cluster.tick(&cluster.named_nodes(arguments)?, ELECTION_TIMEOUT_MAX),
        "heartbeat" => cluster.tick(&cluster.named_nodes(arguments)?, BEAT),
        "submit" | "change" | "transfer" | "resign" => {
            let node = arguments.take()?;
            let ticket = cluster.open_ticket(node);
            cluster.step(node, request(verb, ticket, arguments)?);
        }
        "read" => {
            let node = arguments.take()?;
            let query = kv::encode(&Query::Get { key: arguments.take()? });
            cluster.read(node, query, read_level(arguments)?);
        }
        "snapshot" => cluster.step(arguments.take()?, P::take_snapshot()),
        "save" => {
            if !KvHost::save_snapshot(cluster, arguments.take()?) {
                return Err("no snapshot is to be taken".into());
            }
        }
        "damage" => {
            let node: NodeId = arguments.take()?;
            assert!(!cluster.nodes[&node].is_up, "{node} runs");
            cluster.kv_node(node).snapshots.damage();
        }
        "makeroom" => cluster.step(arguments.take()?, P::make_room()),
        "full" => cluster.step(arguments.take()?, P::storage_full(true)),
        "room" => cluster.step(arguments.take()?, P::storage_full(false)),
        "behind" => cluster.step(arguments.take()?, P::behind(true)),
        "caughtup" => cluster.step(arguments.take()?, P::behind(false)),
        "lease" => cluster.note(lease(cluster, arguments.take()?)),
        "state" => cluster.show_all(state),
        _ => cluster.run_shared_verb(verb, arguments)?,
    }
    Ok(())
}

/// Returns the configuration of each node, from the options of `cluster`.
pub(super) fn read_configs(
    options: &mut Arguments<'_>,
    bug: Option<Bug>,
) -> ScriptResult<Vec<LogConfig>> {
    let member_count: u64 = options.option("nodes")?.unwrap_or(3);
    // Scripts have two names for further nodes that are not members.
    let spare_count: u64 = match options.option("spares")? {
        Some(count) => count,
        None => options.option("new")?.unwrap_or(0),
    };
    let members = Members::new((1..=member_count).map(id)).ok_or("a cluster needs nodes")?;
    let mut configs = Vec::new();
    for node in (1..=member_count + spare_count).map(id) {
        let membership =
            if members.is_voter(node) { members.clone().into() } else { Membership::default() };
        let mut config = LogConfig::new(node, GroupId::named("test"), membership);
        config.bug = bug;
        config.seed = node.number();
        config.election_timeout = ELECTION_TIMEOUT_MAX / 2;
        config.heartbeat = BEAT;
        config.lease = options.option("lease")?.unwrap_or(false);
        config.append_bytes_max = options.option("bytes")?.unwrap_or(1 << 20);
        config.append_window = options.option("window")?.unwrap_or(64);
        config.proposals_max = options.option("proposals")?.unwrap_or(4_096);
        config.snapshot_entries = options.option("snapshots")?.unwrap_or(u64::MAX);
        config.tail_entries = options.option("tail")?.unwrap_or(0);
        configs.push(config);
    }
    Ok(configs)
}

/// Lets a node win an election, and send its first heartbeat.
pub(super) fn elect<P: KvProtocol>(cluster: &mut KvCluster<P>, node: NodeId) -> ScriptResult {
    for passed in [ELECTION_TIMEOUT_MAX, BEAT] {
        cluster.tick(&[node], passed);
        cluster.stabilize(&cluster.ids(), None)?;
    }
    assert!(cluster.leads(node), "an undisturbed candidate is elected");
    Ok(())
}

/// Returns the input for the request of a caller or an operator.
fn request<P: KvProtocol>(
    verb: &str,
    ticket: Ticket,
    arguments: &mut Arguments<'_>,
) -> ScriptResult<Input<P>> {
    Ok(match verb {
        "submit" => {
            let key = arguments.option("key")?.unwrap_or_else(|| ticket.0.to_string());
            let command = kv::keyed(&key, WallTime(0), &parse_command(&arguments.words())?);
            Input::Submit(vec![Submission { ticket, command }])
        }
        "change" => {
            let steps = arguments.words().into_iter().map(parse_change);
            let mut steps = steps.collect::<ScriptResult<Vec<_>>>()?;
            let change = if steps.len() == 1 { steps.remove(0) } else { Change::All(steps) };
            P::admin(ticket, Admin::Change(change))
        }
        "transfer" => P::admin(ticket, Admin::Transfer { to: arguments.take_optional()? }),
        "resign" => P::resign(ticket),
        _ => unreachable!("{verb} is no request"),
    })
}

fn read_level(arguments: &mut Arguments<'_>) -> ScriptResult<ReadLevel> {
    if arguments.option("lease")? == Some(true) {
        Ok(ReadLevel::Lease)
    } else if let Some(max_lag) = arguments.duration_option("stale")? {
        Ok(ReadLevel::Stale { max_lag })
    } else if let Some(index) = arguments.option("after")? {
        Ok(ReadLevel::After { index: Index(index) })
    } else {
        Ok(ReadLevel::Linearizable)
    }
}

fn lease<P: KvProtocol>(cluster: &KvCluster<P>, node: NodeId) -> String {
    let now = cluster.nodes[&node].now;
    match cluster.process(node).lease_until().filter(|until| *until > now) {
        Some(Time::MAX) => format!("{node} holds a lease for ever"),
        Some(until) => format!("{node} holds a lease for {:?}", until.since(now)),
        None => format!("{node} holds no lease"),
    }
}

fn state<P: KvProtocol>(cluster: &KvCluster<P>, node: NodeId) -> String {
    let values = &cluster.replica(node).machine().values;
    if values.is_empty() {
        return "holds nothing".into();
    }
    let pairs: Vec<_> = values.iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!("holds {}", pairs.join(" "))
}

fn parse_change(step: &str) -> ScriptResult<Change> {
    let words: Vec<&str> = step.split(' ').collect();
    let contact = String::new();
    Ok(match words[..] {
        ["learner", node] => Change::AddLearner { node: node.parse()?, contact },
        ["voter", node] => Change::AddVoter { node: node.parse()?, contact },
        ["promote", node] => Change::Promote { node: node.parse()? },
        ["demote", node] => Change::Demote { node: node.parse()? },
        ["remove", node] => Change::Remove { node: node.parse()? },
        ["replace", old, new] => Change::Replace { old: old.parse()?, new: new.parse()?, contact },
        ["witness", node] => Change::Witness { node: node.parse()? },
        ["move", node, contact] => {
            Change::Move { node: node.parse()?, contact: contact.to_owned() }
        }
        _ => return Err(format!("{step:?} is no change").into()),
    })
}

pub(crate) fn parse_command(words: &[&str]) -> ScriptResult<Command> {
    Ok(match words[..] {
        ["put", key, value] => Command::Put { key: key.into(), value: value.parse()? },
        ["add", key, by] => Command::Add { key: key.into(), by: by.parse()? },
        ["panic", key] => Command::Panic { key: key.into() },
        _ => return Err(format!("{words:?} is no command").into()),
    })
}
