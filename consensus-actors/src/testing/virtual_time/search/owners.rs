//! The owners of the nodes under PBFT: the keyrings on which they agree, and their approvals.

use std::{collections::BTreeMap, sync::Arc};

use consensus_core::pbft::{KeyHistory, Keyring};

use super::{
    rest::eventually,
    service::{Host, Service, node_id},
};
use crate::{
    base::error::Code,
    net::keys::{Keys, key_in_process},
    node::operations::membership::approvals,
    testing::virtual_time::faults::Cluster,
};

#[derive(Clone, Default)]
pub(super) struct Owners {
    /// The keyrings of this cluster, from the first to the latest.
    keyrings: Vec<Arc<Keyring>>,
    /// How many of them each node has on its disk, if it has more than the first.
    listed_counts: BTreeMap<u64, usize>,
}

impl Owners {
    /// Each new cluster begins with a higher epoch than the one before it has reached.
    pub(super) fn new(founders: &[u64], earlier: &Self) -> Self {
        let epoch = earlier.keyrings.last().map_or(1, |keyring| keyring.epoch() + 1);
        let ids = founders.iter().copied().map(node_id);
        let replicas = ids.map(|node| (node, key_in_process(node, epoch).public())).collect();
        let keyrings = Keyring::new(epoch, replicas, &[]).into_iter().map(Arc::new).collect();
        Self { keyrings, listed_counts: BTreeMap::new() }
    }

    fn latest(&self) -> &Keyring {
        self.keyrings.last().expect("a cluster under PBFT has a keyring")
    }

    /// Agrees on the next keyring, which lacks `leaving`, and has a new key for `with_new_key`.
    pub(super) fn change(&mut self, leaving: Option<u64>, with_new_key: Option<u64>) {
        let present = self.latest();
        let epoch = present.epoch() + 1;
        let staying = present.replicas().filter(|node| Some(node.number()) != leaving);
        let mut replicas: BTreeMap<_, _> =
            staying.filter_map(|node| Some((node, *present.replica(node)?))).collect();
        if let Some(node) = with_new_key.map(node_id) {
            replicas.insert(node, key_in_process(node, epoch).public());
        }
        let next = Keyring::new(epoch, replicas, &[]).expect("there are few nodes");
        self.keyrings.push(Arc::new(next));
    }

    /// Abandons the last change, as `keys change --back-to` does.
    pub(super) fn go_back(&mut self) {
        let [.., earlier, abandoned] = &self.keyrings[..] else { panic!("nothing has changed") };
        let replicas = earlier.replicas().filter_map(|node| Some((node, *earlier.replica(node)?)));
        let next = Keyring::new(abandoned.epoch() + 1, replicas.collect(), &[]);
        self.keyrings.push(Arc::new(next.expect("the keys were valid before")));
    }

    /// Puts all keyrings on the disk of a node.
    pub(super) fn hand_out(&mut self, node: u64) {
        self.listed_counts.insert(node, self.keyrings.len());
    }

    /// Returns all keyrings without any secret key, as `recover` reads them.
    pub(super) fn public_keys(&self) -> Keys {
        let history = KeyHistory::new(self.keyrings.clone(), Vec::new());
        Keys::without_secret(history.expect("the epochs ascend"))
    }

    /// Returns the keys on the disk of a node.
    pub(super) fn keys_of(&self, node: u64) -> Keys {
        let listed = &self.keyrings[..self.listed_counts.get(&node).copied().unwrap_or(1)];
        let node = node_id(node);
        let secrets = listed.iter().map(|keyring| key_in_process(node, keyring.epoch())).collect();
        let history = KeyHistory::new(listed.to_vec(), secrets).expect("the epochs ascend");
        Keys::of_history(history, node).expect("the node is listed")
    }
}

/// After a restart, a node without records would begin its groups with a rotated key. A node also
/// refuses to approve while a new group has not begun.
fn can_approve(host: &Host) -> bool {
    let node = host.shared();
    let has_records = node.groups.all().values().any(|group| group.status().last.0 > 0);
    has_records && approvals::check_groups_have_begun(&node).is_ok()
}

/// Returns whether a node would use a key that its owner generates now: it approves the key at once,
/// or reads it at its next start. A node that lacks the secret of its key counts as faulty.
pub(super) fn can_take_new_key(service: &Service, node: u64) -> bool {
    let is_down = service.machines.process(node).is_none();
    is_down || service.host(node).is_some_and(|host| can_approve(&host))
}

/// Lets the owner of each running node approve the latest keyring.
pub(super) fn approve_everywhere(service: &Service) {
    for host in service.hosts() {
        let latest_epoch = service.owners.borrow().latest().epoch();
        let shared = host.shared();
        let Some(auth) = &shared.identity.auth else { continue };
        if auth.keys().keyring.epoch() == latest_epoch || !can_approve(&host) {
            continue;
        }
        tracing::info!(target: "operator", "approves epoch {latest_epoch} on node {}", host.id);
        service.owners.borrow_mut().hand_out(host.id);
        let keys = service.keys_of(host.id);
        let approving = async move { approvals::approve(&shared, keys, false).await };
        // The operator does not wait for the answer, because the node may be paused.
        let approved = host.process.run(approving);
        crate::testing::virtual_time::platform::spawn(async move {
            // A group without records may have lost its leader since, or the disk may be full. The
            // next round tries again.
            if let Some(Err(error)) = approved.await
                && !matches!(error.code(), Code::Starting | Code::Disk)
            {
                panic!("the keys of the owners are refused: {error}");
            }
        });
    }
}

/// Repeats the approvals until each running node has the latest keyring. A node that is still
/// starting cannot take it yet.
pub(super) async fn finish_approvals(service: &Service) {
    eventually("the approval of the latest keys", async || {
        approve_everywhere(service);
        let latest_epoch = service.owners.borrow().latest().epoch();
        let is_outdated = |node: &u64| {
            service.machines.process(*node).is_some()
                && service.keys_of(*node).keyring.epoch() < latest_epoch
        };
        let outdated = service.nodes().into_iter().find(is_outdated);
        outdated.map_or(Ok(()), |node| Err(format!("node {node} lacks them")))
    })
    .await;
}

/// Returns whether all groups of some node use the latest keyring, so that another may follow it.
pub(super) fn is_latest_in_force(service: &Service) -> bool {
    let latest_epoch = service.owners.borrow().latest().epoch();
    let uses_latest = |host: &Host| {
        let groups = host.shared().groups.all().into_values();
        let mut keys = groups.filter_map(|group| group.log.status.epoch_keys());
        !service.setup(host.id).release.lacks_family
            && keys.all(|keys| keys.keyring().epoch() == latest_epoch)
    };
    service.hosts().iter().any(uses_latest)
}
