//! What only families on disk go through: a change of storage, crashes during checkpoints, files
//! that are damaged, hang or are swapped, and a release that converts their states.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use super::{
    callers::{Callers, Work, call_key},
    rest::{await_service, eventually},
    service::{Service, node_id},
    storm::Storm,
    timeline::DAMAGE_INJECTED,
};
use crate::{
    base::{runtime::join_all, sync::lock},
    testing::virtual_time::{
        disk::PlannedFailure,
        faults::{Cluster, end_all_faults, start_if_stopped},
        machines::DATA,
        platform::spawn,
        random::Random,
    },
};

pub(super) async fn switch_storage(service: &Rc<Service>, node: u64) {
    let is_on_disk = !service.setup(node).release.is_on_disk;
    tracing::info!(target: "operator", "restarts node {node}; it is on disk: {is_on_disk}");
    service.machines.count(if is_on_disk { "switch to disk" } else { "switch to memory" });
    service.reconfigure(node, |setup| setup.release.is_on_disk = is_on_disk).await;
}

/// Interrupts checkpoints, lets files hang or swaps them, and then damages files or updates the
/// program, while callers work. The cluster must have no faults.
pub(super) async fn play(service: &Rc<Service>, random: &mut Random) {
    await_service(service).await;
    let callers = Callers::start(service, random.fork());
    interrupt_checkpoints(service, random).await;
    if random.chance(500) {
        hang_files(service, random).await;
    } else {
        swap_files(service, random).await;
    }
    if tolerates_damage(service) && random.chance(600) {
        damage_files(service, random).await;
    } else {
        convert_states(service, random).await;
    }
    callers.stop().await;
}

/// Cuts the power of a node at some step of its checkpoints, several times.
pub(super) async fn interrupt_checkpoints(service: &Rc<Service>, random: &mut Random) {
    let Some(node) = any_node_on_disk(service, random) else { return };
    let disk = service.machines.disk(node);
    for _ in 0..3 {
        sleep(Duration::from_millis(700)).await;
        tracing::info!(target: "fault", "the power fails during checkpoints [{node}]");
        let failure =
            random.pick(&[PlannedFailure::PowerBeforeSync, PlannedFailure::PowerAfterSync]);
        disk.plan_failure(failure, random.between(1, 12));
        request_checkpoints(service, node);
        sleep(Duration::from_millis(300)).await;
        if disk.has_failed() {
            service.machines.count("power lost during checkpoints");
        }
        disk.cancel_failure();
        start_if_stopped(service, node, true);
    }
    await_service(service).await;
}

fn request_checkpoints(service: &Service, node: u64) {
    let Some(host) = service.host(node) else { return };
    for group in host.shared().groups.all().values() {
        if lock(&group.log.status.storage).is_some() {
            spawn(group.take_snapshot());
        }
    }
}

fn any_node_on_disk(service: &Service, random: &mut Random) -> Option<u64> {
    let mut nodes = service.nodes();
    random.shuffle(&mut nodes);
    nodes.into_iter().find(|node| service.setup(*node).release.is_on_disk)
}

/// A replica without its state cannot lead, so the others must be able to elect one of them.
fn tolerates_damage(service: &Service) -> bool {
    service.observer.borrow().all_members().all(|members| {
        let has_witness = service.nodes().into_iter().any(|node| members.is_witness(node_id(node)));
        members.voters().voters().len() >= 3 && !has_witness
    })
}

pub(super) async fn hang_files(service: &Rc<Service>, random: &mut Random) {
    let Some(node) = any_node_on_disk(service, random) else { return };
    let time = Duration::from_secs(random.between(2, 10));
    tracing::info!(target: "fault", "the files of rows hang for {time:?} [{node}]");
    service.machines.count("files of rows hang");
    service.machines.disk(node).hang_rows_for(time);
    sleep(time).await;
    await_service(service).await;
}

/// Starts a node with the file of another region or node in place of one of its own, and later with
/// the right one again. To a node, the files of a peer are as foreign as those of another cluster.
pub(super) async fn swap_files(service: &Rc<Service>, random: &mut Random) {
    let mut files = Vec::new();
    for node in service.nodes().into_iter().filter(|node| service.setup(*node).release.is_on_disk) {
        files.extend(
            chained_files(service, node).into_iter().map(|(path, content)| (node, path, content)),
        );
    }
    random.shuffle(&mut files);
    let [(node, path, own), (_, _, foreign), ..] = &files[..] else { return };
    tracing::info!(target: "fault", "{path} is swapped [{node}]");
    service.machines.count("file of rows swapped");
    let disk = service.machines.disk(*node);
    service.machines.crash(*node, false);
    disk.overwrite(path, 0, foreign);
    service.restart(*node);
    sleep(Duration::from_secs(3)).await;
    service.machines.crash(*node, false);
    assert!(disk.content(path).starts_with(foreign), "a foreign file is changed");
    disk.overwrite(path, 0, own);
    service.restart(*node);
    await_service(service).await;
}

