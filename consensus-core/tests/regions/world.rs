//! A cluster of five nodes. Messages are delayed, repeated and lost, nodes crash and are cut off.
//!
//! The directory's log is tested elsewhere. Here it is a list of maps, of which each node knows a
//! part. After a restart, a node may know less than before.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, Input, LogProtocol, Members, Membership, NodeId, Time, Token,
    client::{Admin, Ask, Attempt, Attempted, CallError, Response, Sender},
    internal::{Checks, check_map, check_round},
    msgpack::read_value,
    regions::{
        Action, Command, Driver, Led, Limits, LocalReplicas, Move, Mutant, Reason, RegionKeys,
        RegionMap, ReplicaId, Report, Reports, Step, leaders, root_of,
    },
    releases::Release,
    replica::with_key_of,
    server::{self, Effect, Event, NewReplica, Route},
    sim::Random,
    snapshot,
    spans::{self, HandOver, Layout, Next, Owner, Progress, Routes},
};

use crate::{
    callers::{Caller, Shared, Slot, User, result_in},
    driver::{empty_report, register},
    id,
    invariants::Groups,
    list::{KEYS, ROOTS, STATE, states, with_bug},
    node::{Hosted, Roles, Server, TIMEOUT, protocol_input},
    snapshots::Snapshots,
};

pub(crate) const NODES: u64 = 5;
pub(crate) const TICK: Duration = Duration::from_millis(25);

const LIMITS: Limits = Limits {
    dead_after: Duration::from_secs(1),
    copy_rate: 1 << 20,
    split_bytes: 600,
    merge_after: Duration::from_secs(1),
    linger: TIMEOUT,
    ..Limits::USUAL
};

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
    pub(crate) shared: Rc<RefCell<Shared>>,
    tasks: Vec<Pin<Box<dyn Future<Output = ()>>>>,
    names: BTreeMap<GroupId, String>,
    pub(crate) groups: Groups,
}

impl<P: LogProtocol> World<P> {
    pub(crate) fn run(seed: u64, bug: Option<Mutant>, range_bug: Option<spans::Mutant>) -> Self {
        let mut world = Self::new(seed, bug, range_bug);
        for tick in 0..500 {
            world.inject_faults();
            world.call();
            world.tick(tick);
        }
        world.has_faults = false;
        for node in 1..=NODES {
            world.execute(Command::Drain(id(node), false));
        }
        let rests = (0..8_000).any(|tick| {
            world.tick(tick);
            tick > 160 && world.is_at_rest()
        });
        assert!(rests, "the cluster does not come to rest: {}", world.describe());
        world.check_end();
        world
    }

