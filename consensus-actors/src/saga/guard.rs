//! The member of a replicated state that lets each step of a saga change the state only once, and
//! in the right order.

use bytes::Bytes;
use consensus_core::saga::{Admission, Answer, Barrier, Op, Request};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    guard_scope::run_closure,
    outcome::{StepOutcome, Undo},
};
use crate::{
    base::error::Error,
    schema::deterministic::{Deterministic, SeenTypes},
};

/// The reply of a guarded state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guarded<T> {
    /// It was carried out, by this request or an earlier one.
    Done(T),
    /// It was refused, by this request or an earlier one, and has changed nothing.
    Rejected(String),
    /// Nothing was done. The request is too late, because its executor was replaced or its step is
    /// undone.
    Refused,
}

/// A member of a replicated state that lets each effect of a saga happen only once and in the right
/// order, even if the network repeats or reorders requests.
///
/// * A repeated request gets the first answer again.
/// * A step that arrives after its compensation is refused.
/// * A compensation without its step does nothing.
/// * Requests of an executor that was replaced are refused.
///
/// ```
/// use consensus_actors::{
///     prelude::*,
///     saga::{Guard, Guarded, Request},
/// };
///
/// #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
/// struct Stock {
///     left: u32,
///     guard: Guard,
/// }
///
/// #[replicated]
/// impl Stock {
///     #[command]
///     fn take(&mut self, of: Request, count: u32) -> Guarded<u32> {
///         self.guard.act(of, || {
///             let left = self.left.checked_sub(count).ok_or("not enough in stock")?;
///             self.left = left;
///             Ok::<_, &str>(count)
///         })
///     }
///
///     #[command]
///     fn put_back(&mut self, of: Request) -> Guarded<()> {
///         self.guard.undo(of, |taken: u32| {
///             self.left += taken;
///             Ok::<_, &str>(())
///         })
///     }
/// }
/// # fn main() {}
/// ```
///
/// The guard remembers its answers to a saga until this saga and all earlier ones of the same
/// coordinator have ended. Each request reports which sagas have ended, so the guard needs no call
/// to forget them; it refuses requests that still arrive for them. Its size therefore grows with
/// the number of sagas since the oldest unfinished one. A stuck saga that no operator handles keeps
/// the answers to all later sagas in memory.
///
/// If a closure returns an error, its changes are undone, and the guard keeps the rejection. If it
/// panics, the whole command is undone, and the saga repeats its request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Guard(Barrier);

impl Guard {
    /// Carries out a step, unless it was answered or undone before.
    pub fn act<T, E>(&mut self, of: Request, act: impl FnOnce() -> Result<T, E>) -> Guarded<T>
    where
        T: Serialize + DeserializeOwned,
        E: std::fmt::Display,
    {
        if of.key.op != Op::Action {
            return Guarded::Refused;
        }
        self.carry_out(of, |_| act())
    }

    /// Undoes a step, unless the compensation was answered before or there is nothing to undo.
    /// `undo` gets the output of the step.
    pub fn undo<T, E>(&mut self, of: Request, undo: impl FnOnce(T) -> Result<(), E>) -> Guarded<()>
    where
        T: DeserializeOwned,
        E: std::fmt::Display,
    {
        if of.key.op != Op::Undo {
            return Guarded::Refused;
        }
        self.carry_out(of, |output| {
            let output = output.unwrap_or_default();
            let output = crate::group::calls::encoding::decode(&output)
                .map_err(|error| error.to_string())?;
            undo(output).map_err(|error| error.to_string())
        })
    }

    /// Returns how many steps the guard remembers.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Tells whether the guard remembers no step.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn carry_out<T, E>(
        &mut self,
        of: Request,
        effect: impl FnOnce(Option<Bytes>) -> Result<T, E>,
    ) -> Guarded<T>
    where
        T: Serialize + DeserializeOwned,
        E: std::fmt::Display,
    {
        let output = match self.0.admit(of) {
            Admission::Run(output) => output,
            Admission::Replay(answer) => return replayed(of.key.op, answer),
            Admission::Busy | Admission::Sealed | Admission::Stale { .. } => {
                return Guarded::Refused;
            }
        };
        let (answer, reply) =
            match run_closure(|| effect(output).map_err(|cause| cause.to_string())) {
                Ok(value) => {
                    let bytes =
                        crate::group::calls::encoding::encode_outcome(&value).unwrap_or_default();
                    (Answer::Done(bytes), Guarded::Done(value))
                }
                Err(cause) => (Answer::Rejected(cause.clone().into()), Guarded::Rejected(cause)),
            };
        self.0.finish(of, Some(answer));
        reply
    }
}

/// Returns the reply for an earlier answer.
pub(crate) fn replayed<T: DeserializeOwned>(op: Op, answer: Answer) -> Guarded<T> {
    match answer {
        // If there was nothing to undo, the barrier's own answer is empty. It stands for the unit
        // value.
        Answer::Done(output) if output.is_empty() && op == Op::Undo => {
            crate::group::calls::encoding::decode(&[NIL]).map_or(Guarded::Refused, Guarded::Done)
        }
        Answer::Done(output) => {
            crate::group::calls::encoding::decode(&output).map_or(Guarded::Refused, Guarded::Done)
        }
        Answer::Rejected(cause) => Guarded::Rejected(String::from_utf8_lossy(&cause).into_owned()),
    }
}

/// The encoded unit value.
const NIL: u8 = 0xc0;

impl Deterministic for Guard {
    fn may_differ(_: &mut SeenTypes) -> bool {
        false
    }
}

impl Deterministic for Request {
    fn may_differ(_: &mut SeenTypes) -> bool {
        false
    }
}

impl<T: Deterministic> Deterministic for Guarded<T> {
    fn may_differ(seen: &mut SeenTypes) -> bool {
        T::may_differ(seen)
    }
}

/// A refused request has an unknown outcome, so it is sent again. An executor that was replaced
/// gets no result from this, and the current executor gets the answer in the end.
impl<T> From<Guarded<T>> for StepOutcome<T> {
    fn from(reply: Guarded<T>) -> Self {
        match reply {
            Guarded::Done(value) => Self::Done(value),
            Guarded::Rejected(cause) => Self::Rejected(cause),
            Guarded::Refused => Self::unknown(
                "the participant refused the request, because a newer executor has taken over or \
                 the step was undone",
            ),
        }
    }
}

impl<T> From<Result<Guarded<T>, Error>> for StepOutcome<T> {
    fn from(result: Result<Guarded<T>, Error>) -> Self {
        result.map_or_else(Self::unknown, Self::from)
    }
}

impl From<Guarded<()>> for Undo {
    fn from(reply: Guarded<()>) -> Self {
        StepOutcome::from(reply).into()
    }
}

impl From<Result<Guarded<()>, Error>> for Undo {
    fn from(result: Result<Guarded<()>, Error>) -> Self {
        StepOutcome::from(result).into()
    }
}
