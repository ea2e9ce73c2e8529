//! The detailed view of a saga for operators: its steps according to the log, and its requests that
//! are in flight.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    Time,
    saga::{Class, Entry, Graph, Op, Order, Phase, Record, StepId, UnderWay},
};

use super::{
    listed::{Listed, text},
    unknown::Reasons,
};

/// A saga as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// The saga as it appears in a list.
    pub listed: Listed,
    /// The encoded input; `None` if there is no log.
    pub input: Option<Bytes>,
    /// The steps, in order. Empty if there is no log, or if the definition that the saga was
    /// started with is not registered on this node.
    pub steps: Vec<ShownStep>,
    /// The log. It is empty while the saga waits for keys that other sagas hold. After the saga has
    /// ended, its log is kept as long as the saga is among the last 1,024 that completed, or among
    /// the last 1,024 that did not. The logs of each of these two groups take no more than about 4
    /// MiB.
    pub log: Vec<Entry>,
    /// The node that carries out the sagas, as far as this node knows.
    pub in_charge: Option<u64>,
    /// Whether this node carries out the sagas. Only then do the steps show which requests are in
    /// flight.
    pub is_live: bool,
}

/// A step as operators see it. Times are the time that the saga had been running, measured by the
/// monotonic clocks of its executors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownStep {
    /// The id of the step.
    pub id: StepId,
    /// Its name.
    pub name: String,
    /// The number of steps before it, on the longest chain of steps that wait for each other.
    pub depth: usize,
    /// How the step is treated when the saga cannot go on.
    pub class: Class,
    /// The names of the steps that its definition lists as the ones to wait for.
    pub after: Vec<String>,
    /// The state of the step.
    pub stands: Stands,
    /// When the step was first requested.
    pub asked: Option<Duration>,
    /// When its outcome became known.
    pub ended: Option<Duration>,
    /// When it was undone, or when undoing it failed.
    pub undone: Option<Duration>,
    /// How often the step was requested, as [`Record`] counts it. On the node that carries out the
    /// sagas, this includes requests that have no outcome yet.
    pub attempts: u32,
    /// How often the compensation was requested, counted in the same way.
    pub undo_attempts: u32,
    /// How often it was refused.
    pub refused: u32,
    /// The encoded output.
    pub output: Option<Bytes>,
    /// Why the step was refused or could not be undone. On the node that carries out the sagas,
    /// also why the outcome of the last attempt is unknown.
    pub cause: Option<String>,
    /// The request that is in flight or scheduled, if this node carries out the sagas.
    pub now: Option<Now>,
}

/// The state of a step according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stands {
    /// It was not requested yet.
    Waits,
    /// It was requested, or is about to be.
    Asked,
    /// It was carried out.
    Done,
    /// It was refused.
    Rejected,
    /// Its outcome was still unknown after the last attempt.
    Unknown,
    /// It was undone.
    Undone,
    /// It could not be undone.
    UndoFailed,
    /// An operator skipped it, or its compensation.
    Skipped,
}

/// The state of a request for a step or a compensation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Now {
    /// The request was sent this long ago, and has no answer yet.
    Asked(Op, Duration),
    /// The request will be sent after this time.
    Rests(Op, Duration),
}

/// What a coordinator knows about a saga that is not in the log.
pub(super) struct LiveState {
    /// The node that leads the group of the logs.
    pub(super) in_charge: Option<u64>,
    /// The requests of the saga, if this node carries out the sagas.
    pub(super) under_way: Option<LiveRequests>,
}

/// The requests of a saga that its executor has sent or scheduled.
pub(super) struct LiveRequests {
    pub(super) now: Time,
    pub(super) under_way: Vec<UnderWay>,
    /// Why the last outcomes of steps are unknown.
    pub(super) reasons: Reasons,
}

impl Stands {
    /// Returns the name of the state, as tools print it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waits => "waits",
            Self::Asked => "asked",
            Self::Done => "done",
            Self::Rejected => "rejected",
            Self::Unknown => "unknown",
            Self::Undone => "undone",
            Self::UndoFailed => "undo_failed",
            Self::Skipped => "skipped",
        }
    }
}

