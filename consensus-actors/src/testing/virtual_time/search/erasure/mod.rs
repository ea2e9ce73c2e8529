//! Callers that forget persons, and an operator who erases again and again.
//!
//! Each person has an address that occurs nowhere else. Whenever an erasure succeeds, all files are
//! searched for the addresses that were gone when it began. `rules.rs` has a fixed sequence for each
//! safety rule.

mod rules;

use std::{collections::VecDeque, rc::Rc, sync::Arc, time::Duration};

use consensus_actors::{Family, Result, Storage, eventual::LastWrite, prelude::*};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    operator::Operator,
    program::Release,
    rest::{await_service, eventually, served},
    service::{Service, node_id},
};
use crate::{
    base::error::Code,
    config::{protocols::Protocol, sharding::Sharding},
    node::{
        Shared,
        directory::members::known_members,
        operations::erasure::{ErasureScope, advance},
        regions::splitting::split_region,
    },
    surroundings::DiskPath,
    testing::virtual_time::{faults::Cluster, machines::DATA, platform::spawn, random::Random},
};

/// Without faults, an erasure must not take longer.
const PATIENCE: Duration = Duration::from_secs(120);

/// So many persons stay registered for a while, so that snapshots and backups have their addresses.
const REGISTERED_MIN: usize = 5;

/// The person who is never forgotten.
const RESIDENT: u64 = 0;

const PEOPLE: &str = "people";

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, delete)]
struct Person {
    address: String,
}

#[replicated(pub(self))]
impl Person {
    /// Returns the former address, so that a stored reply has it too.
    #[command]
    fn relocate(&mut self, address: String) -> String {
        std::mem::replace(&mut self.address, address)
    }

    #[command(tx)]
    fn clear(&mut self) {
        self.address.clear();
    }

