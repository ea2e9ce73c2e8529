//! The operator of a cluster. It calls the functions that the routes call, on any node that runs.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use consensus_actors::{Code, Error, Result};
use consensus_core::Capability;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    mistakes::runbooks::return_to_abandoned_change,
    model::{Key, Lengths},
    observer::await_hand_over,
    owners::{approve_everywhere, can_take_new_key, finish_approvals, is_latest_in_force},
    program::{FAMILIES, LEDGER},
    rest::{await_service, eventually, served},
    service::{Host, Service, Setup, node_id},
    successes::{Incoming, check_drained},
};
use crate::{
    answers::{Change, RegionRow},
    config::sharding::Sharding,
    node::{
        self, Shared,
        data_directory::seed::format::{Part, Reader, Writer},
        health::{open_transactions::open_transactions, overview::overview},
        operations::{
            backup::save,
            membership::{
                changes,
                request::{MemberRole, MembershipRequest},
            },
        },
        regions::{
            drain_and_move,
            drain_and_move::{end_drain, has_placed_family, move_replica, pause_driver},
            splitting::{merge_region, split_region},
            summary::describe_regions,
        },
    },
    testing::virtual_time::{
        faults::{Cluster, end_all_faults},
        network::address,
        platform::spawn,
        random::Random,
    },
};

/// How long the operator waits for the answer to a request.
const PATIENCE: Duration = Duration::from_secs(15);

/// The cluster keeps at least so many nodes, and gets at most so many.
const NODES_MIN: usize = 3;
const NODES_MAX: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Add,
    Remove,
    /// A machine is lost for good, and a new one takes its place.
    Replace,
    /// A node is replaced, and runs until that is done. Only mistakes and absences have this.
    ReplaceRunning,
    Drain,
    Split,
    Merge,
    Move,
    PauseDriver,
    /// The nodes are restarted in turn with `sharding = "hash"`.
    Convert,
    /// A node is restarted with a program that lacks a family.
    DropFamily,
    /// The nodes are restarted in turn with the current release.
    Update,
    /// A node is restarted in order.
    Restart,
    Backup,
    /// The operator looks at the cluster as the console does, and has a snapshot taken.
    Inspect,
    /// A node is restarted with the other storage. Only plans with families on disk have this.
    SwitchStorage,
    /// A node gets a new key. Only plans with PBFT have this.
    RotateKey,
}

impl Action {
    pub(super) const ALL: [Self; 14] = [
        Self::Add,
        Self::Remove,
        Self::Replace,
        Self::Drain,
        Self::Split,
        Self::Merge,
        Self::Move,
        Self::PauseDriver,
        Self::Convert,
        Self::DropFamily,
        Self::Update,
        Self::Restart,
        Self::Backup,
        Self::Inspect,
    ];
}

/// A backup, and what it must have at least.
pub(super) struct Backup {
    pub(super) bytes: Vec<u8>,
    pub(super) lengths: Lengths,
    pub(super) decisions: BTreeMap<String, u64>,
}

pub(super) struct Operator {
    pub(super) service: Rc<Service>,
    pub(super) random: Random,
    /// The change of members that was begun, and must be repeated until it is done.
    pub(super) change: Option<MembershipRequest>,
    /// Whether that change is left alone until the faults have ended.
    pub(super) has_abandoned_change: bool,
    /// A second change that was begun too early.
    pub(super) next_change: Option<MembershipRequest>,
    /// The changes of members that are done.
    pub(super) past_changes: Vec<MembershipRequest>,
    /// The nodes that were added as learners or witnesses.
    pub(super) non_voters: Vec<u64>,
    pub(super) backup: Option<Backup>,
}

impl Operator {
    pub(super) fn new(service: &Rc<Service>, random: Random) -> Self {
        let service = Rc::clone(service);
        Self {
            service,
            random,
            change: None,
            has_abandoned_change: false,
            next_change: None,
            past_changes: Vec::new(),
            non_voters: Vec::new(),
            backup: None,
        }
    }

