//! The task that exchanges reports with all peers, and routes the calls of each region by them.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId, Members, NodeId, Status,
    codec::{Decode, DecodeError},
    msgpack::read_value,
    ranges::Owner,
    regions::{Led, RegionKeys, RegionMap, Report, Reports, leaders},
    releases::Release,
    server::{Input, Route},
    sorted::{SortedMap, SortedSet},
};
use tokio::time::Instant;
use twox_hash::XxHash3_64;

use super::{BUSY_PAUSE, HostedRegion, IDLE_PAUSE, Regions};
use crate::{
    base::sync::lock,
    config::table::{BALANCE_LEADERS, PRIORITY},
    group::region::{NO_ROLE, node_of},
    net::transport::{Feature, GroupReceiver, Item, Kind},
    node::{Group, Shared, diagnosis::PROGRAM_RELEASE, directory::LocalDirectory},
};

/// When an unchanged report is sent again, since it may have been lost.
const REPEAT_AFTER: Duration = Duration::from_secs(5);

/// When a report is sent in which only sizes have changed.
const SIZES_AFTER: Duration = Duration::from_millis(900);

#[derive(Default)]
pub(super) struct Exchange {
    /// The latest report of each node, with this one.
    reports: Reports,
    /// The peers that have this node's report.
    informed: SortedSet<NodeId>,
}

/// Returns the id under which reports are sent. No group has this name.
pub(super) fn address() -> GroupId {
    GroupId::named("/regions")
}

/// Receives reports. The reference is weak, because the node holds its receivers.
pub(super) struct ReportInput(pub(super) Weak<LocalDirectory>);

impl GroupReceiver for ReportInput {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        if let Some((directory, item)) = self.0.upgrade().zip(items.last()) {
            directory.regions.store_report(
                from,
                read_value(&item.bytes).map_err(|_| DecodeError::Invalid("report"))?,
            );
        }
        Ok(())
    }

    fn set_presence(&self, peer: NodeId, _: bool) {
        if let Some(directory) = self.0.upgrade() {
            lock(&directory.regions.exchange).informed.remove(&peer);
            directory.regions.wake();
        }
    }
}

impl Regions {
    /// Returns the reports of the nodes that are up.
    pub(super) fn reports(&self, node: &Shared) -> Reports {
        let mut reports = lock(&self.exchange).reports.clone();
        reports.retain(|peer, _| {
            node.identity.is_up(*peer)
                && node.identity.features.has(*peer, Feature::Regions) != Some(false)
        });
        reports
    }

    /// Returns whether more than sizes have changed.
    fn store_report(&self, from: NodeId, report: Report) -> bool {
        let report = Arc::new(report);
        let former = lock(&self.exchange).reports.insert(from, Arc::clone(&report));
        let is_urgent = former.is_none_or(|it| it.differs_beyond_sizes(&report));
        if is_urgent {
            self.wake();
        }
        is_urgent
    }

    fn send_report(&self, node: &Shared, report: &Report) {
        let mut bytes = None;
        for peer in node.answering_peers() {
            if let Some(links) = self.links.get()
                && node.identity.features.has(peer, Feature::Regions) == Some(true)
                && lock(&self.exchange).informed.insert(peer)
            {
                let encode =
                    || Bytes::from(rmp_serde::to_vec_named(report).expect("it has plain values"));
                links.send(
                    peer,
                    vec![Item {
                        group: address(),
                        kind: Kind::Message,
                        bytes: bytes.get_or_insert_with(encode).clone(),
                    }],
                );
            }
        }
    }
}

