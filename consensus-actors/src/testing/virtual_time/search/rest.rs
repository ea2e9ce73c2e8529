//! Checks of a cluster without faults: it serves, finishes all work, and comes to rest.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use consensus_actors::{Error, eventual::Level, transaction::CommitProtocol};
use consensus_core::{GroupId, NodeId, regions::ReplicaId};
use tokio::time::{Instant, sleep};

use super::{
    callers::{account, transfer, write},
    careless::program::{Change, PURSES},
    model::{Effect, Statements},
    name_calls::{self, RECOVERY},
    on_disk::files_of_rows,
    plan::LONG_KEY_BYTES,
    service::{Host, Service, node_id, zone_of},
    tours, trip_orders,
};
use crate::{
    api::findings::{Finding, Findings, cluster::Cluster as Diagnosed},
    base::sync::lock,
    config::sharding::Sharding,
    node::{
        directory::members::known_members,
        health::{diagnosis, readiness::unready_reason},
        regions::{drain_and_move::has_placed_family, summary::describe_regions},
    },
    testing::virtual_time::{faults::Cluster, machines::DATA, random::Random},
    transactions::atomic_commit::with_voter,
};

/// How long a cluster without faults may take for anything.
const PATIENCE: Duration = Duration::from_secs(150);

/// Repeats `attempt` until it succeeds. Panics with its last error if that takes longer than `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(reason) => {
                assert!(began.elapsed() < limit, "{what} takes over {limit:?}: {reason}")
            }
        }
        sleep(Duration::from_millis(400)).await;
    }
}

/// Repeats `attempt` until it succeeds, in a cluster without faults.
pub(super) async fn eventually<T>(
    what: &str,
    attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    within(PATIENCE, what, attempt).await
}

/// Repeats a request until it succeeds, in a cluster without faults.
pub(super) async fn served<T>(what: &str, mut request: impl AsyncFnMut() -> Result<T, Error>) -> T {
    eventually(what, async || request().await.map_err(|error| error.to_string())).await
}

/// Waits until all nodes are ready, and each can read every key.
pub(super) async fn await_service(service: &Rc<Service>) {
    for node in service.nodes() {
        eventually(&format!("the start of node {node}"), async || {
            let host = service.host(node).ok_or("its program has not hosted everything")?;
            unready_reason(&host.shared(), None).map_or(Ok(()), Err)?;
            read_statements(service, &host).await.map(drop)
        })
        .await;
    }
}

pub(super) async fn check(service: &Rc<Service>, random: &mut Random) {
    service.level_clocks();
    await_service(service).await;
    let host = service.hosts().swap_remove(0);
    check_idempotency_keys(service, &host).await;
    check_transactions(service, random).await;
    check_names_and_trips(service, random).await;
    await_end_of_work(service, &host).await;
    check_decisions(service, &host).await;
    check_visits(service).await;
    eventually("the placement of regions", async || check_placement(service, &host)).await;
    eventually("a report of `doctor` without findings", async || {
        check_doctor(service, &host).await
    })
    .await;
    for host in service.hosts() {
        eventually("the reports of releases", async || check_releases(&host)).await;
        check_disk(service, &host).await;
    }
}

/// Checks that a node knows the release of each member, without which it cannot switch versions.
pub(super) fn check_releases(host: &Host) -> Result<(), String> {
    for (name, group) in host.shared().groups.on_all_nodes() {
        let releases = group.log.status.release().members;
        let is_unknown = |member: &NodeId| releases.get(member).is_none_or(Option::is_none);
        if let Some(member) = group.status().membership.members().find(is_unknown) {
            return Err(format!("n{} does not know the release of {member} in {name}", host.id));
        }
    }
    Ok(())
}

/// Waits until each operation has taken effect wholly or not at all, and no key is locked.
pub(super) async fn await_end_of_work(service: &Service, host: &Host) {
    eventually("the end of all work", async || {
        check_desks(service, host)?;
        let statements = read_statements(service, host).await?;
        service.model.borrow().check(&statements, &lock(&service.outside))
    })
    .await;
}

