//! The driver on a model in which each move takes one second.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use consensus_core::{
    GroupId, Members, Membership, NodeId, Time,
    internal::{check_map, check_round},
    regions::{
        Action, Command, Driver, HostedFamily, Led, Limits, Move, NodeRecord, Reason, RegionKeys,
        RegionMap, Report, Reports, Size,
    },
    replica::Versions,
    sim::Random,
};

use crate::id;

const MIB: u64 = 1 << 20;
const LIMITS: Limits = Limits { dead_after: Duration::from_secs(20), ..Limits::USUAL };

struct Model {
    now: Time,
    driver: Driver,
    map: RegionMap,
    /// The reports of all members, without the groups that they lead.
    nodes: BTreeMap<NodeId, Report>,
    down: BTreeSet<NodeId>,
    bytes: BTreeMap<GroupId, u64>,
    leaders: BTreeMap<GroupId, NodeId>,
    moves: Vec<(GroupId, Move)>,
    transfers: usize,
    /// The calls in a second, which all regions share.
    calls: u64,
}

pub(crate) fn empty_report() -> Report {
    let family = HostedFamily {
        layout: String::new(),
        replicas: 3,
        versions: Versions::known(2),
        release: Default::default(),
    };
    Report { capacity: u64::MAX, families: [("f".into(), family)].into(), ..Report::default() }
}

pub(crate) fn register(node: NodeId, zone: u64) -> Command {
    Command::Register(
        node,
        NodeRecord { zone: zone.to_string(), families: [("f".into(), false)].into() },
    )
}

impl Model {
    /// Founds a node in each of `zones`.
    fn new(zones: impl IntoIterator<Item = u64>, regions: usize) -> Self {
        let mut model = Self {
            now: Time::ZERO,
            driver: Driver::new(LIMITS),
            map: RegionMap::default(),
            nodes: BTreeMap::new(),
            down: BTreeSet::new(),
            bytes: BTreeMap::new(),
            leaders: BTreeMap::new(),
            moves: Vec::new(),
            transfers: 0,
            calls: 0,
        };
        for zone in zones {
            model.add(zone);
        }
        let regions =
            (0..regions).map(|number| (format!("f.{number}"), RegionKeys::all())).collect();
        model.execute(Command::AddFamily { by: id(1), family: "f".into(), regions, replicas: 3 });
        model.bytes = model.map.regions.keys().map(|group| (*group, MIB)).collect();
        model
    }

    fn add(&mut self, zone: u64) -> NodeId {
        let node = id(self.nodes.len() as u64 + 1);
        self.nodes.insert(node, empty_report());
        self.execute(register(node, zone));
        node
    }

    fn members(&self) -> Membership {
        self.nodes.keys().copied().collect::<Members>().into()
    }

    fn execute(&mut self, command: Command) {
        self.map.execute(command, &self.members(), &|_| false);
    }

    fn reports(&mut self) -> Reports {
        for (group, region) in &self.map.regions {
            let up = Vec::from_iter(
                region
                    .wanted()
                    .map(|replica| replica.node)
                    .filter(|node| !self.down.contains(node)),
            );
            if up.len() * 2 <= region.wanted().count() {
                self.leaders.remove(group);
            } else if self.leaders.get(group).is_none_or(|leader| !up.contains(leader)) {
                self.leaders.insert(*group, up[0]);
            }
        }
        let mut reports = self.nodes.clone();
        for (group, leader) in &self.leaders {
            let keys =
                self.map.regions.get(group).map(|region| region.keys.clone()).unwrap_or_default();
            let size = Size {
                epoch: keys.epoch,
                calls: self.calls / self.leaders.len() as u64,
                call_middle: Some("m".into()),
                is_finished: keys.span.is_none(),
                bytes: self.bytes.get(group).copied().unwrap_or(0),
                ..Size::default()
            };
            let voters = self.nodes.keys().copied().take(9).collect();
            let led = Led { size, ..Led::new(1, voters, Versions::known(1)) };
            reports.get_mut(leader).unwrap().led.insert(*group, led);
        }
        reports
            .into_iter()
            .filter(|(node, _)| !self.down.contains(node))
            .map(|(node, report)| (node, Arc::new(report)))
            .collect()
    }