    fn new(seed: u64, bug: Option<Mutant>, range_bug: Option<spans::Mutant>) -> Self {
        let shared = Shared {
            now: Time::ZERO,
            random: Random::new(seed, 1),
            history: Default::default(),
            routes: BTreeMap::new(),
            deleted: BTreeSet::new(),
            calls: Vec::new(),
        };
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
            nodes: members.members().map(|member| (member, node())).collect(),
            network: Vec::new(),
            unsharded: seed.is_multiple_of(3).then(|| members.clone()),
            members,
            maps: vec![Rc::new(bug.into_iter().fold(RegionMap::default(), RegionMap::with_mutant))],
            driver: (id(1), Driver::new(LIMITS)),
            planned_at: Time::ZERO,
            log: BTreeMap::new(),
            retired: BTreeSet::new(),
            deleted: BTreeSet::new(),
            shared: Rc::new(shared.into()),
            tasks: Vec::new(),
            names: BTreeMap::new(),
            groups: Groups::new(
                if seed % 3 == 1 { Layout::Range } else { Layout::Hash },
                range_bug,
            ),
        };
        for node in 1..=NODES {
            world.forget_routes(id(node));
        }
        for root in ROOTS {
            world.tasks.push(Box::pin(world.user(id(1)).subscribe(GroupId::named(root))));
        }
        for node in 1..=NODES {
            world.execute(register(id(node), node % (3 + seed % 4)));
        }
        world.execute(Command::AddFamily {
            by: id(1),
            family: "f".into(),
            regions: ROOTS.map(|root| (root.into(), RegionKeys::all())).into(),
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
        check_map(&map).unwrap();
        self.names.extend(map.regions.iter().map(|(id, region)| (*id, region.name.clone())));
        for group in &map.deleted {
            let is_newly_deleted = self.shared.borrow_mut().deleted.insert(*group);
            if !is_newly_deleted {
                continue;
            }
            let Some(replica) = self.groups.replicas.remove(&self.names[group]) else { continue };
            assert!(replica.has_finished_all(), "a deleted group has an unfinished transaction");
            assert!(
                replica.ownership().is_none_or(|ownership| ownership.span.is_none()),
                "a deleted group has keys"
            );
        }
        self.maps.push(Rc::new(map));
    }

    fn user(&self, node: NodeId) -> User {
        User { node, shared: Rc::clone(&self.shared) }
    }

    fn forget_routes(&self, node: NodeId) {
        let routes = ROOTS
            .map(|root| (GroupId::named(root), Arc::new(Routes::new(self.groups.layout, root))));
        self.shared.borrow_mut().routes.insert(node, routes.into());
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
        let node = self.any_node();
        let other = self.any_node();
        let group = self.any_region();
        let until = self.now + self.random.between(TICK, TIMEOUT * 8);
        let generation = self.map().regions[&group].generation;
        match self.random.below(200) {
            0 | 1 => {
                let map = self.random.place(self.maps.len());
                self.forget_routes(node);
                let node = self.node(node);
                node.hosted = BTreeMap::new();
                node.reports = BTreeMap::new();
                node.down_until = until;
                node.map = map;
            }
            2 => self.node(node).cut_until = until,
            3 => self.driver = (node, Driver::new(LIMITS)),
            4 => self.execute(Command::Drain(node, self.map().draining.is_empty())),
            5..=7 => self.execute(Command::Cancel(group, generation)),
            26..=45 if self.map().regions.len() < 5 => {
                let at = self.groups.layout.position(self.user(node).any_key().as_bytes());
                let nodes = (0..3).map(|offset| id(1 + (node.number() + offset) % NODES)).collect();
                self.execute(Command::Split {
                    source: (group, self.map().regions[&group].keys.epoch),
                    at,
                    nodes,
                    is_pinned: false,
                });
            }
            46..=60 => self.execute(Command::Merge(group, self.map().regions[&group].keys.epoch)),
            8..=25 => self.execute(Command::Move(
                group,
                generation,
                Move { from: Some(node), to: Some(other), reason: Reason::Manual },
            )),
            _ => {}
        }
    }

    fn call(&mut self) {
        let node = self.any_node();
        if self.random.below(3) > 0 {
            self.tasks.push(Box::pin(self.user(node).run_any()));
        }
    }

    fn start_call(&mut self, node: NodeId, group: GroupId, caller: Caller, ask: Ask) {
        let may_batch =
            matches!(&ask, Ask::Command(command) if with_key_of(command, |_| ()).is_some());
        self.serve(
            node,
            group,
            server::Input::Call { ask, caller, deadline: None, may_batch, sender: Sender::Caller },
        );
    }

    fn describe(&self) -> String {
        let mut lines = vec![String::new()];
        for (group, region) in &self.map().regions {
            lines.push(format!("{region:?}"));
            for (id, status) in
                self.nodes.values().filter_map(|node| node.hosted.get(group)?.status())
            {
                lines.push(format!(
                    "  {id:?}: {} of {:?}, {} of {}, {}",
                    status.role,
                    status.leader,
                    status.committed,
                    status.last,
                    status.membership.describe()
                ));
            }
        }
        lines.join("\n")
    }

    fn is_at_rest(&self) -> bool {
        let is_driver_idle = self.now.since(self.planned_at) > Duration::from_secs(3);
        let are_regions_settled = self.map().regions.values().all(|region| {
            region.moving.is_none()
                && region.replicas.len() == 3
                && region.hand_over.is_none()
                && region.keys.span.is_some()
        });
        let only_subscribers_run = self.tasks.len() == ROOTS.len();
        let is_work_finished = self.groups.replicas.values().all(|replica| {
            replica.has_finished_all()
                && replica.effects().outbox().is_empty()
                && replica.effects().timers().is_empty()
        });
        let are_maps_current = self.nodes.values().all(|node| node.map + 1 == self.maps.len());
        is_driver_idle
            && are_regions_settled
            && only_subscribers_run
            && is_work_finished
            && are_maps_current
    }

    fn check_end(&mut self) {
        self.execute(Command::Pause(true));
        let last = self.maps.len() - 1;
        let before = self.shared.borrow().history.answered;
        for node in (1..=NODES).map(id) {
            self.node(node).map = last;
            for key in KEYS {
                self.tasks.push(Box::pin(self.user(node).add(key)));
            }
        }
        for tick in 0..100 {
            self.tick(tick);
        }
        let history = &self.shared.borrow().history;
        assert_eq!(
            history.answered - before,
            KEYS.len() * NODES as usize,
            "each node serves each key"
        );
        history.check(&self.groups.lists());
        for (group, hosted) in self
            .nodes
            .values()
            .flat_map(|node| &node.hosted)
            .filter(|(_, hosted)| hosted.roles.is_some() && hosted.route.is_none())
        {
            let [own, first] = [hosted.server.replica(), &self.groups.replicas[&self.names[group]]]
                .map(|replica| (states(replica), replica.ownership(), replica.digest_of_effects()));
            assert_eq!(own, first, "replicas are equal");
        }
    }
}

/// The network, the servers and the protocols.
impl<P: LogProtocol> World<P> {
    fn send(&mut self, from: NodeId, to: NodeId, packet: Packet<P::Message>) {
        let fate = if self.has_faults && from != to { self.random.below(100) } else { 99 };
        // Clients rely on it that a connection repeats no request.
        if fate == 1 || fate == 0 && !matches!(packet, Packet::Request(..)) {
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
        self.shared.borrow_mut().now = self.now;
        for _ in 0..3 {
            self.poll_tasks();
            let mut due =
                Vec::from_iter(self.network.extract_if(.., |(due_at, ..)| *due_at <= self.now));
            due.retain(|(_, from, to, _)| {
                from == to || self.nodes[from].cut_until.max(self.nodes[to].cut_until) <= self.now
            });
            for (_, from, to, packet) in due {
                self.deliver(from, to, packet);
            }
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
                if server.needs_ticks()
                    || server.wake_at().is_some_and(|wake_at| wake_at <= self.now)
                {
                    self.serve(node, group, server::Input::Tick);
                }
            }
        }
    }

