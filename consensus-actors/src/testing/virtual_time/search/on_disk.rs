//! What only families on disk go through: a change of storage, damaged files, and a release that
//! converts their states and so rebuilds their indexes.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use super::{
    callers::Callers,
    rest::{await_service, eventually},
    service::{Service, node_id},
};
use crate::{
    base::sync::lock,
    testing::virtual_time::{
        faults::{Cluster, Faults, end_all_faults},
        machines::DATA,
        random::Random,
    },
};

pub(super) async fn switch_storage(service: &Rc<Service>, node: u64) {
    let is_on_disk = !service.setup(node).release.is_on_disk;
    tracing::info!(target: "operator", "restarts node {node}; it is on disk: {is_on_disk}");
    service.machines.count(if is_on_disk { "switch to disk" } else { "switch to memory" });
    service.reconfigure(node, |setup| setup.release.is_on_disk = is_on_disk).await;
}

/// Damages files or updates the program, while callers work. The cluster must have no faults.
pub(super) async fn play(service: &Rc<Service>, random: &mut Random) {
    await_service(service).await;
    let callers = Callers::start(service, random.fork());
    if tolerates_damage(service) && random.chance(600) {
        damage_files(service, random).await;
    } else {
        convert_states(service, random).await;
    }
    callers.stop().await;
}

/// A replica without its state cannot lead, so the others must be able to elect one of them.
fn tolerates_damage(service: &Service) -> bool {
    service.observer.borrow().all_members().all(|members| {
        let has_witness = service.nodes().into_iter().any(|node| members.is_witness(node_id(node)));
        members.voters().voters().len() >= 3 && !has_witness
    })
}

/// Flips bits in the files of one node again and again, amid the plan's other faults.
pub(super) async fn damage_files(service: &Rc<Service>, random: &mut Random) {
    let mut nodes = service.nodes();
    random.shuffle(&mut nodes);
    let on_disk = nodes.into_iter().find(|node| service.setup(*node).release.is_on_disk);
    let Some(node) = on_disk else { return };
    let mut faults = Faults::new(service, service.plan.faults.clone(), random.fork());
    for _ in 0..3 {
        tracing::info!(target: "fault", "the rows of node {node} are damaged");
        for file in files_of_rows(service, node) {
            service.machines.disk(node).flip_bits(file, random.pick(&[100, 500]));
            service.machines.count("file of rows damaged");
        }
        faults.rage(Duration::from_secs(2)).await;
    }
    end_all_faults(service).await;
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
    service.restart(crashed).await;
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