pub(super) async fn check_names_and_trips(service: &Rc<Service>, random: &mut Random) {
    if service.plan.has_name_list {
        let state = name_calls::check_recovery(service).await;
        (0..state.batched).for_each(|_| service.machines.count("command applied in a batch"));
    }
    if service.plan.has_trips {
        tours::check(service, random).await;
        trip_orders::check(service, random).await;
    }
}

/// Waits until all nodes have the same state of a group, and returns it. Witnesses have no state.
pub(super) async fn await_equal_states<S: PartialEq>(
    service: &Service,
    group: &str,
    state_on: impl AsyncFn(&Host) -> Option<S>,
) -> S {
    within(RECOVERY, &format!("the convergence of {group}"), async || {
        let mut states = Vec::new();
        for node in service.nodes() {
            let host = service.host(node).ok_or("a node is down")?;
            let status = host.shared().groups.find(group).expect("it is hosted").status();
            if !status.membership.is_witness(node_id(node)) {
                states.push(state_on(&host).await.ok_or("a replica does not answer")?);
            }
        }
        if states.iter().any(|state| *state != states[0]) {
            return Err("the replicas differ".to_owned());
        }
        Ok(states.swap_remove(0))
    })
    .await
}

pub(super) async fn read_statements(service: &Service, host: &Host) -> Result<Statements, String> {
    let mut statements = Statements::new();
    for key in service.keys() {
        let length_before = service.model.borrow().length(key);
        let query = account(service, &host.handles.families, key).statement();
        let answer = host.process.run(query.into_future()).await.ok_or("the node has ended")?;
        let (notes, cents) = answer.map_err(|error| format!("{key:?}: {error}"))?;
        let end = (notes.len() as u64, notes.last().copied().unwrap_or_default());
        service.model.borrow_mut().on_read(key, length_before, end);
        statements.insert(key, (notes, cents));
    }
    Ok(statements)
}

/// A sharded family must make room for more idempotency keys, since no state has many of them.
async fn check_idempotency_keys(service: &Rc<Service>, host: &Host) {
    if !has_placed_family(&host.shared()) {
        return;
    }
    for key in service.keys() {
        served(&format!("a command with an idempotency key to {key:?}"), async || {
            let service = Rc::clone(service);
            let account = account(&service, &host.handles.families, key);
            let command = move |id: u64| account.touch(id).key(id.to_string());
            let probe = async move { write(&service, key, Effect::None, command).await };
            host.process.run(probe).await.expect("the node runs")
        })
        .await;
    }
}

/// Each node must be able to commit a transaction, also on groups of which it has no replica.
async fn check_transactions(service: &Rc<Service>, random: &mut Random) {
    for host in service.hosts() {
        let seed = random.next();
        served(&format!("a transaction on node {}", host.id), async || {
            let service = Rc::clone(service);
            let handles = host.handles.clone();
            // Each attempt uses the same keys.
            let probe =
                async move { transfer(&service, &handles.families, &mut Random::new(seed)).await };
            host.process.run(probe).await.expect("the node runs")
        })
        .await;
    }
}

/// No branch may stay in doubt at a service, unless three-phase commit has lost a participant.
fn check_desks(service: &Service, host: &Host) -> Result<(), String> {
    let members = known_members(&host.shared());
    let has_removed_nodes = members.retired().next().is_some();
    let all_nodes = || members.members().chain(members.retired());
    for (branch, id) in lock(&service.outside).desks.prepared() {
        let is_of = |home, voter| branch.home == with_voter(home, voter);
        let may_lack_majority = has_removed_nodes
            && all_nodes().any(|node| is_of(CommitProtocol::ThreePhaseCommit.home(), node));
        if !may_lack_majority {
            return Err(format!("booking {id} is in doubt: {branch:?}"));
        }
    }
    Ok(())
}

