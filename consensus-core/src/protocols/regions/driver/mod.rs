//! The placement driver: it decides which replicas, keys and leaders move.
//!
//! Each round starts from the map and the reports, and counts running moves as finished. Between
//! rounds the driver keeps only times, so a new leader of the directory starts with an empty one.

mod leaders;
mod places;
mod replicas;
mod spans;

use std::time::Duration;

use self::places::{List, NodeAt, OfNode, OfRow, RowAt};
use super::{Command, Led, Move, Reason, Region, RegionMap, Report, Reports, leaders};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
};

/// The least weight of a region, so that empty regions are spread too.
const WEIGHT_MIN: u64 = 1 << 20;

/// How long a node must be up before it gets replicas or leaders.
const UP_MIN: Duration = Duration::from_secs(2);

/// A move is cancelled if a node that it needs is down for so long.
const DOWN_MAX: Duration = Duration::from_secs(10);

/// A move is cancelled after this time, and a second more for each MiB.
const MOVE_MAX: Duration = Duration::from_secs(120);

/// For so long after a cancelled move, the region does not move to that node.
const BACKOFF: Duration = Duration::from_secs(30);

/// The settings of the driver.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// After how long the replicas of a silent node are replaced.
    pub dead_after: Duration,
    /// How many copies a node sends or receives at once.
    pub copies_max: usize,
    /// How many bytes of copies a node sends or receives in a second, on average.
    pub copy_rate: u64,
    /// The size, and the calls in a second, beyond which a region is split.
    pub split_bytes: u64,
    /// See [`Self::split_bytes`].
    pub split_calls: u64,
    /// For how long two neighbours must be small and quiet before they are merged.
    pub merge_after: Duration,
    /// For how long an emptied region tells late callers that its keys have moved.
    pub linger: Duration,
}

impl Limits {
    /// The defaults of the settings.
    pub const USUAL: Self = Self {
        dead_after: Duration::from_secs(300),
        copies_max: 2,
        copy_rate: 32 << 20,
        split_bytes: 32 << 20,
        split_calls: 10_000,
        merge_after: Duration::from_secs(600),
        linger: Duration::from_secs(60),
    };
}

/// A decision of the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this command to the directory, and apply it before the next round.
    Send(Command),
    /// Make this node the leader of a group.
    Transfer(GroupId, NodeId),
}

/// Plans the moves of replicas and leaders.
#[derive(Clone, Debug)]
pub struct Driver {
    pub(super) limits: Limits,
    nodes: SortedMap<NodeId, NodeTimes>,
    moves: SortedMap<GroupId, RunningMove>,
    /// Until when a region avoids a node.
    avoided: SortedMap<(GroupId, NodeId), Time>,
    transfers: SortedMap<GroupId, RecentTransfer>,
    /// The size of each region when it last had a leader.
    bytes: SortedMap<GroupId, u64>,
    spans: SortedMap<GroupId, spans::SpanTimes>,
    /// Since when a node runs without a family that it has registered.
    absent: SortedMap<(NodeId, String), Time>,
}

/// A move that the driver has seen in the map.
#[derive(Clone, Copy, Debug)]
struct RunningMove {
    /// The generation of the region during the move.
    generation: u32,
    first_seen: Time,
}

/// A transfer of leadership that the driver has ordered.
#[derive(Clone, Copy, Debug)]
struct RecentTransfer {
    to: NodeId,
    ordered_at: Time,
}

#[derive(Clone, Copy, Debug)]
struct NodeTimes {
    is_up: bool,
    /// When `is_up` has last changed.
    since: Time,
    /// When the rate allows its next copy.
    copies_from: Time,
}

/// A zone, as the index of its first node in the map. Nodes that have not registered share `None`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Zone(Option<usize>);

/// A member of the cluster in one round.
struct Node<'a> {
    id: NodeId,
    zone: Zone,
    /// `None` while it is down.
    report: Option<&'a Report>,
    is_dead: bool,
    /// The families for which it counts as dead, since its program no longer has them.
    dead_for: Vec<String>,
    /// Whether it keeps its replicas: it votes, and is not drained.
    stays: bool,
    /// Whether it takes more replicas and leaders.
    takes_more: bool,
    /// The weights and the sizes of its replicas.
    weight: u64,
    bytes: u64,
    /// The number of replicas that it is sending or receiving.
    copies: usize,
    /// The number of hand-overs whose source it leads.
    hand_overs: usize,
    /// The places of its regions among the rows.
    rows: Vec<RowAt>,
}

/// A region in one round.
struct Row<'a> {
    group: GroupId,
    region: &'a Region,
    /// The leader's place among the nodes, and its report. `None` if there is no leader, if the
    /// region moves, or if this round has planned a change of it. It then gets no further change.
    leader: Option<(NodeAt, &'a Led)>,
    /// The places of its nodes.
    nodes: Vec<NodeAt>,
    bytes: u64,
}

impl Node<'_> {
    /// Returns whether it is up, and runs the family of a region.
    fn hosts(&self, row: &Row<'_>) -> bool {
        self.report.is_some_and(|report| report.families.contains_key(&row.region.family))
    }

    fn is_dead_for(&self, row: &Row<'_>) -> bool {
        self.is_dead || self.dead_for.contains(&row.region.family)
    }
}

