//! A short description of the cluster, which is cheap enough to be read each second. It wakes no group.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::sorted::SortedMap;

use super::{
    Shared,
    diagnosis::PROGRAM_RELEASE,
    peer_questions::Question,
    status::{describe_snapshot, describe_status},
};
use crate::{
    answers::{Activity, ActorRow, NodeOverview, Overview, Usage, numbers},
    config::{sharding::family_of, table::ZONE},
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
                    .filter(|it| it.id == peer.number())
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
        let (groups, mut rows) = (self.groups.all(), SortedMap::new());
        for (name, group) in groups.iter().filter(|(_, it)| it.is_routed()) {
            let (kind, name) =
                (group.kind, family_of(name).filter(|_| group.kind.has_keys).unwrap_or(name));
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

    pub(super) fn own_overview(&self, wanted: &str) -> NodeOverview {
        let (groups, detector, totals) =
            (self.groups.all(), &self.identity.failure_detector, &self.metrics.totals);
        let peers = self.identity.peer_table.peer_ids().into_iter();
        let replicas = groups.iter().filter(|(name, it)| {
            *name == wanted
                || it.family.is_none() && (wanted.is_empty() || family_of(name) == Some(wanted))
        });
        let ([commits, commit_us], [syncs, sync_us]) = (totals.commits.read(), totals.syncs.read());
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
            hears: numbers(peers.clone().filter(|it| detector.is_present(*it))),
            cut_from: numbers(peers.filter(|it| detector.is_cut_by_dev(*it))),
            leads: groups.values().filter(|it| it.status().1.leader == Some(self.id)).count(),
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
                .filter(|(_, it)| it.has_replica())
                .take(REPLICAS_MAX)
                .map(|(name, it)| describe_status(self.id, name, it))
                .collect(),
            snapshots: groups
                .get(wanted)
                .map(|it| it.log.status.snapshots().iter().map(describe_snapshot).collect())
                .unwrap_or_default(),
        }
    }
}
