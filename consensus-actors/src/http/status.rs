//! The state of the node and its groups.

use actix_web::{HttpRequest, HttpResponse, web};
use consensus_core::{Index, NodeId, divergence::Verdict, replica::Versions, sorted::SortedMap};
use serde_json::{Value, json};

use super::changes;
use crate::{
    config::Choice,
    error::Result,
    eventual::inbox::Inbox,
    group::{sharding::family_of, status::ByzantineStatus},
    node::{Group, Shared},
    sync::lock,
    transport::{REMOVED, Standing, external_client::CLIENTS_MAX},
};

/// Answers as long as the process handles requests.
pub(super) async fn livez() -> &'static str {
    "ok\n"
}

/// Answers with 200 if the node serves all its groups, otherwise with 503 and the reason. With
/// `?group=NAME`, only that group or family counts.
pub(super) async fn readyz(node: web::Data<Shared>, request: HttpRequest) -> HttpResponse {
    let arguments = super::url_arguments(&request).unwrap_or_default();
    let only = arguments.iter().find(|(name, _)| name == "group").map(|(_, group)| group.as_str());
    match find_unready_reason(&node, only) {
        None => HttpResponse::Ok().body("ok\n"),
        Some(reason) => HttpResponse::ServiceUnavailable().body(format!("not ready: {reason}\n")),
    }
}

/// Returns why a node does not serve all its groups, or `None` if it does.
fn find_unready_reason(node: &Shared, only: Option<&str>) -> Option<String> {
    if node.request_gate.is_closed() {
        return Some("the node is stopping".to_owned());
    }
    let mut groups = node.groups().clone();
    groups.retain(|name, _| only.is_none_or(|only| name == only || family_of(name) == Some(only)));
    if groups.is_empty() {
        let which = if only.is_some() { "no such group" } else { "no group" };
        return Some(format!("{which} is hosted yet"));
    }
    // An eventual group needs no leader.
    let (eventual, groups): (SortedMap<_, _>, SortedMap<_, _>) =
        groups.into_iter().partition(|(_, group)| group.is_eventual());
    let without_data = eventual.into_iter().filter(|(_, group)| {
        let status = group.eventual().map(Inbox::status).unwrap_or_default();
        let is_new = !status.is_counted && status.voters.contains(&node.id);
        !status.is_replica || is_new || status.is_catching_up
    });
    let without_data =
        without_data.last().map(|(name, _)| format!("this node has not copied {name}"));
    let stopped = groups.iter().find_map(|(name, group)| Some((name, group.release().stopped?)));
    if let Some((name, reason)) = stopped {
        return Some(format!("this node has stopped applying commands to {name}: {reason}"));
    }
    let leaderless = groups.iter().filter(|(_, group)| group.status().1.leader.is_none());
    let leaderless: Vec<&str> = leaderless.map(|(name, _)| name.as_str()).collect();
    match node.identity.peer_table.standing() {
        Standing::Waiting => Some(node.identity.waiting_message()),
        Standing::Removed => Some(REMOVED.to_owned()),
        Standing::Copy(reason) | Standing::OldDisk(reason) => Some(reason),
        Standing::Refused(reason) if !leaderless.is_empty() => Some(reason),
        Standing::Member | Standing::Refused(_) if !leaderless.is_empty() => {
            Some(format!("no leader known for {}", leaderless.join(", ")))
        }
        Standing::Member | Standing::Refused(_) => {
            let full = "the disk is full: free space; until then, other nodes lead its groups";
            let is_full = node.records.is_disk_full().then(|| full.to_owned());
            is_full.or(without_data).or_else(|| find_groups_behind(&groups))
        }
    }
}

/// Returns a message if the state of some groups on this node is behind that of their leaders.
fn find_groups_behind(groups: &SortedMap<String, std::sync::Arc<dyn Group>>) -> Option<String> {
    let behind = groups.iter().filter(|(_, group)| !group.has_caught_up());
    let behind: Vec<String> =
        behind.map(|(name, group)| format!("{name} (at {})", group.status().2)).collect();
    let behind = (!behind.is_empty()).then(|| behind.join(", "));
    behind.map(|behind| format!("the state is behind that of the leader: {behind}"))
}

/// Returns the state of the node and each of its groups.
pub(super) async fn status(node: web::Data<Shared>) -> HttpResponse {
    let groups = node.groups();
    let groups: Vec<Value> =
        groups.iter().map(|(name, group)| describe_status(node.id, name, group.as_ref())).collect();
    let mut suspected = node.identity.failure_detector.suspicion();
    suspected.retain(|peer, _| node.identity.failure_detector.is_silent(*peer));
    let standing = node.identity.peer_table.standing();
    HttpResponse::Ok().json(json!({
        "node": node.id.number(),
        "cluster": &*node.cluster,
        "standing": standing.name(),
        "refusal": standing.refusal(),
        "address": node.identity.address,
        "version": env!("CARGO_PKG_VERSION"),
        "stopping": node.request_gate.is_closed(),
        "clients": { "connected": node.client_limit.count(), "max": CLIENTS_MAX },
        "suspected": suspected,
        "disk_full": node.records.is_disk_full(),
        "tls": node.security.tls.as_ref().map(|tls| json!({
            "mode": tls.mode.name(),
            "days_left": tls.days_left(),
            "reload_error": lock(&node.security.reload_error).as_ref().map(|it| it.message()),
        })),
        "groups": groups,
        "participants": node.transactions.in_doubt().into_iter().map(|(name, in_doubt)| {
            json!({ "name": name, "in_doubt": in_doubt })
        }).collect::<Vec<_>>(),
    }))
}