pub(super) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let regions = &directory.regions;
    let (mut changes, mut releases) = (regions.changes.subscribe(), KnownReleases::default());
    let (mut sent, mut sent_at) = (Report::default(), Instant::now());
    loop {
        let all = regions.all();
        let mut report = report_of_node(&node, regions);
        report.directory_index = directory.newest().map_or(0, |(index, _)| index);
        let awaited = all.iter().filter(|it| it.add_to_report(&mut report)).count();
        let due = if report == sent { REPEAT_AFTER } else { SIZES_AFTER };
        if report.led.iter().any(|(id, it)| {
            it.owned.is_some() && sent.led.get(id).is_none_or(|old| old.owned != it.owned)
        }) {
            regions.spans_changed.notify_one();
        }
        if regions.store_report(node.id, report.clone()) || sent_at.elapsed() >= due {
            lock(&regions.exchange).informed = SortedSet::new();
            (sent, sent_at) = (report, Instant::now());
        }
        regions.send_report(&node, &sent);
        let reports = regions.reports(&node);
        releases.pass_on(&node, &all, &reports);
        let leaders = leaders(&reports);
        all.iter().for_each(|it| it.route(&reports, leaders.get(&it.id).copied()));
        let state = directory.newest_state().unwrap_or_default();
        all.iter().for_each(|it| it.learn_span(state.regions()));
        regions.pause(&mut changes, if awaited > 0 { BUSY_PAUSE } else { IDLE_PAUSE }).await;
    }
}

/// Returns this node's report without its regions.
fn report_of_node(node: &Shared, regions: &Regions) -> Report {
    let families: SortedMap<_, _> =
        node.sharded_families().iter().map(|it| (it.name.clone(), it.report.clone())).collect();
    let program = [env!("CARGO_PKG_VERSION"), PROGRAM_RELEASE.get().unwrap_or(&"")].join(" ");
    let release = families.values().fold(XxHash3_64::oneshot(program.as_bytes()), |hash, it| {
        XxHash3_64::oneshot_with_seed(hash, &it.release)
    });
    let takes_more = !node.request_gate.is_closed() && !node.records.is_disk_full();
    let mut report = Report {
        capacity: if takes_more { regions.capacity } else { 0 },
        release,
        families,
        ..Report::default()
    };
    let settings = node.settings();
    let balances = settings.find(&BALANCE_LEADERS).unwrap_or(!report.families.is_empty());
    if !balances {
        return Report { keeps_leaders: true, ..report };
    }
    for (name, group) in node
        .groups
        .unsharded()
        .iter()
        .filter(|(_, it)| !it.is_eventual() && !it.protocol.is_leaderless())
    {
        let (id, status) = (GroupId::named(name), group.status().1);
        report.behind.extend((!is_current(group)).then_some(id));
        report.prioritized.extend((!settings.group(name).is_default(&PRIORITY)).then_some(id));
        if status.leader == Some(node.id) {
            report.led.insert(id, describe(group, status.term, &status.membership));
        }
    }
    report
}

fn is_current(group: &Group) -> bool {
    group.log.status.has_caught_up() && !group.log.status.is_stopped()
}

fn describe(group: &Group, term: u64, members: &consensus_core::Membership) -> Led {
    let voters = members.voters().voters().filter(|it| !members.is_witness(*it)).collect();
    let owned = lock(&group.log.status.owned)
        .clone()
        .map(|(span, epoch)| (span, Owner { name: group.name.clone(), epoch }));
    Led { owned, ..Led::new(term, voters, group.log.status.versions()) }
}

impl HostedRegion {
    /// Returns whether the report will soon change without a notification.
    fn add_to_report(&self, report: &mut Report) -> bool {
        let mut state = lock(&self.state);
        let Some(replica) = state.replica.clone() else { return false };
        let (status, members, is_current) =
            (self.group.status().1, replica.members(), is_current(&self.group));
        report.behind.extend((!is_current).then_some(self.id));
        report.ready.extend(
            (is_current && members.is_learner(replica.id.member()))
                .then_some((self.id, replica.id)),
        );
        if status.leader != Some(replica.id.node) {
            (state.measured, state.obstacle) = (None, None);
            return !self.group.log.status.has_caught_up() && status.leader.is_some();
        }
        let mut led = Led {
            obstacle: state.obstacle.clone(),
            ..describe(&self.group, status.term, &members)
        };
        let measured = state.measured.as_ref().map(|it| (it.size.clone(), it.key_lifetime));
        if let Some(known) =
            measured.or_else(|| state.led.as_ref().map(|it| (it.size.clone(), it.key_lifetime)))
        {
            (led.size, led.key_lifetime) = known;
        }
        let is_new = led.versions.framework == 0;
        report.led.insert(self.id, led);
        is_new || !self.group.log.status.has_caught_up()
    }

