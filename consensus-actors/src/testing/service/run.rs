//! Makes one run of a test, on a thread of its own.

use std::{
    any::Any,
    collections::BTreeSet,
    fmt,
    future::poll_fn,
    panic::resume_unwind,
    rc::Rc,
    sync::mpsc::{self, RecvTimeoutError, SyncSender},
    thread,
    time::{Duration, Instant},
};

use tokio::{task::JoinHandle, time::timeout};

use super::{
    choices::Step,
    handle::ServiceSim,
    hooks::set_world,
    options::{Allowed, Options},
    programs::TURN,
    story::{Line, LogsIntoStory, Subject},
    world::World,
};
use crate::{
    base::{abort, error::Result, runtime::LocalFuture},
    config::protocols::Protocol,
    node::Node,
    testing::simulator::{
        panics::{self, Panic},
        platform::{VirtualTime, spawn},
        random::Trace,
    },
};

/// The thread of a run also does the work of the threads that encode deeply nested states.
const STACK_BYTES: usize = consensus_core::msgpack::STATE_STACK_BYTES;

/// A run that ends no turn within this real time is blocked.
const TURN_REAL_TIME_MAX: Duration = Duration::from_secs(60);

/// Calls the start function of the first release, or with `true` that of the second.
pub(super) type Start = Box<dyn Fn(Node, bool) -> LocalFuture<Result<Rc<dyn Any>>>>;

type Test = Box<dyn FnOnce(Rc<World>) -> LocalFuture<Result<(), String>>>;

/// Makes the script of a run, with new values for all that lives outside the cluster.
pub(super) type NewScript = fn() -> Script;

/// The user's code for one run.
pub struct Script {
    start: Start,
    test: Test,
}

impl Script {
    /// Takes the start function, which is told whether its node was updated, and the test.
    pub fn new<H: 'static, R: TestResult>(
        test: impl AsyncFnOnce(ServiceSim<H>) -> R + 'static,
        start: impl AsyncFn(&Node, bool) -> Result<H> + 'static,
    ) -> Self {
        let start = Rc::new(start);
        Self {
            start: Box::new(move |node, is_updated| {
                let start = Rc::clone(&start);
                Box::pin(async move { Ok(Rc::new(start(&node, is_updated).await?) as Rc<dyn Any>) })
            }),
            test: Box::new(|world| {
                Box::pin(async move { test(ServiceSim::new(world)).await.into_result() })
            }),
        }
    }
}

/// What the test of a service may return.
#[diagnostic::on_unimplemented(message = "the test of a service returns nothing, or a `Result`")]
pub trait TestResult {
    /// Returns the error as text.
    fn into_result(self) -> Result<(), String>;
}

impl TestResult for () {
    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl<E: fmt::Debug> TestResult for Result<(), E> {
    fn into_result(self) -> Result<(), String> {
        self.map_err(|error| format!("{error:?}"))
    }
}

/// All that determines a run.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) options: Options,
    pub(super) new_script: NewScript,
    pub(super) protocol: Option<Protocol>,
    pub(super) seed: u64,
    pub(super) left_out: BTreeSet<Step>,
}

#[derive(Clone)]
pub(super) struct Failure {
    /// Two failures of the same kind show the same bug. For a panic, this is its place.
    pub(super) kind: String,
    pub(super) message: String,
    /// The state that has failed, if that is known.
    pub(super) subject: Option<Subject>,
}

/// What a run has shown.
#[derive(Default)]
pub(super) struct Run {
    /// Whether some code has kept the thread for itself. Nothing else is known of the run then.
    pub(super) is_blocked: bool,
    /// The place of each invariant, and whether any state was checked against it.
    pub(super) invariants: Vec<(String, bool)>,
    pub(super) failure: Option<Failure>,
    pub(super) warnings: BTreeSet<String>,
    pub(super) lines: Vec<Line>,
    /// The hash of all bytes that were sent and written.
    pub(super) trace: Trace,
    pub(super) taken: BTreeSet<Step>,
    /// `Ok` if any call of the callers has succeeded, and otherwise the first error.
    pub(super) best_result: Option<Result<(), String>>,
}

impl Run {
    pub(super) fn has_failed(&self) -> bool {
        self.is_blocked || self.failure.is_some()
    }
}

