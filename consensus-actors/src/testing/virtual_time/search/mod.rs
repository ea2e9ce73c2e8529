//! The random search over whole nodes.
//!
//! A seed chooses a cluster, the work of its callers, its faults and the actions of its operator
//! (`plan.rs`). The nodes start as real ones do, and run the program in `program.rs`. A run has
//! these phases:
//!
//! 1. Faults come and go while the callers and the operator work. Each answer is checked against
//!    the earlier ones (`model.rs`).
//! 2. The faults freeze, and everything that has a majority must still be served (`progress.rs`).
//!    In some runs, the frozen faults are those of a node that has missed a change (`absence.rs`).
//! 3. Some runs found a new cluster from a backup or from some disks (`new_cluster.rs`), and repeat
//!    the first two phases there. The old cluster may end at an awkward moment (`last_moments.rs`).
//! 4. The faults end. Families on disk are then damaged or converted (`on_disk.rs`).
//! 5. All work must be finished, and must have taken effect once (`rest.rs`). So must the
//!    transactions of a node that crashes while its clock is ahead (`aftermath.rs`).
//! 6. Callers make requests that the cluster must refuse (`refusals.rs`).
//! 7. The faults that have ended must have no effect any more (`aftermath.rs`).
//!
//! A few seeds choose a lean cluster instead, whose faults last much longer (`long_run.rs`).
//! In a few others, an update makes the replicas diverge, and they are repaired (`divergence.rs`).
//! In a few others, the operator deploys a careless release (`careless/`).
//! In a few others, the owners of the nodes make mistakes with their keys (`key_mistakes.rs`).
//! In a few others, callers overload the cluster, and its services hang (`overload/`).
//! In a few others, the callers run workflows (`workflows/`).
//! In a few others, the operator erases deleted values (`erasure/`).
//! In a few others, archivers follow the cluster, and their points are restored (`archives/`).
//!
//! `docs/internals/simulating-nodes.md` says how to run seeds, and how to read a failure.

mod absence;
mod aftermath;
mod archives;
mod callers;
mod careless;
mod coverage;
mod desks;
mod divergence;
mod erasure;
mod exports;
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
mod workflows;

use std::{rc::Rc, time::Duration};

use self::{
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
    if let Some(change) = service.plan.next_release {
        return careless::play(&service, change, &mut random).await;
    }
    if service.plan.has_meters {
        return divergence::play(&service, &mut random).await;
    }
    if service.plan.bottlenecks.is_some() {
        return overload::play(&service, &mut random).await;
    }
    if service.plan.has_workflows {
        return workflows::play(&service, &mut random).await;
    }
    if service.plan.has_people {
        return erasure::play(service, &mut random).await;
    }
    if service.plan.has_archive {
        return archives::play(&service, &mut random).await;
    }
    if service.plan.is_lean {
        return long_run::play(&service, &mut random).await;
    }
    callers::prepare_keys(&service, random.fork()).await;
    if !service.plan.key_mistakes.is_empty() {
        return key_mistakes::play(&service, &mut random).await;
    }
    let mut operator = storm(&service, FIRST_STORM, &mut random).await;

    let successor = match service.plan.ending {
        Ending::None => None,
        Ending::Restore => {
            let backup = last_moments::choose_backup(&mut operator, &mut random).await;
            aftermath::write_after_backup(&service).await;
            Some(new_cluster::restore(&service, backup))
        }
        Ending::Recover => {
            let joiner = last_moments::lose_cluster(&mut operator, &mut random).await;
            Some(new_cluster::recover(&service, joiner, &mut random))
        }
    };
    if let Some(successor) = successor {
        service = successor;
        service.level_clocks();
        rest::await_service(&service).await;
        operator::resume(&service, &mut random).await;
        operator = storm(&service, SECOND_STORM, &mut random).await;
    }

    tracing::info!(target: "phase", "all faults end");
    end_all_faults(&service);
    operator.finish().await;
    if service.plan.storage_memory.is_some() {
        on_disk::play(&service, &mut random).await;
    }
    rest::check(&service, &mut random).await;
    aftermath::check_abandoned_transactions(&service, &mut random).await;
    refusals::check(&service, &mut random).await;
    aftermath::check(&service, &mut random).await;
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