    /// Tells the router which keys the map and the leader give to this region.
    fn learn_span(&self, map: &RegionMap) {
        let Some(router) = &self.group.router else { return };
        if let Some(RegionKeys { span: Some(span), epoch, .. }) =
            map.regions.get(&self.id).map(|it| &it.keys)
        {
            router.learn(span, &self.group.name, *epoch);
        }
        if let Some((span, owner)) = lock(&self.state).led.as_ref().and_then(|it| it.owned.as_ref())
        {
            router.learn(span, &owner.name, owner.epoch);
        }
    }

    /// Tells the server where calls go, and shows the leader in the status of a node without roles.
    fn route(&self, reports: &Reports, leader: Option<(NodeId, &Led)>) {
        let (mut state, here) = (lock(&self.state), self.group.identity.node);
        if let Some((_, led)) = leader.filter(|(_, led)| state.led.as_ref() != Some(led)) {
            state.led = Some(led.clone());
        }
        let serves = state.replica.as_ref().is_some_and(|it| {
            !self.family.is_placed()
                || it.id.serves(&it.members(), self.group.status().1.term, leader.map(|it| it.1))
        });
        let voters = || state.led.iter().flat_map(|it| &it.voters).map(|it| node_of(*it));
        let leader = leader.map(|it| it.0).filter(|it| *it != here);
        let route = (!serves).then(|| Route {
            leader,
            reachable: voters()
                .find(|it| leader.is_none() && *it != here && reports.contains_key(it)),
            rules: state
                .led
                .as_ref()
                .filter(|it| it.versions.framework > 0)
                .map(|it| (it.versions, it.key_lifetime)),
        });
        let publish = || {
            let (term, membership) =
                (state.led.as_ref().map_or(0, |it| it.term), voters().collect::<Members>().into());
            self.group.log.status.set_status(Status {
                role: NO_ROLE,
                leader,
                term,
                membership,
                ..Status::default()
            });
        };
        match &state.replica {
            Some(replica) => replica.unless_member(publish),
            None => publish(),
        }
        if state.route != route {
            state.route.clone_from(&route);
            self.group.log.replica().input(Input::Forward(route.map(Box::new)));
        }
    }
}

/// The releases of the peers' families that the servers have got.
#[derive(Default)]
struct KnownReleases {
    encoded: SortedMap<(NodeId, String), (Bytes, Release)>,
    regions: SortedSet<GroupId>,
    peers: Vec<NodeId>,
}

impl KnownReleases {
    fn pass_on(&mut self, node: &Shared, all: &[Arc<HostedRegion>], reports: &Reports) {
        let peers = node.identity.peer_table.peer_ids();
        let mut has_changed = std::mem::replace(&mut self.peers, peers) != self.peers;
        for (peer, report) in reports.iter().filter(|(peer, _)| **peer != node.id) {
            for (name, family) in &report.families {
                let key = (*peer, name.clone());
                if self.encoded.get(&key).is_none_or(|(known, _)| *known != family.release)
                    && let Ok(release) = Release::decode(&mut family.release.clone())
                {
                    self.encoded.insert(key, (family.release.clone(), release));
                    has_changed = true;
                }
            }
        }
        for region in all.iter().filter(|it| self.regions.insert(it.id) || has_changed) {
            let own = self.encoded.iter().filter(|((peer, name), _)| {
                *name == region.family.name
                    && (region.family.is_placed()
                        || reports.get(peer).is_some_and(|it| it.families.contains_key(name)))
            });
            let releases =
                Vec::from_iter(own.map(|((peer, _), (_, release))| (*peer, release.clone())));
            region.group.log.replica().run(move |host| host.on_family_releases(releases));
        }
    }
}
