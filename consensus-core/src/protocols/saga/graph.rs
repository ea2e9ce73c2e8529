//! The definition of a saga: its steps and their order.

use std::{
    fmt::{self, Write as _},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::retry::Retry;
use crate::base::sorted::SortedSet;

/// The maximum number of steps in a saga.
pub const STEPS_MAX: usize = 256;

/// The id of a step: its position in the graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StepId(pub u16);

impl StepId {
    pub(super) fn place(self) -> usize {
        usize::from(self.0)
    }
}

/// How a step is handled when the saga must be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The step changes nothing, so there is nothing to undo.
    NoEffect,
    /// The step is undone by its compensation.
    Compensatable,
    /// The step decides about the saga. It begins when all steps before it are done. Once it is
    /// done, the saga is always completed.
    Pivot,
    /// The step comes after the pivot, and is retried until it succeeds.
    Retriable,
}

/// A step of a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The name of the step, unique in the saga.
    pub name: String,
    /// How the step is handled when the saga must be undone.
    pub class: Class,
    /// The steps that must be done before this one begins. All of them must have a lower position
    /// in the graph.
    pub after: Vec<StepId>,
    /// The time after which the outcome of an attempt counts as unknown.
    pub timeout: Duration,
    /// How often the step is requested, and at which intervals.
    pub retry: Retry,
}

/// The reason why steps are not a valid saga.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GraphError {
    /// There is no step.
    #[error("a saga has at least one step")]
    Empty,
    /// There are too many steps.
    #[error("a saga has {STEPS_MAX} steps at most")]
    TooMany,
    /// Two steps have the same name.
    #[error("two steps are called {0:?}")]
    Duplicate(String),
    /// A step waits for itself, or for a later one.
    #[error(
        "step {0:?} waits for itself or for a later step; define it after the steps that it waits \
         for"
    )]
    Cycle(String),
    /// There is a second pivot.
    #[error("step {0:?} is a second pivot; a saga has one pivot at most")]
    TwoPivots(String),
    /// There is a retriable step without a pivot before it.
    #[error("step {0:?} is retriable, but there is no pivot before it")]
    RetriableBeforePivot(String),
    /// There is a step after the pivot that could fail.
    #[error(
        "step {0:?} comes after the pivot, where only retriable steps are allowed, because \
         nothing is undone there"
    )]
    BehindPivot(String),
    /// The timeout of a step is zero.
    #[error("the timeout of step {0:?} is zero")]
    NoTime(String),
}

/// The steps of a saga. A graph is always valid: [`Graph::new`] checks it.
///
/// The steps before the pivot run in parallel, unless one must wait for another. Then the pivot
/// runs alone. Then the retriable steps run, again in parallel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Graph {
    name: String,
    version: u32,
    deadline: Option<Duration>,
    steps: Vec<Step>,
    pivot: Option<StepId>,
    /// For each step, all steps that it waits for, directly or indirectly.
    ancestors: Vec<SortedSet<StepId>>,
}

impl Graph {
    /// Creates a graph. Each step must come after all steps that it waits for. A saga is undone if
    /// its pivot has not been requested within `deadline`; without a pivot, if it has not completed
    /// by then.
    ///
    /// # Errors
    /// [`GraphError`] names the step that breaks a rule.
    pub fn new(
        (name, version): (&str, u32),
        deadline: Option<Duration>,
        steps: Vec<Step>,
    ) -> Result<Self, GraphError> {
        if steps.is_empty() {
            return Err(GraphError::Empty);
        }
        if steps.len() > STEPS_MAX {
            return Err(GraphError::TooMany);
        }
        let mut pivot = None;
        for (at, step) in steps.iter().enumerate() {
            let named = || step.name.clone();
            if steps.iter().take(at).any(|other| other.name == step.name) {
                return Err(GraphError::Duplicate(named()));
            }
            if step.after.iter().any(|before| before.place() >= at) {
                return Err(GraphError::Cycle(named()));
            }
            if step.timeout.is_zero() {
                return Err(GraphError::NoTime(named()));
            }
            match (step.class, pivot) {
                (Class::Pivot, None) => pivot = Some(StepId(at as u16)),
                (Class::Pivot, Some(_)) => return Err(GraphError::TwoPivots(named())),
                (Class::Retriable, None) => return Err(GraphError::RetriableBeforePivot(named())),
                (Class::NoEffect | Class::Compensatable, Some(_)) => {
                    return Err(GraphError::BehindPivot(named()));
                }
                (Class::Retriable, Some(_)) | (Class::NoEffect | Class::Compensatable, None) => {}
            }
        }
        let name = name.to_owned();
        let ancestors = Vec::new();
        let mut graph = Self { name, version, deadline, steps, pivot, ancestors };
        for at in 0..graph.steps.len() {
            let direct: SortedSet<StepId> = graph.before(StepId(at as u16)).collect();
            let through = direct.iter().filter_map(|step| graph.ancestors.get(step.place()));
            let all = through.flatten().chain(&direct).copied().collect();
            graph.ancestors.push(all);
        }
        Ok(graph)
    }