async fn check_decisions(service: &Service, host: &Host) {
    let decisions = service.model.borrow().decisions();
    for (name, value) in decisions {
        let decided = served(&format!("reading the decision {name}"), async || {
            let decided = host.handles.node.decided::<u64>(&name).into_future();
            host.process.run(decided).await.expect("the node runs")
        })
        .await;
        assert_eq!(decided, Some(value), "the decision {name} has changed");
    }
}

/// The eventual family must have each visit that a quorum has acknowledged, and none twice.
async fn check_visits(service: &Service) {
    let acknowledged = service.model.borrow().visits_acknowledged;
    let attempted = service.model.borrow().visits_attempted;
    let host = service.hosts().swap_remove(0);
    let Some(pages) = &host.handles.pages else { return };
    eventually("the merging of the eventual family", async || {
        let query = pages.at(service.generation.to_string()).visits().read(Level::Quorum);
        let answer = host.process.run(query.into_future()).await.expect("the node runs");
        let visits = answer.map_err(|error| error.to_string())?;
        assert!(visits <= attempted, "{attempted} visits are counted as {visits}");
        let found = host.process.run(pages.by_visits().equal(visits).keys()).await;
        let found = found.expect("the node runs").map_err(|error| error.to_string())?;
        if visits > 0 && !found.items.contains(&service.generation.to_string()) {
            return Err(format!("a lookup does not find the page with {visits} visits"));
        }
        match visits >= acknowledged {
            true => Ok(()),
            false => Err(format!("{acknowledged} visits are counted as {visits}")),
        }
    })
    .await;
}

/// No region may move, each node must be within its capacity, and deleted replicas must be gone.
fn check_placement(service: &Service, host: &Host) -> Result<(), String> {
    let list = describe_regions(&host.shared(), None);
    if let Some(region) =
        list.regions.iter().find(|region| region.moving.is_some() || region.hand_over.is_some())
    {
        return Err(format!(
            "{} still moves; its hand-over is {:?}",
            region.name, region.hand_over
        ));
    }
    // Only one node is small, so the regions fit if three other voters are left.
    if let Some(node) = list.nodes.iter().find(|node| node.bytes > node.capacity)
        && known_members(&host.shared()).voters().voters().len() > 3
    {
        return Err(format!(
            "node {} has {} bytes, and room for {}",
            node.id, node.bytes, node.capacity
        ));
    }
    for other in service.hosts() {
        let own = list.regions.iter().filter(|region| region.nodes.contains(&other.id));
        let kept = Vec::from_iter(own.map(|region| region.name.as_str()));
        leftover_replicas(service, &other, &kept)?;
    }
    Ok(())
}

/// Returns an error if a node's disk has snapshots of another region than those in `kept`.
pub(super) fn leftover_replicas(
    service: &Service,
    host: &Host,
    kept: &[&str],
) -> Result<(), String> {
    /// No region has had more replicas than this in one run.
    const GENERATIONS_MAX: u32 = 100;
    let disk = service.machines.disk(host.id);
    let directories =
        ["snapshots", "rows"].map(|kind| disk.list(format!("{DATA}/{kind}"))).concat();
    for (name, group) in host.shared().groups.all() {
        if !group.is_placed() || kept.contains(&name.as_str()) {
            continue;
        }
        for generation in 0..GENERATIONS_MAX {
            let storage =
                ReplicaId { node: host.shared().id, generation }.storage(GroupId::named(&name));
            if directories.contains(&format!("{:016x}", storage.0)) {
                return Err(format!("node {} still has files of {name}", host.id));
            }
        }
    }
    Ok(())
}

/// Returns what `doctor` finds on a node.
pub(super) async fn findings_on(host: &Host) -> Vec<Finding> {
    let diagnoses = host.ask(async |node| diagnosis::with_placement(&node).await).await;
    let mut findings = Findings::default();
    Diagnosed::new(&diagnoses).check(&mut findings);
    findings.0
}

