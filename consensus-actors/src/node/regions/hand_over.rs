//! Runs the [`HandOver`] of a region that this node leads.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    GroupId,
    client::Ask,
    directory::Directory,
    regions::{Command, root_of},
    spans::{Action, HandOver, Next, Plan, Progress, Step},
};
use tokio::time::sleep;

use super::{BUSY_PAUSE, HostedRegion, Regions};
use crate::{
    base::{runtime, sync::lock},
    config::table::REGIONS_FREEZE_MAX,
    group::calls::call::Call,
    node::Shared,
};

/// The pause while the process waits for locks, or for a state that is lent.
const POLL_EVERY: Duration = Duration::from_millis(1);

/// The pause between two pages, in which the commands that have waited are committed.
const PAGE_PAUSE: Duration = Duration::from_millis(2);

/// The pause before the source frees the data, in which the new owner serves the calls that waited.
const DROP_PAUSE: Duration = Duration::from_millis(25);

/// Returns the hand-over that the map has for a region as its source.
fn planned<'a>(region: &HostedRegion, state: &'a Directory) -> Option<&'a Plan> {
    let plan = state.regions().regions.get(&region.id)?.hand_over.as_ref()?;
    (plan.source == region.id).then_some(plan)
}

/// Returns the hand-over that the region's own log has begun and not ended. Its keys may be frozen,
/// so it must be ended even while the directory cannot be read.
pub(super) fn unfinished(region: &HostedRegion) -> Option<Plan> {
    let (id, given) = lock(&region.group.log.status.giving).clone()?;
    // A split names the new region after its id.
    let (_, target_split_id) = root_of(&given.to);
    let is_merge = target_split_id != id;
    Some(Plan { id, source: region.id, target: given.to, span: given.span, is_merge })
}

/// Returns the latest hand-over of a region, if this node must run it.
fn due_plan(region: &HostedRegion, node: &Shared, state: &Directory) -> Option<Plan> {
    let is_leader = region.group.status().leader == Some(node.id);
    if !is_leader || region.group.log.status.is_stopped() {
        return None;
    }
    let plans = unfinished(region).into_iter().chain(planned(region, state).cloned());
    plans.max_by_key(|plan| plan.id)
}

/// Starts a task for the hand-over that is due, unless the region has such a task already. The task
/// moves the keys of a split or a merge to the target region. It then reports the result to the
/// map, which frees both regions for further hand-overs.
pub(super) fn start(
    region: &Arc<HostedRegion>,
    node: &Arc<Shared>,
    regions: &Arc<Regions>,
    state: &Directory,
) {
    let Some(plan) = due_plan(region, node, state) else { return };
    let was_running = std::mem::replace(&mut lock(&region.state).is_handing_over, true);
    if was_running {
        return;
    }
    let region = Arc::clone(region);
    let node = Arc::clone(node);
    let regions = Arc::clone(regions);
    runtime::spawn(async move {
        if let Some(result) = run(&region, &node, &regions, &plan).await {
            let from = &region.group.name;
            let to = &plan.target;
            match &result {
                Ok(()) => tracing::info!(from, to, span = %plan.span, "keys have moved"),
                Err(reason) => tracing::warn!(from, to, ?reason, "a split or a merge is aborted"),
            }
            // The plan stays due until the map shows its end, or this node no longer leads.
            let ended = Command::Ended(plan.source, plan.id, result);
            while is_due(&region, &node, &regions, &plan) {
                regions.change_regions(vec![ended.clone()]).await.ok();
                sleep(BUSY_PAUSE).await;
            }
        }
        lock(&region.state).is_handing_over = false;
        regions.wake();
    });
}

fn is_due(region: &HostedRegion, node: &Shared, regions: &Regions, plan: &Plan) -> bool {
    let state = regions.directory.newest_state().unwrap_or_default();
    due_plan(region, node, &state).as_ref() == Some(plan)
}

/// Moves the keys of a split or a merge to the target region, by sending the steps that `HandOver`
/// chooses and passing it their replies. An error is the reason for an abort. Returns `None` if the
/// hand-over is no longer due, as when this node loses the leadership.
async fn run(
    region: &HostedRegion,
    node: &Shared,
    regions: &Regions,
    plan: &Plan,
) -> Option<Result<(), String>> {
    let freeze_max = node.settings.current().get(&REGIONS_FREEZE_MAX);
    let mut process = HandOver::new(plan.clone(), region.family.layout, freeze_max)
        .with_page_bytes(node.surroundings.limits.page_bytes);
    let mut reply = Progress::Done;
    while is_due(region, node, regions, plan) {
        // While no keys are frozen, a pause blocks no caller, so commands and cuts go first.
        if process.may_pause() {
            sleep(PAGE_PAUSE).await;
            node.write_pause.wait_for_end_in(&region.group.name).await;
        }
        // The process needs the region's state, so it moves to the replica's actor and back.
        let stepped = region.group.log.replica().ask(move |host| {
            let next = host.server.hand_over(host.now(), &mut process, &reply);
            (next, process, reply)
        });
        let next;
        (next, process, reply) = stepped.await?;
        match next {
            None | Some(Next::Wait) => sleep(POLL_EVERY).await,
            Some(Next::Ended(result)) => return Some(result),
            Some(Next::Send(to, step, deadline)) => {
                // Back off after a failure. Before the source frees the moved data, let the calls
                // that have waited be served.
                if matches!(reply, Progress::Failed(_)) {
                    sleep(BUSY_PAUSE).await;
                } else if step.action == Action::Drop {
                    sleep(if reply == Progress::Done { DROP_PAUSE } else { PAGE_PAUSE }).await;
                }
                reply = send(node, to, &step, deadline).await.unwrap_or_else(Progress::Failed);
            }
        }
    }
    None
}

/// Sends a step as a command to the region `to`, and returns its reply. The step thus goes through
/// that region's log. An error is in words for operators, since it may become the reason for an
/// abort.
async fn send(
    node: &Shared,
    to: GroupId,
    step: &Step,
    deadline: Duration,
) -> Result<Progress, String> {
    let sink = node.groups.sink(to).ok_or("the leader does not host the other region")?;
    let name = sink.name().to_owned();
    let reply =
        Call::<Progress>::new(sink, Ok(Ask::Command(step.to_request()))).deadline(deadline).await;
    reply
        .map_err(|error| format!("{name} has not taken a step in time ({})", error.code().as_str()))
}
