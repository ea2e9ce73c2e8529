//! Runs the program's code apart from the framework's.
//!
//! All nodes share one tokio runtime. The program in each process has another runtime, which is
//! entered whenever its code is polled. The test has one too. This has two purposes:
//!
//! * A task from `tokio::spawn` belongs to its process, so it pauses and ends with it.
//! * The test can skip hours on the programs' clocks. The nodes' monotonic clock does not jump, so
//!   no connection times out and no leader is lost.
//!
//! One runtime cannot run within another. So the nodes' runtime stops after each [`TURN`], and the
//! others then fire their timers and run their tasks.

use std::{
    cell::{Cell, RefCell},
    fmt,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use tokio::{
    runtime::{Handle, Runtime},
    sync::Notify,
    task::yield_now,
    time::Instant,
};

use crate::testing::simulator::{
    platform::{in_runtime_of_nodes, now, paused_runtime},
    run_state::RunState,
};

/// How long the nodes run at a time. A program's sleep ends up to this much late.
pub(super) const TURN: Duration = Duration::from_millis(10);

/// How far the programs' clocks are ahead of the nodes' clock. A new runtime begins at the real
/// time, and can only be set forward.
const LEAD: Duration = Duration::from_secs(24 * 3_600);

/// The role of the tasks from `tokio::spawn`.
const TASK: &str = "task";

/// How often spawned tasks may wake each other within one turn.
const ROUNDS: usize = 4;

/// Simulated time passes only while all code waits. After this many steps at one moment, a program
/// is taken to poll in a loop, and each turn takes a millisecond.
const STEPS_AT_ONCE_MAX: u32 = 1_000;

/// The part of the program whose code is running.
#[derive(Clone)]
pub(super) struct Author {
    /// Such as "caller 2" or "sink".
    pub(super) role: Rc<str>,
    /// `None` for the test.
    pub(super) process: Option<Arc<RunState>>,
}

impl Author {
    pub(super) fn has_ended(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.has_ended())
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.process {
            Some(process) => write!(f, "{} on n{}", self.role, process.node_run.node),
            None => f.write_str(&self.role),
        }
    }
}

/// The program in one process, or the test.
#[derive(Clone)]
pub(super) struct Program {
    runtime: Handle,
    process: Option<Arc<RunState>>,
}

#[derive(Default)]
pub(super) struct Programs {
    runtimes: RefCell<Vec<(Program, Runtime)>>,
    /// The runtimes whose processes had ended at the last turn. By the next one, the nodes have
    /// dropped all futures that use their timers.
    ended: RefCell<Vec<Runtime>>,
    author: RefCell<Option<Author>>,
    /// How much time the test has skipped.
    pub(super) skipped: Cell<Duration>,
    /// Ends the nodes' turn early.
    pub(super) turn_wanted: Notify,
    pub(super) turn_taken: Notify,
    /// The time of the programs' last step, and how many steps they have made since time has passed
    /// by itself.
    last_step_at: Cell<Option<Instant>>,
    steps_at_once: Cell<u32>,
}

impl Programs {
    pub(super) fn start(&self, process: Option<Arc<RunState>>) -> Program {
        let runtime = paused_runtime();
        let program = Program { runtime: runtime.handle().clone(), process };
        self.runtimes.borrow_mut().push((program.clone(), runtime));
        program
    }

    /// Returns whose code is running, or `None` if it is the framework's.
    pub(super) fn author(&self) -> Option<Author> {
        self.author.borrow().clone()
    }

    /// Runs a step of a program's code.
    pub(super) fn run<T>(&self, program: &Program, role: &str, step: impl FnOnce() -> T) -> T {
        let _entered = program.runtime.enter();
        let now = self.now();
        set_clock(now);
        let is_same_moment = self.last_step_at.replace(Some(now)) == Some(now);
        self.steps_at_once.update(|steps| if is_same_moment { steps.saturating_add(1) } else { 0 });
        if self.is_polling() && role != TASK {
            self.turn_wanted.notify_one();
        }
        let author = Author { role: role.into(), process: program.process.clone() };
        let _authorship = Authorship::begin(&self.author, Some(author));
        step()
    }

    /// Runs a step of the framework's code, or of the simulation's.
    pub(super) fn run_as_framework<T>(&self, step: impl FnOnce() -> T) -> T {
        let _authorship = Authorship::begin(&self.author, None);
        in_runtime_of_nodes(step)
    }

    fn now(&self) -> Instant {
        now() + LEAD + self.skipped.get()
    }

    fn is_polling(&self) -> bool {
        self.steps_at_once.get() > STEPS_AT_ONCE_MAX
    }

    /// Fires the programs' timers, and runs their spawned tasks. No runtime may be running.
    pub(super) fn take_turn(&self) {
        self.ended.take().into_iter().for_each(Runtime::shutdown_background);
        for (program, runtime) in self.runtimes.take() {
            let process = program.process.as_ref();
            if process.is_some_and(|process| process.has_ended()) {
                self.ended.borrow_mut().push(runtime);
                continue;
            }
            if !process.is_some_and(|process| process.is_paused()) {
                self.run(&program, TASK, || run_ready_tasks(&runtime));
            }
            self.runtimes.borrow_mut().push((program, runtime));
        }
        if self.is_polling() {
            in_runtime_of_nodes(|| set_clock(Instant::now() + Duration::from_millis(1)));
            self.last_step_at.set(Some(self.now()));
        }
        self.turn_taken.notify_waiters();
    }

    /// Drops all runtimes. None may be running.
    pub(super) fn end(&self) {
        let running = self.runtimes.take().into_iter().map(|(_, runtime)| runtime);
        running.chain(self.ended.take()).for_each(Runtime::shutdown_background);
    }
}

/// Sets the clock of the entered runtime forward.
fn set_clock(wanted: Instant) {
    // The fraction of a millisecond depends on when the runtime was really built. It would change
    // how the runtime rounds its timers.
    let behind = Duration::from_millis((wanted - Instant::now()).as_millis() as u64);
    if !behind.is_zero() {
        // The first poll moves the clock. The rest of that future only yields.
        let advance = pin!(tokio::time::advance(behind));
        let _ = advance.poll(&mut Context::from_waker(Waker::noop()));
    }
}

/// A runtime whose future yields fires its due timers, but does not move its paused clock.
fn run_ready_tasks(runtime: &Runtime) {
    let rounds = if runtime.metrics().num_alive_tasks() == 0 { 1 } else { ROUNDS };
    runtime.block_on(async {
        for _ in 0..rounds {
            yield_now().await;
        }
    });
}

/// Puts the previous author back when it is dropped, also by a panic.
struct Authorship<'a> {
    current: &'a RefCell<Option<Author>>,
    previous: Option<Author>,
}

impl<'a> Authorship<'a> {
    fn begin(current: &'a RefCell<Option<Author>>, author: Option<Author>) -> Self {
        Self { current, previous: current.replace(author) }
    }
}

impl Drop for Authorship<'_> {
    fn drop(&mut self) {
        self.current.replace(self.previous.take());
    }
}