    pub(super) async fn work_for(mut self, duration: Duration) -> Self {
        let until = Instant::now() + duration;
        let actions = self.service.plan.actions.clone();
        let mistakes = self.service.plan.mistakes.clone();
        while Instant::now() < until && !actions.is_empty() {
            sleep(Duration::from_millis(self.random.between(50, 1_500))).await;
            if !self.has_abandoned_change {
                self.continue_change().await.ok();
            }
            let action = self.random.pick(&actions);
            self.act(action).await;
            if !mistakes.is_empty() && self.random.chance(500) {
                let mistake = self.random.pick(&mistakes);
                mistake.make(&mut self).await;
            }
        }
        self
    }

    /// Begins a split or a merge, if there are regions. The future waits for the answer.
    pub(super) fn begin_last_action(&mut self) -> impl Future<Output = ()> + use<> {
        let mut colleague = Self::new(&self.service, self.random.fork());
        let action = self.random.pick(&[Action::Split, Action::Split, Action::Merge]);
        let task = spawn(async move { colleague.act(action).await });
        async { task.await.expect("the operator comes to an end") }
    }

    /// Returns the nodes that are about to join or leave.
    pub(super) fn changing_nodes(&self) -> Vec<u64> {
        let mut nodes = Vec::new();
        for change in self.change.iter().chain(&self.next_change) {
            nodes.extend(change.new_node().map(|(node, _)| node.number()));
            nodes.extend(change.removed_member().map(|node| node.number()));
        }
        nodes
    }

    pub(super) async fn act(&mut self, action: Action) {
        let node = self.random.pick(&self.service.nodes());
        match action {
            Action::Add | Action::Remove | Action::Replace | Action::ReplaceRunning => {
                self.begin_change(action, node).await
            }
            Action::Drain if self.random.chance(700) => drop(self.drain(node).await),
            Action::Drain => drop(self.end_drain(node).await),
            Action::Split | Action::Merge | Action::Move => self.change_region(action, node).await,
            Action::PauseDriver => {
                drop(self.pause_driver(self.service.machines.moment().is_multiple_of(3)).await)
            }
            Action::Convert => self.convert_next_node().await,
            Action::DropFamily => self.toggle_family(node).await,
            Action::Restart => self.service.reconfigure(node, |_| {}).await,
            Action::Update => self.update_next_node().await,
            Action::Backup => drop(self.save_backup().await),
            Action::SwitchStorage => super::on_disk::switch_storage(&self.service, node).await,
            Action::RotateKey => self.rotate_key(node),
            Action::Inspect => self.inspect(node).await,
        }
    }

