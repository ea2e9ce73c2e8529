//! Under PBFT: restarts with another `public.json`, a log that is far ahead of the clocks, and a
//! state that differs between the nodes.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use consensus_actors::prelude::*;
use consensus_core::pbft::{KeyHistory, SecretKey};
use serde_json::json;
use tokio::time::sleep;

use super::{lean::add_name, run, settings::doctor};
use crate::{
    config::protocols::Protocol,
    net::keys::{
        Keys,
        files::{PUBLIC_FILE, read_keyrings},
    },
    node::operations::membership::approvals,
    replicated::client::Client,
    testing::virtual_time::{
        faults::Cluster,
        machines::client_machine,
        name_list::{NameList, command},
        network::address,
        search::{
            plan::Plan,
            program::NAMES,
            service::{Service, node_id},
        },
    },
};

const DAY_MS: i64 = 24 * 3_600 * 1_000;

fn on_four_nodes(scenario: impl AsyncFnOnce(Rc<Service>) + 'static) {
    run(Plan { protocol: Protocol::Pbft, ..Plan::lean(4) }, async |service, _| {
        add_name(&service.running(1), 1).await;
        scenario(service).await;
    });
}

async fn approve(service: &Service, node: u64, keys: Keys) {
    let host = service.running(node);
    let approval = host.ask(async move |node| approvals::approve(&node, keys, false).await);
    approval.await.expect("the file is accepted");
}

/// Lets some owners approve a fifth node. Then restarts three nodes with a file that has a rotation
/// in its place. Returns whether that rotation comes into force.
async fn restart_with_other_file(service: &Rc<Service>, first_approvers: &[u64]) -> bool {
    let mut other_owners = service.owners.borrow().clone();
    service.owners.borrow_mut().change(None, Some(5));
    for node in first_approvers {
        service.owners.borrow_mut().hand_out(*node);
        approve(service, *node, service.keys_of(*node)).await;
    }
    other_owners.change(None, Some(2));
    service.owners.replace(other_owners);
    for node in [1, 2, 3] {
        service.owners.borrow_mut().hand_out(node);
        service.reconfigure(node, |_| {}).await;
        service.await_host(node).await;
    }
    sleep(Duration::from_secs(10)).await;
    let node = service.running(1).shared();
    node.identity.auth.as_ref().expect("it has keys").keyring_in_force().epoch() == 2
}

// Goal: restarts do not take back what a quorum has approved. The nodes serve, and `doctor` tells.
#[test]
fn restart_keeps_the_approval_of_a_quorum() {
    on_four_nodes(async |service| {
        let is_rotated = restart_with_other_file(&service, &[1, 2, 3]).await;
        assert!(!is_rotated, "the approval is taken back");
        add_name(&service.running(1), 2).await;
        let findings = doctor(&service, 4).await;
        assert!(findings.contains("does not count as approved"), "{findings}");
    });
}

// Goal: the owners can leave a file without a quorum by restarts alone.
#[test]
fn restart_leaves_a_file_without_a_quorum() {
    on_four_nodes(async |service| assert!(restart_with_other_file(&service, &[1, 2]).await));
}

// Goal: a node does not wait for a last snapshot that no quorum is left to order.
#[test]
fn shutdown_without_a_quorum_is_quick() {
    for (protocol, nodes) in [(Protocol::Pbft, 4), (Protocol::EPaxos, 3)] {
        run(Plan { protocol, ..Plan::lean(nodes) }, async move |service, _| {
            add_name(&service.running(1), 1).await;
            service.give_up(2);
            service.give_up(3);
            let began = tokio::time::Instant::now();
            service.reconfigure(1, |_| {}).await;
            let took = began.elapsed();
            assert!(took < Duration::from_secs(15), "{protocol:?}: the shutdown takes {took:?}");
        });
    }
}

