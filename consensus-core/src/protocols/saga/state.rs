//! The state of a saga, computed from its log.

use bytes::Bytes;

use super::{
    graph::{Class, Graph, StepId},
    record::{Entry, Order, Reason, Record, Seq},
};

/// How many times in a row a saga may be resumed by new executors without any progress.
pub const RESUMES_MAX: u32 = 16;

/// The status of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It was never requested.
    Idle,
    /// It was requested, or is about to be. It may have been executed.
    Intended,
    /// It was executed.
    Done,
    /// It was rejected, and has changed nothing.
    Rejected,
    /// Its outcome could not be determined.
    Lost,
    /// It may have been executed, and was undone.
    Undone,
    /// It may have been executed, and could not be undone.
    UndoFailed,
}

/// The state of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepState {
    /// The status of the step.
    pub standing: Standing,
    /// The output of the step, if it is known.
    pub output: Option<Bytes>,
    /// The reason why the step was rejected, or could not be undone.
    pub cause: Option<Bytes>,
    /// The number of times the step was rejected and requested again. Each round is a separate
    /// effect.
    pub round: u32,
    /// The number of times its compensation got a new key, when an operator had it retried.
    pub undo_round: u32,
    /// Whether the outcome of the step itself is unknown. If a failed compensation is retried, this
    /// restores the status.
    outcome_unknown: bool,
}

/// The direction in which a saga proceeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To completion.
    Forward,
    /// It is being undone, for this reason.
    Back(Reason),
    /// It has stopped, because an operator abandoned it.
    Abandoned,
}

/// The way in which a saga ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All steps are done.
    Completed,
    /// Every step that was executed is undone.
    Compensated(Reason),
    /// An operator abandoned it, possibly with some steps done and others not.
    Abandoned,
}

/// A log that does not belong to this saga, or is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("record {} of the saga is invalid: {reason}", seq.0)]
pub struct Contradiction {
    /// The position of the invalid record.
    pub seq: Seq,
    /// The error in the record.
    pub reason: &'static str,
}

/// The reason why an operator's order is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// The saga has ended.
    #[error("the saga has already ended")]
    Over,
    /// The pivot was requested, and may have been executed.
    #[error(
        "the saga has reached its pivot and cannot be cancelled any more; it continues to its end"
    )]
    Decided,
    /// It is being undone already.
    #[error("the saga is already being undone")]
    TurnedBack,
    /// The step or saga is not stuck.
    #[error("this step is not stuck; `show` lists the stuck steps")]
    NotStuck,
    /// A later step needs the output of this step.
    #[error(
        "a later step needs the output of this step, so it cannot be skipped; retry it, or \
         abandon the saga"
    )]
    Needed,
}

/// The state of a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The direction in which it proceeds.
    pub course: Direction,
    /// The input with which it was started.
    pub input: Bytes,
    steps: Vec<StepState>,
    /// The number of times it was resumed since its last progress.
    resumes: u32,
}

impl State {
    pub(super) fn new(graph: &Graph) -> Self {
        let step = StepState {
            standing: Standing::Idle,
            output: None,
            cause: None,
            round: 0,
            undo_round: 0,
            outcome_unknown: false,
        };
        let steps = graph.steps().map(|_| step.clone()).collect();
        Self { course: Direction::Forward, input: Bytes::new(), steps, resumes: 0 }
    }

    /// Returns the state of a step.
    ///
    /// # Panics
    /// Panics if the saga has no such step.
    pub fn step(&self, id: StepId) -> &StepState {
        self.steps.get(id.place()).expect("the saga has this step")
    }

    pub(super) fn standing(&self, id: StepId) -> Standing {
        self.step(id).standing
    }

    /// Returns whether the saga was resumed so often without progress that it may itself be what
    /// makes its executors crash. Then only an operator can continue it.
    pub fn is_quarantined(&self) -> bool {
        self.resumes > RESUMES_MAX
    }

    /// Returns whether the pivot was requested, so that the saga can no longer be undone.
    pub(super) fn is_pivot_requested(&self, graph: &Graph) -> bool {
        let begun = |pivot| !matches!(self.standing(pivot), Standing::Idle | Standing::Rejected);
        graph.pivot().is_some_and(begun)
    }

