//! The handle through which a workflow's function reaches its run, and its sleeps and signals.

use std::{
    any::{TypeId, type_name},
    fmt::Display,
    pin::Pin,
};

use consensus_core::WallTime;
use serde::de::DeserializeOwned;

use super::{
    commands::Next,
    definition::{Signal, Stop, Workflow},
    history::{Deadline, Kind, Outcome},
    limits::encode_value,
    replay::{Halt, Replay, Request},
    values::Reader,
};
use crate::base::{duration::IntoDuration, error::Result};

/// The operations of a run. Each is recorded, and so is not carried out again after its end.
///
/// Any operation can return [`Stop::Cancelled`]. A mistake in the code, such as an invalid duration,
/// is not returned: it makes the run stuck until a corrected release is deployed.
pub struct Flow {
    pub(super) replay: Replay,
    pub(super) workflow: TypeId,
}

impl Flow {
    /// Returns the key of the run in its family.
    pub fn key(&self) -> &str {
        &self.replay.assignment.key
    }

    /// Returns the [`Workflow::VERSION`] that all nodes had when the run was started or last
    /// restarted.
    pub fn version(&self) -> u32 {
        self.replay.history.version
    }

    /// Returns when the last operation has ended, or else when the run was started or restarted.
    /// Every replay sees the same time here.
    pub fn time(&self) -> WallTime {
        self.replay.time
    }

    /// Sleeps for a `Duration`, or for a text such as `"3d"`.
    ///
    /// # Errors
    /// [`Stop::Cancelled`].
    pub async fn sleep(&mut self, duration: impl IntoDuration) -> Result<(), Stop> {
        let duration = self.or_stuck("a sleep is invalid", duration.into_duration()).await;
        self.sleep_to(Deadline::After(duration)).await
    }

    /// Sleeps until a time, which may have passed.
    ///
    /// # Errors
    /// [`Stop::Cancelled`].
    pub async fn sleep_until(&mut self, time: WallTime) -> Result<(), Stop> {
        self.sleep_to(Deadline::At(time)).await
    }

    async fn sleep_to(&mut self, deadline: Deadline) -> Result<(), Stop> {
        let outcome = self.wait(Kind::Sleep, "", Some(deadline)).await;
        if matches!(outcome, Outcome::Cancelled) { Err(Stop::Cancelled) } else { Ok(()) }
    }

    /// Takes the oldest unread signal of this name, or waits for one. Add
    /// [`within`](Receive::within) for a time limit. It also takes a [`Question`](super::Question).
    pub fn receive<T>(&mut self, signal: impl Into<Signal<T>>) -> Receive<'_, T> {
        Receive { flow: self, signal: signal.into() }
    }

    /// Runs operations that must not stop halfway, such as a clean-up. A cancellation waits for the
    /// first operation after them.
    pub async fn uncancellable<T>(&mut self, operations: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let was_uncancellable = std::mem::replace(&mut self.replay.is_uncancellable, true);
        let result = operations(self).await;
        self.replay.is_uncancellable = was_uncancellable;
        result
    }

    /// Begins the run again with this input and an empty history: `return flow.restart(next).await`.
    /// Unread signals stay, and the run moves to the newest version that all nodes have.
    ///
    /// # Errors
    /// None, since it never returns.
    pub async fn restart<W: Workflow>(&mut self, input: W) -> Result<W::Output, Stop> {
        if TypeId::of::<W>() != self.workflow {
            let error =
                format!("`restart` needs this workflow's input, not `{}`", type_name::<W>());
            return self.replay.halt(Halt::Fault(error)).await;
        }
        let input = self.or_stuck("the input of `restart` is invalid", encode_value(&input)).await;
        self.replay.halt(self.replay.leave("a restart", Next::Restart { input })).await
    }

    async fn wait(
        &mut self,
        kind: Kind,
        name: &'static str,
        deadline: Option<Deadline>,
    ) -> Outcome {
        self.perform(Request::new(kind, name, deadline)).await
    }

    pub(super) async fn perform(&mut self, request: Request<'_>) -> Outcome {
        self.replay.perform(vec![request]).await.pop().expect("each request has an outcome")
    }

    /// Turns a recorded outcome into what the operation `name` returns.
    pub(super) async fn decode<T>(
        &self,
        name: &str,
        read: Reader<T>,
        outcome: Outcome,
    ) -> Result<T, Stop> {
        let reason = match outcome {
            Outcome::Value(encoded) => {
                match read(&encoded, self.replay.history.has_present_rules()) {
                    Ok(value) => return Ok(value),
                    Err(error) => error,
                }
            }
            Outcome::Rejected(cause) => return Err(Stop::Rejected { name: name.into(), cause }),
            Outcome::GaveUp(cause) => return Err(Stop::GaveUp { name: name.into(), cause }),
            Outcome::Interrupted(cause) => {
                return Err(Stop::Interrupted { name: name.into(), cause });
            }
            Outcome::Cancelled => return Err(Stop::Cancelled),
            Outcome::Elapsed => "it has timed out, but the code sets no time limit".to_owned(),
            Outcome::Refused(_) => "it is a refusal".to_owned(),
            Outcome::Signal(_) | Outcome::Children(_) => "it is that of another kind".to_owned(),
        };
        let or_drop = self.replay.advice_to_drop_signal();
        let error = format!(
            "the recorded result of {name:?} is no `{}`, so deploy code that can read it{or_drop}: {reason}",
            type_name::<T>()
        );
        self.replay.halt(Halt::Fault(error)).await
    }

    /// Returns the value, or makes the run stuck.
    pub(super) async fn or_stuck<T>(&self, context: impl Display, result: Result<T>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => self.replay.halt(Halt::Fault(format!("{context}: {error}"))).await,
        }
    }
}

/// A wait for a signal. `.await` waits without a time limit.
#[must_use = "a signal is received once this is awaited"]
pub struct Receive<'a, T> {
    flow: &'a mut Flow,
    signal: Signal<T>,
}

impl<T: DeserializeOwned> Receive<'_, T> {
    /// Returns `None` if no signal arrives within this time. With `"0s"`, it only looks for an unread
    /// signal.
    ///
    /// # Errors
    /// [`Stop::Cancelled`].
    pub async fn within(self, limit: impl IntoDuration) -> Result<Option<T>, Stop> {
        let limit = self.flow.or_stuck("a time limit is invalid", limit.into_duration()).await;
        self.by(Deadline::After(limit)).await
    }

    /// Returns `None` if no signal arrives until this time.
    ///
    /// # Errors
    /// [`Stop::Cancelled`].
    pub async fn until(self, time: WallTime) -> Result<Option<T>, Stop> {
        self.by(Deadline::At(time)).await
    }

    async fn by(self, deadline: Deadline) -> Result<Option<T>, Stop> {
        let Self { flow, signal } = self;
        match flow.wait(Kind::Signal, signal.name, Some(deadline)).await {
            Outcome::Elapsed => Ok(None),
            outcome => flow.decode(signal.name, signal.read, outcome).await.map(Some),
        }
    }
}

impl<'a, T: DeserializeOwned + 'a> IntoFuture for Receive<'a, T> {
    type Output = Result<T, Stop>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { flow, signal } = self;
        Box::pin(async move {
            let outcome = flow.wait(Kind::Signal, signal.name, None).await;
            flow.decode(signal.name, signal.read, outcome).await
        })
    }
}
