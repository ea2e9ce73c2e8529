//! Describes regions, their families and their nodes, from what this node knows.

use std::sync::atomic::Ordering::Relaxed;

use consensus_core::{
    NodeId,
    directory::Directory,
    regions::{Reports, Size, leaders, root_of},
};

use super::HostedRegion;
use crate::{
    answers::{FamilyStatus, RegionList, RegionMove, RegionNode, RegionRow, numbers},
    base::{
        error::{Code, Error},
        sync::lock,
    },
    config::table::{REGIONS_SPLIT_BYTES, REGIONS_SPLIT_CALLS},
    group::region::{ShardedFamily, node_of},
    node::Shared,
};

/// The status of a family has the warnings of so many regions.
const WARNINGS_MAX: usize = 5;

/// Returns why a region stays above a limit.
fn warning(
    size: &Size,
    (bytes_max, calls_max): (u64, u64),
    failure: Option<&str>,
) -> Option<String> {
    let (is_large, is_busy) = (size.bytes > bytes_max, size.calls > calls_max);
    Some(match (&size.largest, &size.hot_key, failure) {
        (Some((key, bytes)), ..) if *bytes > bytes_max => {
            format!("the key {key:?} alone takes {bytes} bytes")
        }
        (_, Some(key), _) if is_busy => {
            format!("the key {key:?} gets most of {} calls a second", size.calls)
        }
        (.., Some(reason)) if is_large || is_busy => {
            format!("its last split was aborted: {reason}")
        }
        _ => return None,
    })
}

pub(crate) fn unknown_region(name: &str) -> Error {
    Error::new(
        Code::UnknownGroup,
        format!("there is no region {name:?}; see `regions list` for the regions of a family"),
    )
}

impl Shared {
    /// Describes the regions of one family, or of all.
    pub(crate) fn describe_regions(&self, only: Option<&str>) -> RegionList {
        let Some(directory) = &self.directory else { return RegionList::default() };
        let (state, reports) =
            (directory.newest_state().unwrap_or_default(), directory.regions.reports(self));
        let (map, leaders) = (state.regions(), leaders(&reports));
        let settings = self.settings();
        let limits = (settings.get(&REGIONS_SPLIT_BYTES).0, settings.get(&REGIONS_SPLIT_CALLS));
        let is_wanted = |family: &ShardedFamily| only.is_none_or(|it| it == family.name);
        let all = directory.regions.all().into_iter().filter(|it| is_wanted(&it.family));
        let mut regions = Vec::from_iter(
            all.map(|it| it.describe(&state, limits, leaders.get(&it.id).map(|it| it.0))),
        );
        regions.sort_by_cached_key(|it| {
            let root = root_of(&it.name).0;
            (it.family.clone(), root.len(), root.to_owned(), !it.serves, it.span.clone())
        });
        let members =
            if state.members().is_empty() { self.known_members() } else { state.members().clone() };
        let nodes = Vec::from_iter(members.members().map(|node| {
            let own = regions.iter().filter(|it| it.nodes.contains(&node.number()));
            RegionNode {
                id: node.number(),
                zone: map.nodes.get(&node).map(|it| it.zone.clone()),
                up: self.identity.is_up(node),
                draining: map.draining.contains(&node) || !members.is_voter(node),
                replicas: own.clone().count(),
                leaders: own.clone().filter(|it| it.leader == Some(node.number())).count(),
                bytes: own.map(|it| it.bytes).sum(),
                capacity: reports.get(&node).map_or(0, |it| it.capacity),
            }
        }));
        let mut list = RegionList {
            paused: map.is_paused,
            lacks_directory: !directory.is_founded(),
            lacks_directory_leader: directory.status().is_some_and(|it| it.leader.is_none())
                || !self.hears_majority(),
            families: Vec::new(),
            nodes,
            regions,
        };
        let families = self.sharded_families().into_iter().filter(|it| is_wanted(it));
        list.families = families.map(|it| self.sum_up(&it, &list, &state, &reports)).collect();
        list
    }