    /// Sends a request to any node, and writes its result into the timeline.
    pub(super) async fn request<T: 'static>(
        &mut self,
        what: String,
        request: impl AsyncFnOnce(Arc<Shared>) -> Result<T> + 'static,
    ) -> Result<T> {
        let host = self.service.any_host(&mut self.random).ok_or_else(no_answer)?;
        ask(&host, what, request).await
    }

    /// Only reads, apart from the snapshot. None of this may panic, whatever the faults are.
    async fn inspect(&mut self, other: u64) {
        let request = async move |shared: Arc<Shared>| {
            node::operations::membership::list::describe_members(&shared).await;
            overview(&shared, LEDGER, true).await;
            open_transactions(&shared, None).await;
            node::health::diagnosis::with_placement(&shared).await;
            changes::preview(&shared, &removal(other), None).await.ok();
            shared.catalog.group(LEDGER)?.take_snapshot().await
        };
        if self.request("status, and a snapshot".to_owned(), request).await.is_ok() {
            self.service.machines.count("inspection");
        }
    }

    /// Makes a change of members in a cluster without faults.
    pub(super) async fn change_members(&mut self, change: MembershipRequest) {
        self.change = Some(change);
        eventually("a change of members", async || self.continue_change().await).await;
    }

    pub(super) async fn add_voter(&mut self) {
        let setup = self.service.setup(self.service.nodes()[0]);
        let change = self.start_joining(setup, MemberRole::Voter);
        self.change_members(change).await;
    }

    /// Replaces a node by one like `model`.
    pub(super) async fn replace(&mut self, dead: u64, model: u64) {
        let change = self.start_successor(dead, self.service.setup(model));
        self.change_members(change).await;
    }

    pub(super) fn is_sharded(&self) -> bool {
        let setups = self.service.nodes().into_iter().map(|node| self.service.setup(node));
        setups.into_iter().any(|setup| setup.sharding != Sharding::Fixed)
    }

    /// Returns whether all nodes have the same configuration, as a change of members needs it.
    pub(super) fn is_uniform(&self) -> bool {
        let setups =
            Vec::from_iter(self.service.nodes().into_iter().map(|node| self.service.setup(node)));
        setups
            .iter()
            .all(|setup| setup.sharding == setups[0].sharding && !setup.release.lacks_family)
    }

    pub(super) async fn begin_change(&mut self, action: Action, node: u64) {
        if self.prepare_change(action, node).is_some() {
            sleep(Duration::from_millis(500)).await;
            self.continue_change().await.ok();
        }
    }

    pub(super) fn has_room_for_node(&self) -> bool {
        self.service.nodes().len() < NODES_MAX.min(self.service.plan.protocol.voters_max())
    }

    /// Returns the setup of a new node. It has the current release, since the groups may use that.
    pub(super) fn setup_like(&self, node: u64) -> Setup {
        let mut setup = self.service.setup(node);
        setup.release.is_outdated = false;
        setup
    }

    pub(super) fn lose_machine(&self, node: u64) {
        tracing::info!(target: "fault", "the machine of node {node} is lost");
        self.service.give_up(node);
        self.service.lacks_disk.set(true);
    }

    fn start_successor(&self, old: u64, setup: Setup) -> MembershipRequest {
        replacement(old, self.service.start_successor_of(Some(old), setup))
    }

    /// Takes the steps before the request for a change, if the cluster allows one. Returns that request.
    pub(super) fn prepare_change(
        &mut self,
        action: Action,
        node: u64,
    ) -> Option<MembershipRequest> {
        let service = Rc::clone(&self.service);
        let protocol = service.plan.protocol;
        let is_rotating = service.has_keys() && !is_latest_in_force(&service);
        if is_rotating || self.change.is_some() || !self.is_uniform() {
            return None;
        }
        let voters = service.nodes().len() - self.non_voters.len();
        // The regions must fit on the nodes that are left, and PBFT needs four nodes.
        let nodes_min = NODES_MIN + usize::from(service.plan.has_small_node || service.has_keys());
        let setup = self.setup_like(node);
        self.change = Some(match action {
            Action::Add if self.has_room_for_node() => {
                // In a cluster with keys, each node votes in all groups.
                let has_learners = protocol.has(Capability::Learners) && !service.has_keys();
                let has_witnesses = protocol.has(Capability::Witnesses)
                    && !service.has_keys()
                    && !self.is_sharded()
                    && !service.plan.actions.contains(&Action::Convert);
                let role = match self.random.between(0, 5) {
                    3.. if has_witnesses && self.non_voters.is_empty() => MemberRole::Witness,
                    1 | 2 if has_learners => MemberRole::Learner,
                    _ => MemberRole::Voter,
                };
                self.start_joining(setup, role)
            }
            Action::Remove if voters > nodes_min => {
                if service.has_keys() {
                    service.owners.borrow_mut().change(Some(node), None);
                }
                removal(node)
            }
            Action::Replace if !self.non_voters.contains(&node) && self.has_spare_voters(node) => {
                self.lose_machine(node);
                self.start_successor(node, setup)
            }
            Action::ReplaceRunning if !self.non_voters.contains(&node) => {
                self.start_successor(node, setup)
            }
            _ => return None,
        });
        self.change.clone()
    }

    /// Gives a node a new key. The groups change to it once enough owners have approved.
    pub(super) fn rotate_key(&mut self, node: u64) {
        let service = &self.service;
        let is_settled = self.change.is_none() && self.is_uniform() && is_latest_in_force(service);
        if is_settled && can_take_new_key(service, node) {
            tracing::info!(target: "operator", "rotates the key of node {node}");
            service.machines.count("key rotated");
            service.owners.borrow_mut().change(None, Some(node));
            // `keys change` writes the new key into the node's own folder, even if the node is down.
            service.owners.borrow_mut().hand_out(node);
            approve_everywhere(service);
        }
    }

    /// Starts a new node, and returns the request that adds it.
    pub(super) fn start_joining(&mut self, setup: Setup, role: MemberRole) -> MembershipRequest {
        let new = self.service.start_new_node(setup);
        self.non_voters.extend((role != MemberRole::Voter).then_some(new));
        addition(new, role)
    }

    /// Adds a node, unless that takes long. An unfinished change is continued later.
    pub(super) async fn add(&mut self, role: MemberRole) {
        if self.change.is_none() {
            let setup = self.service.setup(self.service.nodes()[0]);
            self.change = Some(self.start_joining(setup, role));
        }
        for _ in 0..10 {
            sleep(Duration::from_millis(500)).await;
            if self.continue_change().await.is_ok() {
                return;
            }
        }
    }

    /// Returns whether every group survives the loss of a node's disk.
    pub(super) fn has_spare_voters(&self, lost: u64) -> bool {
        let hosts = self.service.hosts();
        let groups = hosts.iter().flat_map(|host| host.shared().groups.all().into_values());
        let mut memberships =
            groups.filter(|group| group.has_replica()).map(|group| group.status().membership);
        let has_witness = |members: &consensus_core::Membership| {
            members.members().any(|member| members.is_witness(member))
        };
        // A liar counts among the faults too.
        self.service.liar().is_none_or(|liar| liar == lost)
            && hosts.len() == self.service.nodes().len()
            && memberships.all(|members| {
                let is_safe = members.voters().voters().len() >= NODES_MIN
                    && !members.is_joint()
                    && !has_witness(&members);
                is_safe || !members.is_member(node_id(lost))
            })
    }

    /// Sends one request for a change of members, and checks an answer that says "done".
    pub(super) async fn request_change(&mut self, change: &MembershipRequest) -> Result<Change> {
        let requested = change.clone();
        let request = async move |node: Arc<Shared>| {
            changes::carry_out(&node, &requested, None, Duration::from_secs(2)).await
        };
        let incoming = Incoming::of(&self.service, change);
        let progress = self.request(change.to_string(), request).await?;
        if let Some(incoming) = incoming.filter(|_| progress.done) {
            incoming.check_serves(&self.service, change);
        }
        Ok(progress)
    }

    /// Repeats the change of members. Returns why it is not done.
    pub(super) async fn continue_change(&mut self) -> Result<(), String> {
        if self.service.has_keys() {
            approve_everywhere(&self.service);
        }
        let Some(change) = self.change.clone() else {
            let is_rotating = self.service.has_keys() && !is_latest_in_force(&self.service);
            return if is_rotating { Err("a key is not rotated yet".to_owned()) } else { Ok(()) };
        };
        let progress = self.request_change(&change).await;
        let obstacle = match progress {
            Ok(progress) => (!progress.done).then_some(progress.effect),
            Err(error) => Some(error.to_string()),
        };
        if let Some(obstacle) = obstacle {
            if let Some((new, _)) = change.new_node()
                && obstacle.contains(&format!("`drain {} --cancel`", new.number()))
            {
                self.end_drain(new.number()).await.ok();
            } else if obstacle.contains("raise `regions.capacity`") {
                self.raise_capacity_for(&change).await;
            }
            return Err(format!("{change}: {obstacle}"));
        }
        tracing::info!(target: "operator", "{change} is done");
        self.service.machines.count(match &change {
            MembershipRequest::Add { role: MemberRole::Learner, .. } => "learner added",
            MembershipRequest::Add { role: MemberRole::Witness, .. } => "witness added",
            MembershipRequest::Remove { .. } => "node removed",
            MembershipRequest::Replace { .. } => "node replaced",
            MembershipRequest::Promote { .. } => "node promoted",
            _ => "voter added",
        });
        if let Some(removed) = change.removed_member() {
            check_drained(&self.service, removed);
            self.service.give_up(removed.number());
            self.non_voters.retain(|node| *node != removed.number());
        }
        self.service.lacks_disk.set(false);
        self.change = self.next_change.take();
        self.past_changes.push(change);
        self.change.as_ref().map_or(Ok(()), |next| Err(format!("{next} is not done")))
    }

    /// Gives the small node more room, but only if every region needs that node after a change.
    /// In a larger cluster, the driver must find room by itself.
    async fn raise_capacity_for(&self, change: &MembershipRequest) {
        let mut voters = self.service.nodes();
        voters.retain(|node| !self.non_voters.contains(node));
        voters.retain(|node| change.removed_member() != Some(node_id(*node)));
        // The node of a change that waits for its turn is no member yet.
        let waiting = self.next_change.as_ref().and_then(MembershipRequest::new_node);
        voters.retain(|node| waiting.is_none_or(|(waiting, _)| waiting != node_id(*node)));
        if let Some(small) = self.service.small_node()
            && voters.contains(&small)
            && voters.len() <= NODES_MIN
            && !self.service.setup(small).has_raised_capacity
        {
            tracing::info!(target: "operator", "raises the capacity of node {small}");
            self.service.reconfigure(small, |setup| setup.has_raised_capacity = true).await;
        }
    }

    /// Returns whether the node has no replicas any more.
    pub(super) async fn drain(&mut self, node: u64) -> Result<bool> {
        let request = async move |shared: Arc<Shared>| {
            drain_and_move::drain(&shared, node_id(node), false, false).await
        };
        let progress = self.request(format!("drain {node}"), request).await?;
        self.service.machines.count("drain");
        if progress.done {
            check_drained(&self.service, node_id(node));
        }
        Ok(progress.done)
    }

    pub(super) async fn end_drain(&mut self, node: u64) -> Result {
        let request = async move |shared: Arc<Shared>| end_drain(&shared, node_id(node)).await;
        self.request(format!("drain {node} --cancel"), request).await.map(drop)
    }

    pub(super) async fn pause_driver(&mut self, is_on: bool) -> Result {
        let request = async move |shared: Arc<Shared>| pause_driver(&shared, is_on).await;
        self.request(format!("regions pause: {is_on}"), request).await
    }

    /// Pauses or resumes the driver, if there are regions. The cluster has no faults.
    pub(super) async fn pause_any_driver(&mut self, is_on: bool) {
        if self.is_sharded() {
            served("a pause or its end", async || self.pause_driver(is_on).await).await;
        }
    }

    async fn change_region(&mut self, action: Action, to: u64) {
        let Some(host) = self.service.any_host(&mut self.random) else { return };
        let mut regions = describe_regions(&host.shared(), None).regions;
        regions.retain(|region| region.serves && !region.nodes.is_empty());
        self.random.shuffle(&mut regions);
        let Some(RegionRow { name, nodes, .. }) = regions.pop() else { return };
        let (counted, is_done) = match action {
            Action::Split => {
                let key = self.random.pick(&self.service.keys());
                let text = self.service.text_of(key);
                let request = async move |shared: Arc<Shared>| {
                    split_region(&shared, FAMILIES[key.family], Some(&text)).await
                };
                let state = self.request(format!("split at {key:?}"), request).await;
                ("split by the operator", state.is_ok_and(|state| state.done && state.id > 0))
            }
            Action::Merge => {
                let what = format!("merge {name}");
                let request = async move |shared: Arc<Shared>| merge_region(&shared, &name).await;
                (
                    "merge by the operator",
                    self.request(what, request).await.is_ok_and(|state| state.done),
                )
            }
            _ => {
                let from = self.random.pick(&nodes);
                let what = format!("move {name} from {from} to {to}");
                let request = async move |shared: Arc<Shared>| {
                    move_replica(&shared, &name, node_id(from), node_id(to), false).await
                };
                ("move by the operator", self.request(what, request).await.is_ok())
            }
        };
        if is_done {
            self.service.machines.count(counted);
        }
    }

    pub(super) fn first_node_with(&self, test: impl Fn(&Setup) -> bool) -> Option<u64> {
        self.service.nodes().into_iter().find(|node| test(&self.service.setup(*node)))
    }

    async fn convert_next_node(&mut self) {
        let can_shard =
            self.service.plan.protocol.has(Capability::Sharding) && !self.service.has_keys();
        let next = self.first_node_with(|setup| setup.sharding == Sharding::Fixed);
        if let Some(node) = next.filter(|_| can_shard && self.change.is_none()) {
            tracing::info!(target: "operator", "restarts node {node} with sharding");
            self.service.machines.count("node converted to sharding");
            self.service.reconfigure(node, |setup| setup.sharding = Sharding::Hash).await;
        }
    }

    async fn update_next_node(&mut self) {
        if let Some(node) = self.first_node_with(|setup| setup.release.is_outdated) {
            tracing::info!(target: "operator", "updates node {node}");
            self.service.machines.count("node updated");
            self.service.reconfigure(node, |setup| setup.release.is_outdated = false).await;
        }
    }

    /// Gives a family back to the node that lacks it, or else takes it from `node`.
    async fn toggle_family(&mut self, node: u64) {
        let lacking = self.first_node_with(|setup| setup.release.lacks_family);
        if lacking.is_none() && (self.change.is_some() || !self.is_uniform()) {
            return;
        }
        let lacks_family = lacking.is_none();
        let node = lacking.unwrap_or(node);
        tracing::info!(target: "operator", "restarts node {node}; it lacks a family: {lacks_family}");
        self.service.machines.count("restart with other families");
        self.service.reconfigure(node, |setup| setup.release.lacks_family = lacks_family).await;
    }

    pub(super) async fn save_backup(&mut self) -> Result {
        let host = self.service.any_host(&mut self.random).ok_or_else(no_answer)?;
        self.backup = Some(save_backup_on(&self.service, &host).await?);
        Ok(())
    }

    /// Returns the last backup. If there is none, the cluster must be without faults.
    pub(super) async fn last_backup(&mut self) -> Backup {
        if self.backup.is_none() {
            self.finish().await;
            served("a backup", async || self.save_backup().await).await;
        }
        self.backup.take().expect("it was saved")
    }

    /// Ends all faults, completes all that was begun, and waits until the cluster serves.
    pub(super) async fn return_to_normal(&mut self) {
        end_all_faults(&self.service);
        self.service.level_clocks();
        self.finish().await;
        await_service(&self.service).await;
    }

    /// Completes all that was begun, and undoes what keeps the cluster from its normal state.
    pub(super) async fn finish(&mut self) {
        if let Some(node) = self.first_node_with(|setup| setup.release.lacks_family) {
            self.toggle_family(node).await;
        }
        for _ in self.service.nodes() {
            self.update_next_node().await;
            if !self.is_uniform() {
                self.convert_next_node().await;
            }
        }
        return_to_abandoned_change(self).await;
        if self.is_sharded() {
            eventually("regions resume", async || {
                // A family becomes sharded only when all members agree, so a member that was lost
                // before that must be replaced first.
                if !self.service.hosts().iter().any(|host| has_placed_family(&host.shared())) {
                    self.continue_change().await?;
                }
                self.pause_driver(false).await.map_err(|error| error.to_string())
            })
            .await;
            let changing = self.changing_nodes();
            for node in self.service.nodes().into_iter().filter(|node| !changing.contains(node)) {
                served("the end of a drain", async || self.end_drain(node).await).await;
            }
        }
        eventually("a change of members", async || self.continue_change().await).await;
        if self.service.has_keys() {
            finish_approvals(&self.service).await;
        }
    }
}

