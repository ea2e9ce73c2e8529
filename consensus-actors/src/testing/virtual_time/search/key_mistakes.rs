//! The phase in which the owners of the nodes make mistakes with their keys.
//!
//! Each mistake must be refused or harmless, and the way out that the manual names must lead to four
//! nodes that serve. A mistake often uses up the one fault that four nodes tolerate. So this phase
//! has no storm, but its owners approve in any order, and some by a restart.

use std::{rc::Rc, time::Duration};

use consensus_actors::{Code, Result};
use consensus_core::client::Admin;
use tokio::time::sleep;

use super::{
    operator::{Operator, replacement},
    program::{EPAXOS_GROUP, LEDGER},
    rest::{await_service, within},
    service::{Service, node_id},
};
use crate::{
    answers::Change,
    config::protocols::Protocol,
    net::keys::Keys,
    node::{
        health::readiness::unready_reason,
        operations::{
            backup::recover::Survivor,
            membership::{approvals, changes, request::MembershipRequest},
        },
    },
    testing::virtual_time::{faults::Cluster, machines::DATA, random::Random},
};

/// How long a step of a runbook may take. A refused node waits some seconds until it calls again.
const STEP_TIME_MAX: Duration = Duration::from_secs(40);

/// The number of mistakes in a run.
const MISTAKE_COUNT: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyMistake {
    /// A replacement is requested when only one owner has approved it.
    TooFewApprovals,
    /// One file has two replacements, and the second is requested first.
    SeveralEpochs,
    /// The approved successor of a dead node is lost before the request.
    SuccessorLost,
    /// The successor is lost when only the groups under PBFT have it.
    SuccessorLostHalfway,
    /// The successor is lost when only one group has it.
    SuccessorLostInOneGroup,
    /// A replacement that one group has not made is repeated at the successor, after its restart.
    RequestAtSuccessor,
    /// The owners give up an approved addition, and first try that with their previous file.
    AdditionAbandoned,
    /// A node never gets its rotated key, and an owner tries to bring the retired one back.
    KeyWithheld,
    /// A key is rotated while only half of the nodes host a new group.
    RotationDuringDeployment,
}

impl KeyMistake {
    const UNDER_ANY_PROTOCOL: [Self; 4] =
        [Self::TooFewApprovals, Self::SeveralEpochs, Self::SuccessorLost, Self::AdditionAbandoned];
    const ONLY_UNDER_PBFT: [Self; 5] = [
        Self::SuccessorLostHalfway,
        Self::SuccessorLostInOneGroup,
        Self::RequestAtSuccessor,
        Self::KeyWithheld,
        Self::RotationDuringDeployment,
    ];

    pub(super) fn choose(protocol: Protocol, random: &mut Random) -> Vec<Self> {
        let mut mistakes = Self::UNDER_ANY_PROTOCOL.to_vec();
        if protocol == Protocol::Pbft {
            mistakes.extend(Self::ONLY_UNDER_PBFT);
        }
        random.shuffle(&mut mistakes);
        mistakes.truncate(MISTAKE_COUNT);
        mistakes
    }
}

pub(super) async fn make_mistakes(service: &Rc<Service>, random: &mut Random) {
    let mut owners = CarelessOwners { service: Rc::clone(service), random: random.fork() };
    for mistake in &service.plan.key_mistakes {
        tracing::info!(target: "phase", "the owners make the mistake {mistake:?}");
        service.machines.count("mistake with keys");
        let mut nodes = service.nodes();
        random.shuffle(&mut nodes);
        let nodes = nodes.try_into().expect("each way out leaves four nodes");
        match mistake {
            KeyMistake::TooFewApprovals => owners.request_too_early(nodes).await,
            KeyMistake::SeveralEpochs => owners.list_two_replacements(nodes).await,
            KeyMistake::SuccessorLost => owners.lose_successor(nodes).await,
            KeyMistake::SuccessorLostHalfway => owners.lose_successor_halfway(nodes).await,
            KeyMistake::SuccessorLostInOneGroup => owners.lose_successor_in_one_group(nodes).await,
            KeyMistake::RequestAtSuccessor => owners.request_at_successor(nodes).await,
            KeyMistake::AdditionAbandoned => owners.abandon_addition(nodes).await,
            KeyMistake::KeyWithheld => owners.withhold_key(nodes).await,
            KeyMistake::RotationDuringDeployment => owners.rotate_during_deployment(nodes).await,
        }
        await_service(service).await;
    }
}