fn describe_status(node: NodeId, name: &str, group: &dyn Group) -> Value {
    let (protocol, status, applied) = group.status();
    let release = group.release();
    let known = |(node, versions): (&NodeId, &Option<Versions>)| {
        (node.number().to_string(), versions.map(|versions| versions.program))
    };
    let versions: SortedMap<String, Option<u32>> = release.members.iter().map(known).collect();
    let (transactions, oldest) = group.transaction_status();
    let mut described = json!({
        "name": name,
        "protocol": protocol,
        "role": status.role,
        "witness": status.membership.is_witness(node),
        "leader": status.leader.map(|leader| leader.number()),
        "term": status.term,
        "committed": status.committed.0,
        "applied": applied.0,
        "last": status.last.0,
        "snapshot": status.snapshot.0,
        "first": status.first.0,
        "transfer": status.transfer.map(|to| to.number()),
        "priority": status.priority,
        "lease": status.lease,
        "lease_held": group.holds_lease(),
        "disk_stalls": status.disk_stalls,
        "transactions": {
            "in_doubt": transactions.in_doubt,
            "oldest_ms": oldest.map(|oldest| oldest.as_millis() as u64),
            "waiting_for_locks": transactions.waiting,
        },
        "stopped": release.stopped,
        "stopped_on": release.stopped_on,
        "comparison": group.comparison().map(describe_comparison),
        "sagas": group.keeps_sagas(),
        "version": release.versions.program,
        "program_version": release.program,
        "versions": versions,
        "members": status.membership.members().map(NodeId::number).collect::<Vec<_>>(),
    });
    if let Some(data) = group.eventual() {
        let status = data.status();
        described["version"] = status.version.into();
        described["eventual"] = json!(status);
    }
    if let Some(status) = group.byzantine() {
        described["pbft"] = describe_byzantine(&status);
    }
    described
}

fn describe_comparison((index, verdict): (Index, Verdict)) -> Value {
    let (result, fields) = match verdict {
        Verdict::Agrees => ("agrees", Vec::new()),
        Verdict::Disputed(fields) => ("disputed", fields),
        Verdict::Diverged(fields) => ("diverged", fields),
    };
    json!({ "index": index.0, "result": result, "fields": fields })
}

fn describe_byzantine(ByzantineStatus { verifier, evidence }: &ByzantineStatus) -> Value {
    let evidence = evidence.iter().map(|(evidence, path)| {
        let mut described = json!(evidence);
        described["file"] = path.as_ref().map(|path| path.display().to_string()).into();
        described
    });
    let (keyring, counters) = (verifier.keyring(), verifier.counters());
    json!({
        "epoch": keyring.epoch(),
        "faulty_max": keyring.faulty_max(),
        "signed": counters.signed,
        "verified": counters.verified,
        "messages": counters.messages,
        "evidence": evidence.collect::<Vec<_>>(),
    })
}

/// Returns the effective settings and their sources.
pub(super) async fn config(node: web::Data<Shared>) -> HttpResponse {
    HttpResponse::Ok().json(node.configuration())
}

/// Lists the groups by name.
pub(super) async fn groups(node: web::Data<Shared>) -> HttpResponse {
    let groups = node.groups();
    HttpResponse::Ok().json(json!({ "groups": groups.keys().collect::<Vec<_>>() }))
}

/// Returns the commands and queries of a group, with their arguments, and the level of each query.
pub(super) async fn group(
    node: web::Data<Shared>,
    name: web::Path<String>,
) -> Result<HttpResponse> {
    let group = node.group_or_family(&name)?;
    let interface = group.interface();
    let describe = |operations: &[consensus_core::Operation], are_queries: bool| -> Vec<Value> {
        let describe = |operation: &consensus_core::Operation| {
            let arguments: Vec<SortedMap<&str, &str>> = operation
                .arguments
                .iter()
                .map(|argument| SortedMap::from([("name", argument.name), ("type", argument.kind)]))
                .collect();
            let mut described =
                json!({ "name": operation.name, "arguments": arguments, "doc": operation.doc });
            if are_queries {
                let level = group.read_level(operation.name).to_string();
                described["read"] = if group.is_eventual() { "one".into() } else { level.into() };
            }
            described
        };
        operations.iter().map(describe).collect()
    };
    Ok(HttpResponse::Ok().json(json!({
        "name": *name,
        "commands": describe(interface.commands, false),
        "queries": describe(interface.queries, true),
        "keyed": node.is_family(&name),
        "members": changes::member_roles(group.as_ref()),
        "deadline_ms": node.deadline_of(&name).as_millis() as u64,
    })))
}
