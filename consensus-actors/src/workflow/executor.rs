//! The sinks of a workflow. Each call reads a run, replays its function, and replies with a report.
//!
//! Each name of an operation has its own sink and thread. So the outbox limits the concurrency of
//! each name, and a step that hangs, or even blocks its thread, delays no other name.

use std::{
    any::{TypeId, type_name},
    rc::Rc,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use consensus_core::{
    GroupId, Outcome, WallTime,
    effects::Item,
    server::{COMMAND_BYTES_MAX, Limits},
};

use super::{
    attempt::Assignment,
    commands::{Command, Next, Query, Report},
    definition::{Stop, Workflow},
    flow::Flow,
    history::{Ending, Finish, History, Task},
    limits::{LAUNCH_BYTES_MAX, SAID_BYTES_MAX, encode_value, shortened},
    record::REPLAY_SINK,
    replay::{Halt, Replay, drive},
    runs::{Runs, query},
    state::Run,
    threads::{Handled, Threads},
    values::read_stored,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        pulse::Pulse,
        runtime::LocalFuture,
        simulation::as_program,
        sync::lock,
    },
    group::{
        calls::{
            encoding::{decode, encode},
            source::Source,
        },
        delivery::WorkflowSinks,
    },
    node::Node,
    replicated::family::Family,
    surroundings::Surroundings,
};

/// A replay calls no other system, so many can share the same rounds of consensus.
const REPLAY_CONCURRENCY: usize = 256;

const BLOCKS_THREAD: &str = "the code blocks its thread or loops endlessly; deploy code that does \
                             such work in a step with `spawn_blocking`, and use `workflow retry`";

/// A caller that waits must have the time to see the end of a run.
const KEEP_FOR_MIN: Duration = Duration::from_secs(1);

/// A longer result gets a report of its own.
const RESULT_BEFORE_CHILDREN_MAX: usize = 16 << 10;

const _: () = assert!(
    LAUNCH_BYTES_MAX + SAID_BYTES_MAX + RESULT_BEFORE_CHILDREN_MAX + (16 << 10) < COMMAND_BYTES_MAX,
    "a report with children must fit into a command"
);

/// The function of a workflow, with its services.
type Function = Box<dyn Fn(Replay) -> LocalFuture<Halt> + Send + Sync>;

struct Executor {
    family: Arc<str>,
    runs: Runs,
    function: Function,
    limits: fn(&str) -> Limits,
    surroundings: Surroundings,
    threads: Mutex<Threads>,
}

impl Node {
    /// Carries out the runs in a family: `node.workflow(&refunds, shop)?`. Call it on every node.
    ///
    /// # Errors
    /// [`Code::Config`] if this node does not host the family, or already carries out its runs.
    pub fn workflow<W: Workflow>(&self, runs: &Family<Run<W>>, services: W::Services) -> Result {
        const {
            assert!(W::VERSION >= 1, "the first `VERSION` is 1");
            assert!(W::BACKLOG_MAX >= 1, "`BACKLOG_MAX` must be at least 1");
            let is_long_enough = W::KEEP_FOR.as_millis() >= KEEP_FOR_MIN.as_millis();
            assert!(is_long_enough, "`KEEP_FOR` must be at least a second");
        }
        let services = Arc::new(services);
        let function: Function =
            Box::new(move |replay| Box::pin(run_function::<W>(replay, Arc::clone(&services))));
        self.add_executor(Runs::of_family(runs), function, W::limits)
    }

    fn add_executor(&self, runs: Runs, function: Function, limits: fn(&str) -> Limits) -> Result {
        let groups = &self.shared.groups;
        let roots: Vec<GroupId> = runs.hosted_roots().collect();
        if roots.first().is_none_or(|root| groups.find_workflow(*root).is_some()) {
            let message = format!(
                "call `node.workflow` once for {:?}, with the family from `node.family`",
                runs.name()
            );
            return Err(Error::new(Code::Config, message));
        }
        let executor: Arc<dyn WorkflowSinks> = Arc::new(Executor {
            family: runs.name().into(),
            runs,
            function,
            limits,
            surroundings: self.shared.surroundings.clone(),
            threads: Mutex::default(),
        });
        for root in roots {
            groups.add_workflow(root, Arc::clone(&executor));
        }
        Ok(())
    }
}

async fn run_function<W: Workflow>(replay: Replay, services: Arc<W::Services>) -> Halt {
    let input: W = match read_stored(&replay.history.input, replay.history.has_present_rules()) {
        Ok(input) => input,
        Err(error) => {
            let name = type_name::<W>();
            return Halt::Fault(format!(
                "the input is no `{name}`, so deploy code that can read it: {error}"
            ));
        }
    };
    let mut flow = Flow { replay, workflow: TypeId::of::<W>() };
    let ending = match input.run(&mut flow, &services).await {
        Ok(output) => {
            Ending::Completed(flow.or_stuck("the output is invalid", encode_value(&output)).await)
        }
        Err(Stop::Cancelled) => Ending::Cancelled,
        Err(stop) => Ending::Failed(shortened(&stop.to_string())),
    };
    let has_failed = matches!(ending, Ending::Failed(_));
    let last_operations = flow.replay.last_operations().filter(|_| has_failed);
    let end = Next::End { ending, keep_for: W::KEEP_FOR, last_operations };
    flow.replay.leave("the end of the function", end)
}

impl WorkflowSinks for Executor {
    fn limits(&self, name: &str) -> Limits {
        if name == REPLAY_SINK { Limits::at_once(REPLAY_CONCURRENCY) } else { (self.limits)(name) }
    }