pub(super) async fn check_doctor(service: &Service, host: &Host) -> Result<(), String> {
    let findings = findings_on(host).await;
    // The operator may have removed the last voter of a zone.
    let members = known_members(&host.shared());
    let zones = BTreeSet::from_iter(members.voters().voters().map(|voter| zone_of(voter.number())));
    let lacks_zone = service.plan.has_zones && zones.len() < 3;
    // `check_desks` has accepted these branches.
    let has_branches_in_doubt = !lock(&service.outside).desks.prepared().is_empty();
    let is_restored = host.shared().identity.seed_id.restored_at().is_some();
    // That release writes to its new field too early, which `doctor` must report for an hour.
    let writes_early = service.plan.next_release == Some(Change::EarlyField);
    let early_write =
        format!("{PURSES} has discarded what commands wrote to the new field `points`");
    let is_true = |problem: &str| {
        TRUE_FINDINGS.iter().any(|words| problem.contains(words))
            // `Service::configure` gives every third node another value.
            || problem.contains("differ in `clock_slew`")
            || service.plan.has_wrong_clocks() && problem.contains("ahead of the clocks")
            || service
                .plan
                .liar
                .is_some_and(|liar| problem.contains(&format!("n{liar} signed two")))
            || is_restored && problem.contains("the cluster has no backup")
            || writes_early && problem.starts_with(&early_write)
            || lacks_zone && problem.contains("the loss of one zone")
            || lacks_room_for_repairs(host) && problem.contains("lack replicas")
            || has_branches_in_doubt && problem.contains("has branches in doubt")
    };
    match findings.into_iter().find(|finding| !is_true(&finding.problem)) {
        Some(finding) => Err(finding.problem),
        None => Ok(()),
    }
}

/// Returns whether some regions have too few replicas, and none of these fits on a further voter.
fn lacks_room_for_repairs(host: &Host) -> bool {
    let list = describe_regions(&host.shared(), None);
    let members = known_members(&host.shared());
    let voters =
        Vec::from_iter(list.nodes.iter().filter(|node| members.is_voter(node_id(node.id))));
    let short = Vec::from_iter(
        list.regions.iter().filter(|region| region.nodes.len() < voters.len().min(3)),
    );
    !short.is_empty()
        && short.iter().all(|region| {
            let mut others = voters.iter().filter(|node| !region.nodes.contains(&node.id));
            others.all(|node| node.bytes + region.bytes > node.capacity)
        })
}

/// Words in the findings that a plan causes on purpose: a small table of keys, a small node, and a
/// single state that is larger than a region should be.
const TRUE_FINDINGS: [&str; 3] =
    ["idempotency keys", "% of its capacity", "is too large or too busy"];

/// The journal and the snapshots must not grow with the number of calls.
async fn check_disk(service: &Service, host: &Host) {
    let plan = &service.plan;
    let node = host.id;
    let mut states = plan.large_bytes_in_all() + 200_000;
    // Under `range`, each idempotency key is stored together with the whole key of its state.
    if plan.sharding == Sharding::Range && plan.has_long_keys {
        states += count_idempotency_keys(host).await * LONG_KEY_BYTES as u64;
    }
    let limit = 30 * plan.segment_bytes() + 6 * states;
    let disk = service.machines.disk(node);
    let mut used = disk.used_bytes();
    for file in files_of_rows(service, node) {
        // redb begins with a sparse file of 1 MiB, and doubles its length when it needs room.
        let length = disk.length(&file);
        assert!(length <= (4 << 20) + 20 * states, "{file} on node {node} has {length} bytes");
        used -= length;
    }
    assert!(used <= limit, "the disk of node {node} has {used} bytes, and {limit} should suffice");
}

async fn count_idempotency_keys(host: &Host) -> u64 {
    let mut count = 0;
    for group in host.shared().groups.all().values().filter(|group| group.router.is_some()) {
        let usage = group.log.replica().ask(|host| host.replica().key_usage(host.replica().now()));
        count += usage.await.map_or(0, |usage| usage.kept as u64);
    }
    count
}
