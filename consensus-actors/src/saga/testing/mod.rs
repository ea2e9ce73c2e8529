//! The test of a saga. It runs the real steps with the planner of production, and injects each
//! fault that is possible.
//!
//! It uses no node, no network and no clock. `script.rs` defines the faults of a run, `runs.rs`
//! selects the runs, and `test_run.rs` plays one run.

mod case;
mod event_log;
mod fixtures;
mod profile;
mod report;
mod runs;
mod script;
mod test_run;

use std::{collections::BTreeSet, fmt, future::IntoFuture, pin::Pin};

use self::{case::Case, fixtures::Fixtures};
pub use self::{
    report::{Broken, Report, Trial},
    runs::RUNS_MAX,
};
use super::{definition::SagaDefinition, listed::Saga};

/// The test of a saga, about to be run: `.await` runs it.
///
/// Each run of the test carries out the saga with new values. It uses the planner of production and
/// calls the real steps. Then the saga must have ended as expected, and the checks must hold.
/// Nothing is random: a run has a name, and is the same each time.
///
/// ```
/// use std::sync::Mutex;
///
/// use consensus_actors::{
///     prelude::*,
///     saga::{Guard, Guarded, Request, Saga, SagaCx, StepOutcome, Undo},
/// };
///
/// #[derive(Default)]
/// struct Stock {
///     left: u32,
///     guard: Guard,
/// }
///
/// impl Stock {
///     fn take(&mut self, of: Request, count: u32) -> Guarded<u32> {
///         let Self { left, guard } = self;
///         guard.act(of, || {
///             *left = left.checked_sub(count).ok_or("not enough in stock")?;
///             Ok::<_, &str>(count)
///         })
///     }
///
///     fn put_back(&mut self, of: Request) -> Guarded<()> {
///         let Self { left, guard } = self;
///         guard.undo(of, |taken: u32| {
///             *left += taken;
///             Ok::<_, &str>(())
///         })
///     }
/// }
///
/// #[derive(Clone, Serialize, Deserialize)]
/// struct Fetch {
///     goods: u32,
/// }
///
/// #[saga]
/// impl Fetch {
///     #[step(undo = put_back)]
///     async fn take(&self, cx: &SagaCx) -> StepOutcome<u32> {
///         cx.get::<Mutex<Stock>>().lock().unwrap().take(cx.request(), self.goods).into()
///     }
///
///     async fn put_back(&self, cx: &SagaCx) -> Undo {
///         cx.get::<Mutex<Stock>>().lock().unwrap().put_back(cx.request()).into()
///     }
///
///     #[step(pivot)]
///     async fn hand_over(&self, take: &u32) -> StepOutcome<u32> {
///         StepOutcome::Done(*take)
///     }
/// }
///
/// # fn main() {
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
/// # runtime.unwrap().block_on(async {
/// let report = Fetch { goods: 2 }
///     .test()
///     .with(async || Mutex::new(Stock { left: 10, ..Stock::default() }))
///     .check(async |stock: &Mutex<Stock>, ended: &Saga<u32>| {
///         let (left, took) = (stock.lock().unwrap().left, matches!(ended, Saga::Completed(2)));
///         match left == if took { 8 } else { 10 } {
///             true => Ok(()),
///             false => Err(format!("{left} are left")),
///         }
///     })
///     .all()
///     .await
///     .unwrap();
/// println!("{report}");
/// # })
/// # }
/// ```
///
/// # What goes wrong
/// Every test has the plain run, in which nothing goes wrong. It must complete. Each of these
/// methods adds runs:
///
/// | | |
/// | --- | --- |
/// | [`fail_each_step`](Self::fail_each_step) | a step is refused, or its messages are lost |
/// | [`repeat_each_step`](Self::repeat_each_step) | requests arrive twice, and late |
/// | [`lose_each_reply`](Self::lose_each_reply) | a step is carried out and requested again |
/// | [`crash_after_each_record`](Self::crash_after_each_record) | another executor continues |
/// | [`fail_each_undo`](Self::fail_each_undo) | a compensation fails until an operator acts |
///
/// A step may always answer a repeated or late request with
/// [`StepOutcome::Unknown`](super::StepOutcome::Unknown). All its other answers under one key must
/// be equal.
///
/// # What it does not do
/// * Steps run one at a time. A step must not wait for another step unless the graph has an edge
///   between them.
/// * Pauses between attempts take no time, and there are no deadlines. Steps have their timeouts,
///   measured by tokio's clock, and at most eight attempts.
/// * There are at most [`RUNS_MAX`] runs of each kind.
/// * Nothing happens concurrently. The simulation of a service tests that.
#[must_use = "a test is run once this is awaited"]
pub struct SagaTest<S> {
    input: S,
    fixtures: Fixtures,
    trials: BTreeSet<Trial>,
}

