//! The run in which an operator erases again and again, while faults come and go, members change and
//! regions move. Some seeds first restore or recover the cluster.
//!
//! Each person has an address that occurs nowhere else. Whenever an erasure succeeds, all files are
//! searched for the addresses that were gone when it began. `rules.rs` has a fixed sequence for each
//! safety rule.

mod rules;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use consensus_actors::{Family, Result, Storage, eventual::LastWrite, prelude::*};
use tokio::time::{Instant, sleep};

use super::{
    callers::{Callers, Work},
    new_cluster,
    operator::{self, Action, Operator},
    plan::{Ending, Plan},
    program::Release,
    rest::{self, await_service, eventually},
    service::Service,
    storm::{FAULTS, Storm},
};
use crate::{
    base::error::Code,
    config::{protocols::Protocol, sharding::Sharding},
    node::{
        Shared,
        operations::erasure::{ErasureScope, advance},
        regions::splitting::split_region,
    },
    surroundings::DiskPath,
    testing::virtual_time::{
        faults::{Cluster, end_all_faults},
        machines::DATA,
        platform::spawn,
        random::Random,
    },
};

const STORM: Duration = Duration::from_secs(20);

/// Without faults, an erasure must not take longer.
const PATIENCE: Duration = Duration::from_secs(120);

/// So many persons are registered before a restore.
const FIRST_PEOPLE: u64 = 20;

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

fn calm_plan(protocol: Protocol) -> Plan {
    let nodes = if protocol.is_byzantine() { 4 } else { 3 };
    Plan {
        protocol,
        has_people: true,
        keys: 2,
        work: vec![Work::Note],
        snapshot_every: 10_000,
        ..Plan::calm(nodes)
    }
}

pub(super) fn choose_plan(protocol: Protocol, random: &mut Random) -> Plan {
    let can_shard = !protocol.is_leaderless() && !protocol.is_byzantine();
    let is_sharded = can_shard && random.chance(600);
    let is_on_disk = can_shard && random.chance(500);
    let mut actions = vec![Action::Merge, Action::Move, Action::Backup];
    actions.extend(
        [Action::Add, Action::Replace, Action::Drain].into_iter().filter(|_| random.chance(400)),
    );
    actions.extend(is_on_disk.then_some(Action::SwitchStorage));
    let share_of_faults = random.pick(&[0, 100, 300]);
    Plan {
        nodes: if is_sharded || protocol.is_byzantine() { 4 } else { 3 },
        sharding: if is_sharded { Sharding::Range } else { Sharding::Fixed },
        storage_memory: is_on_disk.then(|| random.pick(&[2_000, 400_000])),
        has_eventual_family: !protocol.is_byzantine() && random.chance(250),
        lacks_memory: random.chance(150),
        snapshot_every: random.pick(&[40, 10_000]),
        faults: FAULTS.into_iter().filter(|_| random.chance(share_of_faults)).collect(),
        actions,
        ending: random.pick(&[Ending::None, Ending::None, Ending::Restore, Ending::Recover]),
        ..calm_plan(protocol)
    }
}

pub(super) async fn play(mut service: Rc<Service>, random: &mut Random) {
    await_service(&service).await;
    for person in 0..FIRST_PEOPLE {
        people(&service).register(person).await.expect("the cluster serves");
    }
    service = match service.plan.ending {
        Ending::None => service,
        Ending::Restore => restore(&service, random).await,
        Ending::Recover => new_cluster::recover(&service, None, random),
    };
    await_service(&service).await;
    operator::resume(&service, random).await;
    people(&service).register(0).await.expect("the cluster serves");

    let callers = Callers::start(&service, random.fork());
    let operator = spawn(Operator::new(&service, random.fork()).work_for(STORM));
    let mut storm = Storm::new(&service, random.fork());
    let gone = RefCell::new(Vec::new());
    let mut eraser = Operator::new(&service, random.fork());
    let keep_erasing = async {
        loop {
            sleep(Duration::from_millis(500)).await;
            let gone_before = gone.borrow().clone();
            erase_and_check(&mut eraser, &gone_before).await.ok();
        }
    };
    tokio::select! {
        biased;
        () = storm.rage(STORM) => {}
        () = keep_forgetting(&service, &gone, random.fork()) => {}
        () = keep_erasing => {}
    }
    tracing::info!(target: "phase", "all faults end");
    end_all_faults(&service);
    service.level_clocks();
    operator.await.expect("the operator comes to an end").finish().await;
    await_service(&service).await;
    let gone = gone.take();
    eventually("an erasure", async || erase_and_check(&mut eraser, &gone).await).await;
    callers.stop().await;
    lose_power(&service, &gone).await;
    rest::check(&service, random).await;
}

async fn restore(old: &Rc<Service>, random: &mut Random) -> Rc<Service> {
    let backup = Operator::new(old, random.fork()).last_backup().await;
    new_cluster::restore(old, backup)
}

fn people(service: &Service) -> People {
    service.hosts().swap_remove(0).handles.people.expect("the plan has them")
}

/// Registers and forgets all persons but number 0, and sometimes splits their family in between.
async fn keep_forgetting(service: &Service, gone: &RefCell<Vec<u64>>, mut random: Random) {
    for person in 1..u64::MAX {
        sleep(Duration::from_millis(200)).await;
        let Some(host) = service.any_host(&mut random) else { continue };
        if service.plan.sharding == Sharding::Range && random.chance(80) {
            let shared = host.shared();
            spawn(
                host.process
                    .run(async move { split_region(&shared, PEOPLE, Some(&key_of(person))).await }),
            );
        }
        let people = host.handles.people.expect("the plan has them");
        let calls = async move {
            if person >= FIRST_PEOPLE {
                people.register(person).await?;
            }
            people.forget(person).await
        };
        if let Some(Ok(())) = host.process.run(calls).await {
            gone.borrow_mut().push(person);
        }
    }
}

/// Runs an erasure through changing nodes. Returns the reason if it is refused.
pub(super) async fn erase(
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
    erase(operator, None, ErasureScope::default()).await?;
    operator.service.machines.count("erasure");
    check_files(&operator.service, gone);
    Ok(())
}

/// Checks that a loss of power brings no address back, and that person 0 still has one.
async fn lose_power(service: &Rc<Service>, gone: &[u64]) {
    service.nodes().into_iter().for_each(|node| service.machines.crash(node, true));
    check_files(service, gone);
    service.nodes().into_iter().for_each(|node| service.restart(node));
    await_service(service).await;
    let read = async || {
        people(service).persons.at(key_of(0)).address().await.map_err(|error| error.to_string())
    };
    assert_eq!(eventually("a read", read).await, address_of(0), "a live value is lost");
    check_files(service, gone);
}

fn check_files(service: &Service, gone: &[u64]) {
    for node in service.nodes() {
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
