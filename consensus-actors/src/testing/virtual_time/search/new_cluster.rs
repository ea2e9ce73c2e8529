//! Gives a cluster up, and founds a new one from a backup or from some of its disks.

use std::{collections::BTreeMap, rc::Rc};

use super::{
    absence::Missed,
    last_moments::Joiner,
    model::Lengths,
    operator::{self, Backup},
    plan::{Finale, Plan},
    program::FAMILIES,
    rest::await_service,
    service::{Service, node_id},
};
use crate::{
    base::sync::lock,
    config::{
        protocols::Protocol,
        sharding::{Sharding, family_of},
    },
    node::{
        data_directory::seed::{Seed, format::Reader},
        operations::backup::{
            recover::{Recovery, Survivor},
            restore,
        },
    },
    surroundings::Surroundings,
    testing::virtual_time::{
        faults::Cluster,
        machines::{DATA, client_machine},
        random::Random,
    },
};

/// The number of the client on whose machine the operator runs the tools.
const WORKSTATION: u64 = 9;

pub(super) fn restore(old: &Rc<Service>, backup: Backup) -> Rc<Service> {
    tracing::info!(target: "phase", "a backup is restored");
    old.machines.count("restore");
    old.nodes().into_iter().for_each(|node| old.give_up(node));
    let workstation = new_workstation(old);
    let restore_from = |bytes: &[u8]| {
        restore::restore(Reader::new(bytes)?, None, &workstation, &workstation.path(DATA))
    };
    // The operator first takes a file that is still being copied, and in the end repeats the step.
    assert!(
        restore_from(&backup.bytes[..backup.bytes.len() / 2]).is_err(),
        "half a backup is restored"
    );
    restore_from(&backup.bytes).expect("a saved backup can be restored");
    assert!(restore_from(&backup.bytes).is_err(), "a restore overwrites a data directory");
    old.model.borrow_mut().begin_new_cluster(&backup.lengths, backup.decisions, true);
    start_successor(old, Plan::clone(&old.plan), &workstation)
}

/// Recovers from a random set of disks, and accepts the loss that the tool reports.
pub(super) fn recover(
    old: &Rc<Service>,
    joiner: Option<Joiner>,
    random: &mut Random,
) -> Rc<Service> {
    let mut nodes = old.nodes();
    let has_spare_disk = tolerates_a_lost_disk(old);
    let had_all_disks = !old.lacks_disk.get();
    nodes.iter().for_each(|node| old.give_up(*node));
    let wanted = choose_disks(old, &mut nodes, joiner.as_ref(), random);

    let mut survivors = Vec::new();
    let mut lost_disks = usize::from(!had_all_disks);
    for node in nodes {
        let data = old.machines.surroundings(node).path(DATA);
        let keys = |_| Ok(old.has_keys().then(|| old.owners.borrow().public_keys()));
        match Survivor::open(&data, keys) {
            Ok(survivor) if survivors.len() < wanted => survivors.push(survivor),
            Ok(_) => lost_disks += 1,
            // A node that was about to join has no data.
            Err(error) => {
                let is_empty = ["is empty", "no identity.json"]
                    .iter()
                    .any(|words| error.to_string().contains(words));
                assert!(is_empty, "the disk of node {node} cannot be read: {error}");
            }
        }
    }
    let used = Vec::from_iter(survivors.iter().map(|survivor| survivor.identity.node.number()));
    let recovery = Recovery::plan(survivors).expect("the disks are of one cluster");
    let is_complete = lost_disks == 0 || lost_disks == 1 && had_all_disks && has_spare_disk;
    let losses = recovery.losses();
    tracing::info!(target: "phase", "recovers from the disks {used:?}, and loses {losses:?}");
    assert!(!is_complete || losses.is_empty(), "`recover` has enough disks, and loses {losses:?}");
    if let Some(joiner) = joiner.filter(|joiner| used == [joiner.id]) {
        check_loss_is_reported(&recovery, &joiner.missing_families);
    }
    old.machines.count(match (is_complete, losses.is_empty()) {
        (true, _) => "recover with enough disks",
        (false, true) => "recover from a minority",
        (false, false) => "recover with accepted loss",
    });

    let mut model = old.model.borrow_mut();
    if is_complete {
        let lengths = model.lengths();
        let decisions = model.decisions();
        model.begin_new_cluster(&lengths, decisions, true);
    } else {
        model.begin_new_cluster(&lengths_after_loss(old, &recovery, &used), BTreeMap::new(), false);
    }
    drop(model);
    // The disk of a joining node may have neither the data of a family nor its sharding. The new
    // nodes then refuse `range`, and the operator leaves the setting out, as they advise.
    let mut plan = Plan::clone(&old.plan);
    let is_lost = |family: &&str| losses.iter().any(|group| family_of(group) == Some(family));
    let is_sharding_lost = recovery.spans.sharded.is_empty() && FAMILIES.iter().all(is_lost);
    if plan.sharding == Sharding::Range && is_sharding_lost {
        plan.sharding = Sharding::Fixed;
    }
    let workstation = new_workstation(old);
    recovery.write_seed(&workstation, &workstation.path(DATA)).expect("the seed is written");
    start_successor(old, plan, &workstation)
}

