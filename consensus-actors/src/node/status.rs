//! The state of the node and its groups, as JSON for operators.

use consensus_core::{Index, NodeId, divergence::Verdict, replica::Versions, sorted::SortedMap};
use serde_json::{Value, json};

use super::Shared;
use crate::{
    base::sync::lock,
    config::Choice,
    group::{hosted::Group, status::ByzantineStatus},
    net::transport::external_client::CLIENTS_MAX,
};

pub(crate) fn describe_node(node: &Shared) -> Value {
    let groups = node.groups.all();
    let groups: Vec<Value> =
        groups.iter().map(|(name, group)| describe_status(node.id, name, group.as_ref())).collect();
    let mut suspected = node.identity.failure_detector.suspicion();
    suspected.retain(|peer, _| node.identity.failure_detector.is_silent(*peer));
    let standing = node.identity.peer_table.standing();
    json!({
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
        "directory": describe_directory(node),
    })
}

fn describe_directory(node: &Shared) -> Option<Value> {
    let directory = node.directory.as_ref()?;
    let state = directory.state().unwrap_or_default();
    Some(json!({
        "founded": directory.is_founded(),
        "leader": directory.status().and_then(|status| status.leader),
        "members": state.members().members().collect::<Vec<_>>(),
        "acceptors": state.acceptors().members(),
        "awaited_acceptors": state.acceptors().awaited().collect::<Vec<_>>(),
        "acceptors_lost": node.lost_acceptors().is_some(),
    }))
}

fn describe_status(node: NodeId, name: &str, group: &Group) -> Value {
    let (protocol, status, applied) = group.status();
    let release = group.log.status.release();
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
        "lease_held": group.log.status.holds_lease(),
        "disk_stalls": status.disk_stalls,
        "transactions": {
            "in_doubt": transactions.in_doubt,
            "oldest_ms": oldest.map(|oldest| oldest.as_millis() as u64),
            "waiting_for_locks": transactions.waiting,
        },
        "stopped": release.stopped,
        "stopped_on": release.stopped_on,
        "comparison": group.log.status.comparison().map(describe_comparison),
        "sagas": group.kind.keeps_sagas,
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
    if let Some(status) = group.log.status.byzantine() {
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
