//! What a supervisor and an operator do about calls that end their nodes.

use std::{
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use consensus_core::{Index, client::Ask, codec::Encode, replica::GroupCommand};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    super::{
        divergence::groups,
        service::{Host, Service, node_id},
    },
    callers::{call_on, check_innocent_serves},
    program::MINES,
};
use crate::{
    base::error::Result,
    group::hosted::Group,
    testing::virtual_time::{
        bad_calls::remove_traps,
        faults::{Cluster, start_if_stopped},
        platform::spawn,
    },
};

/// For so many election timeouts, the deaths of other nodes may keep an innocent group from serving.
const DEATHS_TIMEOUTS: u32 = 30;

/// Restarts each node that ends by itself. No trap outlasts it.
pub(in super::super) struct Supervisor(JoinHandle<()>);

impl Supervisor {
    pub(in super::super) fn start(service: &Rc<Service>) -> Self {
        remove_traps();
        let service = Rc::clone(service);
        Self(spawn(async move {
            loop {
                sleep(service.election_timeout() / 10).await;
                for node in service.nodes() {
                    if service.machines.has_ended_by_itself(node) {
                        start_if_stopped(&service, node, false);
                    }
                }
            }
        }))
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.0.abort();
        remove_traps();
    }
}

/// Returns the groups of mines whose replicas on a node hold before a call.
pub(in super::super) fn held_groups(host: &Host) -> Vec<Arc<Group>> {
    let mut mines = groups(host, MINES);
    mines.retain(|group| group.log.status.release().holds.contains_key(&node_id(host.id)));
    mines
}

pub(in super::super) fn hangs(host: &Host) -> bool {
    groups(host, MINES).iter().any(|group| group.log.status.hangs_in_call.load(Relaxed))
}

/// Returns the entry at which a group waits for `skip-entry`: all members hold there, but one may
/// have answered a caller, or the members have changed since.
fn entry_to_skip(group: &Group) -> Option<Index> {
    let release = group.log.status.release();
    let place = release.failable?;
    let status = group.status();
    if status.membership_since >= place.index {
        return Some(place.index);
    }
    let mut are_all_promises = true;
    for member in status.membership.members() {
        let hold = release.holds.get(&member).filter(|hold| hold.place == place)?;
        are_all_promises &= hold.is_promise;
    }
    (!are_all_promises).then_some(place.index)
}

/// Runs `skip-entry`, if a group of mines cannot go on without it. Returns whether that was done.
pub(in super::super) async fn skip_entry_if_needed(service: &Service) -> bool {
    for host in service.hosts() {
        for group in held_groups(&host) {
            let Some(index) = entry_to_skip(&group) else { continue };
            check_innocent_serves(service, DEATHS_TIMEOUTS).await;
            tracing::info!(target: "operator", "skips entry {index} of {}", group.name);
            return call_on(&host, async move { group.pass_over(index, None).await }).await.is_ok();
        }
    }
    false
}

/// Removes the cause, and restarts a node in order, which lets it try its call again.
pub(in super::super) async fn mend(service: &Rc<Service>, node: u64) {
    check_innocent_serves(service, DEATHS_TIMEOUTS).await;
    tracing::info!(target: "operator", "restarts node {node} with a mended program");
    remove_traps();
    service.reconfigure(node, |_| {}).await;
}

pub(in super::super) async fn clear_quarantine(host: &Host) -> Result {
    for group in groups(host, MINES) {
        let command = Ask::Command(GroupCommand::ClearQuarantine.encoded().into());
        call_on(host, group.log.start::<usize>(command)).await?;
    }
    Ok(())
}

/// Checks that all nodes run, and that their replicas of the mines have applied the whole log.
pub(in super::super) async fn check_recovered(service: &Service) -> Result<(), String> {
    for node in service.nodes() {
        let host = service.host(node).ok_or_else(|| format!("node {node} is down"))?;
        for group in groups(&host, MINES).into_iter().filter(|group| group.has_replica()) {
            if let Some(reason) = group.log.status.release().stopped {
                return Err(format!("{} has stopped on node {node}: {reason}", group.name));
            }
            let committed = call_on(&host, group.read_index()).await;
            if group.applied() < committed.map_err(|error| error.to_string())? {
                return Err(format!("{} is behind on node {node}", group.name));
            }
        }
    }
    Ok(())
}
