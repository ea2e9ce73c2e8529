//! A cluster of five nodes. Messages are delayed, repeated and lost, nodes crash and are cut off.
//!
//! The directory's log is tested elsewhere. Here it is a list of maps, of which each node knows a
//! part. After a restart, a node may know less than before.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, Input, Keyed, LogProtocol, Members, Membership, NodeId, Time, Token,
    client::{Admin, Ask, Attempt, Attempted, Response},
    regions::{
        Action, Command, Driver, Led, Limits, LocalReplicas, Move, Mutant, Reason, RegionMap,
        ReplicaId, Report, Reports, Step, leaders,
    },
    releases::Release,
    replica::StateType,
    server::{self, Effect, Event, NewReplica, Route},
    sim::Random,
    snapshot,
};

use crate::{
    callers::{Caller, History, List},
    driver::{empty_report, register},
    id,
    node::{Hosted, Roles, Server, TIMEOUT, protocol_input},
    snapshots::Snapshots,
};

const NODES: u64 = 5;
const TICK: Duration = Duration::from_millis(25);
pub(crate) const STATE: &StateType = StateType::of::<Keyed<List>>();
const LIMITS: Limits =
    Limits { dead_after: Duration::from_secs(1), copies_max: 2, copy_rate: 1 << 20 };

#[derive(Clone)]
enum Packet<M> {
    Message { group: GroupId, from: ReplicaId, to: ReplicaId, message: M },
    Request(GroupId, Attempted),
    Response(GroupId, Response),
    Report(Arc<Report>),
    Directory(Command),
}

struct Node<P: LogProtocol> {
    file: LocalReplicas,
    records: BTreeMap<GroupId, Vec<(Token, P::Record)>>,
    snapshots: BTreeMap<GroupId, Snapshots>,
    /// Empty while the node is down.
    hosted: BTreeMap<GroupId, Hosted<P>>,
    reports: BTreeMap<NodeId, (Time, Arc<Report>)>,
    /// The place of its map in the list.
    map: usize,
    down_until: Time,
    cut_until: Time,
}

pub(crate) struct World<P: LogProtocol> {
    now: Time,
    random: Random,
    has_faults: bool,
    nodes: BTreeMap<NodeId, Node<P>>,
    network: Vec<(Time, NodeId, NodeId, Packet<P::Message>)>,
    members: Membership,
    maps: Vec<Rc<RegionMap>>,
    driver: (NodeId, Driver),
    /// When the driver has last planned something.
    planned_at: Time,
    /// The first members of groups that are older than their regions.
    unsharded: Option<Membership>,
    log: BTreeMap<(GroupId, Index), Option<Bytes>>,
    retired: BTreeSet<(GroupId, ReplicaId)>,
    pub(crate) deleted: BTreeSet<(GroupId, ReplicaId)>,
    pub(crate) history: History,
}

impl<P: LogProtocol> World<P> {
    pub(crate) fn run(seed: u64, bug: Option<Mutant>) -> Self {
        let mut world = Self::new(seed, bug);
        for tick in 0..500 {
            world.inject_faults();
            world.call();
            world.tick(tick);
        }
        world.has_faults = false;
        (1..=NODES).for_each(|it| world.execute(Command::Drain(id(it), false)));
        let rests = (0..8_000).any(|tick| {
            world.tick(tick);
            tick > 160 && world.is_at_rest()
        });
        assert!(rests, "the cluster does not come to rest: {}", world.describe());
        world.check_end();
        world
    }

    fn new(seed: u64, bug: Option<Mutant>) -> Self {
        let members: Membership = (1..=NODES).map(id).collect::<Members>().into();
        let node = || Node {
            file: LocalReplicas::default(),
            records: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            hosted: BTreeMap::new(),
            reports: BTreeMap::new(),
            map: 0,
            down_until: Time::ZERO,
            cut_until: Time::ZERO,
        };
        let mut world = Self {
            now: Time::ZERO,
            random: Random::new(seed, 0),
            has_faults: true,
            nodes: members.members().map(|it| (it, node())).collect(),
            network: Vec::new(),
            unsharded: seed.is_multiple_of(3).then(|| members.clone()),
            members,
            maps: vec![Rc::new(bug.into_iter().fold(RegionMap::default(), RegionMap::with_mutant))],
            driver: (id(1), Driver::new(LIMITS)),
            planned_at: Time::ZERO,
            log: BTreeMap::new(),
            retired: BTreeSet::new(),
            deleted: BTreeSet::new(),
            history: History::default(),
        };
        (1..=NODES).for_each(|it| world.execute(register(id(it), it % (3 + seed % 4))));
        world.execute(Command::AddFamily {
            by: id(1),
            family: "f".into(),
            regions: vec!["f.1".into(), "f.2".into()],
            replicas: 3,
        });
        world.maps = vec![world.map()];
        world
    }

