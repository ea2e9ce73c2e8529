//! Runs many seeds on all cores, until one fails.

use std::{num::NonZeroUsize, ops::ControlFlow, thread};

use consensus_core::{
    StateMachine,
    sim::{Counts, Plan, Report, Shrunk},
};

use super::{eventual::EventualSubject, fleet::in_order, operations::Operations};
use crate::{config::protocols::Protocol, replicated::Replicated};

/// What all runs have in common. Only the seed differs.
pub(super) struct Runs<'a, S: StateMachine> {
    pub(super) protocol: Protocol,
    pub(super) plan: &'a Plan,
    pub(super) operations: &'a Operations<S>,
}

/// The totals of the seeds that were run.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    pub(super) operations: usize,
    pub(super) answered: usize,
    pub(super) counts: Counts,
    /// The lowest seed that failed.
    pub(super) failed: Option<u64>,
}

impl Totals {
    /// Adds the totals of another protocol.
    pub(super) fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.answered += other.answered;
        self.counts.add(&other.counts);
        self.failed = self.failed.into_iter().chain(other.failed).min();
    }
}

impl<S: Replicated> Runs<'_, S> {
    /// Runs the seeds below `count` on all cores, up to the lowest one that fails.
    ///
    /// # Errors
    /// A message for the user if no operation can be generated.
    pub(super) fn run_all(&self, count: u64) -> Result<Totals, String> {
        let threads = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        let mut totals = Totals::default();
        let mut ended = Ok(());
        let run = |seed| self.run(&self.plan.with_seed(seed));
        in_order(threads, 0..count, run, |seed, done| {
            let report = match done {
                Ok(report) => report,
                Err(error) => {
                    ended = Err(error);
                    return ControlFlow::Break(());
                }
            };
            totals.operations += report.operations;
            totals.answered += report.answered;
            totals.counts.add(&report.counts);
            if report.failure.is_some() {
                totals.failed = Some(seed);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        ended.map(|()| totals)
    }

    /// Runs one seed and keeps its trace.
    ///
    /// # Errors
    /// As [`run_all`](Self::run_all).
    pub(super) fn run_one(&self, seed: u64) -> Result<Report, String> {
        self.run(&self.plan.with_seed(seed).recording(true))
    }

    /// Shrinks the run of a seed. Returns `None` if the run does not fail.
    ///
    /// # Errors
    /// As [`run_all`](Self::run_all).
    pub(super) fn shrink(&self, seed: u64) -> Result<Option<Shrunk>, String> {
        let plan = self.plan.with_seed(seed);
        if let Some(subject) = self.eventual() {
            return Ok(super::shrink_eventual(&plan, Some(&subject)));
        }
        super::shrink::<S>(self.protocol, &plan, self.operations)
    }

    fn run(&self, plan: &Plan) -> Result<Report, String> {
        if let Some(subject) = self.eventual() {
            return super::run_eventual(plan, Some(&subject));
        }
        super::run::<S>(self.protocol, plan, self.operations)
    }

    fn eventual(&self) -> Option<EventualSubject<'_, S>> {
        if self.protocol != Protocol::Eventual {
            return None;
        }
        let machine = S::MERGE?;
        Some(EventualSubject { machine, operations: self.operations })
    }
}
