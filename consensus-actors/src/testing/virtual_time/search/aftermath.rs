//! Checks that a fault has no effect any more once it has ended.

use std::{rc::Rc, time::Duration};

use consensus_actors::{Family, eventual::Level};
use tokio::time::sleep;

use super::{
    callers::{Work, call, fill_journals},
    operator::Action,
    plan::Plan,
    program::{FAMILIES, Page},
    rest::{await_end_of_work, await_service, served, within},
    service::{Host, Service, Setup, node_id},
    sessions::keep_token,
};
use crate::{
    base::runtime::join_all,
    config::sharding::{Sharding, family_of},
    node::{directory::members::known_members, regions::summary::describe_regions},
    testing::virtual_time::{
        faults::{CLOCK_ERROR_MAX, Cluster, Fault, Outage},
        machines::DATA,
        random::Random,
    },
};

/// Writes that are so far apart have a certain order. It is more than `clock_error_max`.
const CLEARLY_LATER: Duration = Duration::from_secs(11);

/// How long replicas may take to find out that the writes of a session are lost.
const TOKEN_SERVED_WITHIN: Duration = Duration::from_secs(30);

/// A journal removes its oldest file before it has so many.
pub(super) const JOURNAL_FILES_MAX: usize = 30;

/// The cluster is at rest, and its clocks are right.
pub(super) async fn check(service: &Rc<Service>, random: &mut Random) {
    tracing::info!(target: "phase", "no fault may have a lasting effect");
    let plan = &service.plan;
    if plan.has_eventual_family {
        check_kept_tokens(service).await;
    }
    if plan.has_eventual_family && plan.has_wrong_clocks() {
        check_later_write_wins(service).await;
    }
    if can_move_dropped_family(plan) {
        check_journal_without_family(service, random).await;
    }
}

/// Returns the eventual family on each node that stores it.
fn pages_by_node(service: &Service) -> Vec<(u64, Family<Page>)> {
    let mut hosts = service.hosts();
    hosts.retain(|host| !known_members(&host.shared()).is_witness(node_id(host.id)));
    hosts.into_iter().filter_map(|host| Some((host.id, host.handles.pages?))).collect()
}

/// Writes in a session on a node that has just restarted, so that no earlier backup knows its writer.
pub(super) async fn write_after_backup(service: &Rc<Service>) {
    let Some((node, _)) = pages_by_node(service).into_iter().next() else { return };
    service.reconfigure(node, |_| {}).await;
    sleep(Duration::from_secs(1)).await;
    // The node may be about to leave the cluster.
    let Some(pages) = service.host(node).and_then(|host| host.handles.pages) else { return };
    let author = pages.session();
    author.at("unsaved").visit().await.ok();
    keep_token(service, &author);
}

/// Each node must serve all tokens, even those whose writes were lost with a disk or a cluster.
pub(super) async fn check_kept_tokens(service: &Service) {
    let token = service.model.borrow().authors_token.clone();
    let checks = pages_by_node(service).into_iter().map(async |(node, pages)| {
        let page = pages.session_after(token.clone()).at("unvisited");
        let what = format!("a query with an old token on node {node}");
        let query = async || page.visits().await.map_err(|error| error.to_string());
        within(TOKEN_SERVED_WITHIN, &what, query).await;
    });
    join_all(checks).await;
}

/// Each node edits a page of its own, apart from one that is cut off, and later edits them all.
/// A restart clears what a wrong clock has left in a node, so one clock is wrong once more before.
pub(super) async fn check_later_write_wins(service: &Service) {
    let mut editors = pages_by_node(service);
    let (last_editor, last_pages) = editors.pop().expect("the cluster has nodes");
    let name_of = |editor: u64| format!("edited/{editor}");
    if let Some((node, pages)) = editors.first() {
        service.machines.set_wall(*node, CLOCK_ERROR_MAX as i64);
        pages.at("edited/early").edit(*node).await.expect("each node takes writes");
        service.level_clocks();
    }
    Outage::isolation(service, last_editor).begin(service, CLEARLY_LATER);
    for (editor, pages) in &editors {
        pages.at(name_of(*editor)).edit(*editor).await.expect("each node takes writes");
    }
    sleep(CLEARLY_LATER).await;
    for (editor, _) in &editors {
        last_pages.at(name_of(*editor)).edit(last_editor).await.expect("each node takes writes");
    }
    service.machines.network.heal();
    for (editor, _) in editors {
        let page = last_pages.at(name_of(editor));
        let read = async || page.editor().read(Level::All).await;
        let winner = served("a read of all replicas", read).await;
        assert_eq!(winner, Some(last_editor), "an earlier write wins, although clocks are right");
    }
}

