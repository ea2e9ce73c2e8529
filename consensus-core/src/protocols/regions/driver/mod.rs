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
use super::{Command, Led, Reason, Region, RegionMap, Report, Reports, leaders};
use crate::{
    base::{bug_switch::Bugs, node_mutant::Mutant as NodeMutant, sorted::SortedMap, time::Time},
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
    limits: Limits,
    nodes: SortedMap<NodeId, NodeTimes>,
    /// The generation of each moving region, and when it was first seen.
    moves: SortedMap<GroupId, (u32, Time)>,
    /// Until when a region avoids a node.
    avoided: SortedMap<(GroupId, NodeId), Time>,
    /// The target and the time of each recent transfer.
    transfers: SortedMap<GroupId, (NodeId, Time)>,
    /// The size of each region when it last had a leader.
    bytes: SortedMap<GroupId, u64>,
    spans: SortedMap<GroupId, spans::SpanTimes>,
    /// Since when a node runs without a family that it has registered.
    absent: SortedMap<(NodeId, String), Time>,
    node_bugs: Bugs<NodeMutant>,
}

#[derive(Clone, Copy, Debug)]
struct NodeTimes {
    is_up: bool,
    /// When `is_up` has last changed.
    since: Time,
    /// When the rate allows its next copy.
    copies_from: Time,
}

/// A member of the cluster in one round.
struct Node<'a> {
    id: NodeId,
    /// Nodes of one zone have the same number.
    zone: usize,
    /// `None` while it is down.
    report: Option<&'a Report>,
    is_dead: bool,
    /// The families for which it counts as dead, since its program no longer has them.
    dead_for: Vec<String>,
    /// Whether it keeps its replicas: it votes, and is not drained.
    stays: bool,
    /// Whether it takes more replicas and leaders.
    takes: bool,
    /// The weights and the sizes of its replicas.
    weight: u64,
    bytes: u64,
    copies: usize,
    hand_overs: usize,
    /// The places of its regions among the rows.
    rows: Vec<RowAt>,
}

/// A region in one round.
struct Row<'a> {
    group: GroupId,
    region: &'a Region,
    /// The place of the leader among the nodes. `None` if there is none, or the region moves.
    leader: Option<(NodeAt, &'a Led)>,
    /// The places of its nodes.
    nodes: Vec<NodeAt>,
    bytes: u64,
}

impl Node<'_> {
    /// Returns whether it is up, and runs the family of a region.
    fn hosts(&self, row: &Row<'_>) -> bool {
        self.report.is_some_and(|it| it.families.contains_key(&row.region.family))
    }

    fn is_dead_for(&self, row: &Row<'_>) -> bool {
        self.is_dead || self.dead_for.contains(&row.region.family)
    }
}

impl Row<'_> {
    fn weight(&self) -> u64 {
        if self.region.keys.span.is_none() && self.region.hand_over.is_none() {
            0
        } else {
            self.bytes.max(WEIGHT_MIN)
        }
    }

    /// Returns whether the region serves keys, and nothing changes it.
    fn is_steady(&self) -> bool {
        self.leader.is_some() && self.region.keys.span.is_some() && self.region.hand_over.is_none()
    }
}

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
            node_bugs: Bugs::default(),
        }
    }

    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(self, mutant: Option<NodeMutant>) -> Self {
        Self { node_bugs: Bugs::maybe(mutant), ..self }
    }

    /// Returns what must be done now. `members` are those of the cluster.
    pub fn plan(
        &mut self,
        now: Time,
        map: &RegionMap,
        members: &Membership,
        reports: &Reports,
    ) -> Vec<Action> {
        self.bytes.retain(|group, _| map.regions.contains_key(group));
        self.spans.retain(|group, _| map.regions.contains_key(group));
        self.avoided.retain(|_, until| now < *until);
        self.moves.retain(|group, (generation, _)| {
            map.regions.get(group).is_some_and(|it| it.generation == *generation)
        });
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
        if map.is_paused {
            return round.actions;
        }
        let is_mended = round.mend_replicas();
        round.split_and_delete();
        let mut releases = round.nodes.iter().filter_map(|it| Some(it.report?.release));
        if releases.next().is_some_and(|first| releases.all(|it| it == first)) {
            if is_mended {
                round.relieve_full_nodes();
                round.merge();
                round.balance_bytes();
            }
            round.balance_leaders(&leaders);
        }
        round.actions
    }

    fn observe<'a>(
        &mut self,
        now: Time,
        id: NodeId,
        map: &RegionMap,
        members: &Membership,
        reports: &'a Reports,
    ) -> Node<'a> {
        let report = reports.get(&id).map(|it| &**it);
        let is_up = report.is_some();
        let times =
            self.nodes.entry(id).or_insert(NodeTimes { is_up, since: now, copies_from: now });
        if times.is_up != is_up {
            (times.is_up, times.since) = (is_up, now);
        }
        let zone = map
            .nodes
            .get(&id)
            .and_then(|own| map.nodes.values().position(|it| it.zone == own.zone));
        let (age, stays) =
            (now.since(times.since), members.is_voter(id) && !map.draining.contains(&id));
        let lacks = |family: &String| report.is_some_and(|it| !it.families.contains_key(family));
        self.absent.retain(|(node, family), _| *node != id || lacks(family));
        let mut dead_for = Vec::from_iter(
            map.nodes
                .get(&id)
                .into_iter()
                .flat_map(|it| it.families.keys())
                .filter(|it| lacks(it))
                .cloned(),
        );
        dead_for.retain(|it| {
            now.since(*self.absent.entry((id, it.clone())).or_insert(now)) >= self.limits.dead_after
        });
        Node {
            id,
            dead_for,
            zone: zone.unwrap_or(usize::MAX),
            report,
            is_dead: !is_up && age >= self.limits.dead_after,
            stays,
            takes: stays && age >= UP_MIN && report.is_some_and(|it| it.capacity > 0),
            weight: 0,
            bytes: 0,
            copies: 0,
            hand_overs: 0,
            rows: Vec::new(),
        }
    }
}