impl Plan {
    /// Makes the run. If the real time reaches `deadline`, the run ends without a failure.
    pub(super) fn run(&self, deadline: Option<Instant>) -> Run {
        let (turns, turn_ended) = mpsc::sync_channel(1);
        let plan = self.clone();
        // A new thread has no thread-local values of earlier runs.
        let builder = thread::Builder::new().stack_size(STACK_BYTES);
        let thread = builder.spawn(move || plan.run_here(deadline, &turns));
        let thread = thread.expect("the system starts a thread");
        loop {
            match turn_ended.recv_timeout(TURN_REAL_TIME_MAX) {
                Ok(()) => {}
                // Such a thread cannot be ended. It stays until the process ends.
                Err(RecvTimeoutError::Timeout) => {
                    return Run { is_blocked: true, ..Run::default() };
                }
                Err(RecvTimeoutError::Disconnected) => {
                    return thread.join().unwrap_or_else(|panic| resume_unwind(panic));
                }
            }
        }
    }

    fn run_here(&self, deadline: Option<Instant>, turns: &SyncSender<()>) -> Run {
        let Script { start, test } = (self.new_script)();
        let _recording = panics::record();
        let _subscribed = tracing::subscriber::set_default(LogsIntoStory);
        let time = VirtualTime::start();
        let world = time.block_on(async { World::new(self.clone(), start) });
        set_world(Some(Rc::clone(&world)));
        let test = spawn(run_test(Rc::clone(&world), test));

        while !has_ended(&world, &test) && deadline.is_none_or(|end| Instant::now() < end) {
            time.block_on(async {
                timeout(TURN, world.programs.turn_wanted.notified()).await.ok()
            });
            world.programs.take_turn();
            turns.try_send(()).ok();
        }
        if test.is_finished() && time.block_on(test).is_err() {
            fail_by_panic(&world, &panics::last().unwrap_or_default());
        }

        let invariants = world.invariants.take().into_iter();
        let run = Run {
            is_blocked: false,
            invariants: invariants
                .map(|added| (added.place.to_string(), added.was_checked.get()))
                .collect(),
            failure: world.failure.take(),
            warnings: world.warnings.take(),
            lines: world.story.take_lines(),
            trace: world.machines.seen().0,
            taken: world.choices.borrow().taken.clone(),
            best_result: world.best_result.take(),
        };
        time.block_on(async { world.switch_off() });
        drop(time);
        world.programs.end();
        set_world(None);
        run
    }
}

async fn run_test(world: Rc<World>, test: Test) {
    world.nodes().into_iter().for_each(|node| world.start_node(node));
    world.await_service().await;
    world.has_begun.set(true);
    let program = world.programs.start(None);
    let mut test = test(Rc::clone(&world));
    let ended = poll_fn(|cx| world.programs.run(&program, "test", || test.as_mut().poll(cx)));
    if let Err(error) = ended.await {
        // The first word is the code of the error. The rest differs in a smaller run.
        let kind = error.split_whitespace().next().unwrap_or_default();
        world.fail(kind, format!("the test returns an error: {error}"), None);
    }
    if world.plan.options.has_update && world.updated.borrow().is_empty() {
        let message = "no node was updated; call `callers` or `run_for`, and then `settle`";
        world.fail("no update", message.to_owned(), None);
    }
}

/// Looks for the failures that no call reports. Returns whether the run is over.
fn has_ended(world: &World, test: &JoinHandle<()>) -> bool {
    let fatal_panic = if world.allows(Allowed::Panics) {
        panics::last().filter(|_| abort::has_framework_panicked())
    } else {
        panics::first()
    };
    if let Some(panic) = fatal_panic {
        fail_by_panic(world, &panic);
    }
    let seconds_max = world.plan.options.seconds_max;
    if Duration::from_millis(world.machines.moment()).as_secs() >= seconds_max {
        let message = format!(
            "the test has not ended after {seconds_max} simulated seconds\nIt may wait for ever. \
             To skip a long time, use `advance`. To run through it, raise `seconds_max`.\n{}",
            world.current_wait.borrow()
        );
        world.fail("hang", message, None);
    }
    test.is_finished() || world.failure.borrow().is_some()
}

fn fail_by_panic(world: &World, panic: &Panic) {
    // This is how tokio refuses a socket in a runtime without input and output.
    let message = if panic.message.contains("IO is disabled") {
        "the test is not deterministic: it opens a real socket\nPass a fake of the other system to \
         the start function."
            .to_owned()
    } else {
        panic.to_string()
    };
    world.fail(&panic.place, message, None);
}
