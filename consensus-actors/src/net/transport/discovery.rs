//! Finds nodes by their addresses alone: nodes of a cluster to join, and peers that other nodes
//! know.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use consensus_core::internal::Backoff;
use tokio::time::{sleep, timeout};

use super::{
    Dialer,
    handshake::{self, Identity, NodeInfo},
    peer_rejection::{Cause, PeerRejection},
    peer_table::Standing,
};

/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long after its start a node waits before it asks others.
const START_DELAY: Duration = Duration::from_millis(200);

/// How often a node that waits to be added asks again.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// How often a refused node asks again, if only an operator can remove the reason.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// How long a node waits after the call of an unknown node before it asks others about unknown
/// nodes again.
const UNKNOWN_CALLER_PAUSE: Duration = Duration::from_secs(3);

/// How long a member waits for peers that it cannot reach before it asks others for their
/// addresses.
const UNREACHABLE_PAUSE: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// Asks which node listens on `address`.
///
/// # Errors
/// [`PeerRejection`] within the error if that node refuses to talk, and any error of the socket.
pub(crate) async fn query_address(
    network: &Arc<Dialer>,
    identity: &Identity,
    address: &str,
) -> io::Result<NodeInfo> {
    let asked = async {
        let mut stream = network.dial(address).await?;
        handshake::query_node(&mut stream, identity).await
    };
    timeout(ANSWER_TIMEOUT, asked).await?
}

/// Returns why the node `peer` at `address` does not serve its groups, or the group `only`.
pub(crate) async fn query_obstacle(
    network: &Arc<Dialer>,
    identity: &Identity,
    peer: consensus_core::NodeId,
    address: &str,
    only: Option<&str>,
) -> Option<String> {
    let asked = async {
        let mut stream = network.dial(address).await?;
        handshake::query_readiness(&mut stream, identity, peer, only).await
    };
    let answer = timeout(ANSWER_TIMEOUT, asked).await.unwrap_or_else(|late| Err(late.into()));
    answer.unwrap_or_else(|error| Some(format!("it cannot be reached at {address} ({error})")))
}

/// Looks for another process of this node at the address where the node listened before it was
/// restarted, until there is none. If there is one, one of the two processes runs on a copy of the
/// data directory.
pub(crate) async fn check_previous_address(
    network: Arc<Dialer>,
    identity: Identity,
    previous_address: String,
) {
    let peer_table = &identity.peer_table;
    let node = identity.node;
    loop {
        let other = match query_address(&network, &identity, &previous_address).await {
            Ok(info) => identity.check_not_a_copy(&info).err(),
            Err(error) => PeerRejection::find(&error)
                .filter(|rejection| rejection.cause == Cause::Copy)
                .cloned(),
        };
        identity.disk_check.record_answer(node, other.as_ref(), peer_table);
        let Some(other) = other else {
            peer_table.record_connected(node, "");
            return;
        };
        if peer_table.record_refusal(node, &other) {
            tracing::error!(%node, address = %previous_address, reason = %other, "refused");
        }
        sleep(ASK_EVERY).await;
    }
}

/// Waits until peers have been out of reach for `time_limit`. `time_limit` grows for as long as they
/// are.
async fn wait_for_unreachable_peers(identity: &Identity, time_limit: &mut Duration) {
    let mut missed = Duration::ZERO;
    while missed < *time_limit {
        sleep(UNREACHABLE_PAUSE.first).await;
        let mut known = identity.peer_table.reachable().into_keys();
        if known.all(|peer| identity.failure_detector.has_link_to(peer)) {
            missed = Duration::ZERO;
            *time_limit = UNREACHABLE_PAUSE.first;
        } else {
            missed += UNREACHABLE_PAUSE.first;
        }
    }
    *time_limit = UNREACHABLE_PAUSE.after(*time_limit);
}

/// Removes from an answer what a node with keys must not believe: unlisted nodes, and incarnations.
/// A wrong address does no harm, because each connection is authenticated.
fn remove_unproven(identity: &Identity, info: &mut NodeInfo) {
    let Some(auth) = &identity.auth else { return };
    let known = identity.peer_table.peers();
    let is_joining = identity.peer_table.standing() != Standing::Member && !auth.has_run_pbft();
    let keyring = if is_joining { auth.joining_keyring() } else { auth.keyring_in_force() };
    info.peers
        .retain(|peer| known.contains_key(&peer.node) || keyring.replica(peer.node).is_some());
    for peer in &mut info.peers {
        peer.incarnation = None;
    }
}

/// Asks nodes which others they know. Until this node is a member, it asks the nodes at `addresses`
/// and all nodes that it has learnt of. After that, it asks whenever an unknown node calls, and
/// while peers are out of reach, since they may have moved.
pub(crate) async fn discover_peers(
    network: Arc<Dialer>,
    identity: Identity,
    addresses: Vec<String>,
) {
    let peer_table = &identity.peer_table;
    let node = identity.node;
    let mut logged = BTreeSet::new();
    // Groups are hosted shortly after the start. Their recovered state shows whether this node is a
    // member.
    sleep(START_DELAY).await;
    if !addresses.is_empty() && peer_table.standing() == Standing::Waiting {
        tracing::warn!(%node, "{}", identity.waiting_message());
    }
    let mut time_limit = UNREACHABLE_PAUSE.first;
    loop {
        let standing = peer_table.standing();
        let waits = standing == Standing::Waiting;
        // With keys, a node finds only addresses here. Its keyrings say which nodes there are.
        if identity.auth.is_some() && !waits && !peer_table.lacks_address() {
            sleep(ASK_EVERY).await;
            continue;
        }
        let pause = match standing {
            Standing::Member if identity.auth.is_some() => ASK_EVERY,
            Standing::Waiting => ASK_EVERY,
            Standing::Member => {
                tokio::select! {
                    biased;
                    () = peer_table.unknown_caller() => UNKNOWN_CALLER_PAUSE,
                    () = wait_for_unreachable_peers(&identity, &mut time_limit) => Duration::ZERO,
                }
            }
            Standing::Removed | Standing::Refused(_) | Standing::Copy(_) => REFUSED_PAUSE,
            Standing::OldDisk(_) => return,
        };
        let known = peer_table.reachable().into_values();
        let asked: BTreeSet<String> = addresses.iter().cloned().chain(known).collect();
        for address in &asked {
            match query_address(&network, &identity, address).await {
                Ok(mut info) => {
                    // A new node may listen at the address of the dead one that it is to replace.
                    // If it became a peer here, it would never be listed as waiting to be added.
                    if !info.is_member {
                        info.peers.retain(|peer| peer.node != info.node);
                    }
                    remove_unproven(&identity, &mut info);
                    peer_table.record_join_refusal(None);
                    peer_table.add_possible_address(info.node, address.clone());
                    peer_table.add_reported_peers(info.peers);
                }
                Err(error) => {
                    let refusal = PeerRejection::find(&error);
                    // With keys, the node at an unproven address may lie.
                    let is_doubtful = |refusal: &&PeerRejection| {
                        identity.auth.is_some() && refusal.cause == Cause::Copy
                    };
                    let refusal = refusal.filter(|refusal| !is_doubtful(refusal));
                    refusal.is_some().then(|| peer_table.record_join_refusal(refusal.cloned()));
                    if !waits || !logged.insert((address.clone(), error.to_string())) {
                        continue;
                    }
                    match refusal {
                        Some(reason) => tracing::error!(%node, %address, %reason, "refused"),
                        None => tracing::warn!(%node, %address, %error, "no node to join there"),
                    }
                }
            }
        }
        sleep(pause).await;
    }
}
