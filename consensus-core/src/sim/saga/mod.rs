//! Simulation of sagas under faults: random graphs, executors that are killed or replaced,
//! participants that restart, and requests and replies that are lost, duplicated or late.
//!
//! Time is virtual, and everything is drawn from the seed. Each effect is checked when it happens,
//! and each saga when it has ended: all of its effects must remain, or none.

mod checks;
mod executors;
mod graphs;
mod isolation;
mod nested;
mod participant;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use world::Tally;
use world::World;

use super::common::{
    failure::Failure,
    plan::Plan,
    report::Report,
    served::Reads,
    shrinking::{Shrunk, shrink_operations},
    trace::What,
};
use crate::protocols::sim_hooks::fault::Fault;

/// The faults that runs of sagas can have: faults of the network, executors that are killed
/// (`CrashBetween`) or continue after they were replaced (`Pause`), and participants that restart
/// (`CrashBefore`).
pub const SAGA_FAULTS: [Fault; 6] = [
    Fault::Loss,
    Fault::Delay,
    Fault::Duplication,
    Fault::CrashBefore,
    Fault::CrashBetween,
    Fault::Pause,
];

/// Runs as many sagas as `plan` has operations. They begin at random times. Without faults, no step
/// is refused and no saga is cancelled.
#[inline]
pub fn sagas(plan: &Plan) -> Report {
    sagas_with_tally(plan).0
}

/// Runs sagas as [`sagas`] does, and also returns how they ended.
#[inline]
pub fn sagas_with_tally(plan: &Plan) -> (Report, Tally) {
    run::<true>(plan, plan.operations() as u64)
}

/// Shrinks a run that fails, by leaving out the sagas with the highest numbers. Returns `None` if
/// the run does not fail.
#[inline]
pub fn shrink_sagas(plan: &Plan) -> Option<Shrunk> {
    shrink_operations(plan, |plan, count| run::<true>(plan, count as u64).0)
}

pub(super) fn run<const LAZY: bool>(plan: &Plan, sagas: u64) -> (Report, Tally) {
    let mut world = World::<LAZY>::new(plan, sagas);
    // A failed assertion in the code under test is reported as a failure of the run.
    let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
    let failure = match ended {
        Ok(ended) => ended.err(),
        Err(panic) => Some(Failure::of_panic(panic.as_ref(), world.now())),
    };
    if let Some(failure) = &failure {
        world.note([15, 0, 0], || What::Broken { text: failure.to_string() });
    }
    world.report(plan.seed(), failure, Reads::default())
}
