//! Makes a failing run smaller. It leaves out faults and calls, and keeps each run that still fails
//! in the same way.

use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};

use super::{
    check::threads,
    choices::Step,
    run::{Plan, Run},
};
use crate::replicated::simulate::in_order;

pub(super) fn shrink(plan: &Plan, failing: Run) -> Run {
    let deadline = Instant::now() + Duration::from_secs(plan.options.shrink_seconds.min(86_400));
    let mut smallest = Smallest { plan: plan.clone(), run: failing, deadline };
    let is_call = |step: &Step| matches!(step, Step::Call(_));
    // If the test also fails without any call, it may simply count them. Fewer calls would then
    // fail for another reason than the bug.
    let may_drop_calls = smallest.run_without(&smallest.steps(is_call)).is_none();
    loop {
        let steps_before = smallest.run.taken.len();
        smallest.leave_out(|step| matches!(step, Step::Kind(_)));
        if may_drop_calls {
            smallest.leave_out(is_call);
        }
        smallest.leave_out(|step| matches!(step, Step::Fault(_)));
        if smallest.run.taken.len() >= steps_before {
            return smallest.run;
        }
    }
}

/// The smallest failing run so far.
struct Smallest {
    plan: Plan,
    run: Run,
    deadline: Instant,
}

impl Smallest {
    fn steps(&self, is_wanted: fn(&Step) -> bool) -> Vec<Step> {
        self.run.taken.iter().copied().filter(is_wanted).collect()
    }

    /// Tries to leave out halves of these steps, then quarters, and so on.
    fn leave_out(&mut self, is_wanted: fn(&Step) -> bool) {
        let mut chunk_length = self.steps(is_wanted).len();
        while chunk_length > 0 && Instant::now() < self.deadline {
            chunk_length = chunk_length.div_ceil(2);
            let steps = self.steps(is_wanted);
            // The last calls come first, since leaving them out changes nothing before them.
            let mut chunks = Vec::from_iter(steps.rchunks(chunk_length));
            while let Some(position) = self.leave_out_one_of(&chunks) {
                chunks.drain(..=position);
            }
            if chunk_length == 1 {
                return;
            }
        }
    }

    /// Leaves out the first of the chunks without which the run fails, and returns its position.
    fn leave_out_one_of(&mut self, chunks: &[&[Step]]) -> Option<usize> {
        let mut found = None;
        let run_without = |position: u64| self.run_without(chunks[position as usize]);
        in_order(threads(), 0..chunks.len() as u64, run_without, |position, run| {
            found = run.map(|run| (position as usize, run));
            if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let (position, run) = found?;
        self.plan.left_out.extend(chunks[position]);
        self.run = run;
        Some(position)
    }

    /// Returns the run without these steps, if it fails in the same way.
    fn run_without(&self, steps: &[Step]) -> Option<Run> {
        if Instant::now() >= self.deadline {
            return None;
        }
        let mut plan = self.plan.clone();
        plan.left_out.extend(steps);
        let run = plan.run(Some(self.deadline));
        let is_same = run.failure.as_ref()?.kind == self.run.failure.as_ref()?.kind;
        is_same.then_some(run)
    }
}