impl<'a> Round<'a> {
    fn place(&self, node: NodeId) -> Option<NodeAt> {
        self.nodes.search(|it| it.id.cmp(&node))
    }

    fn add_row(&mut self, group: GroupId, region: &'a Region, leader: Option<(NodeId, &'a Led)>) {
        let known = self.driver.bytes.entry(group).or_default();
        let is_current = |(_, led): &(_, &Led)| {
            region.hand_over.is_none() && led.size.epoch == region.keys.epoch
        };
        *known = leader.filter(is_current).map_or(*known, |(_, led)| led.size.bytes);
        let bytes = *known;
        let leader = leader.and_then(|(node, led)| Some((self.place(node)?, led)));
        let nodes = region.wanted().filter_map(|it| self.place(it.node)).collect();
        let mut row = Row { group, region, leader, nodes, bytes };
        for place in &row.nodes {
            let node = &mut self.nodes[*place];
            (node.weight, node.bytes) = (node.weight + row.weight(), node.bytes + bytes);
        }
        if let Some((leader, _)) =
            row.leader.filter(|_| region.hand_over.as_ref().is_some_and(|it| it.source == group))
        {
            self.nodes[leader].hand_overs += 1;
        }
        // A region without a leader copies nothing, and must not hold up the others.
        if let Some(change) = region.moving
            && let Some((leader, _)) = row.leader.take()
        {
            self.moves += 1;
            if change.reason != Reason::Cancel {
                if let Some(to) = change.to.and_then(|it| self.place(it)) {
                    self.nodes[to].copies += 1;
                    self.nodes[leader].copies += 1;
                }
                self.cancel_if_stuck(&row, change.to);
            }
        }
        let at = self.rows.push(row);
        self.rows[at].nodes.iter().for_each(|it| self.nodes[*it].rows.push(at));
    }

    fn cancel_if_stuck(&mut self, row: &Row<'_>, to: Option<NodeId>) {
        let Row { group, region, bytes, .. } = *row;
        let (_, began) = *self.driver.moves.entry(group).or_insert((region.generation, self.now));
        let is_gone = |node: NodeId| {
            let times = self.driver.nodes.get(&node).filter(|_| self.place(node).is_some());
            times.is_none_or(|it| {
                !it.is_up && self.now.since(it.since) >= DOWN_MAX.min(self.driver.limits.dead_after)
            })
        };
        if to.is_some_and(is_gone)
            || region.wanted().filter(|it| is_gone(it.node)).count() * 2 >= region.wanted().count()
            || self.now.since(began) >= MOVE_MAX + Duration::from_secs(bytes >> 20)
        {
            self.driver.avoided.extend(to.map(|to| ((group, to), self.now + BACKOFF)));
            self.actions.push(Action::Send(Command::Cancel(group, region.generation)));
        }
    }
}