    /// Ends the running moves, and runs a round. Returns whether that has planned anything.
    fn step(&mut self) -> bool {
        let ending = self.map.regions.iter().filter(|(_, region)| {
            region.moving.is_some_and(|moving| moving.to.is_none_or(|to| !self.down.contains(&to)))
        });
        for command in Vec::from_iter(ending.map(|(group, region)| {
            let (voters, removed) = region
                .replicas
                .iter()
                .partition(|replica| region.wanted().any(|wanted| wanted == **replica));
            Command::Committed { group: *group, voters, removed }
        })) {
            self.execute(command);
        }
        for plan in
            Vec::from_iter(self.map.regions.values().filter_map(|region| region.hand_over.clone()))
        {
            self.execute(Command::Ended(plan.source, plan.id, Ok(())));
        }
        self.now = self.now + Duration::from_secs(1);
        let reports = self.reports();
        let mut copies = BTreeMap::<NodeId, usize>::new();
        let actions = self.driver.plan(self.now, &self.map, &self.members(), &reports);
        check_round(&self.driver, &self.map, &self.members(), &actions).unwrap();
        for action in actions.clone() {
            if let Action::Send(Command::Move(group, _, change)) = action {
                self.moves.push((group, change));
                if let Some(to) = change.to {
                    for node in [to, self.leaders[&group]] {
                        *copies.entry(node).or_default() += 1;
                    }
                }
            }
            match action {
                Action::Send(command) => self.execute(command),
                Action::Transfer(group, to) => {
                    self.transfers += 1;
                    self.leaders.insert(group, to);
                }
            }
        }
        assert!(
            copies.values().all(|count| *count <= LIMITS.copies_max),
            "a node has too many copies"
        );
        !actions.is_empty()
    }

    fn settle(&mut self) {
        let rests = (0..2_000).any(|_| (0..32).all(|_| !self.step()));
        check_map(&self.map).unwrap();
        assert!(rests, "the driver does not come to rest");
    }

    fn bytes_on(&self, node: NodeId) -> u64 {
        self.map
            .regions
            .iter()
            .filter(|(_, region)| region.replica_on(node).is_some())
            .map(|(group, _)| self.bytes[group])
            .sum()
    }

    fn leaders_on(&self, node: NodeId) -> usize {
        self.leaders.values().filter(|leader| **leader == node).count()
    }

    fn fewest_zones(&self) -> usize {
        let zones = self.map.regions.values().map(|region| {
            BTreeSet::from_iter(region.wanted().map(|replica| &self.map.nodes[&replica.node].zone))
                .len()
        });
        zones.min().unwrap()
    }

    fn assert_even(&self) {
        let up = Vec::from_iter(self.nodes.keys().filter(|node| !self.down.contains(node)));
        for node in &up {
            assert!(
                self.bytes_on(**node) * up.len() as u64 * 4
                    <= self.bytes.values().sum::<u64>() * 3 * 5,
                "{node} holds too much"
            );
            assert!(
                self.leaders_on(**node) * up.len() * 4 <= self.leaders.len() * 5,
                "{node} leads too much"
            );
        }
    }
}

#[test]
fn soak_fifty_nodes_share_ten_thousand_regions() {
    // Goal: a new node gets little more than its share, and a dead one is made up for.
    let mut model = Model::new((1..50).map(|number| number % 5), 10_000);
    let mut random = Random::new(1, 0);
    for bytes in model.bytes.values_mut() {
        *bytes = 8 * MIB + random.below(24 * MIB);
    }
    model.settle();
    model.moves.clear();
    model.add(0);
    model.settle();
    model.assert_even();
    let moved: u64 = model.moves.iter().map(|(group, _)| model.bytes[group]).sum();
    let share = model.bytes.values().sum::<u64>() * 3 / 50;
    assert!((share * 9 / 10..=share * 12 / 10).contains(&moved), "{moved} for {share}");
    model.down.insert(id(7));
    model.settle();
    model.assert_even();
    assert_eq!((model.bytes_on(id(7)), model.fewest_zones()), (0, 3));
}

#[test]
fn three_nodes_grow_to_nine() {
    // Goal: bytes and leaders become even, with and without zones. No new node is flooded.
    for zones in [3, 9] {
        let mut model = Model::new(0..3, 64);
        for number in 3..9 {
            model.add(number % zones);
        }
        model.settle();
        model.assert_even();
        assert!(model.moves.len() <= 128 * 12 / 10);
    }
}

#[test]
fn the_driver_comes_to_rest() {
    // Goal: one small region among empty ones does not move back and forth, and neither do regions
    // of random sizes in random zones.
    for seed in 0..200 {
        let mut random = Random::new(seed, 0);
        let mut model = Model::new((0..3).map(|_| random.below(4)), 1 + seed as usize % 20);
        for bytes in model.bytes.values_mut() {
            *bytes = random.below(seed * MIB);
        }
        *model.bytes.values_mut().next().unwrap() += 2 * MIB;
        for _ in 0..=seed % 5 {
            model.add(random.below(4));
        }
        model.settle();
    }
}

#[test]
fn balancing_keeps_the_zones() {
    // Goal: the single nodes of two zones keep all regions, although the third zone has room.
    let mut model = Model::new(0..3, 30);
    let new = [model.add(2), model.add(2)];
    for _ in 0..60 {
        model.step();
        assert_eq!(model.fewest_zones(), 3);
    }
    assert!(new.iter().all(|node| model.bytes_on(*node) >= 9 * MIB));
}

