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
    regions::{Led, RegionKeys, RegionMap, Report, Reports, leaders},
    releases::Release,
    server::{Input, Route},
    sorted::{SortedMap, SortedSet},
    spans::Owner,
};
use tokio::time::Instant;
use twox_hash::XxHash3_64;

use super::{BUSY_PAUSE, HostedRegion, IDLE_PAUSE, RegionState, Regions, sharded_families};
use crate::{
    base::sync::lock,
    config::table::{BALANCE_LEADERS, PRIORITY},
    group::{
        hosted::Group,
        region::{NO_ROLE, ShardedFamily, node_of},
    },
    net::transport::{GroupReceiver, Item, Kind},
    node::{Shared, settings::PROGRAM_RELEASE},
};

/// When an unchanged report is sent again, since it may have been lost.
const REPEAT_AFTER: Duration = Duration::from_secs(5);

/// When a report is sent in which only sizes have changed.
const SIZES_AFTER: Duration = Duration::from_millis(900);

#[derive(Default)]
pub(super) struct Exchange {
    /// The latest report of each node, including this one.
    reports: Reports,
    /// The peers that have this node's report.
    informed: SortedSet<NodeId>,
}

/// Returns the id under which reports are sent. No group has this name.
pub(super) fn address() -> GroupId {
    GroupId::named("/regions")
}

/// Receives reports. The reference is weak, because the node holds its receivers.
pub(super) struct ReportInput(pub(super) Weak<Regions>);

impl GroupReceiver for ReportInput {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let Some(regions) = self.0.upgrade() else { return Ok(()) };
        // Each report replaces the one before it.
        let Some(latest) = items.last() else { return Ok(()) };
        let report = read_value(&latest.bytes).map_err(|_| DecodeError::Invalid("report"))?;
        regions.store_report(from, report);
        Ok(())
    }

    fn set_presence(&self, peer: NodeId, _: bool) {
        if let Some(regions) = self.0.upgrade() {
            lock(&regions.exchange).informed.remove(&peer);
            regions.wake();
        }
    }
}

impl Regions {
    /// Returns the reports of the nodes that are up.
    pub(crate) fn reports(&self, node: &Shared) -> Reports {
        let mut reports = lock(&self.exchange).reports.clone();
        reports.retain(|peer, _| node.identity.is_up(*peer));
        reports
    }

    /// Keeps a node's report. If more than sizes have changed, it wakes the tasks and returns true.
    fn store_report(&self, from: NodeId, report: Report) -> bool {
        let report = Arc::new(report);
        let former = lock(&self.exchange).reports.insert(from, Arc::clone(&report));
        let is_urgent = former.is_none_or(|former| former.differs_beyond_sizes(&report));
        if is_urgent {
            self.wake();
        }
        is_urgent
    }

    /// Sends this node's report to the peers that do not have it yet. The
    /// routing task clears `informed` whenever all peers must get a report again. Nothing is
    /// encoded unless some peer needs it.
    fn send_report(&self, node: &Shared, report: &Report) {
        let mut encoded = None;
        for peer in node.identity.present_peers() {
            if let Some(links) = self.links.get()
                && lock(&self.exchange).informed.insert(peer)
            {
                let encode =
                    || Bytes::from(rmp_serde::to_vec_named(report).expect("it has plain values"));
                let bytes = encoded.get_or_insert_with(encode).clone();
                links.send(peer, vec![Item { group: address(), kind: Kind::Message, bytes }]);
            }
        }
    }
}

/// Builds this node's report in each round, and sends it if it is due. From the reports of all
/// nodes it then tells each region where to forward calls, and which releases the peers run. The
/// routers learn which region has which keys from both the reports and the directory's map.
pub(super) async fn run(node: Arc<Shared>, regions: Arc<Regions>) {
    let mut changes = regions.changes.subscribe();
    let mut releases = KnownReleases::default();
    let mut sent = Report::default();
    let mut sent_at = Instant::now();
    loop {
        let hosted = regions.all();
        let mut report = report_of_node(&node, &regions);
        report.directory_index = regions.directory.newest().map_or(0, |(index, _)| index);
        // Whether the report will soon change without waking this task, which must then poll.
        let mut changes_soon = false;
        for region in &hosted {
            changes_soon |= region.add_to_report(&mut report);
        }
        report_hanging_disk(&node, &mut report);
        // A region that was split or merged must be measured again at once.
        if has_new_span(&report, &sent) {
            regions.spans_changed.notify_one();
        }

        let send_after = if report == sent { REPEAT_AFTER } else { SIZES_AFTER };
        let is_urgent = regions.store_report(node.id, report.clone());
        if is_urgent || sent_at.elapsed() >= send_after {
            // This makes `send_report` send to all peers again.
            lock(&regions.exchange).informed = SortedSet::new();
            sent = report;
            sent_at = Instant::now();
        }
        regions.send_report(&node, &sent);

        let reports = regions.reports(&node);
        releases.pass_on(&node, &hosted, &reports);
        let leaders = leaders(&reports);
        for region in &hosted {
            region.route(&reports, leaders.get(&region.id).copied());
        }
        let state = regions.directory.newest_state().unwrap_or_default();
        for region in &hosted {
            region.learn_span(state.regions());
        }
        regions.pause(&mut changes, if changes_soon { BUSY_PAUSE } else { IDLE_PAUSE }).await;
    }
}

