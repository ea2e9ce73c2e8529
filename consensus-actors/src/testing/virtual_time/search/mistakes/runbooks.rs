//! Steps of runbooks that are repeated, skipped, reordered or abandoned.
//!
//! `Operator::request_change` checks each answer that says "done". `Operator::finish` shows that
//! there is a way out.

use std::{rc::Rc, sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    node::{
        Shared,
        operations::{
            backup::save,
            membership::{
                changes,
                request::{MemberRole, MembershipRequest},
            },
        },
    },
    testing::virtual_time::{
        faults::Cluster,
        search::{
            operator::{Action, Operator, addition, replacement},
            service::{Service, node_id},
        },
    },
};

/// No machine ever gets this id.
const UNSTARTED: u64 = 99;

/// How long the operator waits for a new node. A fault may keep it from starting.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// After this time, a cluster without faults has no request of the operator in flight.
const SETTLE: Duration = Duration::from_secs(8);

fn note(operator: &Operator, mistake: &'static str) {
    tracing::info!(target: "operator", "makes a mistake: {mistake}");
    operator.service.machines.count(mistake);
}

fn any_node(operator: &mut Operator) -> u64 {
    operator.random.pick(&operator.service.nodes())
}

/// Waits until the new nodes host their groups. An earlier request would change nothing.
async fn await_new_nodes(operator: &Operator) {
    let changes = operator.change.iter().chain(&operator.next_change);
    for (node, _) in changes.filter_map(MembershipRequest::new_node) {
        timeout(START_TIMEOUT, operator.service.await_host(node.number())).await.ok();
    }
}

/// Sends a request, and drops it within a moment, as a caller that goes away does.
async fn interrupt(
    operator: &mut Operator,
    what: String,
    request: impl AsyncFnOnce(Arc<Shared>) + 'static,
) {
    let patience = Duration::from_millis(operator.random.pick(&[10, 30, 100, 400]));
    let request = async move |node: Arc<Shared>| Ok(timeout(patience, request(node)).await);
    operator.request(format!("{what}, for {patience:?}"), request).await.ok();
}

/// Prepares a change of members, and interrupts its first request.
async fn half_begin(operator: &mut Operator, action: Action) -> Option<MembershipRequest> {
    let node = any_node(operator);
    let change = operator.prepare_change(action, node)?;
    await_new_nodes(operator).await;
    let requested = change.clone();
    let request = async move |node: Arc<Shared>| {
        changes::carry_out(&node, &requested, None, Duration::from_secs(2)).await.ok();
    };
    interrupt(operator, change.to_string(), request).await;
    Some(change)
}

pub(super) async fn repeat_change(operator: &mut Operator) {
    // A node that is leaving may lose its role while the answer is on its way.
    let changing = operator.changing_nodes();
    let mut past = operator.past_changes.clone();
    past.retain(|change| {
        change.incoming_member().is_none_or(|node| !changing.contains(&node.number()))
    });
    operator.random.shuffle(&mut past);
    if let Some(change) = past.pop() {
        note(operator, "change repeated");
        operator.request_change(&change).await.ok();
    }
}

pub(super) async fn skip_start(operator: &mut Operator) {
    note(operator, "new node not started");
    let new = node_id(UNSTARTED);
    let change = if operator.random.chance(500) {
        addition(UNSTARTED, MemberRole::Voter)
    } else {
        replacement(any_node(operator), UNSTARTED)
    };
    operator.request_change(&change).await.ok();
    let has_joined = memberships(&operator.service).iter().any(|members| members.is_member(new));
    assert!(!has_joined, "{change} is accepted, although that node does not run");
}

pub(super) async fn stop_early(operator: &mut Operator) {
    let Some(MembershipRequest::Remove { node }) = half_begin(operator, Action::Remove).await
    else {
        return;
    };
    if operator.has_spare_voters(node.number()) {
        note(operator, "node stopped before its removal");
        operator.lose_machine(node.number());
    }
}

pub(super) async fn replace_running(operator: &mut Operator) {
    let node = any_node(operator);
    if operator.prepare_change(Action::ReplaceRunning, node).is_some() {
        note(operator, "running node replaced");
        await_new_nodes(operator).await;
        operator.continue_change().await.ok();
    }
}

/// Runs `replace` after `remove`. The operator then goes on with `add`, as the refusal advises.
pub(super) async fn replace_removed(operator: &mut Operator) {
    if operator.past_changes.is_empty() {
        let node = any_node(operator);
        operator.begin_change(Action::Remove, node).await;
    }
    let Some(dead) = operator.past_changes.iter().find_map(MembershipRequest::removed_member)
    else {
        return;
    };
    let node = any_node(operator);
    let add = operator.prepare_change(Action::Add, node);
    if let Some(MembershipRequest::Add { node: new, address, role: MemberRole::Voter }) = add {
        note(operator, "removed node replaced");
        await_new_nodes(operator).await;
        operator.request_change(&MembershipRequest::Replace { dead, new, address }).await.ok();
    }
}

