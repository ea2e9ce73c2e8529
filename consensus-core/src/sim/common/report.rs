//! The report of a run.

use super::{failure::Failure, operations::Asked, served::Reads, trace::Line};
use crate::{base::time::Time, protocols::sim_hooks::fault::Counts};

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A digest of all events. Equal plans have equal digests, on every machine.
    pub digest: u64,
    /// The faults that happened.
    pub counts: Counts,
    /// The ways in which queries were answered.
    pub reads: Reads,
    /// How many operations callers sent.
    pub operations: usize,
    /// How many of them were applied or answered.
    pub answered: usize,
    /// How many terms, views or ballots there were.
    pub terms: usize,
    /// How much virtual time passed.
    pub simulated: Time,
    /// The reason of the failure, if the run failed.
    pub failure: Option<Failure>,
    /// The operations of callers, and how they ended.
    pub history: Vec<Asked>,
    /// The trace, if the plan asks to keep it.
    pub trace: Vec<Line>,
}