/// Returns whether `report` gives a region a span that the `former` report does not.
fn has_new_span(report: &Report, former: &Report) -> bool {
    report.led.iter().any(|(id, led)| {
        led.owned.is_some() && former.led.get(id).is_none_or(|old| old.owned != led.owned)
    })
}

/// Returns this node's report without its regions, which `add_to_report` adds.
fn report_of_node(node: &Shared, regions: &Regions) -> Report {
    let families: SortedMap<_, _> = sharded_families(node)
        .iter()
        .map(|family| (family.name.clone(), family.report.clone()))
        .collect();
    // The driver compares this hash among nodes, and balances nothing during a rolling upgrade.
    let program = [env!("CARGO_PKG_VERSION"), PROGRAM_RELEASE.get().unwrap_or(&"")].join(" ");
    let release =
        families.values().fold(XxHash3_64::oneshot(program.as_bytes()), |hash, family| {
            XxHash3_64::oneshot_with_seed(hash, &family.release)
        });
    // A capacity of 0 keeps the driver from giving this node replicas or leaders.
    let takes_more = !node.request_gate.is_closed() && !node.records.is_disk_full();
    let mut report = Report {
        capacity: if takes_more { regions.capacity() } else { 0 },
        release,
        families,
        ..Report::default()
    };
    let settings = node.settings.current();
    let balances = settings.find(&BALANCE_LEADERS).unwrap_or(!report.families.is_empty());
    if !balances {
        return Report { keeps_leaders: true, ..report };
    }
    // The driver also balances the leaders of the groups that are not regions.
    for (name, group) in &node.groups.unsharded() {
        if group.is_eventual() || group.protocol.is_leaderless() {
            continue;
        }
        let id = GroupId::named(name);
        let status = group.status();
        if !is_current(group) {
            report.behind.push(id);
        }
        if !settings.group(name).is_default(&PRIORITY) {
            report.prioritized.push(id);
        }
        if status.leader == Some(node.id) {
            report.led.insert(id, describe(group, status.term, &status.membership));
        }
    }
    report
}

/// Reports all replicas on disk as `behind` while one of them hangs. They share its volume, and the
/// driver would otherwise make up for the lost leadership with one that hangs next.
fn report_hanging_disk(node: &Shared, report: &mut Report) {
    if !node.groups.has_hanging_replica() {
        return;
    }
    for (name, group) in &node.groups.all() {
        let id = GroupId::named(name);
        let is_on_disk = lock(&group.log.status.storage).is_some();
        if is_on_disk && !report.behind.contains(&id) {
            report.behind.push(id);
        }
    }
}

fn is_current(group: &Group) -> bool {
    group.log.status.has_caught_up() && !group.log.status.is_stopped()
}

/// Returns what the leader of a group reports of it, without its size.
fn describe(group: &Group, term: u64, members: &consensus_core::Membership) -> Led {
    let voters = members.voters().voters().filter(|voter| !members.is_witness(*voter)).collect();
    let owned = lock(&group.log.status.owned)
        .clone()
        .map(|(span, epoch)| (span, Owner { name: group.name.clone(), epoch }));
    Led { owned, ..Led::new(term, voters, group.log.status.versions()) }
}

impl HostedRegion {
    /// Adds this node's replica to its report: as `behind` so that it is not made the leader, as
    /// `ready` so that the leader promotes it from a learner, and as `led` if it leads. Returns
    /// whether that entry will soon change without waking the routing task, which then polls
    /// faster.
    fn add_to_report(&self, report: &mut Report) -> bool {
        let mut state = lock(&self.state);
        let Some(replica) = state.replica.clone() else { return false };
        let status = self.group.status();
        let members = replica.members();
        if !is_current(&self.group) {
            report.behind.push(self.id);
        } else if members.is_learner(replica.id.member()) {
            report.ready.push((self.id, replica.id));
        }
        if status.leader != Some(replica.id.node) {
            state.measured = None;
            state.obstacle = None;
            return !self.group.log.status.has_caught_up() && status.leader.is_some();
        }
        let mut led = Led {
            obstacle: state.obstacle.clone(),
            ..describe(&self.group, status.term, &members)
        };
        if let Some(measured) = &state.measured {
            led.size = measured.size.clone();
            led.key_lifetime = measured.key_lifetime;
        } else if let Some(reported) = &state.led {
            // A new leader repeats the last report until it has measured the region itself.
            led.size = reported.size.clone();
            led.key_lifetime = reported.key_lifetime;
        }
        let lacks_versions = !led.versions.is_raised();
        report.led.insert(self.id, led);
        lacks_versions || !self.group.log.status.has_caught_up()
    }