    fn map(&self) -> Rc<RegionMap> {
        Rc::clone(self.maps.last().unwrap())
    }

    fn execute(&mut self, command: Command) {
        let mut map = RegionMap::clone(&self.map());
        map.execute(command, &self.members, &|_| self.unsharded.is_some());
        self.maps.push(Rc::new(map));
    }

    fn node(&mut self, node: NodeId) -> &mut Node<P> {
        self.nodes.get_mut(&node).unwrap()
    }

    fn hosted(&mut self, node: NodeId, group: GroupId) -> Option<&mut Hosted<P>> {
        self.node(node).hosted.get_mut(&group)
    }

    fn snapshots(&mut self, node: NodeId, group: GroupId) -> &mut Snapshots {
        self.node(node).snapshots.entry(group).or_insert_with(|| Snapshots::new(group))
    }

    fn any_node(&mut self) -> NodeId {
        id(1 + self.random.below(NODES))
    }

    fn any_region(&mut self) -> GroupId {
        let map = self.map();
        *self.random.pick(map.regions.keys().as_slice()).unwrap()
    }

    fn inject_faults(&mut self) {
        let (node, other, group) = (self.any_node(), self.any_node(), self.any_region());
        let (until, generation) = (
            self.now + self.random.between(TICK, TIMEOUT * 8),
            self.map().regions[&group].generation,
        );
        match self.random.below(200) {
            0 | 1 => {
                let map = self.random.place(self.maps.len());
                let node = self.node(node);
                (node.hosted, node.reports, node.down_until, node.map) =
                    (BTreeMap::new(), BTreeMap::new(), until, map);
            }
            2 => self.node(node).cut_until = until,
            3 => self.driver = (node, Driver::new(LIMITS)),
            4 => self.execute(Command::Drain(node, self.map().draining.is_empty())),
            5..=7 => self.execute(Command::Cancel(group, generation)),
            8..=25 => self.execute(Command::Move(
                group,
                generation,
                Move { from: Some(node), to: Some(other), reason: Reason::Manual },
            )),
            _ => {}
        }
    }

    fn call(&mut self) {
        let (node, group) = (self.any_node(), self.any_region());
        if self.random.below(3) == 0 {
            let (caller, ask) =
                self.history.begin(&self.map().regions[&group].name, self.random.below(3) > 0);
            self.start_call(node, group, caller, ask);
        }
    }

    fn start_call(&mut self, node: NodeId, group: GroupId, caller: Caller, ask: Ask) {
        self.serve(
            node,
            group,
            server::Input::Call { ask, caller, deadline: None, may_batch: false },
        );
    }

    fn describe(&self) -> String {
        let mut lines = vec![String::new()];
        for (group, region) in &self.map().regions {
            lines.push(format!("{region:?}"));
            for (id, it) in self.nodes.values().filter_map(|it| it.hosted.get(group)?.status()) {
                lines.push(format!(
                    "  {id:?}: {} of {:?}, {} of {}, {}",
                    it.role,
                    it.leader,
                    it.committed,
                    it.last,
                    it.membership.describe()
                ));
            }
        }
        lines.join("\n")
    }

    fn is_at_rest(&self) -> bool {
        self.now.since(self.planned_at) > Duration::from_secs(3)
            && self.map().regions.values().all(|it| it.moving.is_none() && it.replicas.len() == 3)
            && self.nodes.values().all(|it| it.map + 1 == self.maps.len())
    }

    fn check_end(&mut self) {
        let (map, before) = (self.map(), self.history.answered);
        let places =
            || (1..=NODES).map(id).flat_map(|node| map.regions.iter().map(move |it| (node, it)));
        for (node, (group, region)) in places() {
            let (caller, ask) = self.history.begin(&region.name, true);
            self.start_call(node, *group, caller, ask);
        }
        (0..60).for_each(|tick| self.tick(tick));
        assert_eq!(
            self.history.answered - before,
            places().count(),
            "each node serves each region"
        );
        for (node, (group, region)) in places() {
            let hosted = &self.nodes[&node].hosted[group];
            if hosted.roles.is_some() && hosted.route.is_none() {
                self.history.check(
                    &region.name,
                    &hosted.server.replica().machine().typed::<Keyed<List>>().states()
                        [&region.name]
                        .0,
                );
            }
        }
    }
}

