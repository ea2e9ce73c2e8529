//! Whether a node can serve its groups, judged without a request to any peer.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::{NodeId, pbft::Keyring, sorted::SortedMap};

use crate::{
    config::{
        sharding::is_part_of,
        table::{CALL_TIME_MAX, CLOCK_ERROR_MAX, ELECTION_TIMEOUT},
    },
    group::{containment::TIMEOUTS_OF_HANG, hosted::Group, status::HANGS_IN_CALL},
    net::transport::{PeerHealth, REMOVED, Standing},
    node::{
        Shared,
        directory::{is_pending, members::hears_majority, why_group_cannot_begin},
        regions::{drain_and_move::has_placed_family, summary::unready_region},
    },
    storage::journal::DiskHealth,
};

/// A node is dead if its thread has not ticked for so many election timeouts.
const SILENT_TIMEOUTS_MAX: u32 = 10;

/// Returns why the node does not serve all its groups, or the group or family `only`.
pub(crate) fn unready_reason(node: &Shared, only: Option<&str>) -> Option<String> {
    if node.request_gate.is_closed() {
        return Some("the node is stopping".to_owned());
    }
    let mut groups = node.groups.all();
    if let Some(reason) = why_dead(node, &groups) {
        return Some(reason);
    }
    groups.retain(|name, _| only.is_none_or(|wanted| is_part_of(name, wanted)));
    if groups.is_empty() && (only.is_some() || node.catalog.is_starting()) {
        let which = if only.is_some() { "no such group" } else { "no group" };
        return Some(format!("{which} is hosted yet"));
    }
    // Otherwise one bad call would take all nodes out of their load balancer.
    groups.retain(|_, group| only.is_some() || !is_blocked_everywhere(node, group));
    let mut logs = groups.iter().filter(|(_, group)| !group.is_eventual());
    if let Some((name, reason)) =
        logs.find_map(|(name, group)| Some((name, group.log.status.release().stopped?)))
    {
        return Some(format!("this node has stopped serving {name}: {reason}"));
    }
    let hang_after = node.settings.lock().get(&ELECTION_TIMEOUT) * TIMEOUTS_OF_HANG;
    let mut eventual = groups.iter().filter_map(|(name, group)| Some((name, group.eventual()?)));
    if let Some((name, _)) = eventual.find(|(_, data)| data.silence() >= hang_after) {
        return Some(format!("this node has stopped serving {name}: {HANGS_IN_CALL}"));
    }
    match node.identity.peer_table.standing() {
        Standing::Member => {}
        Standing::Waiting => return Some(node.identity.waiting_message()),
        Standing::Removed => return Some(REMOVED.to_owned()),
        Standing::Refused(reason) | Standing::Copy(reason) | Standing::OldDisk(reason) => {
            return Some(reason);
        }
    }
    if let Some(reason) = unready_region(node, only) {
        return Some(reason);
    }
    // A rolling update must wait for this, because there is no way back after its last node.
    let checking =
        groups.iter().find(|(_, group)| group.log.status.is_checking_upcast.load(Relaxed));
    if let Some((name, _)) = checking {
        return Some(format!(
            "this node is still trying its `upcast` on the states of {name}, or indexing them anew"
        ));
    }
    groups.retain(|_, group| !group.is_placed() && group.has_replica());
    // A new group begins when enough nodes are updated, so it must not hold up the update.
    groups.retain(|name, group| only.is_some() || !is_pending(node, name, group));
    // A witness never gets the data of an eventual group.
    let is_witness = |group: &Group| group.status().membership.is_witness(node.id);
    groups.retain(|_, group| only.is_some() || !(group.is_eventual() && is_witness(group)));
    if groups.is_empty() && !has_placed_family(node) && !hears_majority(node) {
        return Some("fewer than a majority of the nodes can be reached".to_owned());
    }
    // The groups that a program has hosted first may serve before it has the others.
    let is_hosting = only.is_none() && node.catalog.is_hosting();
    let still_hosting = is_hosting.then(|| "the program is still hosting its groups".to_owned());
    why_groups_do_not_serve(node, &groups).or(still_hosting)
}

/// Returns why only a restart can help the node.
pub(crate) fn dead_reason(node: &Shared) -> Option<String> {
    why_dead(node, &node.groups.all())
}