/// Returns the path and the content of each file in format 2 that a node uses.
pub(super) fn chained_files(service: &Service, node: u64) -> Vec<(String, Vec<u8>)> {
    let disk = service.machines.disk(node);
    let paths = files_of_rows(service, node).into_iter().filter(|path| path.ends_with(".redb"));
    let files = paths.map(|path| (path.clone(), disk.content(path)));
    files.filter(|(_, content)| content.starts_with(b"CXROWS")).collect()
}

/// Flips bits in the files of one node, or undoes writes to them, amid the plan's other faults.
pub(super) async fn damage_files(service: &Rc<Service>, random: &mut Random) {
    const PAGE_BYTES: usize = 4 << 10;
    let Some(node) = any_node_on_disk(service, random) else { return };
    let disk = service.machines.disk(node);
    disk.set_congested(random.chance(500));
    let mut storm = Storm::new(service, random.fork());
    let earlier_files = chained_files(service, node);
    if random.chance(400) {
        damage_before_calls(service, node, random).await;
    }
    let rounds_with_lost_writes = random.pick(&[0, 2]);
    for round in 0..3 {
        tracing::info!(target: "fault", "{DAMAGE_INJECTED} [{node}]");
        request_checkpoints(service, node);
        if round < rounds_with_lost_writes {
            for (file, content) in &earlier_files {
                let start = PAGE_BYTES * random.between(0, 10) as usize;
                disk.overwrite(file, start, &content[start..]);
                service.machines.count("writes of rows lost");
            }
        } else {
            for file in files_of_rows(service, node) {
                disk.flip_bits(file, random.pick(&[100, 500]));
                service.machines.count("file of rows damaged");
            }
        }
        storm.rage(Duration::from_secs(2)).await;
    }
    end_all_faults(service);
}

/// Damages the files of a node, and calls all keys through it at once. Otherwise a checkpoint would
/// nearly always meet the damage before a query or a command does.
async fn damage_before_calls(service: &Rc<Service>, node: u64, random: &mut Random) {
    request_checkpoints(service, node);
    sleep(Duration::from_millis(200)).await;
    let Some(host) = service.host(node) else { return };
    tracing::info!(target: "fault", "{DAMAGE_INJECTED} [{node}]");
    for file in files_of_rows(service, node) {
        service.machines.disk(node).flip_bits(file, 500);
    }
    service.machines.count("rows damaged before calls");
    let work = random.pick(&[Work::Read, Work::Note]);
    let calls = service.keys().into_iter().map(|key| {
        let handles = host.handles.clone();
        host.process.run(call_key(Rc::clone(service), handles, key, work, random.fork()))
    });
    join_all(calls).await;
}

/// Updates all nodes to a release with another form of the states. The first node goes back to the
/// previous release once, which must still be able to read its files.
pub(super) async fn convert_states(service: &Rc<Service>, random: &mut Random) {
    let nodes = service.nodes();
    let trial = [(nodes[0], true), (nodes[0], false)];
    for (node, converts) in trial.into_iter().chain(nodes.iter().map(|node| (*node, true))) {
        tracing::info!(target: "operator", "restarts node {node}; it converts states: {converts}");
        service.reconfigure(node, |setup| setup.release.converts_states = converts).await;
        sleep(Duration::from_millis(random.between(300, 1_500))).await;
    }
    service.machines.count("update that converts states");
    let crashed = random.pick(&nodes);
    service.machines.crash(crashed, true);
    service.restart(crashed);
    await_service(service).await;
    eventually("the conversion of all rows", async || {
        for (name, group) in service.hosts().iter().flat_map(|host| host.shared().groups.all()) {
            let storage = lock(&group.log.status.storage).clone().unwrap_or_default();
            if storage.converting || !storage.building_indexes.is_empty() {
                return Err(format!("{name} has {storage:?}"));
            }
        }
        Ok(())
    })
    .await;
}

/// Returns the paths of a node's files of rows.
pub(super) fn files_of_rows(service: &Service, node: u64) -> Vec<String> {
    let disk = service.machines.disk(node);
    let mut files = Vec::new();
    for replica in disk.list(format!("{DATA}/rows")) {
        let directory = format!("{DATA}/rows/{replica}");
        files.extend(disk.list(&directory).iter().map(|name| format!("{directory}/{name}")));
    }
    files
}