pub(super) fn addition(node: u64, role: MemberRole) -> MembershipRequest {
    MembershipRequest::Add { node: node_id(node), address: address(node).to_string(), role }
}

pub(super) fn removal(node: u64) -> MembershipRequest {
    MembershipRequest::Remove { node: node_id(node) }
}

pub(super) fn replacement(old: u64, new: u64) -> MembershipRequest {
    let address = address(new).to_string();
    MembershipRequest::Replace { dead: node_id(old), new: node_id(new), address }
}

/// Sends a request to one node, and writes its result into the timeline.
async fn ask<T: 'static>(
    host: &Host,
    what: String,
    request: impl AsyncFnOnce(Arc<Shared>) -> Result<T> + 'static,
) -> Result<T> {
    tracing::info!(target: "operator", "asks node {}: {what}", host.id);
    let shared = host.shared();
    let answer = host.process.run(async move { timeout(PATIENCE, request(shared)).await.ok() });
    let answer = timeout(PATIENCE, answer).await.ok().flatten().flatten();
    let result = answer.unwrap_or_else(|| Err(no_answer()));
    if let Err(error) = &result {
        tracing::info!(target: "operator", "{what} fails: {error}");
    }
    result
}

fn no_answer() -> Error {
    Error::new(Code::Unreachable, "the node does not answer")
}

