//! A short description of the cluster, which is cheap enough to be read each second. It wakes no group.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::sorted::SortedMap;

use super::{
    diagnosis::PROGRAM_RELEASE,
    status::{describe_snapshot, describe_status},
};
use crate::{
    answers::{Activity, ActorRow, NodeOverview, Overview, Usage, numbers},
    config::{sharding::family_of, table::ZONE},
    node::{Shared, peer_questions::Question},
};

const PEER_TIMEOUT: Duration = Duration::from_millis(700);

/// A node describes so many of its replicas.
const REPLICAS_MAX: usize = 16;

impl Shared {
    /// `group` is the group or family whose replicas are wanted. If it is empty, those are the first
    /// groups that are no regions.
    pub(crate) async fn overview(self: &Arc<Self>, group: &str, asks_peers: bool) -> Overview {
        let mut nodes = vec![self.own_overview(group)];
        if asks_peers {
            let answers =
                self.ask_peers::<String>(&Question::Overview(group.to_owned()), PEER_TIMEOUT).await;
            nodes.extend(answers.into_iter().filter_map(|(peer, text)| {
                serde_json::from_value::<NodeOverview>(text.parse().ok()?)
                    .ok()
                    .filter(|overview| overview.id == peer.number())
            }));
        }
        let members =
            BTreeSet::from_iter(self.identity.peer_table.peer_ids().into_iter().chain([self.id]));
        Overview {
            node: self.id.number(),
            cluster: self.cluster.to_string(),
            members: numbers(members),
            actors: self.actors(),
            nodes,
            ..Overview::default()
        }
    }

    fn actors(&self) -> Vec<ActorRow> {
        let groups = self.groups.all();
        let mut rows = SortedMap::new();
        for (name, group) in groups.iter().filter(|(_, group)| group.is_routed()) {
            let kind = group.kind;
            let name = if kind.has_keys { family_of(name).unwrap_or(name) } else { name };
            let row = rows.entry(name).or_insert_with(|| ActorRow {
                name: name.to_owned(),
                state: kind.name,
                protocol: group.protocol.name(),
                keyed: kind.has_keys,
                sharded: group.family.is_some(),
                sagas: kind.keeps_sagas,
                events: kind.event_type.is_some(),
                effects: !kind.state.effects.commands.is_empty(),
                ..ActorRow::default()
            });
            row.groups += 1;
            match group.status().1.leader {
                _ if group.is_eventual() => {}
                Some(leader) => *row.leaders.entry(leader.number()).or_default() += 1,
                None => row.leaderless += 1,
            }
        }
        rows.into_values().collect()
    }

    pub(in crate::node) fn own_overview(&self, wanted: &str) -> NodeOverview {
        let groups = self.groups.all();
        let detector = &self.identity.failure_detector;
        let totals = &self.metrics.totals;
        let peers = self.identity.peer_table.peer_ids().into_iter();
        let replicas = groups.iter().filter(|(name, group)| {
            let is_in_scope = wanted.is_empty() || family_of(name) == Some(wanted);
            let is_region = group.family.is_some();
            *name == wanted || (is_in_scope && !is_region)
        });
        let [commits, commit_us] = totals.commits.read();
        let [syncs, sync_us] = totals.syncs.read();
        let memory = self.surroundings.platform.memory().used_and_free();
        let disk = self.surroundings.path(&self.settings().data).used_and_free();
        let usage = |(used_bytes, free_bytes)| Usage { used_bytes, free_bytes };
        NodeOverview {
            memory: memory.map(usage),
            disk: disk.map(usage),
            id: self.id.number(),
            address: self.identity.address.as_deref().map(Into::into),
            zone: self.settings().find(&ZONE),
            release: match (PROGRAM_RELEASE.get(), env!("CARGO_PKG_VERSION")) {
                (Some(program), own) if *program != own => format!("{program}, framework {own}"),
                (_, own) => own.to_owned(),
            },
            unready: self.unready_reason(None),
            hears: numbers(peers.clone().filter(|peer| detector.is_present(*peer))),
            cut_from: numbers(peers.filter(|peer| detector.is_cut_by_dev(*peer))),
            leads: groups.values().filter(|group| group.status().1.leader == Some(self.id)).count(),
            activity: Activity {
                uptime_ms: self.started.elapsed().as_millis() as u64,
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
                .map(|(name, group)| describe_status(self.id, name, group))
                .collect(),
            snapshots: groups
                .get(wanted)
                .map(|group| group.log.status.snapshots().iter().map(describe_snapshot).collect())
                .unwrap_or_default(),
        }
    }
}
