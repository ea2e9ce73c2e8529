//! Simulation of transactions across groups under faults: coordinators that fail or pause at any
//! point, leaders that change, replicas that are restored from snapshots, wall clocks that differ,
//! and messages that are lost, late or repeated.
//!
//! Time is virtual, and everything is drawn from the seed. A model carries out the same operations
//! one after the other, and each reply and state is compared with it when it appears. At the end
//! every transaction must be finished in all groups.

mod accounts;
mod calls;
mod checks;
mod coordinators;
mod groups;
mod history;
mod model;
mod requests;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use world::Tally;
use world::World;

use super::common::{
    failure::Failure,
    plan::Plan,
    report::Report,
    shrinking::{Shrunk, shrink_operations},
    trace::What,
};
use crate::protocols::sim_hooks::fault::Fault;

/// The faults that runs of transactions can have: faults of the network, leaders that change and
/// lose entries (`CrashBefore`), coordinators that fail (`CrashBetween`) or pause, wall clocks that
/// differ, and replicas that are restored from snapshots.
pub const TRANSACTION_FAULTS: [Fault; 8] = [
    Fault::Loss,
    Fault::Delay,
    Fault::Duplication,
    Fault::CrashBefore,
    Fault::CrashBetween,
    Fault::Pause,
    Fault::ClockJump,
    Fault::SnapshotInstalled,
];

/// Runs as many transactions and single operations as `plan` has operations. Many begin at about
/// the same time. Without faults, they follow one another and nothing is refused.
#[inline]
pub fn transactions(plan: &Plan) -> Report {
    transactions_with_tally(plan).0
}

/// Runs transactions as [`transactions`] does, and also returns what happened.
#[inline]
pub fn transactions_with_tally(plan: &Plan) -> (Report, Tally) {
    run::<true>(plan, plan.operations())
}

/// Shrinks a run that fails, by leaving out the operations with the highest numbers. Returns `None`
/// if the run does not fail.
#[inline]
pub fn shrink_transactions(plan: &Plan) -> Option<Shrunk> {
    shrink_operations(plan, |plan, count| run::<true>(plan, count).0)
}

pub(super) fn run<const LAZY: bool>(plan: &Plan, count: usize) -> (Report, Tally) {
    let mut world = World::<LAZY>::new(plan, count);
    // A failed assertion in the code under test is reported as a failure of the run.
    let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
    let failure = match ended {
        Ok(ended) => ended.err(),
        Err(panic) => Some(Failure::of_panic(panic.as_ref(), world.now)),
    };
    if let Some(failure) = &failure {
        world.note(None, [15, 0, 0], || What::Broken { text: failure.to_string() });
    }
    world.report(plan.seed(), failure)
}