    /// Returns whether a step must still be undone before the saga can end.
    pub(super) fn must_be_undone(&self, graph: &Graph, id: StepId) -> bool {
        let may_have_run = match self.standing(id) {
            Standing::Done | Standing::Lost => true,
            Standing::Idle
            | Standing::Intended
            | Standing::Rejected
            | Standing::Undone
            | Standing::UndoFailed => false,
        };
        may_have_run
            && matches!(self.course, Direction::Back(_))
            && graph.step(id).is_some_and(|step| step.class == Class::Compensatable)
    }

    /// Returns how the saga ended, if it has.
    pub fn verdict(&self, graph: &Graph) -> Option<Verdict> {
        let mut standings = graph.steps().map(|(id, _)| (id, self.standing(id)));
        match &self.course {
            Direction::Abandoned => Some(Verdict::Abandoned),
            Direction::Forward => {
                let all = standings.all(|(_, standing)| standing == Standing::Done);
                all.then_some(Verdict::Completed)
            }
            Direction::Back(reason) => {
                let open = |(id, standing)| {
                    matches!(standing, Standing::Intended | Standing::UndoFailed)
                        || self.must_be_undone(graph, id)
                };
                (!standings.any(open)).then(|| Verdict::Compensated(reason.clone()))
            }
        }
    }

    /// Returns the steps that cannot continue without an operator.
    pub fn stuck(&self, graph: &Graph) -> Vec<StepId> {
        let is_stuck = |id| match self.course {
            Direction::Forward => self.standing(id) == Standing::Lost,
            Direction::Back(_) => self.standing(id) == Standing::UndoFailed,
            Direction::Abandoned => false,
        };
        graph.steps().map(|(id, _)| id).filter(|id| is_stuck(*id)).collect()
    }

    /// Checks whether an order can be carried out.
    ///
    /// # Errors
    /// [`OrderError`] with the reason why not.
    pub(crate) fn permits(&self, graph: &Graph, order: &Order) -> Result<(), OrderError> {
        let is_over = match self.verdict(graph) {
            Some(Verdict::Completed) => *order != Order::Revoke,
            Some(Verdict::Compensated(_) | Verdict::Abandoned) => true,
            None => false,
        };
        if is_over {
            return Err(OrderError::Over);
        }
        let stuck = self.stuck(graph);
        match order {
            Order::Abandon => Ok(()),
            Order::Cancel | Order::Revoke => match self.course {
                Direction::Forward if self.is_pivot_requested(graph) => Err(OrderError::Decided),
                Direction::Forward => Ok(()),
                Direction::Back(_) | Direction::Abandoned => Err(OrderError::TurnedBack),
            },
            Order::Retry(None) | Order::Repeat(None)
                if stuck.is_empty() && !self.is_quarantined() =>
            {
                Err(OrderError::NotStuck)
            }
            Order::Retry(Some(step)) | Order::Repeat(Some(step)) | Order::Skip(step)
                if !stuck.contains(step) =>
            {
                Err(OrderError::NotStuck)
            }
            Order::Retry(_) | Order::Repeat(_) => Ok(()),
            Order::Skip(step) => {
                let waits = |(id, other): (StepId, &super::graph::Step)| {
                    other.after.contains(step) && self.standing(id) != Standing::Done
                };
                let needed = self.course == Direction::Forward && graph.steps().any(waits);
                if needed { Err(OrderError::Needed) } else { Ok(()) }
            }
        }
    }

