//! Steps: the operations that run the user's own code, alone or concurrently.

use std::{fmt::Display, pin::Pin, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    attempt::{Action, Policy, Setback, StepCx, stored},
    definition::Stop,
    flow::Flow,
    history::{Kind, Outcome},
    limits::{encode_value, shortened},
    replay::Request,
    tools::encode_argument,
    values::{Reader, read_stored},
};
use crate::{
    base::{duration::IntoDuration, error::Result},
    saga::{StepOutcome, unknown::with_reason},
    schema::deterministic::Deterministic,
};

/// What the code of a step may return: a `Result`, whose `Err` means "try again", or a
/// [`StepOutcome`], which can also reject the step for good.
#[diagnostic::on_unimplemented(
    message = "a step cannot return `{Self}`",
    note = "return a `Result`, or `StepOutcome::Done(value)` if the step cannot fail"
)]
pub trait StepResult {
    /// The result that the run records.
    type Value;

    /// Converts it.
    fn into_outcome(self) -> StepOutcome<Self::Value>;
}

impl<T, E: Display> StepResult for Result<T, E> {
    type Value = T;

    fn into_outcome(self) -> StepOutcome<T> {
        self.map_or_else(|error| StepOutcome::unknown(format_args!("{error:#}")), StepOutcome::Done)
    }
}

impl<T> StepResult for StepOutcome<T> {
    type Value = T;

    fn into_outcome(self) -> Self {
        self
    }
}

/// A step with the result `T` that has not run. One from [`Flow::step`] is awaited, and one from
/// [`Step::new`] is passed to [`Flow::all`] or [`Flow::join`].
#[must_use = "a step does nothing until it is awaited"]
pub struct Step<'a, T, F = ()> {
    flow: F,
    name: &'static str,
    /// The error is that of the first invalid option.
    action: Result<Action<'a>>,
    read: Reader<T>,
}

impl<'a, T: Serialize + DeserializeOwned + Deterministic> Step<'a, T> {
    /// Creates a step that is to run concurrently with others.
    pub fn new<R: StepResult<Value = T>>(
        name: &'static str,
        code: impl AsyncFnOnce(StepCx) -> R + 'a,
    ) -> Self {
        let attempt =
            async move |step| match with_reason(async { code(step).await.into_outcome() }).await {
                (StepOutcome::Done(value), _) => stored(encode_value(&value)),
                (StepOutcome::Rejected(cause), _) => Ok(Outcome::Rejected(shortened(&cause))),
                (StepOutcome::Unknown, reason) => {
                    Err(Setback::Passing(reason.unwrap_or_else(|| "the outcome is unknown".into())))
                }
            };
        let action = Action {
            policy: Policy::default(),
            code: Box::new(move |step| Box::pin(attempt(step))),
            encode_result: encode_argument::<T>,
        };
        Self { flow: (), name, action: Ok(action), read: read_stored }
    }
}

impl<T, F> Step<'_, T, F> {
    /// Sets the time after which an attempt is dropped and counts as failed. Default: a minute.
    pub fn time_limit(self, limit: impl IntoDuration) -> Self {
        self.with(limit.into_duration(), |policy, limit| policy.time_limit = limit)
    }

    /// Sets the pause after the first failure, and the longest one. The pause doubles in between,
    /// and is shortened at random by up to a half. Default: 200 ms and a minute.
    pub fn pauses(self, first: impl IntoDuration, longest: impl IntoDuration) -> Self {
        self.with(first.into_duration(), |policy, first| policy.retry.base = first)
            .with(longest.into_duration(), |policy, longest| policy.retry.cap = longest)
    }

    /// Sets for how long after its first failure the step is repeated. The run then becomes stuck.
    /// Default: a day.
    pub fn retry_for(self, time: impl IntoDuration) -> Self {
        self.with(time.into_duration(), |policy, time| policy.retry_for = time)
    }

    /// Lets the step return [`Stop::GaveUp`] after so many failed attempts, at least one. This
    /// replaces the limit of [`retry_for`](Self::retry_for).
    pub fn give_up_after(self, attempts: u32) -> Self {
        self.with(Ok(attempts), |policy, attempts| {
            policy.retry.attempts_max = Some(attempts);
            policy.retry_for = Duration::MAX;
        })
    }

    fn with<V>(mut self, value: Result<V>, set: fn(&mut Policy, V)) -> Self {
        self.action = self.action.and_then(|mut action| {
            set(&mut action.policy, value?);
            Ok(action)
        });
        self
    }
}