/// Orders the disks, and returns how many of the first readable ones are to be used.
fn choose_disks(
    service: &Service,
    nodes: &mut [u64],
    joiner: Option<&Joiner>,
    random: &mut Random,
) -> usize {
    random.shuffle(nodes);
    let oldest = nodes.iter().copied().max_by_key(|node| service.machines.downtime(*node));
    let is_aimed = random.chance(600);
    if let Some(joiner) = joiner.filter(|_| is_aimed) {
        nodes.sort_by_key(|node| *node != joiner.id);
        return random.pick(&[1, 1, 2]);
    }
    if is_aimed && service.plan.finale == Finale::Absence(Missed::Split) {
        // The first disk has missed the split, and on the second, only the directory shows it.
        let observer = service.observer.borrow();
        nodes.sort_by_key(|node| (Some(*node) != oldest, observer.has_newest_region(*node)));
        return 2;
    }
    if is_aimed {
        // The oldest disk is the most misleading one.
        nodes.sort_by_key(|node| Some(*node) != oldest);
    }
    random.pick(&[1, 2, 2, nodes.len() - 1, nodes.len()])
}

/// `recover` must name a loss in each family of which its disks have nothing.
fn check_loss_is_reported(recovery: &Recovery, missing_families: &[&str]) {
    let mut lost_groups = recovery.losses();
    lost_groups.extend(recovery.spans.gaps.iter().map(|gap| gap.root.clone()));
    for family in missing_families {
        let is_reported = lost_groups.iter().any(|group| family_of(group) == Some(family));
        assert!(is_reported, "`recover` has nothing of {family}, and reports only {lost_groups:?}");
    }
}

/// Returns whether all disks but any one have every acknowledged command.
fn tolerates_a_lost_disk(service: &Service) -> bool {
    let observer = service.observer.borrow();
    let mut memberships = observer.all_members();
    // Under EPaxos, the remaining disks must be a majority.
    let voters_min = if service.plan.protocol == Protocol::EPaxos { 3 } else { 2 };
    memberships.all(|members| {
        members.voters().voters().len() >= voters_min
            && service.nodes().into_iter().all(|node| !members.is_witness(node_id(node)))
    })
}

/// Returns what a recovery from too few disks must still have. A copy of a range that is older
/// than the range's last known move must not be used, unless the tool reports the range as lost.
fn lengths_after_loss(service: &Service, recovery: &Recovery, used: &[u64]) -> Lengths {
    let observer = service.observer.borrow();
    let is_reported =
        |key| recovery.spans.gaps.iter().any(|gap| observer.is_in(key, &gap.root, &gap.span));
    let kept = service.keys().into_iter().filter(|key| !is_reported(*key));
    kept.map(|key| (key, observer.length_before_move(key, used))).collect()
}

pub(super) fn new_workstation(service: &Service) -> Surroundings {
    service.machines.add(client_machine(WORKSTATION));
    service.machines.surroundings(client_machine(WORKSTATION))
}

/// Copies the workstation's data directory to each founder of a new cluster, and starts them.
pub(super) fn start_successor(
    old: &Service,
    plan: Plan,
    workstation: &Surroundings,
) -> Rc<Service> {
    lock(&old.outside).begin_new_cluster();
    let seed = Seed::open(&workstation.path(DATA)).expect("the seed can be read");
    let is_converted = seed.is_some_and(|seed| !seed.sharded.is_empty());
    let sharding = match plan.sharding {
        Sharding::Fixed if is_converted => Sharding::Hash,
        sharding => sharding,
    };
    // What the tools have written must survive a loss of power.
    let source = old.machines.disk(client_machine(WORKSTATION));
    source.apply_crash(true);
    old.found_successor(plan, sharding, |founder| old.machines.disk(founder).copy_from(&source))
}

/// Waits until a new cluster serves, and lets its background work go on.
pub(super) async fn resume(service: &Rc<Service>, random: &mut Random) {
    service.level_clocks();
    await_service(service).await;
    operator::resume(service, random).await;
}