/// Stops a node, and reads its disk without keys, with those of another cluster, and with its own.
pub(super) fn recover_with_wrong_keys(service: &Service) {
    let node = service.nodes()[0];
    service.give_up(node);
    let data = service.machines.surroundings(node).path(DATA);
    let open = |keys: Option<Keys>| Survivor::open(&data, |_| Ok(keys));
    let foreign = Keys::in_process(node_id(node), &[node_id(node)]);
    for keys in [None, Some(foreign)] {
        let error = open(keys).err().expect("`recover` must ask for the right keys");
        assert!(error.to_string().contains("--keys"), "{error}");
    }
    let survivor = open(Some(service.owners.borrow().public_keys())).expect("the keys fit");
    assert!(survivor.groups.values().all(|copy| copy.is_ok()));
}

/// Each method that makes a mistake gets the four members in a random order.
struct CarelessOwners {
    service: Rc<Service>,
    random: Random,
}

impl CarelessOwners {
    async fn request_too_early(&mut self, [called, old, ..]: [u64; 4]) {
        let new = self.start_successor(old, called);
        self.approve(called).await;
        self.await_refusal(called, replacement(old, new), "keys approve").await;
        self.approve_everywhere().await;
        self.replace(called, old, new).await;
    }

    async fn list_two_replacements(&mut self, [called, first_old, second_old, _]: [u64; 4]) {
        let first_new = self.start_successor(first_old, called);
        let second_new = self.start_successor(second_old, called);
        self.approve_by_restart(first_new).await;
        self.approve_everywhere().await;
        if self.service.plan.protocol == Protocol::Pbft {
            let advice = format!("`replace {first_old} {first_new}`");
            self.await_refusal(called, replacement(second_old, second_new), &advice).await;
        }
        self.replace(called, first_old, first_new).await;
        self.replace(called, second_old, second_new).await;
    }

    async fn lose_successor(&mut self, [called, dead, ..]: [u64; 4]) {
        let lost = self.lose_and_approve_successor(dead, called).await;
        let new = self.lose_and_approve_successor(lost, called).await;
        self.replace(called, dead, new).await;
    }

    async fn lose_successor_halfway(&mut self, [called, dead, ..]: [u64; 4]) {
        self.deploy_group_without_pbft().await;
        let lost = self.lose_and_approve_successor(dead, called).await;
        self.replace_only_under_pbft(called, dead, lost).await;
        let new = self.lose_and_approve_successor(lost, called).await;
        self.replace_only_under_pbft(called, lost, new).await;
        let advice = format!("`replace {dead} {new}`");
        self.await_refusal(called, replacement(lost, new), &advice).await;
        self.replace(called, dead, new).await;
    }

    async fn lose_successor_in_one_group(&mut self, [called, dead, ..]: [u64; 4]) {
        let lost = self.lose_and_approve_successor(dead, called).await;
        self.change_one_group(called, LEDGER, replacement(dead, lost)).await;
        let new = self.lose_and_approve_successor(lost, called).await;
        self.replace(called, dead, new).await;
    }

    async fn request_at_successor(&mut self, [called, dead, ..]: [u64; 4]) {
        let new = self.lose_and_approve_successor(dead, called).await;
        let groups = self.service.await_host(called).await.shared().groups.all();
        for (name, group) in groups.iter() {
            if group.protocol.is_byzantine() && name != LEDGER {
                self.change_one_group(called, name, replacement(dead, new)).await;
            }
        }
        let successor = self.service.await_host(new).await.shared();
        within(STEP_TIME_MAX, "the successor's first group", async || {
            successor.check_membership().map_err(|error| error.to_string())
        })
        .await;
        drop(successor);
        for attempt in 1..=8 {
            sleep(Duration::from_secs(1)).await;
            if attempt == 2 {
                self.service.reconfigure(new, |_| {}).await;
            }
            let answer = self.request(new, replacement(dead, new)).await;
            let is_done = answer.is_ok_and(|progress| progress.done);
            let ledger = self.service.await_host(called).await.shared().catalog.group(LEDGER);
            let members = ledger.expect("it is hosted").status().membership;
            assert!(!is_done || members.is_member(node_id(new)), "a group lacks the new node");
        }
        self.replace(called, dead, new).await;
    }