pub(super) async fn overlap_changes(operator: &mut Operator) {
    let first = operator.random.pick(&[Action::Add, Action::Remove, Action::ReplaceRunning]);
    half_begin(operator, first).await;
    let is_busy = operator.change.is_some() && !operator.has_abandoned_change;
    if !is_busy || operator.next_change.is_some() || !operator.has_room_for_node() {
        return;
    }
    note(operator, "changes overlap");
    let model = any_node(operator);
    let setup = operator.setup_like(model);
    let second = operator.start_joining(setup, MemberRole::Voter);
    operator.next_change = Some(second.clone());
    await_new_nodes(operator).await;
    operator.request_change(&second).await.ok();
}

pub(super) async fn abandon_change(operator: &mut Operator) {
    let action = operator.random.pick(&[Action::Add, Action::Remove, Action::ReplaceRunning]);
    if half_begin(operator, action).await.is_some() {
        note(operator, "change abandoned");
        operator.has_abandoned_change = true;
    }
}

/// Chooses the way out of an abandoned change, in a cluster without faults. An addition or a
/// removal is undone if that is possible, and any other change is completed.
pub(in super::super) async fn return_to_abandoned_change(operator: &mut Operator) {
    if !std::mem::take(&mut operator.has_abandoned_change) {
        return;
    }
    sleep(SETTLE).await;
    let service = Rc::clone(&operator.service);
    let memberships = memberships(&service);
    let is_settled = |node| service.host(node).is_some_and(|host| host.is_ready());
    match operator.change.clone() {
        // Beside a small node, the regions may have come to need the new one.
        Some(MembershipRequest::Add { node, .. })
            if memberships.iter().any(|members| members.is_member(node))
                && !service.plan.has_small_node =>
        {
            if operator.has_spare_voters(node.number()) && operator.random.chance(500) {
                operator.lose_machine(node.number());
            }
            operator.change = Some(MembershipRequest::Remove { node });
        }
        Some(MembershipRequest::Remove { node })
            if memberships.iter().all(|members| members.is_member(node) && !members.is_joint())
                && service.nodes().into_iter().all(is_settled)
                && !operator.non_voters.contains(&node.number()) =>
        {
            operator.change = Some(MembershipRequest::Promote { node });
        }
        Some(_) | None => {}
    }
}

/// Returns the members of the groups that are on all nodes, as each running node has them.
fn memberships(service: &Service) -> Vec<consensus_core::Membership> {
    let hosts = service.hosts();
    let groups = hosts.iter().flat_map(|host| host.shared().groups.on_all_nodes().into_values());
    groups.map(|group| group.status().membership).collect()
}

pub(super) async fn act_twice(operator: &mut Operator) {
    note(operator, "request sent twice");
    let actions = [Action::Split, Action::Merge, Action::Move, Action::Drain, Action::Backup];
    let action =
        if operator.is_sharded() { operator.random.pick(&actions) } else { Action::Backup };
    let delay = Duration::from_millis(operator.random.pick(&[0, 20, 500]));
    // With the same random numbers, the colleague makes the same choices.
    let random = operator.random.fork();
    let mut first = Operator::new(&operator.service, random.clone());
    let mut colleague = Operator::new(&operator.service, random);
    let repeated = async {
        sleep(delay).await;
        colleague.act(action).await;
    };
    tokio::join!(first.act(action), repeated);
}

pub(super) async fn abandon_backup(operator: &mut Operator) {
    note(operator, "backup abandoned");
    let request = async |node: Arc<Shared>| drop(save::backup(node, Duration::from_secs(2)).await);
    interrupt(operator, "backup save".to_owned(), request).await;
}

pub(super) async fn update_without_waiting(operator: &mut Operator) {
    if operator.first_node_with(|setup| setup.release.is_outdated).is_some() {
        note(operator, "update without waiting");
        for _ in operator.service.nodes() {
            operator.act(Action::Update).await;
        }
    }
}

/// Gives an updated node the previous release again for a moment, in the middle of an update.
pub(super) async fn update_backwards(operator: &mut Operator) {
    let is_updating = operator.first_node_with(|setup| setup.release.is_outdated).is_some();
    // Once the members have changed, the groups may use the new release already.
    let has_founders = operator.change.is_none() && operator.past_changes.is_empty();
    let updated = operator.first_node_with(|setup| !setup.release.is_outdated);
    let Some(node) = updated.filter(|_| is_updating && has_founders) else { return };
    note(operator, "update taken back");
    operator.service.reconfigure(node, |setup| setup.release.is_outdated = true).await;
    sleep(Duration::from_secs(2)).await;
    operator.service.reconfigure(node, |setup| setup.release.is_outdated = false).await;
}