    /// Tells the router which keys the map and the leader give to this region. Either may be
    /// outdated, so the router gets both, and goes by the higher epoch.
    fn learn_span(&self, map: &RegionMap) {
        let Some(router) = &self.group.router else { return };
        if let Some(RegionKeys { span: Some(span), epoch, .. }) =
            map.regions.get(&self.id).map(|region| &region.keys)
        {
            router.learn(span, &self.group.name, *epoch);
        }
        if let Some(led) = &lock(&self.state).led
            && let Some((span, owner)) = &led.owned
        {
            router.learn(span, &owner.name, owner.epoch);
        }
    }

    /// Tells the region's server whether to handle calls itself, which is the route `None`, or to
    /// which peer to forward them. If this node is no member of the region, no consensus role
    /// publishes its status, so this does it from the leader's report.
    fn route(&self, reports: &Reports, leader: Option<(NodeId, &Led)>) {
        let mut state = lock(&self.state);
        let here = self.group.identity.node;
        let (leader, led) = leader.unzip();
        // The last report is kept while there is no leader, so that queries still find a voter.
        if led.is_some() && state.led.as_ref() != led {
            state.led = led.cloned();
        }
        let serves_here = state.replica.as_ref().is_some_and(|replica| {
            !self.family.is_placed()
                || replica.id.serves(&replica.members(), self.group.status().term, led)
        });
        let remote_leader = leader.filter(|leader| *leader != here);
        let route = if serves_here {
            None
        } else {
            Some(state.route_to_peers(here, remote_leader, reports))
        };

        let publish = || self.group.log.status.set_status(state.reported_status(remote_leader));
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

impl RegionState {
    /// Returns the nodes of the voters in the latest report of a leader.
    fn reported_voters(&self) -> impl Iterator<Item = NodeId> {
        self.led.iter().flat_map(|led| &led.voters).map(|voter| node_of(*voter))
    }

    /// Returns where the node `here` forwards calls: to the leader, or else to a voter that is up.
    fn route_to_peers(&self, here: NodeId, leader: Option<NodeId>, reports: &Reports) -> Route {
        let reachable = match leader {
            Some(_) => None,
            None => self.reported_voters().find(|node| *node != here && reports.contains_key(node)),
        };
        let with_versions = self.led.as_ref().filter(|led| led.versions.is_raised());
        let rules = with_versions.map(|led| (led.versions, led.key_lifetime));
        Route { leader, reachable, rules }
    }

    /// Returns the status of the region on a node that knows it only from reports.
    fn reported_status(&self, leader: Option<NodeId>) -> Status {
        Status {
            role: NO_ROLE,
            leader,
            term: self.led.as_ref().map_or(0, |led| led.term),
            membership: self.reported_voters().collect::<Members>().into(),
            ..Status::default()
        }
    }
}

/// The releases of the peers' families that the regions' servers were given.
#[derive(Default)]
struct KnownReleases {
    /// The release of each peer and family, as it was reported and decoded.
    releases: SortedMap<(NodeId, String), (Bytes, Release)>,
    /// The regions that were given the releases.
    regions: SortedSet<GroupId>,
    peers: Vec<NodeId>,
}

impl KnownReleases {
    /// Tells the regions' servers which releases the peers run, from which a leader decides on the
    /// versions that its region may use. A new region is always told, the others only after a
    /// change.
    fn pass_on(&mut self, node: &Shared, hosted: &[Arc<HostedRegion>], reports: &Reports) {
        let has_changed = self.update(node, reports);
        for region in hosted {
            let is_new = self.regions.insert(region.id);
            if is_new || has_changed {
                let releases = self.of_family(&region.family, reports);
                region.group.log.replica().run(move |host| host.on_family_releases(releases));
            }
        }
    }

    /// Takes the releases from the reports. Returns whether a release or the peers have changed.
    /// All regions must then be told, since an upgraded or removed peer may allow them newer
    /// versions.
    fn update(&mut self, node: &Shared, reports: &Reports) -> bool {
        let peers = node.identity.peer_table.peer_ids();
        let mut has_changed = peers != self.peers;
        self.peers = peers;
        for (peer, report) in reports.iter().filter(|(peer, _)| **peer != node.id) {
            for (name, family) in &report.families {
                let key = (*peer, name.clone());
                let is_known =
                    self.releases.get(&key).is_some_and(|(encoded, _)| *encoded == family.release);
                if !is_known && let Ok(release) = Release::decode(&mut family.release.clone()) {
                    self.releases.insert(key, (family.release.clone(), release));
                    has_changed = true;
                }
            }
        }
        has_changed
    }

    /// Returns each peer's last known release of a family, which limits the versions that its
    /// regions may use. Until the family is placed, which means sharded for good, only the peers
    /// that still report it count.
    fn of_family(&self, family: &ShardedFamily, reports: &Reports) -> Vec<(NodeId, Release)> {
        let is_reported_by = |peer| {
            reports.get(peer).is_some_and(|report| report.families.contains_key(&family.name))
        };
        let mut releases = Vec::new();
        for ((peer, name), (_, release)) in &self.releases {
            if *name == family.name && (family.is_placed() || is_reported_by(peer)) {
                releases.push((*peer, release.clone()));
            }
        }
        releases
    }
}