    async fn abandon_addition(&mut self, [called, ..]: [u64; 4]) {
        let previous_file = self.service.keys_of(called);
        let unwanted = self.service.start_new_node(self.service.setup(called));
        self.approve_everywhere().await;
        self.service.give_up(unwanted);
        await_service(&self.service).await;
        self.assert_refused(called, previous_file, "a quorum has approved").await;
        self.service.owners.borrow_mut().go_back();
        self.approve_everywhere().await;
        self.await_latest_epoch().await;
    }

    async fn withhold_key(&mut self, [rotated, others @ ..]: [u64; 4]) {
        self.service.owners.borrow_mut().change(None, Some(rotated));
        for node in others {
            let effect = self.approve(node).await.effect;
            assert!(effect.contains("has not read its new key"), "{effect}");
        }
        self.await_latest_epoch().await;
        if self.random.chance(500) {
            self.service.reconfigure(rotated, |_| {}).await;
        }
        let mut regretful = self.service.owners.borrow().clone();
        regretful.go_back();
        regretful.hand_out(others[0]);
        self.assert_refused(others[0], regretful.keys_of(others[0]), "retired").await;

        self.service.owners.borrow_mut().change(None, Some(rotated));
        self.approve_everywhere().await;
        self.await_latest_epoch().await;
    }

    async fn rotate_during_deployment(&mut self, [first, second, third, fourth]: [u64; 4]) {
        self.deploy_group([first, second]).await;
        self.service.owners.borrow_mut().change(None, Some(third));
        self.approve(third).await;
        self.approve(fourth).await;
        self.service.owners.borrow_mut().hand_out(first);
        self.assert_refused(first, self.service.keys_of(first), "has not begun").await;
        self.approve_by_restart(first).await;
        sleep(Duration::from_secs(3)).await;
        let node = self.service.await_host(first).await.shared();
        let in_force = node.identity.auth.as_ref().expect("it has keys").keyring_in_force();
        let listed = self.service.keys_of(first).keyring;
        assert!(in_force.epoch() < listed.epoch(), "a restart has approved the change");
        self.deploy_group([third, fourth]).await;
        self.approve_everywhere().await;
        self.await_latest_epoch().await;
    }

    async fn deploy_group(&self, nodes: [u64; 2]) {
        for node in nodes {
            self.service.reconfigure(node, |setup| setup.release.has_later_group = true).await;
            await_service(&self.service).await;
        }
    }

    async fn deploy_group_without_pbft(&self) {
        for node in self.service.nodes() {
            self.service.reconfigure(node, |setup| setup.release.has_epaxos_group = true).await;
        }
        for node in self.service.nodes() {
            let shared = self.service.await_host(node).await.shared();
            within(STEP_TIME_MAX, "the start of a group", async || {
                unready_reason(&shared, Some(EPAXOS_GROUP)).map_or(Ok(()), Err)
            })
            .await;
        }
    }

    async fn change_one_group(&self, called: u64, name: &str, change: MembershipRequest) {
        let host = self.service.await_host(called).await;
        let group = host.shared().catalog.group(name).expect("it is hosted");
        let change = Admin::Change(change.change());
        let changing = async move { group.admin(change, Some(STEP_TIME_MAX)).await };
        host.process.run(changing).await.expect("the node runs").expect("a quorum has approved");
    }

    /// Sends only the first request of a replacement, which changes the groups under PBFT.
    async fn replace_only_under_pbft(&self, called: u64, old: u64, new: u64) {
        let shared = self.service.await_host(called).await.shared();
        let is_ready = async || unready_reason(&shared, None).map_or(Ok(()), Err);
        within(STEP_TIME_MAX, "the readiness of the called node", is_ready).await;
        within(STEP_TIME_MAX, "the first request", async || {
            self.request(called, replacement(old, new)).await.map_err(|error| error.to_string())
        })
        .await;
        self.await_latest_epoch().await;
    }

    /// Lists a successor for `old`, and starts it with the configuration of `model`.
    fn start_successor(&self, old: u64, model: u64) -> u64 {
        self.service.start_successor_of(Some(old), self.service.setup(model))
    }

