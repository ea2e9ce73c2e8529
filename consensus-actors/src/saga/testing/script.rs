//! The faults in one run of a saga's test, and the expected result.

use consensus_core::saga::{Class, Graph, Op, Seq, StepId};

/// How often a retriable step is refused before it succeeds.
const REFUSALS: u32 = 2;
/// For all requests, until an operator has acted if one is needed.
const ALWAYS: u32 = u32::MAX;

/// A step or its compensation.
pub(super) type Effect = (StepId, Op);

/// The fault of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scenario {
    /// No fault.
    Plain,
    /// The step is refused.
    Refused(StepId),
    /// All requests for the step are lost. They may arrive after the saga has ended.
    RequestsLost(StepId),
    /// The step is carried out, and all replies are lost.
    RepliesLost(StepId),
}

/// A fault in addition to the scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// No fault.
    None,
    /// Each request for this effect arrives twice. After the saga has ended, all requests arrive
    /// once more.
    Twice(Effect),
    /// The first reply for this effect is lost.
    ReplyLost(Effect),
    /// The executor stops when this record is durable. Its requests in flight are lost, or carried
    /// out without a reply.
    Crash { after: Seq, delivers: bool },
    /// The compensation is refused.
    UndoRefused(StepId),
    /// The compensation is carried out, and all replies are lost.
    UndoRepliesLost(StepId),
}

/// What happens to a request that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestFault {
    /// It is refused without a call to the participant.
    Refused,
    /// It is lost.
    RequestLost,
    /// It is carried out, and the reply is lost.
    ReplyLost,
}

/// A fault that affects a number of requests for one effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultRule {
    pub(super) effect: Effect,
    pub(super) fault: RequestFault,
    pub(super) times: u32,
    /// How many requests it has affected so far.
    pub(super) hits: u32,
}

/// Which requests arrive once more after the saga has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Late {
    None,
    /// The requests that were lost.
    Lost,
    /// The requests of an executor that was replaced.
    OfFormerExecutor,
    All,
}

/// The expected end of a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpectedEnd {
    Completed,
    /// Undone because of this step.
    Compensated(StepId),
}

/// The script of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) scenario: Scenario,
    pub(super) fault: Fault,
}

impl Script {
    /// The run without faults.
    pub(super) const PLAIN: Self = Self { scenario: Scenario::Plain, fault: Fault::None };

    /// Returns which faults affect which requests.
    pub(super) fn fault_rules(&self, graph: &Graph) -> Vec<FaultRule> {
        let rule = |effect, fault, times| Some(FaultRule { effect, fault, times, hits: 0 });
        let scenario = match self.scenario {
            Scenario::Plain => None,
            Scenario::Refused(step) => {
                let times = match class(graph, step) {
                    Class::Retriable => REFUSALS.min(attempts_max(graph, step) - 1).max(1),
                    Class::NoEffect | Class::Compensatable | Class::Pivot => ALWAYS,
                };
                rule((step, Op::Action), RequestFault::Refused, times)
            }
            Scenario::RequestsLost(step) => {
                rule((step, Op::Action), RequestFault::RequestLost, ALWAYS)
            }
            Scenario::RepliesLost(step) => {
                rule((step, Op::Action), RequestFault::ReplyLost, ALWAYS)
            }
        };
        let fault = match self.fault {
            Fault::None | Fault::Twice(_) | Fault::Crash { .. } => None,
            Fault::ReplyLost(effect) => rule(effect, RequestFault::ReplyLost, 1),
            Fault::UndoRefused(step) => rule((step, Op::Undo), RequestFault::Refused, ALWAYS),
            Fault::UndoRepliesLost(step) => rule((step, Op::Undo), RequestFault::ReplyLost, ALWAYS),
        };
        scenario.into_iter().chain(fault).collect()
    }

    /// Returns the step at which the saga must get stuck until an operator acts.
    pub(super) fn stuck_step(&self, graph: &Graph) -> Option<StepId> {
        if let Fault::UndoRefused(step) | Fault::UndoRepliesLost(step) = self.fault {
            return Some(step);
        }
        match self.scenario {
            Scenario::Plain => None,
            Scenario::Refused(step) => {
                let gives_up = class(graph, step) == Class::Retriable;
                (gives_up && attempts_max(graph, step) == 1).then_some(step)
            }
            // Once the pivot may have been carried out, the saga cannot be undone.
            Scenario::RequestsLost(step) | Scenario::RepliesLost(step) => {
                match class(graph, step) {
                    Class::Pivot | Class::Retriable => Some(step),
                    Class::NoEffect | Class::Compensatable => None,
                }
            }
        }
    }