/// Lets one node take a backup, and checks that it has all that the callers knew before.
pub(super) async fn save_backup_on(service: &Service, host: &Host) -> Result<Backup> {
    let lengths = service.model.borrow().lengths();
    let mut decisions = service.model.borrow().decisions();
    let request = async |shared: Arc<Shared>| {
        let backup = save::backup(shared, Duration::from_secs(2)).await?;
        let has_warnings = backup.has_warnings();
        let (sender, mut parts) = mpsc::channel(1 << 20);
        backup.write(sender).await?;
        let mut file = Writer::new(Vec::new());
        while let Some(part) = parts.recv().await {
            file.put(&part)?;
        }
        Ok((file.take_written().to_vec(), has_warnings))
    };
    let (bytes, has_warnings) = ask(host, "backup save".to_owned(), request).await?;
    tracing::info!(target: "operator", "has saved a backup");
    service.machines.count("backup");
    if has_warnings {
        decisions.clear();
    }
    super::exports::check_backup(&bytes, &lengths);
    check_has_decisions(&bytes, &decisions);
    Ok(Backup { bytes, lengths, decisions })
}

fn check_has_decisions(backup: &[u8], decisions: &BTreeMap<String, u64>) {
    let mut missing = decisions.clone();
    let mut parts = Reader::new(backup).expect("it is a backup");
    while let Some(part) = parts.next_part().expect("the backup is whole") {
        if let Part::Decision(name, _) = part {
            missing.remove(&name);
        }
    }
    assert!(missing.is_empty(), "a backup without warnings lacks the decisions {missing:?}");
}

/// Splits the family of a key at that key. The cluster has no faults.
pub(super) async fn split_at(service: &Service, host: &Host, key: Key) {
    served("a split", async || {
        let family = FAMILIES[key.family];
        let text = service.text_of(key);
        host.ask(async move |node| split_region(&node, family, Some(&text)).await).await
    })
    .await;
}

/// Lets the timers, sinks and singletons of a new cluster go on, while a region is split or merged.
pub(super) async fn resume(service: &Rc<Service>, random: &mut Random) {
    let mut action = None;
    if service.plan.sharding != Sharding::Fixed {
        action = Some(Operator::new(service, random.fork()).begin_last_action());
        let pause = if random.chance(700) {
            await_hand_over(service).await;
            random.between(0, 25)
        } else {
            random.between(0, 1_500)
        };
        sleep(Duration::from_millis(pause)).await;
    }
    let host = service.hosts().swap_remove(0);
    served("resume", async || {
        let shared = host.shared();
        let list_groups = move || Ok(shared.groups.all().into_values().collect());
        let resumed =
            host.process.run(node::operations::backup::resume::resume(list_groups, true)).await;
        resumed.expect("the node runs").map(drop)
    })
    .await;
    if let Some(action) = action {
        action.await;
    }
}
