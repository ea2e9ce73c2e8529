//! The random search over whole nodes.
//!
//! A seed chooses a cluster, its features, the work of its callers, its faults and the actions of
//! its operator (`plan.rs`). The nodes start as real ones do, and run the program in `program.rs`.
//! A run has these phases, as far as its plan has their features:
//!
//! 1. An update makes replicas diverge, and they are repaired (`divergence.rs`). The owners of the
//!    nodes make mistakes with their keys (`key_mistakes.rs`). Calls end or block their nodes
//!    (`containment/`).
//! 2. Faults come and go while the callers and the operator work. Each answer is checked against
//!    the earlier ones (`model.rs`).
//! 3. The faults freeze, and everything that has a majority must still be served (`progress.rs`).
//!    In some runs, the frozen faults are those of a node that has missed a change (`absence.rs`).
//! 4. A new cluster is founded from a backup, an archive or some disks (`new_cluster.rs`), and
//!    repeats the last two phases. The old one may end at an awkward moment (`last_moments.rs`).
//! 5. The faults end. Families on disk are then damaged or converted (`on_disk.rs`), and the
//!    operator deploys a careless release (`careless/`).
//! 6. All work must be finished, and must have taken effect once (`rest.rs`). So must the
//!    transactions of a node that crashes while its clock is ahead (`aftermath.rs`).
//! 7. Callers make requests that the cluster must refuse (`refusals.rs`).
//! 8. The faults that have ended must have no effect any more (`aftermath.rs`).
//!
//! Workflows (`workflows/`), erasures (`erasure/`) and procedures (`partitions/`) go on whenever the
//! callers work. Archivers follow the first cluster until its frozen faults have been checked (`archives/`).
//!
//! A few seeds choose a lean cluster instead. Its faults last much longer (`long_run.rs`), or
//! callers overload it while its services hang (`overload/`).
//!
//! `docs/internals/simulating-nodes.md` says how to run seeds, and how to read a failure.

mod absence;
mod aftermath;
mod archives;
mod bursts;
mod callers;
mod careless;
mod containment;
mod coverage;
mod desks;
mod divergence;
mod erasure;
mod exports;
mod features;
mod key_mistakes;
mod known_bugs;
mod last_moments;
mod long_run;
mod lookups;
mod meters;
mod mistakes;
mod model;
mod name_calls;
mod new_cluster;
mod observer;
mod on_disk;
mod operator;
mod overload;
mod owners;
mod partitions;
mod payments;
mod plan;
mod program;
mod progress;
mod reads;
mod refusals;
mod rest;
mod runner;
mod saga_effects;
mod scenarios;
mod serial_order;
mod service;
mod sessions;
mod storm;
mod subscribers;
mod successes;
mod tests;
mod timeline;
mod tours;
mod trip_orders;
mod trips;
mod unsettled;
mod workflows;

use std::{rc::Rc, time::Duration};

use self::{
    archives::Archivers,
    callers::Callers,
    operator::Operator,
    plan::{Ending, Finale},
    service::Service,
    storm::Storm,
    subscribers::Subscribers,
};
use super::{faults::end_all_faults, platform::spawn, random::Random};
use crate::config::protocols::Protocol;

/// How long faults come and go in the first cluster, and in one that is founded from its data.
const FIRST_STORM: Duration = Duration::from_secs(16);
const SECOND_STORM: Duration = Duration::from_secs(6);