    /// Returns how the saga must end, after an operator has acted if one is needed.
    pub(super) fn expected_end(&self, graph: &Graph) -> ExpectedEnd {
        match self.scenario {
            Scenario::Plain => ExpectedEnd::Completed,
            Scenario::Refused(step) => match class(graph, step) {
                Class::Retriable => ExpectedEnd::Completed,
                Class::NoEffect | Class::Compensatable | Class::Pivot => {
                    ExpectedEnd::Compensated(step)
                }
            },
            Scenario::RequestsLost(step) | Scenario::RepliesLost(step) => {
                match class(graph, step) {
                    Class::Pivot | Class::Retriable => ExpectedEnd::Completed,
                    Class::NoEffect | Class::Compensatable => ExpectedEnd::Compensated(step),
                }
            }
        }
    }

    /// Returns the record after which the executor stops, if it does.
    pub(super) fn crash_after(&self) -> Option<Seq> {
        let Fault::Crash { after, .. } = self.fault else { return None };
        Some(after)
    }

    /// Returns which requests arrive once more after the saga has ended.
    pub(super) fn late(&self) -> Late {
        match (self.fault, self.scenario) {
            (Fault::Twice(_), _) => Late::All,
            (Fault::Crash { .. }, _) => Late::OfFormerExecutor,
            (Fault::None, Scenario::RequestsLost(_)) => Late::Lost,
            (
                Fault::None
                | Fault::ReplyLost(_)
                | Fault::UndoRefused(_)
                | Fault::UndoRepliesLost(_),
                _,
            ) => Late::None,
        }
    }

    /// Returns the name of the run. `record` describes the record after which the executor stops.
    pub(super) fn name(&self, graph: &Graph, record: &str) -> String {
        let named = |step| step_name(graph, step);
        let scenario = match self.scenario {
            Scenario::Plain => None,
            Scenario::Refused(step) => Some(format!("{} is refused", named(step))),
            Scenario::RequestsLost(step) => Some(format!("no request for {} arrives", named(step))),
            Scenario::RepliesLost(step) => Some(format!("no reply of {} arrives", named(step))),
        };
        let fault = match self.fault {
            Fault::None => return scenario.unwrap_or_else(|| "plain".to_owned()),
            Fault::Twice(effect) => format!("{} is requested twice", effect_name(graph, effect)),
            Fault::ReplyLost(effect) => {
                format!("the first reply of {} is lost", effect_name(graph, effect))
            }
            Fault::Crash { after, delivers } => {
                let record = if record.is_empty() { "" } else { &format!(" ({record})") };
                let requests = if delivers { ", replies to its requests lost" } else { "" };
                format!("crash after record {}{record}{requests}", after.0)
            }
            Fault::UndoRefused(step) => format!("undo of {} is refused", named(step)),
            Fault::UndoRepliesLost(step) => format!("no reply of undo of {} arrives", named(step)),
        };
        match scenario {
            Some(scenario) => format!("{fault}, where {scenario}"),
            None => fault,
        }
    }
}

/// Returns the name of a step.
pub(super) fn step_name(graph: &Graph, step: StepId) -> &str {
    graph.step(step).map_or("?", |step| step.name.as_str())
}

/// Returns the name of an effect, like `goods` or `undo of goods`.
pub(super) fn effect_name(graph: &Graph, (step, op): Effect) -> String {
    let name = step_name(graph, step);
    match op {
        Op::Action => name.to_owned(),
        Op::Undo => format!("undo of {name}"),
    }
}

/// Returns the class of a step.
pub(super) fn class(graph: &Graph, step: StepId) -> Class {
    graph.step(step).expect("a script names steps of its graph").class
}

/// Returns the maximum number of attempts at a step.
pub(super) fn attempts_max(graph: &Graph, step: StepId) -> u32 {
    let step = graph.step(step).expect("a script names steps of its graph");
    step.retry.attempts_before_pivot()
}