    fn call(self: Arc<Self>, message: Item, may_have_crashed_node: bool) -> LocalFuture<Handled> {
        let executor = Arc::downgrade(&self);
        let sent = message.clone();
        let work = move |pulse| -> LocalFuture<Handled> {
            Box::pin(handle(executor, sent, may_have_crashed_node, pulse))
        };
        let started =
            lock(&self.threads).start(&message.name_text(), &self.surroundings, Box::new(work));
        let workflow = Arc::clone(&self.family);
        Box::pin(async move {
            if let Some(handled) = started?.await {
                return handled;
            }
            // Each further replay would block another thread, so only an operator starts one.
            let report = Report::Parked { error: BLOCKS_THREAD.to_owned(), needs_force: false };
            tracing::warn!(%workflow, key = ?message.key_text(), error = BLOCKS_THREAD, "a run is stuck");
            encode_report(decode(message.value())?, report)
        })
    }
}

async fn handle(
    executor: Weak<Executor>,
    message: Item,
    may_have_crashed_node: bool,
    pulse: Arc<Pulse>,
) -> Handled {
    let executor = executor.upgrade().ok_or_else(|| Error::stopping(Outcome::NotApplied))?;
    let ticket = decode(message.value())?;
    let loaded = executor.load(&message.key_text(), Some(ticket), message.time(), pulse).await?;
    let Some(replay) = loaded else { return Ok(None) };
    let assignment = Rc::clone(&replay.assignment);
    if assignment.task.is_run_paused {
        return encode_report(ticket, Report::Deferred);
    }
    // A crash leaves no report. Without this one, the run would crash each restarted node at once.
    if may_have_crashed_node {
        return encode_report(ticket, assignment.interrupted());
    }
    let exchange = Rc::clone(&replay.exchange);
    let function = (executor.function)(replay);
    // A step that hangs must not keep the threads of a stopped node alive.
    drop(executor);

    let halt = as_program("workflow", drive(function, &exchange)).await;
    let report = match (exchange.finish.take(), halt) {
        (finish, Halt::Reached(next)) if has_room(finish.as_ref(), &next) => Report::Done {
            finish,
            next: Some(Box::new(next)),
            said: Box::new(exchange.said.take()),
        },
        // The result must be recorded even if the code after it fails. The next replay reports that.
        (finish @ Some(_), _) => Report::Done { finish, next: None, said: Box::default() },
        (None, Halt::Reached(_)) => unreachable!("a report without a result has room"),
        (None, Halt::Unsuccessful(report)) => report,
        (None, Halt::Fault(error)) => assignment.stuck_until_corrected(&error),
        (None, Halt::Waiting) => assignment.stuck_until_corrected(
            "the history has concurrent steps where the code has one after the other",
        ),
    };
    if let Report::Stuck { error, .. } | Report::Parked { error, .. } = &report
        && !assignment.task.is_stuck()
    {
        tracing::warn!(workflow = %assignment.family, key = ?assignment.key, error, "a run is stuck");
    }
    encode_report(ticket, report)
}

fn encode_report(ticket: u64, report: Report) -> Handled {
    encode(&Command::Report { ticket, report }).map(Some)
}

/// Returns whether a report has room for a result besides the children after it.
fn has_room(finish: Option<&Finish>, next: &Next) -> bool {
    let Next::Begin(operations) = next else { return true };
    let starts_children = operations.iter().any(|planned| planned.children.is_some());
    !starts_children
        || finish.is_none_or(|finish| finish.outcome.bytes() <= RESULT_BEFORE_CHILDREN_MAX)
}

impl Executor {
    /// Reads a run. The read is linearizable, so a former leader begins no outdated attempt.
    async fn load(
        &self,
        key: &str,
        ticket: Option<u64>,
        sent_at: WallTime,
        pulse: Arc<Pulse>,
    ) -> Result<Option<Replay>> {
        let run = self.runs.at(key);
        let loading = query::<Option<(History, Task)>>(&run, &Query::Load { ticket });
        let Some((history, task)) = Source::Framework.scope(loading).await? else {
            return Ok(None);
        };
        let assignment = Assignment {
            family: Arc::clone(&self.family),
            key: key.to_owned(),
            run,
            history: history.id,
            has_switched: history.has_present_rules() || task.is_after_switch,
            task,
            sent_at,
            pulse,
            surroundings: self.surroundings.clone(),
            is_interrupted: false.into(),
        };
        Ok(Some(Replay::new(Rc::new(assignment), history)))
    }
}

/// Replays a run without any attempt. Returns why it would be stuck on this node, if it would.
#[cfg(feature = "simulation")]
pub(crate) async fn find_mismatch(
    node: &crate::node::Shared,
    runs: &Runs,
    key: &str,
) -> Result<Option<String>> {
    let sinks = runs.hosted_roots().find_map(|root| node.groups.find_workflow(root));
    let Some(sinks) = sinks else { return Ok(Some("`node.workflow` was not called".to_owned())) };
    let sinks: &dyn std::any::Any = &*sinks;
    let executor: &Executor = sinks.downcast_ref().expect("no other type has such sinks");
    let Some(replay) = executor.load(key, None, WallTime::default(), Arc::default()).await? else {
        return Ok(None);
    };
    let exchange = Rc::clone(&replay.exchange);
    Ok(match drive((executor.function)(replay), &exchange).await {
        Halt::Fault(error) => Some(error),
        Halt::Reached(_) | Halt::Waiting | Halt::Unsuccessful(_) => None,
    })
}