/// The network, the servers and the protocols.
impl<P: LogProtocol> World<P> {
    fn send(&mut self, from: NodeId, to: NodeId, packet: Packet<P::Message>) {
        let fate = if self.has_faults && from != to { self.random.below(100) } else { 99 };
        if fate < 2 {
            self.network.push((
                self.now + self.random.between(TICK, TIMEOUT * 8),
                from,
                to,
                packet.clone(),
            ));
        }
        if !(1..3).contains(&fate) {
            self.network.push((self.now, from, to, packet));
        }
    }

    fn tick(&mut self, tick: u64) {
        self.now = self.now + TICK;
        for _ in 0..3 {
            let mut due = Vec::from_iter(self.network.extract_if(.., |it| it.0 <= self.now));
            due.retain(|(_, from, to, _)| {
                from == to || self.nodes[from].cut_until.max(self.nodes[to].cut_until) <= self.now
            });
            due.into_iter().for_each(|(_, from, to, packet)| self.deliver(from, to, packet));
        }
        for node in (1..=NODES).map(id) {
            if self.nodes[&node].down_until <= self.now && (tick + node.number()).is_multiple_of(3)
            {
                self.run_tasks(node);
            }
            for group in Vec::from_iter(self.nodes[&node].hosted.keys().copied()) {
                self.sync(node, group);
                self.step(node, group, Input::Tick);
                let server = &self.nodes[&node].hosted[&group].server;
                if server.needs_ticks() || server.wake_at().is_some_and(|it| it <= self.now) {
                    self.serve(node, group, server::Input::Tick);
                }
            }
        }
    }

    fn deliver(&mut self, sender: NodeId, node: NodeId, packet: Packet<P::Message>) {
        match packet {
            Packet::Message { group, from, to, message } => {
                if self
                    .hosted(node, group)
                    .and_then(|it| it.roles.as_ref())
                    .is_some_and(|it| it.id == to)
                {
                    self.step(node, group, Input::Receive { from: from.member(), message });
                    if self.random.below(4) > 0 {
                        self.sync(node, group);
                    }
                }
            }
            Packet::Request(group, request) => {
                self.serve(node, group, server::Input::Request(sender, request))
            }
            Packet::Response(group, response) => {
                self.serve(node, group, server::Input::Response(response))
            }
            Packet::Report(report) => {
                let now = self.now;
                self.node(node).reports.insert(sender, (now, report));
            }
            Packet::Directory(command) => self.execute(command),
        }
    }

    fn sync(&mut self, node: NodeId, group: GroupId) {
        let orders = self
            .hosted(node, group)
            .and_then(|it| Some(std::mem::take(&mut it.roles.as_mut()?.orders)));
        for order in orders.into_iter().flatten() {
            if let Some(report) = self.snapshots(node, group).carry_out(order) {
                self.step(node, group, Input::Snapshot(report));
            }
        }
        let Node { hosted, records, .. } = self.node(node);
        let Some(roles) = hosted.get_mut(&group).and_then(|it| it.roles.as_mut()) else { return };
        let (Some(&(upto, _)), from) = (roles.unsynced.last(), roles.id) else { return };
        records.entry(from.storage(group)).or_default().append(&mut roles.unsynced);
        for (to, message) in std::mem::take(&mut roles.held) {
            self.send(node, to.node, Packet::Message { group, from, to, message });
        }
        self.step(node, group, Input::Persisted { upto });
    }

    fn step(&mut self, node: NodeId, group: GroupId, input: Input<P>) {
        let (now, mut sent) = (self.now, Vec::new());
        let Some(roles) = self.hosted(node, group).and_then(|it| it.roles.as_mut()) else { return };
        let (from, outputs) = (roles.id, roles.step(now, input, &mut sent));
        if outputs.iter().any(|it| matches!(it, server::ProtocolOutput::Done { .. })) {
            let members = roles.process.status().membership;
            self.retired.extend(members.retired().map(|it| (group, it.into())));
        }
        for (to, message) in sent {
            self.send(node, to.node, Packet::Message { group, from, to, message });
        }
        if !outputs.is_empty() {
            self.serve(node, group, server::Input::Protocol(outputs));
        }
    }