    /// Applies one record.
    ///
    /// # Errors
    /// [`Contradiction`] when the record cannot follow the earlier ones.
    pub(super) fn apply(&mut self, graph: &Graph, entry: &Entry) -> Result<(), Contradiction> {
        let wrong = |reason| Err(Contradiction { seq: entry.seq, reason });
        let record = &entry.record;
        if (entry.seq == Seq(1)) != matches!(record, Record::Begun { .. }) {
            return wrong("only the first record begins a saga");
        }
        let revokes = matches!(record, Record::Ordered { order: Order::Revoke, .. });
        if !revokes && self.verdict(graph).is_some() {
            return wrong("the saga had ended");
        }
        let named = match record {
            Record::Intended(step)
            | Record::Turned(Reason::Rejected(step) | Reason::Unresolved(step))
            | Record::Done { step, .. }
            | Record::Rejected { step, .. }
            | Record::Unresolved { step, .. }
            | Record::Undone { step, .. }
            | Record::UndoFailed { step, .. }
            | Record::Ordered {
                order: Order::Retry(Some(step)) | Order::Repeat(Some(step)) | Order::Skip(step),
                ..
            } => Some(*step),
            Record::Begun { .. } | Record::Turned(_) | Record::Resumed | Record::Ordered { .. } => {
                None
            }
        };
        let class = match named.map(|step| graph.step(step)) {
            Some(None) => return wrong("there is no such step"),
            Some(Some(step)) => Some(step.class),
            None => None,
        };
        let can_be_undone = named.is_some_and(|step| self.must_be_undone(graph, step));
        let expects = |standing| named.is_some_and(|step| self.standing(step) == standing);
        let fits = match record {
            Record::Begun { digest, .. } => *digest == graph.digest(),
            Record::Resumed => true,
            Record::Intended(_) => self.course == Direction::Forward && expects(Standing::Idle),
            Record::Done { .. } | Record::Rejected { .. } | Record::Unresolved { .. } => {
                expects(Standing::Intended)
            }
            Record::Turned(_) => self.course == Direction::Forward,
            Record::Undone { .. } | Record::UndoFailed { .. } => can_be_undone,
            Record::Ordered { order, .. } => self.permits(graph, order).is_ok(),
        };
        if !fits {
            return wrong("it does not fit the records before it");
        }
        self.resumes = if matches!(record, Record::Resumed) { self.resumes + 1 } else { 0 };
        self.update(graph, record, class);
        Ok(())
    }

    fn update(&mut self, graph: &Graph, record: &Record, class: Option<Class>) {
        match record {
            Record::Begun { input, .. } => self.input = input.clone(),
            Record::Resumed => {}
            Record::Intended(step) => self.step_mut(*step).standing = Standing::Intended,
            Record::Done { step, output, .. } => {
                let step = self.step_mut(*step);
                step.standing = Standing::Done;
                step.output = Some(output.clone());
            }
            Record::Rejected { step, cause, .. } => {
                let at = self.step_mut(*step);
                at.cause = Some(cause.clone());
                if class == Some(Class::Retriable) {
                    at.round += 1;
                } else {
                    at.standing = Standing::Rejected;
                    self.start_undo(Reason::Rejected(*step));
                }
            }
            Record::Unresolved { step, .. } => {
                let at = self.step_mut(*step);
                at.standing = Standing::Lost;
                at.outcome_unknown = true;
                // Once the pivot may have been executed, the saga is not undone.
                if !matches!(class, Some(Class::Pivot | Class::Retriable)) {
                    self.start_undo(Reason::Unresolved(*step));
                }
            }
            Record::Turned(reason) => self.start_undo(reason.clone()),
            Record::Undone { step, .. } => self.step_mut(*step).standing = Standing::Undone,
            Record::UndoFailed { step, cause, .. } => {
                let at = self.step_mut(*step);
                at.standing = Standing::UndoFailed;
                at.cause = Some(cause.clone());
            }
            Record::Ordered { order, .. } => self.apply_order(graph, order),
        }
    }

    fn start_undo(&mut self, reason: Reason) {
        if self.course == Direction::Forward {
            self.course = Direction::Back(reason);
        }
    }

    fn apply_order(&mut self, graph: &Graph, order: &Order) {
        match order {
            Order::Cancel => self.start_undo(Reason::Cancelled),
            Order::Revoke => self.start_undo(Reason::Revoked),
            Order::Abandon => self.course = Direction::Abandoned,
            Order::Retry(chosen) | Order::Repeat(chosen) => {
                for step in chosen.map_or_else(|| self.stuck(graph), |step| vec![step]) {
                    self.retry_step(step, order);
                }
            }
            Order::Skip(step) => {
                self.step_mut(*step).standing = match self.course {
                    Direction::Forward | Direction::Abandoned => Standing::Done,
                    Direction::Back(_) => Standing::Undone,
                };
            }
        }
    }

    fn step_mut(&mut self, step: StepId) -> &mut StepState {
        self.steps.get_mut(step.place()).expect("the saga has this step")
    }

    fn retry_step(&mut self, step: StepId, order: &Order) {
        let forward = self.course == Direction::Forward;
        let at = self.step_mut(step);
        if forward {
            at.standing = Standing::Intended;
        } else {
            // The service would replay a refusal. Without one, the key may have taken effect.
            let is_refused = at.cause.as_ref().is_some_and(|cause| !cause.is_empty());
            if is_refused || matches!(order, Order::Retry(_)) {
                at.undo_round += 1;
            }
            at.standing = if at.outcome_unknown { Standing::Lost } else { Standing::Done };
        }
    }
}