#[test]
fn a_full_node_gets_nothing() {
    // Goal: neither balancing nor a repair goes beyond the capacity.
    let mut model = Model::new(0..3, 30);
    let small = model.add(3);
    model.nodes.get_mut(&small).unwrap().capacity = 5 * MIB;
    model.settle();
    model.down.insert(id(1));
    model.settle();
    assert_eq!(model.bytes_on(small), 5 * MIB);
}

#[test]
fn an_outdated_plan_is_ignored() {
    // Goal: two drivers each remove the fourth replica, and choose different ones. Three stay.
    let mut model = Model::new(0..3, 1);
    let group = GroupId::named("f.0");
    let to = Some(model.add(3));
    model.execute(Command::Pause(true));
    for (generation, from, to) in [(1, None, to), (3, Some(id(1)), None), (3, Some(id(2)), None)] {
        model.execute(Command::Move(group, generation, Move { from, to, reason: Reason::Repair }));
        model.step();
    }
    assert_eq!(model.map.regions[&group].replicas.len(), 3);
}

#[test]
fn a_drain_goes_first_and_ends_although_zones_suffer() {
    // Goal: the only node of a zone is drained while another node joins.
    let mut model = Model::new([0, 1, 2, 2], 40);
    model.execute(Command::Drain(id(1), true));
    model.add(2);
    model.settle();
    assert!(model.moves[..40].iter().all(|(_, moving)| moving.reason == Reason::Drain));
    assert_eq!((model.bytes_on(id(1)), model.fewest_zones()), (0, 2));
    model.execute(Command::Drain(id(1), false));
    model.settle();
    assert_eq!(model.fewest_zones(), 3);
}

#[test]
fn a_rolling_update_moves_nothing() {
    // Goal: nodes are down for less than `dead_after`, and come back with another release.
    let mut model = Model::new(0..5, 40);
    model.nodes.get_mut(&id(1)).unwrap().release = 1;
    for node in [2, 3, 4].map(id) {
        model.down.insert(node);
        for _ in 0..15 {
            model.step();
        }
        model.down.clear();
        model.nodes.get_mut(&node).unwrap().release = 1;
        model.settle();
    }
    assert_eq!((model.moves.len(), model.transfers), (0, 0));
}

#[test]
fn copies_keep_to_their_rate() {
    // Goal: regions of 128 MiB reach a node once in four seconds. A move to a lost node is undone.
    let mut model = Model::new(0..3, 40);
    for bytes in model.bytes.values_mut() {
        *bytes = 128 * MIB;
    }
    let new = model.add(3);
    for _ in 0..39 {
        model.step();
    }
    assert_eq!(model.moves.len(), 10);
    model.down.insert(new);
    for _ in 0..13 {
        model.step();
    }
    assert_eq!(model.bytes_on(new), 9 * 128 * MIB);
}

#[test]
fn other_groups_get_even_leaders_unless_they_have_priorities() {
    // Goal: one of five nodes leads 15 groups that are no regions.
    let mut model = Model::new(0..5, 0);
    model.leaders = (0..15).map(|group| (GroupId(group), id(1))).collect();
    model.nodes.get_mut(&id(2)).unwrap().prioritized = vec![GroupId(14)];
    model.settle();
    assert_eq!([1, 2, 3, 4, 5].map(|node| model.leaders_on(id(node))), [3; 5]);
    assert_eq!(model.leaders[&GroupId(14)], id(1));
}

#[test]
fn a_node_without_the_family_is_made_up_for() {
    // Goal: a node runs a program that lacks the family. After `dead_after` it has no replicas.
    let mut model = Model::new(0..5, 20);
    model.nodes.get_mut(&id(1)).unwrap().families = Default::default();
    for _ in 0..15 {
        model.step();
    }
    assert!(model.moves.is_empty());
    model.settle();
    assert_eq!(model.bytes_on(id(1)), 0);
}

#[test]
fn a_busy_region_splits_and_merges_only_when_it_stays_quiet() {
    // Goal: neither a short peak nor a short dip changes the regions. An emptied region is deleted.
    let mut model = Model::new(0..3, 1);
    for (calls, seconds, hand_overs) in [
        (15_000, 20, 0),
        (0, 5, 0),
        (15_000, 100, 1),
        (0, 500, 1),
        (5_000, 5, 1),
        (0, 500, 1),
        (0, 200, 2),
    ] {
        model.calls = calls;
        for _ in 0..seconds {
            model.step();
        }
        assert_eq!(model.map.last_id, hand_overs);
    }
    assert_eq!((model.map.regions.len(), model.map.deleted.len()), (1, 1));
}