impl Row<'_> {
    /// Returns how much each replica counts when the nodes are balanced.
    fn weight(&self) -> u64 {
        if self.region.is_unused() { 0 } else { self.bytes.max(WEIGHT_MIN) }
    }

    /// Returns whether the region serves keys, and nothing changes it.
    fn is_steady(&self) -> bool {
        self.leader.is_some() && self.region.keys.span.is_some() && self.region.hand_over.is_none()
    }
}

/// The cluster as it will be after the running moves, and the actions that are planned so far.
struct Round<'a> {
    driver: &'a mut Driver,
    now: Time,
    map: &'a RegionMap,
    nodes: List<OfNode, Node<'a>>,
    rows: List<OfRow, Row<'a>>,
    /// The number of running moves.
    moves: usize,
    actions: Vec<Action>,
}

impl Driver {
    /// Creates a driver that has seen no node yet.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            nodes: SortedMap::new(),
            moves: SortedMap::new(),
            avoided: SortedMap::new(),
            transfers: SortedMap::new(),
            bytes: SortedMap::new(),
            spans: SortedMap::new(),
            absent: SortedMap::new(),
        }
    }

    /// Plans one round, and returns the commands for the map and the leadership transfers that the
    /// caller must carry out. `members` are those of the cluster. Urgent work is planned first,
    /// since each node takes part in only a few copies at once.
    pub fn plan(
        &mut self,
        now: Time,
        map: &RegionMap,
        members: &Membership,
        reports: &Reports,
    ) -> Vec<Action> {
        self.forget_outdated(now, map);
        let nodes =
            members.members().map(|id| self.observe(now, id, map, members, reports)).collect();
        let mut round = Round {
            driver: self,
            now,
            map,
            nodes: List::new(nodes),
            rows: List::new(Vec::new()),
            moves: 0,
            actions: Vec::new(),
        };
        let leaders = leaders(reports);
        for (group, region) in &map.regions {
            round.add_row(*group, region, leaders.get(group).copied());
        }
        // Even a paused driver cancels stuck moves, which `add_row` has planned.
        if map.is_paused {
            return round.actions;
        }
        let is_mended = round.mend_replicas();
        round.split_and_delete();
        // Nothing is balanced or merged during a rolling upgrade.
        if round.has_one_release() {
            // No repair, drain or move for zones is waiting, so other work may copy data.
            if is_mended {
                round.relieve_full_nodes();
                round.merge();
                round.balance_bytes();
            }
            round.balance_leaders(&leaders);
        }
        round.actions
    }

    /// Forgets deleted regions, back-offs that have passed, and moves that have ended.
    fn forget_outdated(&mut self, now: Time, map: &RegionMap) {
        self.bytes.retain(|group, _| map.regions.contains_key(group));
        self.spans.retain(|group, _| map.regions.contains_key(group));
        self.avoided.retain(|_, until| now < *until);
        self.moves.retain(|group, running| {
            map.regions.get(group).is_some_and(|region| region.generation == running.generation)
        });
    }

    /// Notes whether a node is up, and returns it for this round, as yet without its replicas. The
    /// time since it came up or went down decides whether it may get more replicas, or counts as
    /// dead so that its replicas are replaced.
    fn observe<'a>(
        &mut self,
        now: Time,
        id: NodeId,
        map: &RegionMap,
        members: &Membership,
        reports: &'a Reports,
    ) -> Node<'a> {
        let report = reports.get(&id).map(|report| &**report);
        let is_up = report.is_some();
        let times =
            self.nodes.entry(id).or_insert(NodeTimes { is_up, since: now, copies_from: now });
        if times.is_up != is_up {
            times.is_up = is_up;
            times.since = now;
        }
        let unchanged_for = now.since(times.since);

        let zone = map
            .nodes
            .get(&id)
            .and_then(|record| map.nodes.values().position(|peer| peer.zone == record.zone));
        let stays = members.is_voter(id) && !map.draining.contains(&id);
        let has_capacity = report.is_some_and(|report| report.capacity > 0);
        Node {
            id,
            dead_for: self.observe_families(now, id, map, report),
            zone: Zone(zone),
            report,
            is_dead: !is_up && unchanged_for >= self.limits.dead_after,
            stays,
            takes_more: stays && unchanged_for >= UP_MIN && has_capacity,
            weight: 0,
            bytes: 0,
            copies: 0,
            hand_overs: 0,
            rows: Vec::new(),
        }
    }

    /// Notes which of its registered families a running node lacks. Returns those that it has
    /// lacked for so long that it counts as dead for them. Its replicas of these are then replaced,
    /// although the node is up.
    fn observe_families(
        &mut self,
        now: Time,
        id: NodeId,
        map: &RegionMap,
        report: Option<&Report>,
    ) -> Vec<String> {
        let lacks =
            |family: &String| report.is_some_and(|report| !report.families.contains_key(family));
        self.absent.retain(|(node, family), _| *node != id || lacks(family));

        let Some(record) = map.nodes.get(&id) else { return Vec::new() };
        let mut dead_for = Vec::new();
        for family in record.families.keys().filter(|family| lacks(family)) {
            let absent_since = *self.absent.entry((id, family.clone())).or_insert(now);
            if now.since(absent_since) >= self.limits.dead_after {
                dead_for.push(family.clone());
            }
        }
        dead_for
    }
}