/// Runs all phases on a new cluster. Panics if a check fails.
async fn run(mut service: Rc<Service>, mut random: Random) {
    let random = &mut random;
    let plan = Rc::clone(&service.plan);
    if plan.bottlenecks.is_some() {
        return overload::play(&service, random).await;
    }
    if plan.is_lean {
        return long_run::play(&service, random).await;
    }
    callers::prepare_keys(&service, random.fork()).await;
    erasure::register_resident(&service).await;
    let archivers = plan.has_archive.then(|| Archivers::start(&service, random));
    if plan.has_meters {
        Callers::during(&service, random.fork(), divergence::play(&service, random)).await;
    }
    if !plan.key_mistakes.is_empty() {
        Callers::during(&service, random.fork(), key_mistakes::make_mistakes(&service, random))
            .await;
    }
    let told = if plan.has_bad_calls {
        containment::play(&service, random).await
    } else {
        containment::Told::default()
    };
    let mut operator = storm(&service, FIRST_STORM, random).await;

    if let Some(successor) = end_first_cluster(&mut operator, archivers, random).await {
        service = successor;
        if plan.has_workflows {
            workflows::take_over(&service, random).await;
        } else {
            new_cluster::resume(&service, random).await;
        }
        erasure::register_resident(&service).await;
        operator = storm(&service, SECOND_STORM, random).await;
    }

    tracing::info!(target: "phase", "all faults end");
    end_all_faults(&service);
    operator.finish().await;
    if plan.storage_memory.is_some() {
        on_disk::play(&service, random).await;
    }
    if let Some(change) = plan.next_release {
        operator.return_to_normal().await;
        Callers::during(&service, random.fork(), careless::play(&service, change, random)).await;
    }
    check_without_faults(&service, told, random).await;
}

/// Checks the archive. Returns the cluster that follows the first one, if the plan has one.
async fn end_first_cluster(
    operator: &mut Operator,
    archivers: Option<Archivers>,
    random: &mut Random,
) -> Option<Rc<Service>> {
    let service = Rc::clone(&operator.service);
    let ending = service.plan.ending;
    if ending != Ending::None && service.plan.has_workflows && service.plan.begins_outdated {
        workflows::finish_update(operator).await;
    }
    if let Some(archivers) = archivers {
        let station = archivers.finish(operator, random).await;
        if ending == Ending::Restore {
            return Some(archives::restore(&station, random));
        }
    }
    match ending {
        Ending::None => None,
        Ending::Restore => {
            let backup = last_moments::choose_backup(operator, random).await;
            aftermath::write_after_backup(&service).await;
            Some(new_cluster::restore(&service, backup))
        }
        Ending::Recover => {
            let joiner = last_moments::lose_cluster(operator, random).await;
            Some(new_cluster::recover(&service, joiner, random))
        }
    }
}

async fn check_without_faults(service: &Rc<Service>, told: containment::Told, random: &mut Random) {
    service.level_clocks();
    rest::await_service(service).await;
    told.check(service).await;
    if service.plan.has_workflows {
        workflows::check(service).await;
    }
    if service.plan.has_keyspace {
        partitions::check(service).await;
    }
    if service.plan.has_people {
        erasure::check(service, random).await;
    }
    rest::check(service, random).await;
    aftermath::check_abandoned_transactions(service, random).await;
    refusals::check(service, random).await;
    aftermath::check(service, random).await;
    if service.plan.protocol == Protocol::Pbft && !service.plan.key_mistakes.is_empty() {
        key_mistakes::recover_with_wrong_keys(service);
    }
}

/// Lets faults come and go, freezes them, and checks the progress under those that remain.
async fn storm(service: &Rc<Service>, duration: Duration, random: &mut Random) -> Operator {
    tracing::info!(target: "phase", "faults come and go");
    let subscribers = Subscribers::start(service, random.fork());
    let callers = Callers::start(service, random.fork());
    let operator = spawn(Operator::new(service, random.fork()).work_for(duration));
    let mut faults = Storm::new(service, random.fork());
    faults.rage(duration).await;
    // The checks also call the liar's node, and expect true answers.
    crate::group::faulty::SIMULATED_LIAR.set(None);
    let mut operator = operator.await.expect("the operator comes to an end");

    if service.liar().is_some() {
        // Its peers remember its lies, so it is the one fault that the cluster tolerates.
        end_all_faults(service);
        service.level_clocks();
    } else if let Finale::Absence(missed) = service.plan.finale {
        absence::play(service, missed, &mut operator, random).await;
    } else {
        // The last faults strike in the middle of an action.
        let action = operator.begin_last_action();
        tokio::time::sleep(Duration::from_millis(random.between(0, 300))).await;
        for _ in 0..random.between(1, 3) {
            faults.strike();
        }
        faults.freeze();
        if service.plan.protocol == Protocol::Pbft {
            // PBFT commits only while the clocks of a quorum agree.
            service.level_clocks();
        }
        action.await;
    }
    callers.stop().await;
    progress::check(service, &subscribers, &mut operator, random).await;
    operator
}
