//! Checks that a node fits the cluster, before it is added.

use std::time::Duration;

use consensus_core::{NodeId, replica::Versions};
use tokio::time::Instant;

use crate::{
    base::{
        error::{Code, Error, Result},
        runtime,
    },
    net::transport::{NodeInfo, PeerRejection, Standing, query_address},
    node::{
        Shared,
        decisions::acceptor_sets::protocol_id,
        regions::{sharded_families, sharding_id},
    },
};

/// How long a change waits for a new node that is still starting, and how often it asks that node.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(3);
const START_POLL: Duration = Duration::from_millis(100);

/// How long a change without an address waits for the new node to report it. That process may have
/// been launched just now, and a busy machine takes seconds to load a program.
pub(crate) const LAUNCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that the new node can be reached, has the expected id, waits to be added, and hosts the
/// groups that it is to join. A member that does not work would weaken the quorum. The node may
/// take `hosting_time` to host its groups.
pub(super) async fn check_new_node(
    node: &Shared,
    id: NodeId,
    address: &str,
    hosting_time: Duration,
) -> Result {
    let number = id.number();
    let refused = |reason: String| Err(Error::new(Code::CannotJoin, reason));
    let info = match query_new_node(node, address, hosting_time).await {
        Ok(NodeInfo { node, .. }) if node != id => {
            return refused(format!(
                "{node} listens at {address}, not {id}; use the id {node}, or the address of {id}"
            ));
        }
        Ok(info) => info,
        Err(error) => {
            return refused(format!(
                "{id} cannot be reached at {address} ({error}); start it first, with --id \
                 {number}, --join and --listen {address}"
            ));
        }
    };
    let is_ours = node.identity.addresses().contains_key(&id);
    if info.is_member && !is_ours {
        return refused(format!(
            "{id} at {address} is already a member of another cluster with this name, because it \
             was not started with --join; start it with --join and an empty data directory"
        ));
    }
    check_release(node, &info, address)?;
    check_hosted(node, &info, address)?;
    // An answer is not signed. But a node that has called this one has proven its id.
    if node.identity.auth.is_some() && await_address(node, id, START_TIMEOUT).await.is_none() {
        return refused(format!(
            "{id} at {address} has not proven its id here; give it this node's public.json and the \
             key that is listed there, and start it with --keys and --join"
        ));
    }
    check_protocols(node, &info, address)
}

/// Checks that the release of a new node knows all rules that the cluster uses. Its replicas would
/// stop otherwise, possibly after it has replaced a member that served.
fn check_release(node: &Shared, info: &NodeInfo, address: &str) -> Result {
    // A node reports its version only as a member. Until then, its features tell.
    if info.knows(Versions::of_framework(latest_framework_in_use(node))) {
        return Ok(());
    }
    let message = format!(
        "{} at {address} runs an earlier release of this framework than the members; start their \
         release there, then call again",
        info.node
    );
    Err(Error::new(Code::CannotJoin, message))
}

/// The directory counts too, since this node may have no replica of any other group.
fn latest_framework_in_use(node: &Shared) -> u32 {
    let groups = node.groups.all();
    let of_directory = node.directory.as_ref().and_then(|directory| directory.log.get());
    let logs = groups.values().map(|group| &group.log).chain(of_directory);
    logs.map(|log| log.status.versions().framework).max().unwrap_or(Versions::FIRST.framework)
}

/// Checks that a new node has the protocols of this one, without which its votes would not count.
fn check_protocols(node: &Shared, info: &NodeInfo, address: &str) -> Result {
    let id = info.node;
    for (group, ours) in node.identity.peer_table.protocols() {
        let Some(theirs) = info.protocols.get(&group).filter(|theirs| **theirs != ours) else {
            continue;
        };
        let message = if group == protocol_id() {
            format!(
                "{id} at {address} makes decisions with {theirs}, and this node with {ours}; start \
                 it with --decisions-protocol {ours}, then call again"
            )
        } else {
            format!(
                "{id} at {address} uses the protocol {theirs} for a group that uses {ours} here; \
                 start it with --protocol {ours} and an empty data directory, then call again"
            )
        };
        return Err(Error::new(Code::CannotJoin, message));
    }
    Ok(())
}

/// Checks that a new node hosts the groups and families of this one.
fn check_hosted(node: &Shared, info: &NodeInfo, address: &str) -> Result {
    check_sharding(node, info)?;
    let missing = node.identity.peer_table.groups().difference(&info.groups).count();
    // A program may host its groups after a decision, which only a member can read.
    let hosts_later = info.awaits_decision && has_directory(node);
    if missing == 0 || hosts_later || node.identity.peer_table.standing() != Standing::Member {
        return Ok(());
    }
    let message = format!(
        "{} at {address} does not host {missing} of the groups of this node; start the same \
         program there, with the same `groups`, then call again",
        info.node
    );
    Err(Error::new(Code::CannotJoin, message))
}

fn has_directory(node: &Shared) -> bool {
    node.directory.as_ref().is_some_and(|directory| directory.is_founded())
}

fn check_sharding(node: &Shared, info: &NodeInfo) -> Result {
    let mut placed = sharded_families(node).into_iter().filter(|family| family.is_placed());
    let lacks = |name: &str, layout: &str| {
        info.protocols
            .get(&sharding_id(name))
            .map_or(!info.awaits_decision, |reported| reported != layout)
    };
    let Some(family) = placed.find(|family| lacks(&family.name, &family.report.layout)) else {
        return Ok(());
    };
    let message = format!(
        "{} does not host {:?} as the members do; start the same program there with an empty data \
         directory and {}",
        info.node, family.name, family.report.layout
    );
    Err(Error::new(Code::CannotJoin, message))
}

/// Returns why `add` would refuse the nodes that wait to be added, by their ids.
pub(crate) async fn unfit_to_join(node: &Shared) -> consensus_core::sorted::SortedMap<u64, String> {
    let checks = node.identity.peer_table.waiting().into_iter().map(|(id, address)| async move {
        let error = check_new_node(node, id, &address, Duration::ZERO).await.err()?;
        Some((id.number(), error.message().into()))
    });
    runtime::join_all(checks).await.into_iter().flatten().collect()
}

/// Returns the address that a new node has reported. A node that has just started reports it soon.
pub(crate) async fn await_address(node: &Shared, new: NodeId, timeout: Duration) -> Option<String> {
    let began = Instant::now();
    loop {
        let reported = node.identity.peer_table.waiting().remove(&new);
        let address = reported.or_else(|| node.identity.addresses().remove(&new));
        if address.is_some() || began.elapsed() >= timeout {
            return address;
        }
        tokio::time::sleep(START_POLL).await;
    }
}

/// Asks which node listens on `address`. Asks again for some time while the answer may be that of
/// a node that has just started.
async fn query_new_node(
    node: &Shared,
    address: &str,
    hosting_time: Duration,
) -> std::io::Result<NodeInfo> {
    let began = Instant::now();
    let is_restored = node.identity.seed_id.get().is_some();
    loop {
        let answer = query_address(&node.network, &node.identity, address).await;
        let may_be_starting = match &answer {
            // A node announces itself before its program has hosted all groups.
            Ok(info) => {
                check_hosted(node, info, address).is_err() && began.elapsed() < hosting_time
            }
            // It refuses a restored cluster until it has asked the member that it joins.
            Err(error) => {
                is_restored
                    && PeerRejection::find(error).is_some()
                    && began.elapsed() < START_TIMEOUT
            }
        };
        if !may_be_starting {
            return answer;
        }
        tokio::time::sleep(START_POLL).await;
    }
}