impl<'a> Round<'a> {
    /// Returns the place of a node; `None` if it is no member of the cluster.
    fn place(&self, id: NodeId) -> Option<NodeAt> {
        self.nodes.search(|node| node.id.cmp(&id))
    }

    /// Returns the reports of the nodes that are up.
    fn reports(&self) -> impl Iterator<Item = &'a Report> {
        self.nodes.iter().filter_map(|node| node.report)
    }

    /// Returns the nodes that have the replicas of a region.
    fn nodes_of(&self, row: &Row<'_>) -> impl Iterator<Item = &Node<'a>> {
        row.nodes.iter().map(|place| &self.nodes[*place])
    }

    /// Returns whether some nodes are up, and all of these run the same release.
    fn has_one_release(&self) -> bool {
        let mut releases = self.reports().map(|report| report.release);
        releases.next().is_some_and(|first| releases.all(|release| release == first))
    }

    /// Adds a region to the round, and charges its nodes for its size, hand-over and move. Planning
    /// uses these sums to balance the nodes and to limit their concurrent work. Also cancels the
    /// region's move if that is stuck.
    fn add_row(&mut self, group: GroupId, region: &'a Region, leader: Option<(NodeId, &'a Led)>) {
        // A reported size counts only if it was measured for the span that the map has.
        let known_bytes = self.driver.bytes.entry(group).or_default();
        if let Some((_, led)) = leader
            && region.hand_over.is_none()
            && led.size.epoch == region.keys.epoch
        {
            *known_bytes = led.size.bytes;
        }
        let bytes = *known_bytes;

        let leader = leader.and_then(|(node, led)| Some((self.place(node)?, led)));
        let nodes = region.wanted().filter_map(|replica| self.place(replica.node)).collect();
        let mut row = Row { group, region, leader, nodes, bytes };
        // A region without a leader copies nothing, and must not hold up the others.
        if let Some((leader, _)) = leader {
            let gives_span = region.hand_over.as_ref().is_some_and(|plan| plan.source == group);
            if gives_span {
                self.nodes[leader].hand_overs += 1;
            }
            if let Some(change) = region.moving {
                // This keeps the round from planning another change of a region that is moving.
                row.leader = None;
                self.watch_move(&row, leader, change);
            }
        }

        let row_at = self.rows.push(row);
        let row = &self.rows[row_at];
        for place in &row.nodes {
            let node = &mut self.nodes[*place];
            node.weight += row.weight();
            node.bytes += bytes;
            node.rows.push(row_at);
        }
    }

    /// Counts a running move toward the limits on concurrent moves and copies, and cancels it if it
    /// is stuck. The leader sends the copy, so that counts for both the leader and the target.
    fn watch_move(&mut self, row: &Row<'_>, leader: NodeAt, change: Move) {
        self.moves += 1;
        // A cancellation returns to a replica that has the data, and is never cancelled itself.
        if change.reason == Reason::Cancel {
            return;
        }
        if let Some(to) = change.to.and_then(|node| self.place(node)) {
            self.nodes[to].copies += 1;
            self.nodes[leader].copies += 1;
        }
        self.cancel_if_stuck(row, change.to);
    }

    /// Cancels the move of a region to the node `to`, if it lacks nodes or takes too long. The
    /// region then avoids `to` for a while, so that the next round does not plan the same move
    /// again.
    fn cancel_if_stuck(&mut self, row: &Row<'_>, to: Option<NodeId>) {
        let Row { group, region, bytes, .. } = *row;
        let seen_now = RunningMove { generation: region.generation, first_seen: self.now };
        let began = self.driver.moves.entry(group).or_insert(seen_now).first_seen;

        let is_target_gone = to.is_some_and(|node| self.is_gone(node));
        let gone_count = region.wanted().filter(|replica| self.is_gone(replica.node)).count();
        let would_lack_majority = gone_count * 2 >= region.wanted().count();
        let mebibytes = bytes >> 20;
        let is_overdue = self.now.since(began) >= MOVE_MAX + Duration::from_secs(mebibytes);
        if is_target_gone || would_lack_majority || is_overdue {
            if let Some(to) = to {
                self.driver.avoided.insert((group, to), self.now + BACKOFF);
            }
            self.actions.push(Action::Send(Command::Cancel(group, region.generation)));
        }
    }

    /// Returns whether a node has left the cluster, or has been down for longer than a move waits.
    fn is_gone(&self, node: NodeId) -> bool {
        let Some(times) = self.driver.nodes.get(&node) else { return true };
        let has_left = self.place(node).is_none();
        let down_max = DOWN_MAX.min(self.driver.limits.dead_after);
        has_left || (!times.is_up && self.now.since(times.since) >= down_max)
    }
}
