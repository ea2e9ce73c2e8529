//! The simulator for users: `#[simulate]`, [`Sim`] and the command `sim`.
//!
//! `consensus_core::sim` has the cluster, its faults and the checks. This module generates
//! operations from types, runs many seeds on all cores without printing their panics, and writes
//! the reports of runs.

mod arbitrary;
pub(crate) mod describe;
mod eventual;
pub(crate) mod faults;
mod fleet;
mod generator;
mod history;
mod operations;
mod quiet;
mod report;
mod runs;
mod sim;
mod timeline;
mod trace;

#[cfg(test)]
mod tests;

use consensus_core::{
    StateMachine,
    sim::{Deciding, Flaw, Plan, Report, Shrunk, Subject, Workload},
};

pub use self::{
    eventual::check_merge_laws,
    fleet::in_order,
    generator::{Generator, Whole},
    history::write as write_history,
    sim::{Checked, Sim},
    timeline::page,
    trace::write as write_trace,
};
#[cfg(feature = "simulation")]
pub(crate) use self::{
    report::report_directory,
    sim::{SEED, seed_of_environment},
};
use crate::config::protocols::{Protocol, with_protocol};

/// The run that a timeline shows.
#[derive(Clone, Debug)]
pub struct About {
    /// The name of the run, and its outcome if that is known.
    pub title: String,
    /// The command line that repeats this run.
    pub command: String,
    /// The number of nodes. Their ids begin with 1.
    pub nodes: u64,
}

/// Runs `plan` without printing panics. A panic is a finding, with its location as evidence.
///
/// # Errors
/// A message for the user if the workload cannot generate an operation.
pub fn run<S: StateMachine>(
    protocol: Protocol,
    plan: &Plan,
    workload: &dyn Workload<S>,
) -> Result<Report, String> {
    let (report, location) = quiet::without_panic_output(
        || with_protocol!(protocol, P => consensus_core::sim::run::<P, S>(plan, workload)),
    );
    let mut report = report?;
    add_panic_location(&mut report, location);
    Ok(report)
}

/// Shrinks the run of `plan` without printing panics. Returns `None` if the run does not fail.
///
/// # Errors
/// A message for the user if the workload cannot generate an operation.
pub fn shrink<S: StateMachine>(
    protocol: Protocol,
    plan: &Plan,
    workload: &dyn Workload<S>,
) -> Result<Option<Shrunk>, String> {
    let (shrunk, location) = quiet::without_panic_output(
        || with_protocol!(protocol, P => consensus_core::sim::shrink::<P, S>(plan, workload)),
    );
    let mut shrunk = shrunk?;
    if let Some(shrunk) = &mut shrunk {
        add_panic_location(&mut shrunk.report, location);
    }
    Ok(shrunk)
}

/// Runs the decisions of `plan` without printing panics, as [`run`] does.
pub fn decide<P: Deciding>(plan: &Plan) -> Report {
    run_quietly(|| consensus_core::sim::decide::<P>(plan))
}

/// Shrinks the run of a plan of decisions without printing panics. Returns `None` if the run does
/// not fail.
pub fn shrink_decisions<P: Deciding>(plan: &Plan) -> Option<Shrunk> {
    shrink_quietly(|| consensus_core::sim::shrink_decisions::<P>(plan))
}

/// Runs an eventual group without printing panics, as [`run`] does.
#[inline]
pub fn run_eventual(plan: &Plan, subject: Option<&dyn Subject>) -> Result<Report, String> {
    let (report, location) =
        quiet::without_panic_output(|| consensus_core::sim::eventual(plan, subject));
    let mut report = report?;
    add_panic_location(&mut report, location);
    Ok(report)
}

/// Shrinks the run of an eventual group, as [`shrink_decisions`] does for decisions.
#[inline]
pub fn shrink_eventual(plan: &Plan, subject: Option<&dyn Subject>) -> Option<Shrunk> {
    shrink_quietly(|| consensus_core::sim::shrink_eventual(plan, subject))
}

/// Makes a run without printing panics, as [`run`] does.
pub fn run_quietly(run: impl FnOnce() -> Report) -> Report {
    let (mut report, location) = quiet::without_panic_output(run);
    add_panic_location(&mut report, location);
    report
}

/// Shrinks a run without printing panics, as [`shrink`] does.
pub fn shrink_quietly(shrink: impl FnOnce() -> Option<Shrunk>) -> Option<Shrunk> {
    let (shrunk, location) = quiet::without_panic_output(shrink);
    let mut shrunk = shrunk?;
    add_panic_location(&mut shrunk.report, location);
    Some(shrunk)
}

/// Adds the location of a panic to the evidence.
fn add_panic_location(report: &mut Report, location: Option<String>) {
    if let (Some(failure), Some(location)) = (&mut report.failure, location)
        && failure.flaw == Flaw::Panic
    {
        failure.evidence.push(format!("panicked at {location}"));
    }
}