impl Shown {
    pub(super) fn new(
        listed: Listed,
        log: Vec<Entry>,
        graph: Option<&Graph>,
        live: LiveState,
    ) -> Self {
        let mut input = None;
        if let Some(Record::Begun { input: begun, .. }) = log.first().map(|first| &first.record) {
            input = Some(begun.clone());
        }
        let mut steps = graph.map_or_else(Vec::new, |graph| steps(&log, graph));
        let is_live = live.under_way.is_some();
        if let Some(LiveRequests { now, under_way, mut reasons }) = live.under_way {
            for step in &mut steps {
                let id = step.id;
                for request in under_way.iter().filter(|request| request.step == id) {
                    step.add_request(*request, now);
                }
                step.cause = reasons.remove(&id).or_else(|| step.cause.take());
            }
        }
        Self { listed, input, steps, log, in_charge: live.in_charge, is_live }
    }
}

impl ShownStep {
    fn add_record(&mut self, entry: &Entry) {
        let step = self.id;
        let at = Some(entry.spent);
        match entry.record.attempts() {
            Some(((id, Op::Action), attempts)) if id == step => self.attempts = attempts,
            Some(((id, Op::Undo), attempts)) if id == step => self.undo_attempts = attempts,
            Some(_) | None => {}
        }
        match &entry.record {
            Record::Intended(id) if *id == step => {
                self.asked = at;
                self.stands = Stands::Asked;
            }
            Record::Done { step: id, output, .. } if *id == step => {
                self.ended = at;
                self.stands = Stands::Done;
                self.output = Some(output.clone());
            }
            Record::Rejected { step: id, cause, .. } if *id == step => {
                self.refused += 1;
                self.ended = at;
                self.stands = Stands::Rejected;
                self.cause = Some(text(cause));
            }
            Record::Unresolved { step: id, .. } if *id == step => {
                self.ended = at;
                self.stands = Stands::Unknown;
            }
            Record::Undone { step: id, .. } if *id == step => {
                self.undone = at;
                self.stands = Stands::Undone;
            }
            Record::UndoFailed { step: id, cause, .. } if *id == step => {
                self.undone = at;
                self.stands = Stands::UndoFailed;
                self.cause = Some(text(cause));
            }
            Record::Ordered { order: Order::Skip(id), .. } if *id == step => {
                self.ended = self.ended.or(at);
                self.stands = Stands::Skipped;
            }
            Record::Begun { .. }
            | Record::Intended(_)
            | Record::Done { .. }
            | Record::Rejected { .. }
            | Record::Unresolved { .. }
            | Record::Turned(_)
            | Record::Undone { .. }
            | Record::UndoFailed { .. }
            | Record::Resumed
            | Record::Ordered { .. } => {}
        }
    }

    /// Adds the state of a request in the executor, which may be newer than the log that was read.
    fn add_request(&mut self, UnderWay { op, attempts, phase, .. }: UnderWay, now: Time) {
        let known = match op {
            Op::Action => &mut self.attempts,
            Op::Undo => &mut self.undo_attempts,
        };
        *known = attempts.max(*known);
        self.now = Some(match phase {
            Phase::Resting(until) => Now::Rests(op, until.since(now)),
            Phase::Asked { since, .. } => Now::Asked(op, now.since(since)),
        });
    }
}

/// Returns each step with its dependencies, its depth, and its state according to the log.
fn steps(log: &[Entry], graph: &Graph) -> Vec<ShownStep> {
    let mut steps: Vec<ShownStep> = Vec::new();
    for (id, step) in graph.steps() {
        let above = graph.before(id).filter_map(|earlier| steps.get(usize::from(earlier.0)));
        let depth = above.map(|above| above.depth + 1).max().unwrap_or(0);
        let name = |id: &StepId| Some(graph.step(*id)?.name.clone());
        let mut shown = ShownStep {
            id,
            name: step.name.clone(),
            depth,
            class: step.class,
            after: step.after.iter().filter_map(name).collect(),
            stands: Stands::Waits,
            asked: None,
            ended: None,
            undone: None,
            attempts: 0,
            undo_attempts: 0,
            refused: 0,
            output: None,
            cause: None,
            now: None,
        };
        for entry in log {
            shown.add_record(entry);
        }
        steps.push(shown);
    }
    steps
}
