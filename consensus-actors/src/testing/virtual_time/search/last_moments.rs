//! What happens just before a cluster is backed up or lost.
//!
//! A backup and `recover` go wrong most easily while a node has only a part of what it should have:
//! it has just started or joined, or has not recorded a commit yet. Such moments are short, and the
//! frozen faults have been in force for seconds, so a run must aim at them.

use std::{cell::Cell, pin::pin, rc::Rc, time::Duration};

use consensus_core::Index;
use futures_util::future::{Either, select};
use tokio::time::{sleep, timeout};

use super::{
    callers::{account, decide, write},
    model::Effect,
    operator::{Action, Backup, Operator, save_backup_on},
    program::FAMILIES,
    service::{Host, Service},
};
use crate::{
    base::runtime::join_all,
    config::sharding::family_of,
    testing::virtual_time::{
        faults::{Cluster, end_all_faults},
        random::Random,
    },
};

/// For how long a run waits for such a moment.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long the nodes get to notice a crash or a start.
const SETTLE: Duration = Duration::from_secs(3);

/// A node that was joining when its cluster was lost.
pub(super) struct Joiner {
    pub(super) id: u64,
    /// The families of which it had not received anything yet.
    pub(super) missing_families: Vec<&'static str>,
}

/// Ends all faults, and returns a backup to restore. In some runs, that is the first backup that
/// a node can take while it joins, or while all other nodes start.
pub(super) async fn choose_backup(operator: &mut Operator, random: &mut Random) -> Backup {
    let service = Rc::clone(&operator.service);
    let hasty_backup = if service.plan.ends_during_join {
        back_up_during_join(operator, random).await
    } else {
        end_all_faults(&service);
        service.level_clocks();
        if random.chance(400) { back_up_amid_restarts(&service, random).await } else { None }
    };
    match hasty_backup {
        Some(backup) => {
            service.machines.count("backup in haste");
            backup
        }
        None => operator.last_backup().await,
    }
}

/// Ends all faults, adds a node, and returns the first backup that it can take.
async fn back_up_during_join(operator: &mut Operator, random: &mut Random) -> Option<Backup> {
    let service = Rc::clone(&operator.service);
    // A node treats a family as sharded only once it has stored that fact. With a slow disk, this
    // happens in the middle of the backup.
    let sync_delay = Duration::from_millis(random.pick(&[0, 20, 100, 300]));
    let first_backup = async |joiner: Host| {
        service.machines.disk(joiner.id).set_sync_delay(sync_delay);
        first_backup_of(&service, joiner.id).await
    };
    let backup = during_join(operator, random, first_backup).await;
    // The new node's disk and link may still be slow, and a later backup needs a normal cluster.
    end_all_faults(&service);
    backup
}

/// Lets a node miss a decision. Then restarts all other nodes a few times, and asks that node for a
/// backup each time. Returns the last one, unless an unfinished action of the operator prevents it.
async fn back_up_amid_restarts(service: &Rc<Service>, random: &mut Random) -> Option<Backup> {
    let asked = random.pick(&service.nodes());
    service.machines.crash(asked, false);
    sleep(SETTLE).await;
    if let Some(host) = service.any_host(random) {
        let caller = Rc::clone(service);
        let mut caller_random = random.fork();
        let handles = host.handles.clone();
        let decision = async move { decide(&caller, &handles, &mut caller_random).await };
        host.process.run(decision).await;
    }
    service.restart(asked);
    sleep(SETTLE).await;

    let mut backup = None;
    for _ in 0..3 {
        tracing::info!(target: "fault", "all nodes but {asked} restart");
        for other in service.nodes().into_iter().filter(|node| *node != asked) {
            service.machines.crash(other, false);
            service.restart(other);
        }
        backup = Some(timeout(PATIENCE, first_backup_of(service, asked)).await.ok()?);
    }
    backup
}