fn why_dead(node: &Shared, groups: &SortedMap<String, Arc<Group>>) -> Option<String> {
    let limit = node.settings.lock().get(&ELECTION_TIMEOUT) * SILENT_TIMEOUTS_MAX;
    let silence = node.groups.time_since_tick()?;
    if silence >= limit {
        return Some(format!("the node's thread has been blocked for {} s", silence.as_secs()));
    }
    // The watchdog sees only the calls of an eventual group, and not its merges.
    let (name, _) = groups.iter().find(|(name, group)| {
        let limit = || node.settings.lock().group(name).get(&CALL_TIME_MAX);
        let is_in_call = group.log.status.hangs_in_call.load(Relaxed);
        !is_in_call && group.eventual().is_some_and(|data| data.silence() >= limit())
    })?;
    Some(format!("the replica of {name} has been blocked for longer than `call_time_max`"))
}

/// Returns whether a call of the user's code keeps this node's replica from serving, and no other
/// replica of the group serves either.
pub(in crate::node) fn is_blocked_everywhere(node: &Shared, group: &Group) -> bool {
    let status = &group.log.status;
    if !status.is_stopped() {
        return false;
    }
    let release = status.release();
    let is_blocked = status.hangs_in_call.load(Relaxed) || release.holds.contains_key(&node.id);
    let membership = status.membership();
    let serves = |peer: NodeId| {
        peer != node.id
            && node.identity.is_up(peer)
            && !membership.is_witness(peer)
            && !release.stopped_on.contains(&peer)
            && !status.notices.is_busy(peer)
    };
    is_blocked && !membership.members().any(serves)
}

/// Lets peers ask whether this node serves. A change of the members waits for that.
pub(in crate::node) fn show_to_peers(node: &Arc<Shared>) {
    let weak_node = Arc::downgrade(node);
    node.identity.peer_table.set_readiness(Box::new(move |only| match weak_node.upgrade() {
        Some(node) => obstacle_for_peer(&node, only),
        None => Some("the node has ended".to_owned()),
    }));
}

fn obstacle_for_peer(node: &Shared, only: Option<&str>) -> Option<String> {
    let never_serves = only
        .and_then(|name| node.groups.find(name))
        .is_some_and(|group| group.is_eventual() && group.status().membership.is_witness(node.id));
    let unready = unready_reason(node, only).filter(|_| !never_serves);
    let reason = unready.or_else(|| why_still_joining(node, only))?;
    // The caller has not proven its key, which may have been retired.
    Some(if node.identity.auth.is_some() { "see its /readyz".to_owned() } else { reason })
}

/// Returns what a new member lacks although it is ready, as a learner can be.
fn why_still_joining(node: &Shared, only: Option<&str>) -> Option<String> {
    let mut groups = node.groups.on_all_nodes();
    groups.retain(|name, _| only.is_none_or(|wanted| name == wanted));
    for (name, group) in groups {
        let members = group.status().membership;
        let is_joining = members.joining().any(|(learner, _)| learner == node.id);
        let must_count = members.voters().is_voter(node.id) && !members.is_witness(node.id);
        let is_copying = group.eventual().is_some_and(|data| !data.status().is_counted);
        if is_joining || must_count && is_copying {
            return Some(format!("this node does not count for the quorums of {name} yet"));
        }
    }
    let directory = node.directory.as_ref().filter(|directory| directory.is_founded())?;
    let is_listed = directory.state().is_some_and(|state| state.members().is_member(node.id));
    (only.is_none() && !is_listed).then(|| "this node has not copied the directory".to_owned())
}

/// Returns the first reason why one of these groups cannot take calls at this node.
fn why_groups_do_not_serve(
    node: &Shared,
    groups: &SortedMap<String, Arc<Group>>,
) -> Option<String> {
    let names = |test: &dyn Fn(&Group) -> bool| {
        let found = groups.iter().filter(|(_, group)| test(group));
        let found: Vec<&str> = found.map(|(name, _)| name.as_str()).collect();
        (!found.is_empty()).then(|| found.join(", "))
    };
    let peers = node.identity.reports.health();
    let clocks = groups.iter().find_map(|(name, group)| clock_obstacle(node, name, group, &peers));
    // An eventual group needs no leader.
    let leaderless = names(&|group| !group.is_eventual() && group.status().leader.is_none());
    if clocks.is_some() {
        return clocks;
    }
    if let Some(reason) = groups.keys().find_map(|name| why_group_cannot_begin(node, name)) {
        return Some(reason);
    }
    if let Some(leaderless) = leaderless {
        return Some(format!("no leader known for {leaderless}"));
    }
    match node.records.disk_health() {
        DiskHealth::Writable => {}
        DiskHealth::Full => {
            let reason = "the disk is full: free space; until then, other nodes lead its groups";
            return Some(reason.to_owned());
        }
        DiskHealth::Stalled => {
            return Some("the disk stalls: check it, or replace this node".to_owned());
        }
    }
    let obstacle = groups.iter().find_map(|(name, group)| obstacle(node, name, group, &peers));
    if obstacle.is_some() {
        return obstacle;
    }
    if let Some(not_copied) = names(&|group| lacks_data(node, group)) {
        return Some(format!("this node has not copied {not_copied}"));
    }
    let behind: Vec<_> = groups
        .iter()
        .filter(|(_, group)| !group.is_eventual() && !group.log.status.has_caught_up())
        .map(|(name, group)| format!("{name} (at {})", group.applied()))
        .collect();
    if behind.is_empty() {
        return None;
    }
    Some(format!("the state is behind that of the leader: {}", behind.join(", ")))
}

