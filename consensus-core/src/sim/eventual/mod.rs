//! Simulation of an eventual group under faults.
//!
//! The replicas are the real ones. The group's log is a model: a list of states that a node can
//! read and extend while it reaches a majority. The run keeps its own history of all changes, and
//! checks after every step:
//!
//! * replicas that have seen the same changes are equal;
//! * a replica never forgets a change, so nothing that was deleted returns;
//! * a write is on as many disks as its level says, and a read sees what its level promises;
//! * a call in a session sees the session's past, across keys, deletes and scans (`causal.rs`);
//! * for the built-in struct, each state is what the changes seen must give (`model.rs`).
//!
//! When the faults are over, all replicas must become equal, have every acknowledged change that a
//! member's disk still had, serve every session token, and drop all marks.

mod calls;
mod causal;
mod checks;
mod faults;
mod history;
mod model;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use world::World;

use super::{
    common::{
        failure::Failure,
        plan::Plan,
        report::Report,
        shrinking::{Shrunk, shrink_operations},
    },
    workloads::workload::Body,
};
use crate::protocols::{
    eventual::Machine,
    sim_hooks::{
        fault::{Fault, Faults},
        incident::Incident,
        random::Random,
    },
};

/// A user's struct in a simulated eventual group.
pub trait Subject {
    /// Returns the state machine.
    fn machine(&self) -> Machine;

    /// Draws an operation.
    ///
    /// # Errors
    /// A text for people, if no operation can be made.
    fn draw(&self, random: &mut Random) -> Result<Body, String>;

    /// Checks what must always be true of an encoded state.
    ///
    /// # Errors
    /// A description of what is not true.
    fn check(&self, state: &Bytes) -> Result<(), String>;

    /// Describes an operation, for people.
    fn describe(&self, body: &Body) -> String;
}

/// Returns the faults that a run of an eventual group can have.
pub fn eventual_faults() -> Faults {
    let faults = [
        Fault::Loss,
        Fault::Delay,
        Fault::Duplication,
        Fault::Reordering,
        Fault::Partition,
        Fault::OneWay,
        Fault::CrashBetween,
        Fault::LostSuffix,
        Fault::WipedDisk,
        Fault::DiskFull,
        Fault::MembershipChange,
    ];
    let faults: Faults = faults.into_iter().collect();
    faults.with_incident(Incident::OldDisk).with_incident(Incident::ClockAhead)
}

/// Runs an eventual group of `subject`, or of a built-in struct with a field of each type.
///
/// # Errors
/// A text for people, if the subject cannot make an operation.
#[inline]
pub fn eventual(plan: &Plan, subject: Option<&dyn Subject>) -> Result<Report, String> {
    if let Some(subject) = subject {
        let mut random = Random::new(plan.seed(), world::OPERATIONS);
        for _ in 0..plan.operations() {
            subject.draw(&mut random)?;
        }
    }
    Ok(run::<true>(plan, subject, plan.operations()))
}

/// Shrinks a run that fails, by leaving out its last operations. Returns `None` if the run does not
/// fail.
#[inline]
pub fn shrink_eventual(plan: &Plan, subject: Option<&dyn Subject>) -> Option<Shrunk> {
    shrink_operations(plan, |plan, count| run::<true>(plan, subject, count))
}

pub(super) fn run<const LAZY: bool>(
    plan: &Plan,
    subject: Option<&dyn Subject>,
    operations: usize,
) -> Report {
    let mut world = World::<LAZY>::new(plan, subject, operations);
    let failure = match catch_unwind(AssertUnwindSafe(|| world.run())) {
        Ok(ended) => ended.err(),
        Err(panic) => Some(Failure::of_panic(panic.as_ref(), world.engine.now)),
    };
    let operations = world.calls.len();
    let answered = world.answered;
    Report { operations, answered, ..world.engine.into_report(plan, failure, Default::default()) }
}