// Goal: nor does it wait if all voters run, but cannot store that order.
#[test]
fn shutdown_beside_stalled_disks_is_quick() {
    for (protocol, nodes) in [(Protocol::Pbft, 4), (Protocol::EPaxos, 3)] {
        run(Plan { protocol, ..Plan::lean(nodes) }, async move |service, _| {
            add_name(&service.running(1), 1).await;
            for node in service.others(1) {
                service.machines.disk(node).set_sync_delay(Duration::from_secs(3_600));
            }
            let began = tokio::time::Instant::now();
            service.reconfigure(1, |_| {}).await;
            let took = began.elapsed();
            let limit = 15 * service.election_timeout();
            assert!(took < limit, "{protocol:?}: the shutdown takes {took:?}");
        });
    }
}

/// Writes the keys of a client into a folder, and gives its public key to all nodes. Returns the
/// file with its secret key.
async fn add_client(service: &Service, folder: &Path) -> PathBuf {
    const SECRET: [u8; 32] = [77; 32];
    let keyring = service.keys_of(1).keyring;
    let key_of = |node| hex::encode(keyring.replica(node_id(node)).unwrap().to_bytes());
    let nodes = BTreeMap::from_iter(service.nodes().into_iter().map(|node| (node, key_of(node))));
    let client = hex::encode(SecretKey::from_bytes(&SECRET).public().to_bytes());
    let public = json!({ "epoch": keyring.epoch(), "nodes": nodes, "clients": { "shop": client } });
    fs::write(folder.join(PUBLIC_FILE), public.to_string()).unwrap();
    let key_file = folder.join("client-shop.key");
    fs::write(&key_file, hex::encode(SECRET)).unwrap();
    fs::set_permissions(&key_file, Permissions::from_mode(0o600)).unwrap();
    for node in service.nodes() {
        let secrets = vec![service.keys_of(node).secret];
        let history = KeyHistory::new(read_keyrings(folder).unwrap(), secrets).unwrap();
        approve(service, node, Keys::of_history(history, node_id(node)).unwrap()).await;
    }
    key_file
}

// Goal: a remote client is served after the clocks of all nodes were days ahead.
#[test]
fn remote_client_is_served_after_the_clocks_were_ahead() {
    on_four_nodes(async |service| {
        let folder = tempfile::tempdir().unwrap();
        let key_file = add_client(&service, folder.path()).await;
        service.nodes().into_iter().for_each(|node| service.machines.set_wall(node, 3 * DAY_MS));
        sleep(Duration::from_secs(1)).await;
        add_name(&service.running(1), 2).await;
        service.nodes().into_iter().for_each(|node| service.machines.set_wall(node, 0));
        sleep(Duration::from_secs(3)).await;

        let machine = client_machine(1);
        service.machines.add(machine);
        let addresses = service.nodes().into_iter().map(|node| address(node).to_string());
        let connecting = Client::<NameList>::connect(addresses, NAMES).key_file(key_file);
        let client = connecting.within(service.machines.surroundings(machine)).await.unwrap();
        for name in [3, 4] {
            let standing = client.apply(&command(name, 0)).await.expect("the client is served");
            assert_eq!(standing.length, name);
        }
    });
}

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
struct Ticket {
    #[replica(trust = "a false promise")]
    number: u64,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Counter {
    last: Ticket,
}

thread_local! {
    /// All simulated nodes share it, so each draws another number.
    static DRAWN: Cell<u64> = const { Cell::new(0) };
}

#[replicated]
impl Counter {
    #[command]
    fn draw(&mut self) {
        self.last.number = DRAWN.replace(DRAWN.get() + 1);
    }
}

// Goal: `doctor` reports replicas whose snapshots differ in a field that their digests skip.
#[test]
fn doctor_reports_snapshots_without_a_quorum() {
    on_four_nodes(async |service| {
        let mut counters = Vec::new();
        for host in service.hosts() {
            let node = host.handles.node.clone();
            let hosting = async move { node.host::<Counter>("counter").snapshot_every(5).await };
            counters.push(host.process.run(hosting).await.expect("the node runs").unwrap());
        }
        for _ in 0..10 {
            counters[0].draw().deadline("30s").await.expect("the cluster serves");
        }
        let findings = doctor(&service, 1).await;
        assert!(findings.contains("no quorum agrees on a snapshot of counter"), "{findings}");
        assert!(!findings.contains(NAMES), "{findings}");
    });
}