fn lacks_data(node: &Shared, group: &Group) -> bool {
    group.eventual().map(|data| data.status()).is_some_and(|status| {
        let is_new = !status.is_counted && status.voters.contains(&node.id);
        !status.is_replica || is_new || status.is_catching_up
    })
}

/// Returns why a group cannot commit although it may have a leader.
pub(in crate::node) fn obstacle(
    node: &Shared,
    name: &str,
    group: &Group,
    peers: &SortedMap<NodeId, PeerHealth>,
) -> Option<String> {
    let status = group.status();
    let byzantine = group.log.status.byzantine();
    let voters = status.membership.voters();
    if group.is_eventual() || voters.is_empty() {
        return None;
    }
    let quorum = group.log.status.commit_quorum(voters);
    let has_bad_disk = |voter: &NodeId| match peers.get(voter) {
        Some(peer) => peer.disk != DiskHealth::Writable,
        None => *voter == node.id && node.records.disk_health() != DiskHealth::Writable,
    };
    // The leader may hear a node that a follower does not hear.
    let counts_silence = byzantine.is_some()
        || status.leader == Some(node.id)
        || voters.voters().any(|voter| has_bad_disk(&voter));
    let is_silent =
        |voter: &NodeId| counts_silence && node.identity.failure_detector.is_silent(*voter);
    let able_voters =
        Vec::from_iter(voters.voters().filter(|voter| !has_bad_disk(voter) && !is_silent(voter)));
    let able = able_voters.len();
    if able >= quorum {
        if let Some(byzantine) = &byzantine
            && !is_quorum_connected(byzantine.keys.keyring(), &able_voters, peers)
        {
            return Some(format!(
                "{name} cannot commit: fewer than {quorum} nodes hear each other"
            ));
        }
        return clock_obstacle(node, name, group, peers);
    }
    Some(format!(
        "{name} cannot commit: it needs {quorum} voters that are up and can write to their \
         disks, and has {able}"
    ))
}

/// Returns whether a PBFT group can commit among `voters`, all of which this node hears.
///
/// Only the nodes that hear the primary prepare a proposal. Such a node votes to commit once it has
/// heard a quorum of them, and a quorum must do that.
fn is_quorum_connected(
    keyring: &Keyring,
    voters: &[NodeId],
    peers: &SortedMap<NodeId, PeerHealth>,
) -> bool {
    let hearing_of = |node: NodeId| peers.get(&node).map(|peer| peer.hearing).unwrap_or_default();
    voters.iter().any(|primary| {
        let hears_primary = |voter: &NodeId| hearing_of(*voter).hears(keyring, *primary);
        let preparing = || voters.iter().copied().filter(hears_primary);
        let can_commit = |voter: &NodeId| {
            let hearing = hearing_of(*voter);
            let heard = preparing().filter(|other| hearing.hears(keyring, *other));
            !hearing.lacks_quorum && heard.count() >= keyring.quorum()
        };
        preparing().filter(can_commit).count() >= keyring.quorum()
    })
}

/// Returns a message if no node of a PBFT group has a quorum of clocks close to its own.
fn clock_obstacle(
    node: &Shared,
    name: &str,
    group: &Group,
    peers: &SortedMap<NodeId, PeerHealth>,
) -> Option<String> {
    let quorum = group.log.status.epoch_keys()?.keyring().quorum();
    let limit = node.settings.lock().group(name).get(&CLOCK_ERROR_MAX);
    let up = peers.iter().filter(|(peer, _)| node.identity.failure_detector.is_present(**peer));
    let offsets: Vec<i64> = up.map(|(_, peer)| peer.clock_offset_ms).chain([0]).collect();
    let can_lead = |primary: &i64| {
        let is_close = |offset: &&i64| Duration::from_millis(offset.abs_diff(*primary)) <= limit;
        offsets.iter().filter(is_close).count() >= quorum
    };
    (offsets.len() >= quorum && !offsets.iter().any(can_lead)).then(|| {
        format!(
            "{name} cannot commit: fewer than {quorum} nodes have clocks that agree within \
             {limit:?}"
        )
    })
}