    fn sum_up(
        &self,
        family: &ShardedFamily,
        list: &RegionList,
        state: &Directory,
        reports: &Reports,
    ) -> FamilyStatus {
        let (rows, here) = (
            list.regions.iter().filter(|it| it.family == family.name && it.serves),
            self.id.number(),
        );
        let count = |test: &dyn Fn(&RegionRow) -> bool| rows.clone().filter(|it| test(it)).count();
        let node = |id: &u64| list.nodes.iter().find(|it| it.id == *id);
        let wanted =
            family.report.replicas.min(list.nodes.iter().filter(|it| !it.draining).count());
        let is_placed = state.regions().has_family(&family.name)
            || family.is_placed()
                && state.members().is_empty()
                && count(&|it| !it.nodes.is_empty()) > 0;
        let layout =
            |id: u64| Some(&reports.get(&NodeId::new(id)?)?.families.get(&family.name)?.layout);
        let depends_on_zone = |row: &RegionRow| {
            let zones = || row.nodes.iter().filter_map(|it| node(it)?.zone.as_ref());
            row.moving.is_none()
                && row.nodes.len() > 2
                && zones()
                    .any(|zone| zones().filter(|it| *it == zone).count() * 2 >= row.nodes.len())
        };
        FamilyStatus {
            name: family.name.clone(),
            layout: family.report.layout.clone(),
            is_placed,
            awaited_nodes: list
                .nodes
                .iter()
                .filter(|it| (it.up || !is_placed) && layout(it.id) != Some(&family.report.layout))
                .map(|it| it.id)
                .collect(),
            regions: count(&|_| true),
            leaderless: count(&|it| it.leader.is_none()),
            under_replicated: count(&|it| {
                it.nodes.iter().filter_map(node).filter(|it| layout(it.id).is_some()).count()
                    < wanted
            }),
            in_one_zone: count(&depends_on_zone),
            moving: count(&|it| it.moving.is_some() || it.hand_over.is_some()),
            warnings: rows
                .clone()
                .filter_map(|it| Some((it.name.clone(), it.warning.clone()?)))
                .take(WARNINGS_MAX)
                .collect(),
            replicas_here: count(&|it| it.nodes.contains(&here)),
            leaders_here: count(&|it| it.leader == Some(here)),
            keys: rows.clone().map(|it| it.keys).sum(),
            bytes: rows.clone().map(|it| it.bytes).sum(),
        }
    }

    /// Returns why this node does not serve its sharded families, or the family or region `only`.
    /// Without `only`, a region that has lost its majority does not count.
    pub(in crate::node) fn unready_region(&self, only: Option<&str>) -> Option<String> {
        let directory = self.directory.as_ref()?;
        let (mut all, reports) = (directory.regions.all(), directory.regions.reports(self));
        all.retain(|it| only.is_none_or(|only| only == it.family.name || only == it.group.name));
        all.retain(|it| it.group.is_routed());
        // A family that is new to a running cluster begins when all nodes are updated.
        all.retain(|it| {
            it.family.is_placed()
                || !it.group.has_replica()
                    && (directory.is_new && !directory.founders.is_empty() || only.is_some())
        });
        let leaders = leaders(&reports);
        let led = all.iter().filter(|it| leaders.contains_key(&it.id)).count();
        if led < all.len() && (led == 0 || only.is_some()) {
            return Some(format!(
                "no leader known for {} of {} regions",
                all.len() - led,
                all.len()
            ));
        }
        if !all.is_empty() && self.answering_peers().iter().any(|it| !reports.contains_key(it)) {
            return Some("not all peers have reported their regions".to_owned());
        }
        let mut behind = all.iter().filter(|region| {
            let own = region.replica().zip(leaders.get(&region.id));
            own.is_some_and(|(own, (_, led))| led.voters.contains(&own.id.member()))
                && !region.group.log.status.has_caught_up()
        });
        // Elections come and go in single regions. They must not take a node out of service.
        match behind.next().filter(|_| only.is_some() || !directory.regions.was_ready.load(Relaxed))
        {
            Some(first) => Some(format!(
                "the state is behind that of the leader: {} and {} more regions",
                first.group.name,
                behind.count()
            )),
            None => {
                directory
                    .regions
                    .was_ready
                    .fetch_or(only.is_none() && !all.is_empty() && !self.is_starting(), Relaxed);
                None
            }
        }
    }
}

impl HostedRegion {
    /// `limits` are the bytes and the calls beyond which a region is split.
    fn describe(&self, state: &Directory, limits: (u64, u64), leader: Option<NodeId>) -> RegionRow {
        let (region, led, status) = (
            state.regions().regions.get(&self.id),
            lock(&self.state).led.clone(),
            self.group.status().1,
        );
        let mut nodes = match (region, &led) {
            (Some(region), _) => numbers(region.replicas.iter().map(|it| it.node)),
            (None, Some(led)) => numbers(led.voters.iter().map(|it| node_of(*it))),
            (None, None) => numbers(status.membership.members()),
        };
        nodes.sort_unstable();
        let (size, obstacle) = led.map(|it| (it.size, it.obstacle)).unwrap_or_default();
        RegionRow {
            name: self.group.name.clone(),
            family: self.family.name.clone(),
            leader: if self.family.is_placed() { leader } else { status.leader }
                .map(NodeId::number),
            nodes,
            serves: self.group.is_routed(),
            span: region.and_then(|it| it.keys.span.clone()),
            pinned: region.is_some_and(|it| it.keys.is_pinned),
            hand_over: region.and_then(|it| it.hand_over.as_ref()).map(|it| {
                match it.source == self.id {
                    true => format!("gives {} to {}", it.span, it.target),
                    false => format!("gets {}", it.span),
                }
            }),
            warning: warning(
                &size,
                limits,
                region.and_then(|it| it.failure.as_ref()).map(|it| &*it.1),
            ),
            calls: size.calls,
            keys: size.keys,
            bytes: size.bytes,
            moving: region.and_then(|it| it.moving).map(|it| RegionMove {
                from: it.from.map(NodeId::number),
                to: it.to.map(NodeId::number),
                reason: format!("{:?}", it.reason).to_lowercase(),
                obstacle,
            }),
        }
    }
}