impl<S: SagaDefinition> SagaTest<S> {
    pub(super) fn new(input: S) -> Self {
        Self { input, fixtures: Fixtures::default(), trials: BTreeSet::new() }
    }

    /// Gives steps a value, like [`HostingSagas::with`](super::HostingSagas::with). Each run gets a
    /// new value.
    pub fn with<T: Send + Sync + 'static>(mut self, make: impl AsyncFn() -> T + 'static) -> Self {
        self.fixtures.add_value(make);
        self
    }

    /// Adds a check of one of the values that steps are given, selected by its type. It runs when
    /// the saga has ended, completed or compensated. If requests arrive late, it runs again after
    /// each of them. A check that panics has failed.
    ///
    /// A test needs at least one check, and may have several.
    pub fn check<V: 'static>(
        mut self,
        check: impl AsyncFn(&V, &Saga<S::Output>) -> Result<(), String> + 'static,
    ) -> Self {
        self.fixtures.add_check(check);
        self
    }

    /// Makes each step fail, in three ways.
    ///
    /// * The step is refused, and its method is not called. The saga must be undone because of the
    ///   step. A retriable step is refused twice, or less often if it has too few attempts, and the
    ///   saga must complete.
    /// * All requests for the step are lost. The saga must be undone because of the step, and the
    ///   compensation is called although the step was not. Afterwards the requests arrive, too
    ///   late. The saga cannot be undone because of the pivot or a later step. It must get stuck
    ///   there, and complete when an operator retries it.
    /// * The step is carried out each time, and all replies are lost. The result must be the same.
    pub fn fail_each_step(self) -> Self {
        self.having(Trial::FailEachStep)
    }

    /// Makes each request arrive twice in a row, also requests for compensations. After the saga
    /// has ended, all its requests arrive once more, so steps arrive after their compensations.
    ///
    /// There is a run for each request of the plain run, of the runs in which a step is refused,
    /// and of one run in which everything is undone.
    pub fn repeat_each_step(self) -> Self {
        self.having(Trial::RepeatEachStep)
    }

    /// Carries out each request of these runs and loses its first reply, so that it is sent again.
    /// Requests that are sent at most once are left out, because other runs cover them.
    pub fn lose_each_reply(self) -> Self {
        self.having(Trial::LoseEachReply)
    }

    /// Stops the executor after each record of the log, in each of these runs. Its requests in
    /// flight are either lost, or carried out without a reply. Another executor continues from the
    /// log. After the saga has ended, all requests of the first executor arrive once more, with its
    /// epoch.
    pub fn crash_after_each_record(self) -> Self {
        self.having(Trial::CrashAfterEachRecord)
    }

    /// Makes each compensation fail, in two ways: it is refused without being called, or it is
    /// carried out and all replies are lost. The saga must get stuck there, with everything else
    /// undone. When an operator retries the compensation, which counts as another effect, the saga
    /// must be undone.
    pub fn fail_each_undo(self) -> Self {
        self.having(Trial::FailEachUndo)
    }

    /// Adds all these faults, each in its own run.
    pub fn all(self) -> Self {
        self.fail_each_step()
            .repeat_each_step()
            .lose_each_reply()
            .crash_after_each_record()
            .fail_each_undo()
    }

    fn having(mut self, trial: Trial) -> Self {
        self.trials.insert(trial);
        self
    }
}

impl<S> fmt::Debug for SagaTest<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SagaTest").field("trials", &self.trials).finish_non_exhaustive()
    }
}

impl<S: SagaDefinition> IntoFuture for SagaTest<S> {
    type Output = Result<Report, Broken>;
    /// The future stays on its thread, because the values and checks of users may not be `Send`.
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output>>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let case = Case::new(&self.input, self.fixtures)?;
            runs::run_all(&case, &self.trials).await
        })
    }
}