/// Crashes a node amid its transactions while its clock is ahead, or all clocks are. After the
/// correction, those transactions would expire only in hours, and must end long before.
pub(super) async fn check_abandoned_transactions(service: &Rc<Service>, random: &mut Random) {
    if !service.plan.faults.contains(&Fault::AllClocksAhead) {
        return;
    }
    for work in [Work::Transfer, Work::Booking] {
        if service.plan.work.contains(&work) {
            crash_while_clocks_are_ahead(service, work, random).await;
            await_service(service).await;
            await_end_of_work(service, &service.hosts()[0]).await;
        }
    }
}

/// Crashes a node that does `work` without a pause. Then corrects the clocks, and restarts the node.
async fn crash_while_clocks_are_ahead(service: &Rc<Service>, work: Work, random: &mut Random) {
    let coordinator = service.any_host(random).expect("all nodes run");
    tracing::info!(target: "fault", "node {} is to crash amid {work:?}", coordinator.id);
    let nodes_ahead = if random.chance(300) { service.nodes() } else { vec![coordinator.id] };
    for node in nodes_ahead {
        service.machines.set_wall(node, CLOCK_ERROR_MAX as i64);
    }
    let caller = Rc::clone(service);
    let handles = coordinator.handles.clone();
    let mut caller_random = random.fork();
    let transactions = coordinator.process.run(async move {
        loop {
            call(Rc::clone(&caller), handles.clone(), work, caller_random.fork()).await.ok();
            sleep(Duration::from_millis(1)).await;
        }
    });
    let crash = async {
        sleep(Duration::from_millis(random.between(100, 400))).await;
        service.machines.crash(coordinator.id, true);
    };
    tokio::join!(transactions, crash);
    service.machines.count("crash amid transactions while clocks are ahead");

    service.level_clocks();
    service.restart(coordinator.id);
}

/// Returns whether the replicas of a family soon leave a node whose program drops that family.
pub(super) fn can_move_dropped_family(plan: &Plan) -> bool {
    plan.sharding != Sharding::Fixed
        && plan.nodes > 3
        && plan.dead_after < Duration::from_secs(60)
        && plan.actions.contains(&Action::DropFamily)
}

/// Takes a family from a node. Once its replicas have left, the journal must not keep their records.
pub(super) async fn check_journal_without_family(service: &Rc<Service>, random: &mut Random) {
    let [kept, dropped] = FAMILIES;
    let mut hosts = service.hosts();
    hosts
        .retain(|host| FAMILIES.iter().all(|family| !regions_on(host, host.id, family).is_empty()));
    random.shuffle(&mut hosts);
    let [victim, other, ..] = hosts.as_slice() else { return };
    let node = victim.id;
    tracing::info!(target: "operator", "restarts node {node} without a family");
    // Some groups of the people cannot move, so the node would rightly keep their records.
    let drop_family = |setup: &mut Setup| {
        setup.release.lacks_family = true;
        setup.release.keeps_people = true;
    };
    service.reconfigure(node, drop_family).await;
    sleep(service.plan.dead_after * 2).await;
    if !regions_on(other, node, dropped).is_empty() {
        // No other node has room for them, or is in the right zone.
        return;
    }
    let first_files = journal_files(service, node);
    let parked_at_first = parked_files(service, node);
    for _ in 0..2 * JOURNAL_FILES_MAX {
        let files = journal_files(service, node);
        let parked = parked_files(service, node);
        assert_eq!(parked, parked_at_first, "node {node} keeps the records of a deleted replica");
        if files.iter().all(|file| !first_files.contains(file)) {
            return service.machines.count("journal freed of a dropped family");
        }
        assert!(files.len() < JOURNAL_FILES_MAX, "the journal of node {node} keeps growing");
        let regions = regions_on(other, node, kept);
        let mut keys = service.keys();
        keys.retain(|key| regions.contains(&service.observer.borrow().owner(*key)));
        let Some(key) = keys.pop() else { return };
        fill_journals(service, other, key).await;
        // Groups need time for the snapshots that release their records.
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the regions of a family that have a replica on `node`, as `asked` knows them.
fn regions_on(asked: &Host, node: u64, family: &str) -> Vec<String> {
    let mut regions = describe_regions(&asked.shared(), None).regions;
    regions
        .retain(|region| region.nodes.contains(&node) && family_of(&region.name) == Some(family));
    regions.into_iter().map(|region| region.name).collect()
}

pub(super) fn journal_files(service: &Service, node: u64) -> Vec<String> {
    service.machines.disk(node).list(format!("{DATA}/journal"))
}

/// Returns the files with the records of groups that a node has not hosted.
pub(super) fn parked_files(service: &Service, node: u64) -> Vec<String> {
    let mut files = service.machines.disk(node).list(DATA);
    files.retain(|file| file.starts_with("parked-"));
    files
}