    #[query]
    #[index]
    fn address(&self) -> String {
        self.address.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Letterbox {
    label: LastWrite<String>,
}

#[replicated(pub(self))]
impl Letterbox {
    #[command]
    fn relabel(&mut self, label: String, cx: &mut Cx) {
        self.label.set(cx, label);
    }
}

#[derive(Clone)]
pub(super) struct People {
    persons: Family<Person>,
    /// Their keys are addresses.
    letterboxes: Option<Family<Letterbox>>,
}

impl People {
    pub(super) async fn host(node: &Node, release: Release) -> Result<Self> {
        let storage = if release.is_on_disk { Storage::Disk } else { Storage::Memory };
        let persons = node.family(PEOPLE).storage(storage).await?;
        if !release.has_eventual_family {
            return Ok(Self { persons, letterboxes: None });
        }
        let hosting = node.family("letterboxes").sharding(Sharding::Fixed);
        let letterboxes = hosting.each(|group| group.protocol(Protocol::Eventual)).await?;
        Ok(Self { persons, letterboxes: Some(letterboxes) })
    }

    async fn register(&self, person: u64) -> Result {
        self.persons.at(key_of(person)).relocate(address_of(person)).await.map(drop)
    }

    /// Deletes or overwrites the address of a person.
    async fn forget(&self, person: u64) -> Result {
        if let Some(letterboxes) = &self.letterboxes {
            letterboxes.at(address_of(person)).relabel(address_of(person)).await?;
            letterboxes.at(address_of(person)).delete().await?;
        }
        if person.is_multiple_of(2) {
            self.persons.at(key_of(person)).delete().await
        } else {
            self.persons.at(key_of(person)).clear().await
        }
    }
}

fn key_of(person: u64) -> String {
    format!("{}-{person}", person % 7)
}

const STREET: &str = "Secret Street ";

fn address_of(person: u64) -> String {
    format!("{STREET}{person:04}")
}

/// What the callers know of the persons, apart from the resident.
#[derive(Default)]
pub(super) struct Register {
    last_person: u64,
    /// The persons who are yet to be forgotten.
    registered: VecDeque<u64>,
    gone: Vec<u64>,
}

impl Register {
    /// A restore brings addresses back. The manual advises to delete and erase them again.
    pub(super) fn begin_new_cluster(&mut self) {
        self.registered.extend(self.gone.drain(..));
    }
}

/// Does nothing unless the plan has persons. The cluster has no faults.
pub(super) async fn register_resident(service: &Service) {
    if service.plan.has_people {
        served("a registration", async || people(service).register(RESIDENT).await).await;
    }
}

/// Starts a caller and an operator. Both run until they are aborted.
pub(super) fn start_callers(service: &Rc<Service>, random: &mut Random) -> [JoinHandle<()>; 2] {
    [
        spawn(keep_forgetting(Rc::clone(service), random.fork())),
        spawn(keep_erasing(Operator::new(service, random.fork()))),
    ]
}

/// Checks that an erasure succeeds in a cluster without faults, and that it lasts.
pub(super) async fn check(service: &Rc<Service>, random: &mut Random) {
    let gone = service.model.borrow().people.gone.clone();
    let mut operator = Operator::new(service, random.fork());
    eventually("an erasure", async || erase_and_check(&mut operator, &gone).await).await;
    lose_power(service, &gone).await;
}

fn people(service: &Service) -> People {
    service.hosts().swap_remove(0).handles.people.expect("the plan has them")
}

/// Registers and forgets persons, and sometimes splits their family in between.
async fn keep_forgetting(service: Rc<Service>, mut random: Random) {
    loop {
        sleep(Duration::from_millis(100)).await;
        let Some(host) = service.any_host(&mut random) else { continue };
        let Some(people) = host.handles.people.clone() else { continue };
        if service.plan.sharding == Sharding::Range && random.chance(20) {
            let shared = host.shared();
            let key = key_of(service.model.borrow().people.last_person);
            spawn(host.process.run(async move { split_region(&shared, PEOPLE, Some(&key)).await }));
        }
        if service.model.borrow().people.registered.len() <= REGISTERED_MIN {
            service.model.borrow_mut().people.last_person += 1;
            let person = service.model.borrow().people.last_person;
            if host.process.run(async move { people.register(person).await }).await == Some(Ok(()))
            {
                service.model.borrow_mut().people.registered.push_back(person);
            }
        } else {
            let person = service.model.borrow_mut().people.registered.pop_front();
            let person = person.expect("some are registered");
            if host.process.run(async move { people.forget(person).await }).await == Some(Ok(())) {
                service.model.borrow_mut().people.gone.push(person);
            }
        }
    }
}

async fn keep_erasing(mut operator: Operator) {
    loop {
        sleep(Duration::from_millis(operator.random.between(500, 3_000))).await;
        let gone = operator.service.model.borrow().people.gone.clone();
        // An erasure waits for as long as a fault lasts.
        timeout(PATIENCE / 2, erase_and_check(&mut operator, &gone)).await.ok();
    }
}

/// Runs an erasure through changing nodes. Returns the reason if it is refused.
async fn erase(
    operator: &mut Operator,
    mut cursor: Option<String>,
    scope: ErasureScope,
) -> Result<(), String> {
    let began = Instant::now();
    let mut waiting_for = Vec::new();
    while began.elapsed() < PATIENCE {
        let sent = cursor.clone();
        let request = async move |node: Arc<Shared>| advance(&node, sent.as_deref(), scope).await;
        match operator.request(format!("erase {cursor:?} after {waiting_for:?}"), request).await {
            Ok(erasure) if erasure.done => return Ok(()),
            Ok(erasure) => (cursor, waiting_for) = (erasure.next, erasure.waiting_for),
            Err(error) if error.code() == Code::OrderRefused => return Err(error.to_string()),
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
    panic!("an erasure does not end: {waiting_for:?}");
}

async fn erase_and_check(operator: &mut Operator, gone: &[u64]) -> Result<(), String> {
    let service = Rc::clone(&operator.service);
    let lost_writes = || service.machines.seen().1.of("writes of rows lost");
    let lost_writes_before = lost_writes();
    erase(operator, None, ErasureScope::default()).await?;
    // That fault puts an earlier content back into a file, perhaps after its erasure.
    if lost_writes() == lost_writes_before {
        service.machines.count("erasure");
        check_files(&service, gone);
    }
    Ok(())
}

/// Checks that a loss of power brings no address back, and that the resident still has one.
async fn lose_power(service: &Rc<Service>, gone: &[u64]) {
    service.nodes().into_iter().for_each(|node| service.machines.crash(node, true));
    check_files(service, gone);
    service.nodes().into_iter().for_each(|node| service.restart(node));
    await_service(service).await;
    let read = async || people(service).persons.at(key_of(RESIDENT)).address().await;
    assert_eq!(served("a read", read).await, address_of(RESIDENT), "a live value is lost");
    check_files(service, gone);
}

/// Searches the files of all nodes but the removed ones, whose disks the operator must destroy.
fn check_files(service: &Service, gone: &[u64]) {
    let hosts = service.hosts();
    let is_removed = |node: &u64| {
        hosts.iter().any(|host| known_members(&host.shared()).is_retired(node_id(*node)))
    };
    for node in service.nodes().into_iter().filter(|node| !is_removed(node)) {
        check_path(node, &service.machines.surroundings(node).path(DATA), gone);
    }
}

fn check_path(node: u64, path: &DiskPath, gone: &[u64]) {
    if path.is_directory() {
        return path
            .list()
            .unwrap()
            .iter()
            .for_each(|name| check_path(node, &path.join(name), gone));
    }
    let content = path.read().unwrap_or_default();
    for rest in String::from_utf8_lossy(&content).split(STREET).skip(1) {
        let person = rest.get(..4).and_then(|digits| digits.parse().ok());
        if let Some(person) = person.filter(|person| gone.contains(person)) {
            panic!("an erased address is in {} of node {node}: that of {person}", path.display());
        }
    }
}