impl<'a, T: DeserializeOwned + 'a> IntoFuture for Step<'a, T, &'a mut Flow> {
    type Output = Result<T, Stop>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { flow, name, action, read } = self;
        Box::pin(async move {
            let request = flow.request_step(name, action).await;
            let outcome = flow.perform(request).await;
            flow.decode(name, read, outcome).await
        })
    }
}

impl Flow {
    /// Runs code that may do I/O, and records its result. It is repeated until it succeeds.
    ///
    /// The code runs at least once, and after an election even twice at the same time. So pass
    /// [`StepCx::key`] or an id of your own to the system that it calls.
    pub fn step<'a, R>(
        &'a mut self,
        name: &'static str,
        code: impl AsyncFnOnce(StepCx) -> R + 'a,
    ) -> Step<'a, R::Value, &'a mut Self>
    where
        R: StepResult<Value: Serialize + DeserializeOwned + Deterministic>,
    {
        let Step { action, read, .. } = Step::new(name, code);
        Step { flow: self, name, action, read }
    }

    /// Runs steps concurrently, and returns the result of each in the given order. It waits for all
    /// of them, also if one is rejected.
    ///
    /// # Errors
    /// [`Stop::Cancelled`] if the run was cancelled before. None of the steps has run then.
    pub async fn all<'a, T: DeserializeOwned>(
        &mut self,
        steps: impl IntoIterator<Item = Step<'a, T>>,
    ) -> Result<Vec<Result<T, Stop>>, Stop> {
        let mut readers = Vec::new();
        let mut requests = Vec::new();
        for Step { name, action, read, .. } in steps {
            readers.push((name, read));
            requests.push(self.request_step(name, action).await);
        }
        let outcomes = self.perform_together(requests).await?;
        let mut results = Vec::with_capacity(readers.len());
        for ((name, read), outcome) in readers.into_iter().zip(outcomes) {
            results.push(self.decode(name, read, outcome).await);
        }
        Ok(results)
    }

    /// Does what [`all`](Self::all) does, for two steps whose results have different types.
    ///
    /// # Errors
    /// Those of [`all`](Self::all).
    pub async fn join<'a, A: DeserializeOwned, B: DeserializeOwned>(
        &mut self,
        first: Step<'a, A>,
        second: Step<'a, B>,
    ) -> Result<(Result<A, Stop>, Result<B, Stop>), Stop> {
        let first_request = self.request_step(first.name, first.action).await;
        let second_request = self.request_step(second.name, second.action).await;
        let outcomes = self.perform_together(vec![first_request, second_request]).await?;
        let first_result = self.decode(first.name, first.read, outcomes[0].clone()).await;
        let second_result = self.decode(second.name, second.read, outcomes[1].clone()).await;
        Ok((first_result, second_result))
    }

    async fn perform_together(&mut self, requests: Vec<Request<'_>>) -> Result<Vec<Outcome>, Stop> {
        let outcomes = self.replay.perform(requests).await;
        // A cancellation is the outcome of all of them, or of none.
        if matches!(outcomes.first(), Some(Outcome::Cancelled)) {
            return Err(Stop::Cancelled);
        }
        Ok(outcomes)
    }

    async fn request_step<'a>(
        &self,
        name: &'static str,
        action: Result<Action<'a>>,
    ) -> Request<'a> {
        let action = self.or_stuck(format_args!("an option of {name:?} is invalid"), action).await;
        Request { action: Some(action), ..Request::new(Kind::Step, name, None) }
    }
}