/// Asks a node for a backup as soon as it is a member, and again until it has taken one.
async fn first_backup_of(service: &Service, node: u64) -> Backup {
    loop {
        let member = service.host(node).filter(|host| host.shared().check_membership().is_ok());
        let Some(host) = member else {
            sleep(Duration::from_millis(1)).await;
            continue;
        };
        match save_backup_on(service, &host).await {
            Ok(backup) => return backup,
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// In some runs, cuts the power of all nodes amid commands, or while a node joins. Returns that node.
pub(super) async fn lose_cluster(operator: &mut Operator, random: &mut Random) -> Option<Joiner> {
    let service = Rc::clone(&operator.service);
    if service.plan.ends_during_join {
        return lose_power_during_join(operator, random).await;
    }
    if random.chance(500) {
        lose_power_amid_commands(&service, random).await;
    }
    None
}

async fn lose_power_during_join(operator: &mut Operator, random: &mut Random) -> Option<Joiner> {
    let service = Rc::clone(&operator.service);
    let pause_max = random.pick(&[10, 100, 1_000]);
    let pause = Duration::from_millis(random.between(0, pause_max));
    during_join(operator, random, async |joiner| {
        while groups_with_entries(&joiner).is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(pause).await;
        let begun_groups = groups_with_entries(&joiner);
        let is_missing =
            |family: &&str| begun_groups.iter().all(|group| family_of(group) != Some(family));
        let missing_families = FAMILIES.into_iter().filter(is_missing).collect();
        lose_all_power(&service, "power lost during a join");
        Joiner { id: joiner.id, missing_families }
    })
    .await
}

fn groups_with_entries(host: &Host) -> Vec<String> {
    let mut groups = host.shared().groups.all();
    groups.retain(|_, group| group.status().last > Index::ZERO || group.applied() > Index::ZERO);
    groups.into_keys().collect()
}

/// Ends all faults, and adds a node while `meanwhile` runs. Returns `None` if the cluster allows no
/// further node, or if `meanwhile` does not end in time. The addition may be left unfinished.
async fn during_join<T>(
    operator: &mut Operator,
    random: &mut Random,
    meanwhile: impl AsyncFnOnce(Host) -> T,
) -> Option<T> {
    let service = Rc::clone(&operator.service);
    operator.return_to_normal().await;
    let addition = operator.prepare_change(Action::Add, service.nodes()[0])?;
    let (new_node, _) = addition.new_node().expect("an addition has a new node");
    let joiner = service.await_host(new_node.number()).await;
    if random.chance(500) {
        // Over a slow link, the groups arrive one after another.
        let rate = service.plan.link_rate_min(joiner.shared().groups.all().len());
        service.machines.network.set_rate(joiner.id, Some(rate));
    }

    let adding = pin!(operator.change_members(addition));
    let meanwhile = pin!(timeout(PATIENCE, meanwhile(joiner)));
    match select(meanwhile, adding).await {
        Either::Left((result, _)) => result.ok(),
        Either::Right(((), meanwhile)) => meanwhile.await.ok(),
    }
}

/// Sends a command to each key at once, and cuts the power as soon as some of them are acknowledged.
async fn lose_power_amid_commands(service: &Rc<Service>, random: &mut Random) {
    let Some(host) = service.any_host(random) else { return };
    // With fast disks, even the records that a reply does not wait for would be durable in time.
    let sync_delay = Duration::from_millis(random.between(0, 50));
    for node in service.nodes() {
        service.machines.disk(node).set_sync_delay(sync_delay);
    }
    let mut keys = service.keys();
    keys.retain(|key| key.family < host.handles.families.len());
    let awaited_replies = Cell::new(random.between(1, keys.len() as u64));
    let commands = keys.into_iter().map(async |key| {
        let account = account(service, &host.handles.families, key);
        let caller = Rc::clone(service);
        let command =
            async move { write(&caller, key, Effect::None, |id| account.touch(id)).await };
        if let Some(Ok(_)) = host.process.run(command).await {
            awaited_replies.set(awaited_replies.get() - 1);
            if awaited_replies.get() == 0 {
                lose_all_power(service, "power lost amid commands");
            }
        }
    });
    join_all(commands).await;
}

fn lose_all_power(service: &Service, event: &'static str) {
    tracing::info!(target: "fault", "{event}");
    service.machines.count(event);
    service.nodes().into_iter().for_each(|node| service.machines.crash(node, true));
}