    fn serve(&mut self, node: NodeId, group: GroupId, input: server::Input<Caller, NodeId>) {
        let now = self.now;
        let Some(hosted) = self.hosted(node, group) else { return };
        let effects = hosted.serve(now, input);
        let copy = effects
            .iter()
            .any(|it| matches!(it, Effect::TakeSnapshot(_)))
            .then(|| hosted.server.replica().copy());
        for effect in effects {
            match effect {
                Effect::TakeSnapshot(cut) => {
                    let report = self.snapshots(node, group).save(*cut, copy.as_ref().unwrap());
                    self.step(node, group, Input::Snapshot(report));
                    self.serve(node, group, server::Input::Flush);
                }
                Effect::RestoreSnapshot(wanted) => {
                    let state = self.snapshots(node, group).load(|it| it.id() == wanted);
                    self.serve(node, group, server::Input::Restored(Ok(state)));
                }
                Effect::Protocol(input) => self.step(node, group, protocol_input(input)),
                Effect::Request(to, request) => {
                    self.send(node, to, Packet::Request(group, request))
                }
                Effect::Respond(to, response) => {
                    self.send(node, to, Packet::Response(group, response))
                }
                Effect::Finish { caller: Caller::User(number), result, .. } => {
                    self.history.end(number, result)
                }
                Effect::Finish { caller: Caller::Step(command), result, .. } => {
                    self.hosted(node, group).unwrap().is_stepping = false;
                    if let Some(command) = command.filter(|_| result.is_ok()) {
                        self.send(node, self.driver.0, Packet::Directory(command));
                    }
                }
                Effect::Refuse(_, refusal) => panic!("{refusal:?}"),
                Effect::Note(Event::CaughtUp(is_so)) => {
                    self.hosted(node, group).unwrap().has_caught_up = is_so
                }
                Effect::Note(Event::Applied { entry, .. }) => {
                    let first = self
                        .log
                        .entry((group, entry.index))
                        .or_insert_with(|| entry.command.clone());
                    assert_eq!(*first, entry.command, "two replicas apply different entries");
                }
                _ => {}
            }
        }
    }
}

/// The tasks of a node.
impl<P: LogProtocol> World<P> {
    fn run_tasks(&mut self, node: NodeId) {
        if self.nodes[&node].cut_until <= self.now && self.random.below(3) > 0 {
            self.node(node).map = self.maps.len() - 1;
        }
        let map = Rc::clone(&self.maps[self.nodes[&node].map]);
        self.node(node).file.follow(node, &map);
        map.regions.keys().for_each(|group| self.update_replica(node, *group));
        self.report(node);
        let recent =
            self.nodes[&node].reports.iter().filter(|(_, (at, _))| self.now.since(*at) < TIMEOUT);
        let reports: Reports = recent.map(|(node, (_, it))| (*node, Arc::clone(it))).collect();
        let leaders = leaders(&reports);
        for group in map.regions.keys() {
            self.route(node, *group, leaders.get(group).copied());
            self.take_step(node, *group, &map, &reports);
        }
        if node != self.driver.0 {
            return;
        }
        for action in self.driver.1.plan(self.now, &map, &self.members, &reports) {
            self.planned_at = self.now;
            match action {
                Action::Send(command) => {
                    self.send(node, id(node.number() % NODES + 1), Packet::Directory(command))
                }
                Action::Transfer(group, to) => {
                    let to = map
                        .regions
                        .get(&group)
                        .and_then(|it| it.replica_on(to))
                        .map(ReplicaId::member);
                    self.start_call(
                        node,
                        group,
                        Caller::Driver,
                        Ask::Admin(Admin::Transfer { to }),
                    );
                }
            }
        }
    }

    fn host(&mut self, node: NodeId, group: GroupId) {
        let mut config = server::Config::new(node, group, TIMEOUT);
        config.first_attempt = Attempt(self.random.any() >> 3);
        let server = Server::new(config, STATE.replica(group), &mut Vec::new());
        let hosted = Hosted {
            server,
            roles: None,
            route: None,
            led: None,
            has_caught_up: false,
            is_stepping: false,
        };
        self.node(node).hosted.insert(group, hosted);
        self.serve(node, group, server::Input::Replace(None));
        for peer in (1..=NODES).map(id).filter(|it| *it != node) {
            self.serve(
                node,
                group,
                server::Input::PeerRelease(peer, Release::of_type(STATE, STATE.program).into()),
            );
        }
    }