    /// Returns the saga's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the version of the saga's definition.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the time within which the pivot must have been requested or, without a pivot, the
    /// saga completed.
    pub fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    /// Returns the steps with their ids.
    pub fn steps(&self) -> impl DoubleEndedIterator<Item = (StepId, &Step)> {
        self.steps.iter().enumerate().map(|(at, step)| (StepId(at as u16), step))
    }

    /// Returns the step with this id, if there is one.
    pub fn step(&self, id: StepId) -> Option<&Step> {
        self.steps.get(id.place())
    }

    /// Returns the pivot, if there is one.
    pub fn pivot(&self) -> Option<StepId> {
        self.pivot
    }

    /// Returns the steps that a step waits for: those in its `after`, and those that its class
    /// implies.
    pub fn before(&self, id: StepId) -> impl Iterator<Item = StepId> + '_ {
        let step = self.step(id);
        let named = step.map(|step| step.after.as_slice()).unwrap_or_default();
        let class = step.map(|step| step.class);
        // The pivot waits for all earlier steps, and a retriable step waits for the pivot.
        let earlier = if class == Some(Class::Pivot) { 0..id.0 } else { 0..0 };
        let pivot = if class == Some(Class::Retriable) { self.pivot } else { None };
        named.iter().copied().chain(earlier.map(StepId)).chain(pivot)
    }

    /// Returns a digest of everything that must not change while sagas of this version are running.
    /// Timeouts and retries are not included, so they may change.
    pub fn digest(&self) -> u128 {
        let mut text = format!("{:?}.{}", self.name, self.version);
        for step in &self.steps {
            write!(text, ";{:?}:{:?}:{:?}", step.name, step.class, step.after)
                .expect("writing to a string cannot fail");
        }
        twox_hash::XxHash3_128::oneshot(text.as_bytes())
    }

    /// Returns the graph in the syntax of Mermaid.
    pub fn mermaid(&self) -> String {
        let mut text = "flowchart LR\n".to_owned();
        for (id, step) in self.steps() {
            let name = &step.name;
            let node = match step.class {
                Class::NoEffect => format!("{name}([{name}])"),
                Class::Compensatable => format!("{name}[{name}]"),
                Class::Pivot => format!("{name}{{{{{name}}}}}"),
                Class::Retriable => format!("{name}[/{name}/]"),
            };
            text += &format!("    {node}\n");
            for before in self.edge_sources(id) {
                text += &format!("    {before} --> {name}\n");
            }
        }
        text
    }

    /// Returns the graph in the syntax of Graphviz.
    pub fn dot(&self) -> String {
        let mut text = format!("digraph {:?} {{\n    rankdir=LR;\n", self.name);
        for (id, step) in self.steps() {
            let shape = match step.class {
                Class::NoEffect => "ellipse",
                Class::Compensatable => "box",
                Class::Pivot => "hexagon",
                Class::Retriable => "parallelogram",
            };
            text += &format!("    {:?} [shape={shape}];\n", step.name);
            for before in self.edge_sources(id) {
                text += &format!("    {before:?} -> {:?};\n", step.name);
            }
        }
        text + "}\n"
    }

    /// Returns the names of the steps from which an edge to this step is drawn. Edges that follow
    /// from other edges are omitted.
    fn edge_sources(&self, id: StepId) -> impl Iterator<Item = &str> {
        let before: SortedSet<StepId> = self.before(id).collect();
        let is_indirect = |step: StepId| before.iter().any(|later| self.leads(step, *later));
        let direct: Vec<StepId> =
            before.iter().copied().filter(|step| !is_indirect(*step)).collect();
        direct.into_iter().filter_map(|id| Some(self.step(id)?.name.as_str()))
    }

    /// Returns whether `to` waits for `from`, directly or indirectly.
    pub fn leads(&self, from: StepId, to: StepId) -> bool {
        self.ancestors.get(to.place()).is_some_and(|ancestors| ancestors.contains(&from))
    }
}

impl fmt::Display for Graph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} version {}", self.name, self.version)
    }
}