    fn deliver(&mut self, sender: NodeId, node: NodeId, packet: Packet<P::Message>) {
        match packet {
            Packet::Message { group, from, to, message } => {
                let roles = self.hosted(node, group).and_then(|hosted| hosted.roles.as_ref());
                if roles.is_some_and(|roles| roles.id == to) {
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
            .and_then(|hosted| Some(std::mem::take(&mut hosted.roles.as_mut()?.orders)));
        for order in orders.into_iter().flatten() {
            if let Some(report) = self.snapshots(node, group).carry_out(order) {
                self.step(node, group, Input::Snapshot(report));
            }
        }
        let Node { hosted, records, .. } = self.node(node);
        let Some(roles) = hosted.get_mut(&group).and_then(|hosted| hosted.roles.as_mut()) else {
            return;
        };
        let (Some(&(upto, _)), from) = (roles.unsynced.last(), roles.id) else { return };
        records.entry(from.storage(group)).or_default().append(&mut roles.unsynced);
        for (to, message) in std::mem::take(&mut roles.held) {
            self.send(node, to.node, Packet::Message { group, from, to, message });
        }
        self.step(node, group, Input::Persisted { upto });
    }

    fn step(&mut self, node: NodeId, group: GroupId, input: Input<P>) {
        let now = self.now;
        let mut sent = Vec::new();
        let Some(roles) = self.hosted(node, group).and_then(|hosted| hosted.roles.as_mut()) else {
            return;
        };
        let from = roles.id;
        let outputs = roles.step(now, input, &mut sent);
        if outputs.iter().any(|output| matches!(output, server::ProtocolOutput::Done { .. })) {
            let members = roles.process.status().membership;
            self.retired.extend(members.retired().map(|member| (group, member.into())));
        }
        for (to, message) in sent {
            self.send(node, to.node, Packet::Message { group, from, to, message });
        }
        if !outputs.is_empty() {
            self.serve(node, group, server::Input::Protocol(outputs));
        }
    }

    fn serve(&mut self, node: NodeId, group: GroupId, input: server::Input<Caller, NodeId>) {
        let Some(hosted) = self.nodes.get_mut(&node).unwrap().hosted.get_mut(&group) else {
            return;
        };
        let effects = hosted.serve(self.now, &self.shared.borrow().routes[&node], input);
        let copy = effects
            .iter()
            .any(|effect| matches!(effect, Effect::TakeSnapshot(_)))
            .then(|| hosted.server.replica().copy());
        for effect in effects {
            match effect {
                Effect::TakeSnapshot(cut) => {
                    let report = self.snapshots(node, group).save(*cut, copy.as_ref().unwrap());
                    self.step(node, group, Input::Snapshot(report));
                    self.serve(node, group, server::Input::Flush);
                }
                Effect::RestoreSnapshot(wanted) => {
                    let state =
                        self.snapshots(node, group).load(|manifest| manifest.id() == wanted);
                    self.serve(
                        node,
                        group,
                        server::Input::Restored(Ok(with_bug(state, self.groups.bug))),
                    );
                }
                Effect::Protocol(input) => self.step(node, group, protocol_input(input)),
                Effect::Request(to, request) => {
                    self.send(node, to, Packet::Request(group, request))
                }
                Effect::Respond(to, response) => {
                    self.send(node, to, Packet::Response(group, response))
                }
                Effect::Finish { caller, result, .. } => {
                    self.finish(node, group, caller, result.map(|answer| answer.reply))
                }
                Effect::Refuse(_, refusal) => panic!("{refusal:?}"),
                Effect::Recover(action) => {
                    let user = self.user(node);
                    self.tasks
                        .push(Box::pin(async move { drop(user.recover(group, *action).await) }));
                }
                Effect::Deliver(delivery) => {
                    let server::Receiver::Group(to, command) = delivery.receiver else {
                        unreachable!()
                    };
                    let slot = Slot::default();
                    self.hosted(node, group)
                        .unwrap()
                        .deliveries
                        .push((delivery.id, Rc::clone(&slot)));
                    self.shared.borrow_mut().calls.push((node, to, Ask::Command(command), slot));
                }
                Effect::Note(Event::CaughtUp(is_so)) => {
                    self.hosted(node, group).unwrap().has_caught_up = is_so
                }
                Effect::Note(Event::Applied { entry, .. }) => self.on_applied(group, &entry),
                _ => {}
            }
        }
    }

    fn finish(
        &mut self,
        node: NodeId,
        group: GroupId,
        caller: Caller,
        result: Result<Bytes, CallError>,
    ) {
        match caller {
            Caller::User(slot) => *slot.borrow_mut() = Some(result),
            Caller::Step(command) => {
                self.hosted(node, group).unwrap().is_stepping = false;
                if let Some(command) = command.filter(|_| result.is_ok()) {
                    self.send(node, self.driver.0, Packet::Directory(command));
                }
            }
            Caller::Driver => {}
        }
    }

    fn on_applied(&mut self, group: GroupId, entry: &Decided) {
        if let Some(first) = self.log.insert((group, entry.index), entry.command.clone()) {
            return assert_eq!(first, entry.command, "two replicas apply different entries");
        }
        let name = &self.names[&group];
        while !self.map().deleted.contains(&group)
            && let index = self.groups.get(name).applied().next()
            && let Some(command) = self.log.get(&(group, index)).cloned()
        {
            self.groups.apply(name, &Decided { index, command, ticket: None });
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
        self.follow_map(node, &map);
        self.node(node).hosted.retain(|group, _| !map.deleted.contains(group));
        for group in map.regions.keys() {
            self.update_replica(node, *group);
        }
        for region in map.regions.values() {
            let Some(span) = &region.keys.span else { continue };
            self.user(node)
                .learn(span, &Owner { name: region.name.clone(), epoch: region.keys.epoch });
        }
        self.report(node);
        let recent =
            self.nodes[&node].reports.iter().filter(|(_, (at, _))| self.now.since(*at) < TIMEOUT);
        let reports: Reports =
            recent.map(|(node, (_, report))| (*node, Arc::clone(report))).collect();
        let leaders = leaders(&reports);
        for group in map.regions.keys() {
            self.route(node, *group, leaders.get(group).copied());
            self.take_step(node, *group, &map, &reports);
            self.begin_hand_over(node, *group, &map);
        }
        if node != self.driver.0 {
            return;
        }
        let actions = self.driver.1.plan(self.now, &map, &self.members, &reports);
        check_round(&self.driver.1, &map, &self.members, &actions).unwrap();
        for action in actions {
            self.planned_at = self.now;
            match action {
                Action::Send(command) => {
                    self.send(node, id(node.number() % NODES + 1), Packet::Directory(command))
                }
                Action::Transfer(group, to) => {
                    let to = map
                        .regions
                        .get(&group)
                        .and_then(|region| region.replica_on(to))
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

    /// Lets a node follow a map, which may be outdated, and checks that the node keeps every
    /// replica that the newest map lists. After a restart, these replicas are not running yet.
    fn follow_map(&mut self, node: NodeId, map: &RegionMap) {
        let newest = self.map();
        let file = &mut self.node(node).file;
        let before = file.clone();
        file.follow(node, map);
        for (group, region) in &newest.regions {
            let Some(listed) = region.replica_on(node) else { continue };
            let has_replica = |file: &LocalReplicas| {
                let stored = file.running(*group, false);
                stored.is_some_and(|stored| stored.generation == listed.generation)
            };
            assert!(has_replica(file) || !has_replica(&before), "a listed replica is deleted");
        }
    }

    /// A process goes on after its node has lost the leadership, which must be safe.
    fn begin_hand_over(&mut self, node: NodeId, group: GroupId, map: &RegionMap) {
        let layout = self.groups.layout;
        let bytes = 60 << self.random.below(8);
        let hosted = self.hosted(node, group).unwrap();
        let Some(plan) = map.regions[&group].hand_over.as_ref().filter(|plan| plan.source == group)
        else {
            hosted.hand_over = None;
            return;
        };
        let is_new_plan = hosted.hand_over.as_ref().is_none_or(|(plan_id, ..)| *plan_id != plan.id);
        let is_leader =
            hosted.status().is_some_and(|(id, status)| status.leader == Some(id.member()));
        if is_new_plan && is_leader {
            hosted.hand_over = Some((
                plan.id,
                HandOver::new(plan.clone(), layout, TIMEOUT * 3).with_page_bytes(bytes),
                Slot::default(),
            ));
        }
    }

    /// Lets callers, hand-overs and deliveries go on.
    fn poll_tasks(&mut self) {
        self.tasks.retain_mut(|task| {
            task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
        });
        let mut calls = std::mem::take(&mut self.shared.borrow_mut().calls);
        let mut ended = Vec::new();
        let mut delivered = Vec::new();
        for (node, (group, hosted)) in self
            .nodes
            .iter_mut()
            .flat_map(|(node, host)| host.hosted.iter_mut().map(move |hosted| (*node, hosted)))
        {
            for (id, slot) in
                hosted.deliveries.extract_if(.., |(_, slot)| result_in(slot).is_some())
            {
                let upto = result_in(&slot).unwrap().map_or(0, |reply| read_value(&reply).unwrap());
                delivered.push((node, *group, server::Input::Delivered { id, upto }));
            }
            let Some((id, process, slot)) = &mut hosted.hand_over else { continue };
            let Some(reply) = result_in(slot) else { continue };
            let reply = match reply {
                Ok(bytes) => read_value(&bytes).unwrap(),
                Err(error) => Progress::Failed(error.to_string()),
            };
            match hosted.server.hand_over(self.now, process, &reply) {
                None | Some(Next::Wait) => {}
                Some(Next::Send(to, step, _)) => {
                    *slot = Slot::default();
                    calls.push((node, to, Ask::Command(step.to_request()), Rc::clone(slot)));
                }
                Some(Next::Ended(result)) => {
                    ended.push((node, Command::Ended(*group, *id, result)));
                    hosted.hand_over = None;
                }
            }
        }
        for (node, group, input) in delivered {
            self.serve(node, group, input);
        }
        for (node, command) in ended {
            self.send(node, self.driver.0, Packet::Directory(command));
        }
        for (node, group, ask, slot) in calls {
            self.start_call(node, group, Caller::User(slot), ask);
        }
    }

    fn host(&mut self, node: NodeId, group: GroupId) {
        let mut config = server::Config::new(node, group, TIMEOUT);
        config.root = Some((GroupId::named(root_of(&self.names[&group]).0), self.groups.layout));
        config.first_attempt = Attempt(self.random.any() >> 3);
        config.checks = Some(Checks::CorrectProgram);
        let server = Server::new(config, STATE.replica(group), &mut Vec::new());
        let hosted = Hosted {
            server,
            roles: None,
            route: None,
            led: None,
            has_caught_up: false,
            is_stepping: false,
            hand_over: None,
            deliveries: Vec::new(),
        };
        self.node(node).hosted.insert(group, hosted);
        self.serve(node, group, server::Input::Replace(None));
        for peer in (1..=NODES).map(id).filter(|peer| *peer != node) {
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
        let stored = self.nodes[&node]
            .file
            .running(group, self.unsharded.is_some() && root_of(&self.names[&group]).1 == 0);
        let wanted =
            stored.as_ref().map(|stored| ReplicaId { node, generation: stored.generation });
        if let Some(old) =
            self.hosted(node, group).unwrap().roles.take_if(|roles| Some(roles.id) != wanted)
        {
            assert!(self.retired.contains(&(group, old.id)), "a member's replica is deleted");
            self.deleted.insert((group, old.id));
            self.hosted(node, group).unwrap().deliveries.clear();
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
            |cut| self.snapshots(node, group).load(|manifest| manifest.cut == *cut),
        );
        let new = NewReplica {
            state: with_bug(state, self.groups.bug),
            is_restoring: false,
            divergence: None,
        };
        self.serve(node, group, server::Input::Replace(Some(new.into())));
        for saved in self
            .snapshots(node, group)
            .saved()
            .into_iter()
            .filter(|saved| cut.as_ref().is_none_or(|cut| saved.id.index >= cut.index))
        {
            self.step(node, group, Input::Snapshot(snapshot::Report::Saved(saved)));
        }
    }

    fn report(&mut self, node: NodeId) {
        let mut report = empty_report();
        for (group, hosted) in &mut self.nodes.get_mut(&node).unwrap().hosted {
            let Some((id, status)) = hosted.status() else {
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
                    size: hosted.server.measure(self.now).unwrap_or_default(),
                    ..Led::new(status.term, voters, hosted.server.replica().versions())
                };
                report.led.insert(*group, led);
            }
        }
        let report = Arc::new(report);
        for to in 1..=NODES {
            self.send(node, id(to), Packet::Report(Arc::clone(&report)));
        }
    }

    fn route(&mut self, node: NodeId, group: GroupId, leader: Option<(NodeId, &Led)>) {
        let hosted = self.hosted(node, group).unwrap();
        let (leader, led) = leader.unzip();
        hosted.led = led.cloned().or_else(|| hosted.led.take());
        let serves = hosted
            .status()
            .is_some_and(|(id, status)| id.serves(&status.membership, status.term, led));
        let route = (!serves).then(|| Route {
            leader,
            reachable: None,
            rules: hosted.led.as_ref().map(|led| (led.versions, led.key_lifetime)),
        });
        if std::mem::replace(&mut hosted.route, route.clone()) != route {
            self.serve(node, group, server::Input::Forward(route.map(Box::new)));
        }
    }

    fn take_step(&mut self, node: NodeId, group: GroupId, map: &RegionMap, reports: &Reports) {
        let hosted = self.hosted(node, group).unwrap();
        let leading = hosted
            .status()
            .filter(|(id, status)| status.leader == Some(id.member()) && !hosted.is_stepping);
        let (request, command) = match leading
            .and_then(|(id, status)| map.regions[&group].next_step(id, &status.membership, reports))
        {
            None | Some(Step::Await(_)) => return,
            Some(Step::Transfer(to)) => (Admin::Transfer { to: Some(to.member()) }, None),
            Some(Step::Change(change, command)) => (Admin::Change(change), command),
        };
        hosted.is_stepping = true;
        self.start_call(node, group, Caller::Step(command), Ask::Admin(request));
    }
}