    fn update_replica(&mut self, node: NodeId, group: GroupId) {
        if self.hosted(node, group).is_none() {
            self.host(node, group);
        }
        let stored = self.nodes[&node].file.running(group, self.unsharded.is_some());
        let wanted = stored.as_ref().map(|it| ReplicaId { node, generation: it.generation });
        if let Some(old) =
            self.hosted(node, group).unwrap().roles.take_if(|it| Some(it.id) != wanted)
        {
            assert!(self.retired.contains(&(group, old.id)), "a member's replica is deleted");
            self.deleted.insert((group, old.id));
            self.node(node).snapshots.remove(&group);
            self.node(node).records.remove(&old.id.storage(group));
            self.serve(node, group, server::Input::Replace(None));
        }
        let Some((stored, id)) =
            stored.zip(wanted).filter(|_| self.nodes[&node].hosted[&group].roles.is_none())
        else {
            return;
        };
        assert!(!self.deleted.contains(&(group, id)), "a deleted replica starts again");
        let first = self
            .unsharded
            .clone()
            .filter(|_| id.generation == 0)
            .unwrap_or_else(|| stored.first_members());
        assert!(first.is_empty() || id.generation <= 1, "a group has two sets of founders");
        let records =
            self.nodes[&node].records.get(&id.storage(group)).cloned().unwrap_or_default();
        let roles = Roles::<P>::start(self.now, group, id, first, records, self.random.any());
        let cut = roles.process.snapshot();
        self.hosted(node, group).unwrap().roles = Some(roles);
        let state = cut.as_ref().map_or_else(
            || STATE.replica(group),
            |cut| self.snapshots(node, group).load(|it| it.cut == *cut),
        );
        let new = NewReplica { state, is_restoring: false, divergence: None };
        self.serve(node, group, server::Input::Replace(Some(new.into())));
        for saved in self
            .snapshots(node, group)
            .saved()
            .into_iter()
            .filter(|it| cut.as_ref().is_none_or(|cut| it.id.index >= cut.index))
        {
            self.step(node, group, Input::Snapshot(snapshot::Report::Saved(saved)));
        }
    }

    fn report(&mut self, node: NodeId) {
        let mut report = empty_report();
        for (group, hosted) in &self.nodes[&node].hosted {
            let (Some((id, status)), replica) = (hosted.status(), hosted.server.replica()) else {
                continue;
            };
            report.behind.extend((!hosted.has_caught_up).then_some(*group));
            report.ready.extend(
                (hosted.has_caught_up && status.membership.is_learner(id.member()))
                    .then_some((*group, id)),
            );
            if status.leader == Some(id.member()) {
                let voters = status.membership.voters().voters().collect();
                let led = Led {
                    term: status.term,
                    voters,
                    versions: replica.versions(),
                    key_lifetime: replica.key_lifetime(),
                    size: Default::default(),
                    obstacle: None,
                };
                report.led.insert(*group, led);
            }
        }
        let report = Arc::new(report);
        (1..=NODES).for_each(|to| self.send(node, id(to), Packet::Report(Arc::clone(&report))));
    }

    fn route(&mut self, node: NodeId, group: GroupId, leader: Option<(NodeId, &Led)>) {
        let (hosted, (leader, led)) = (self.hosted(node, group).unwrap(), leader.unzip());
        hosted.led = led.cloned().or_else(|| hosted.led.take());
        let serves =
            hosted.status().is_some_and(|(id, it)| id.serves(&it.membership, it.term, led));
        let route = (!serves).then(|| Route {
            leader,
            reachable: None,
            rules: hosted.led.as_ref().map(|it| (it.versions, it.key_lifetime)),
        });
        if std::mem::replace(&mut hosted.route, route.clone()) != route {
            self.serve(node, group, server::Input::Forward(route.map(Box::new)));
        }
    }

    fn take_step(&mut self, node: NodeId, group: GroupId, map: &RegionMap, reports: &Reports) {
        let hosted = self.hosted(node, group).unwrap();
        let leading = hosted
            .status()
            .filter(|(id, it)| it.leader == Some(id.member()) && !hosted.is_stepping);
        let (request, command) = match leading
            .and_then(|(id, it)| map.regions[&group].next_step(id, &it.membership, reports))
        {
            None | Some(Step::Await(_)) => return,
            Some(Step::Transfer(to)) => (Admin::Transfer { to: Some(to.member()) }, None),
            Some(Step::Change(change, command)) => (Admin::Change(change), command),
        };
        hosted.is_stepping = true;
        self.start_call(node, group, Caller::Step(command), Ask::Admin(request));
    }
}