    /// Loses the machine of a node. Returns its successor, which all owners have approved.
    async fn lose_and_approve_successor(&mut self, lost: u64, model: u64) -> u64 {
        tracing::info!(target: "fault", "the machine of node {lost} is lost");
        self.service.give_up(lost);
        let new = self.start_successor(lost, model);
        self.approve_everywhere().await;
        new
    }

    /// Approves the latest file on all nodes, even on those that have approved it already.
    async fn approve_everywhere(&mut self) {
        let mut nodes = self.service.nodes();
        self.random.shuffle(&mut nodes);
        for node in nodes {
            if self.random.chance(200) {
                self.approve_by_restart(node).await;
            } else {
                self.approve(node).await;
            }
            sleep(Duration::from_millis(self.random.between(0, 300))).await;
        }
    }

    async fn approve_by_restart(&self, node: u64) {
        tracing::info!(target: "operator", "restarts node {node} with the latest keys");
        self.service.await_host(node).await;
        self.service.owners.borrow_mut().hand_out(node);
        self.service.reconfigure(node, |_| {}).await;
        self.service.await_host(node).await;
    }

    async fn approve(&self, node: u64) -> Change {
        self.service.owners.borrow_mut().hand_out(node);
        within(STEP_TIME_MAX, "an approval", async || {
            self.offer(node, self.service.keys_of(node)).await.map_err(|error| error.to_string())
        })
        .await
    }

    async fn assert_refused(&self, node: u64, keys: Keys, reason: &str) {
        let error = self.offer(node, keys).await.err().expect("the file must be refused");
        assert!(error.message().contains(reason), "{error}");
    }

    /// Runs `keys approve` on a node that has these keys in its folder.
    async fn offer(&self, node: u64, keys: Keys) -> Result<Change> {
        tracing::info!(target: "operator", "approves epoch {} on node {node}", keys.keyring.epoch());
        let host = self.service.await_host(node).await;
        host.ask(async move |node| approvals::approve(&node, keys, false).await).await
    }

    async fn request(&self, node: u64, change: MembershipRequest) -> Result<Change> {
        tracing::info!(target: "operator", "asks node {node}: {change}");
        let host = self.service.await_host(node).await;
        let patience = Duration::from_secs(2);
        host.ask(async move |node| changes::carry_out(&node, &change, None, patience).await).await
    }

    /// Repeats a request until it is refused with this advice. It must never begin.
    async fn await_refusal(&self, node: u64, change: MembershipRequest, advice: &str) {
        within(STEP_TIME_MAX, "a refusal", async || {
            match self.request(node, change.clone()).await {
                Ok(progress) => panic!("{change} needs a refusal, but: {}", progress.effect),
                Err(error)
                    if error.code() == Code::BadChange && error.message().contains(advice) =>
                {
                    Ok(())
                }
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
    }

    /// Replaces a node, and checks that the success is true: the new node serves.
    async fn replace(&mut self, called: u64, old: u64, new: u64) {
        within(STEP_TIME_MAX, "the replacement", async || {
            let progress = self.request(called, replacement(old, new)).await;
            let progress = progress.map_err(|error| error.to_string())?;
            if progress.done { Ok(()) } else { Err(progress.effect) }
        })
        .await;
        let is_ready = self.service.host(new).is_some_and(|host| host.is_ready());
        assert!(is_ready, "the replacement is done, but node {new} is not ready");
        // The usual operator repeats the request on any node, and switches the old one off.
        let mut operator = Operator::new(&self.service, self.random.fork());
        operator.change_members(replacement(old, new)).await;
    }

    /// Waits until the groups of each member use the latest epoch that its owner has approved.
    async fn await_latest_epoch(&self) {
        within(STEP_TIME_MAX, "the change of the epoch", async || {
            for host in self.service.hosts() {
                let approved = self.service.keys_of(host.id).keyring.epoch();
                let groups = host.shared().groups.all().into_values();
                let mut keys = groups.filter_map(|group| group.log.status.epoch_keys());
                if keys.any(|keys| keys.keyring().epoch() < approved) {
                    return Err(format!("a group of node {} is behind", host.id));
                }
            }
            Ok(())
        })
        .await;
    }
}
