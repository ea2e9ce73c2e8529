//! A short description of the cluster, which is cheap enough to be read each second. It wakes no group.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::sorted::SortedMap;

use super::{
    readiness::unready_reason,
    status::{describe_snapshot, describe_status, describe_storage},
};
use crate::{
    answers::{Activity, ActorRow, NodeOverview, Overview, Usage, numbers},
    config::{
        sharding::{family_of, family_or_own_name},
        table::ZONE,
    },
    group::hosted::{Group, HostedType},
    node::{
        Shared,
        operations::backup::last_backup,
        peer_questions::{Question, ask_peers},
        settings::PROGRAM_RELEASE,
    },
};

const PEER_TIMEOUT: Duration = Duration::from_millis(700);

/// A node describes so many of its replicas.
const REPLICAS_MAX: usize = 16;

/// `group` is the group or family whose replicas are wanted. If it is empty, those are the first
/// groups that are no regions.
pub(crate) async fn overview(node: &Arc<Shared>, group: &str, asks_peers: bool) -> Overview {
    let mut nodes = vec![own_overview(node, group)];
    if asks_peers {
        let answers =
            ask_peers::<String>(node, &Question::Overview(group.to_owned()), PEER_TIMEOUT).await;
        nodes.extend(answers.into_iter().filter_map(|(peer, text)| {
            serde_json::from_value::<NodeOverview>(text.parse().ok()?)
                .ok()
                .filter(|overview| overview.id == peer.number())
        }));
    }
    let members =
        BTreeSet::from_iter(node.identity.peer_table.peer_ids().into_iter().chain([node.id]));
    Overview {
        node: node.id.number(),
        cluster: node.cluster.to_string(),
        members: numbers(members),
        actors: actors(node),
        nodes,
        ..Overview::default()
    }
}

fn actors(node: &Shared) -> Vec<ActorRow> {
    let groups = node.groups.all();
    let mut rows = SortedMap::new();
    for (name, group) in groups.iter().filter(|(_, group)| group.is_routed()) {
        let kind = group.view_of("").map_or(group.kind, |partitions| partitions.kind);
        let name = if kind.has_keys { family_or_own_name(name) } else { name };
        let row = rows.entry(name).or_insert_with(|| {
            let tables = group.kind.table_families(name).into_iter().filter_map(|family| {
                let table = node.catalog.group_or_family(&family).ok()?;
                Some(actor_row(&family, table.kind, group))
            });
            ActorRow { tables: tables.collect(), ..actor_row(name, kind, group) }
        });
        row.groups += 1;
        match group.status().leader {
            _ if group.is_eventual() => {}
            Some(leader) => *row.leaders.entry(leader.number()).or_default() += 1,
            None => row.leaderless += 1,
        }
    }
    rows.into_values().collect()
}

fn actor_row(name: &str, kind: &HostedType, group: &Group) -> ActorRow {
    let effects = &kind.state.effects;
    ActorRow {
        name: name.to_owned(),
        state: kind.name,
        protocol: group.protocol.name(),
        keyed: kind.has_keys,
        sharded: group.family.is_some(),
        sagas: kind.keeps_sagas,
        workflow: kind.is_workflow(),
        events: kind.event_type.is_some() && !kind.is_program_only,
        effects: !effects.commands.is_empty(),
        indexed: kind.offered_indexes().any(|index| !index.definition.is_total),
        totals: kind.offered_indexes().any(|index| index.definition.is_total),
        log: effects.has_log,
        changes: effects.has_changes,
        ..ActorRow::default()
    }
}

pub(in crate::node) fn own_overview(node: &Shared, wanted: &str) -> NodeOverview {
    let groups = node.groups.all();
    let detector = &node.identity.failure_detector;
    let totals = &node.metrics.totals;
    let peers = node.identity.peer_table.peer_ids().into_iter();
    let replicas = groups.iter().filter(|(name, group)| {
        let is_in_scope = wanted.is_empty() || family_of(name) == Some(wanted);
        let is_region = group.family.is_some();
        *name == wanted || (is_in_scope && !is_region)
    });
    let [commits, commit_us] = totals.commits.read();
    let [syncs, sync_us] = totals.syncs.read();
    let memory = node.surroundings.platform.memory().used_and_free();
    let disk = node.surroundings.path(&node.settings.current().data).used_and_free();
    let usage = |(used_bytes, free_bytes)| Usage { used_bytes, free_bytes };
    NodeOverview {
        memory: memory.map(usage),
        disk: disk.map(usage),
        backup: last_backup::status(node),
        storage: describe_storage(node),
        id: node.id.number(),
        address: node.identity.address.as_deref().map(Into::into),
        zone: node.settings.current().find(&ZONE),
        release: match (PROGRAM_RELEASE.get(), env!("CARGO_PKG_VERSION")) {
            (Some(program), own) if *program != own => format!("{program}, framework {own}"),
            (_, own) => own.to_owned(),
        },
        unready: unready_reason(node, None),
        hears: numbers(peers.clone().filter(|peer| detector.is_present(*peer))),
        cut_from: numbers(peers.filter(|peer| detector.is_cut_by_dev(*peer))),
        leads: groups.values().filter(|group| group.status().leader == Some(node.id)).count(),
        activity: Activity {
            uptime_ms: node.catalog.uptime().as_millis() as u64,
            calls: totals.calls.load(Relaxed),
            elections: totals.elections.load(Relaxed),
            commits,
            commit_us,
            syncs,
            sync_us,
        },
        groups: replicas
            .filter(|(_, group)| group.has_replica())
            .take(REPLICAS_MAX)
            .map(|(name, group)| describe_status(node.id, name, group))
            .collect(),
        snapshots: groups
            .get(wanted)
            .map(|group| group.log.status.snapshots().iter().map(describe_snapshot).collect())
            .unwrap_or_default(),
    }
}
