//! What a program defines: a workflow, and its signals.

use std::{any::type_name, fmt, path::Path, time::Duration};

use bytes::Bytes;
use consensus_core::server::Limits;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    flow::Flow,
    limits::{NAME_BYTES_MAX, encode_value},
    tools::encode_argument,
    values::{Reader, read_stored},
};
use crate::{
    base::{
        arguments::RawArgument,
        error::{Error, Result},
    },
    schema::{self, EventType, Schemas, deterministic::Deterministic},
};

/// An async function that survives crashes. The implementing type is the input of a run.
pub trait Workflow: Serialize + DeserializeOwned + Deterministic + 'static {
    /// What a completed run returns.
    type Output: Serialize + DeserializeOwned;

    /// What the operations need, such as families and the clients of other systems.
    type Services: Send + Sync + 'static;

    /// The signals and questions that callers may send over HTTP and from the command line:
    /// `&[APPROVAL.declared()]`. Rust code can also send other signals.
    const SIGNALS: &'static [SignalType] = &[];

    /// The version of the function. A release that adds, removes or reorders operations raises it,
    /// and keeps the old operations for runs with a lower [`Flow::version`].
    const VERSION: u32 = 1;

    /// For how long a run is kept after its end; at least a second. Then its key is free again.
    const KEEP_FOR: Duration = Duration::from_secs(7 * 86_400);

    /// While so many steps are queued or running in a group of the family, it refuses the new runs
    /// of each tenant that has an even share of that number.
    const BACKLOG_MAX: usize = 10_000;

    /// Whether `start` begins a new run under the key of one that has ended. Replicas would differ if
    /// a release changed it.
    #[doc(hidden)]
    const REPLACES_ENDED_RUN: bool = false;

    /// The fields of the input that only the function sets, for its restarts. Tools do not offer them.
    #[doc(hidden)]
    const OWN_FIELDS: &'static [&'static str] = &[];

    /// Returns how many operations with this name each group of the family runs. Default: 64 at once.
    fn limits(name: &str) -> Limits {
        let _ = name;
        Limits::default()
    }

    /// Checks an input before `start` or [`Flow::child`] sends it. The message `Start` is not checked.
    ///
    /// # Errors
    /// What is wrong with the input. The caller gets it with
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument).
    fn check_input(&self) -> Result<(), String> {
        Ok(())
    }

    /// Compares the input, the output, [`SIGNALS`](Self::SIGNALS) and [`VERSION`](Self::VERSION) with
    /// a lock file. Call it in a test. With `UPDATE_STATE_LOCK=1` in the environment, it writes the file.
    ///
    /// # Panics
    /// If anything has changed. The message lists each change, and what makes it safe.
    fn check_lock(file: impl AsRef<Path>) {
        let mut values = vec![
            ("start", "input", EventType::of::<Self>()),
            ("end", "output", EventType::of::<Self::Output>()),
        ];
        for SignalType { name, value, answer, .. } in Self::SIGNALS {
            values.push(("signal", name, *value));
            values.extend(answer.map(|answer| ("answer", *name, answer.value)));
        }
        schema::workflow::check(type_name::<Self>(), Self::VERSION, &values, file.as_ref());
    }

    /// Carries out a run.
    ///
    /// The function is replayed from its beginning for each operation, and finished operations then
    /// return their recorded results. So it must await only the operations of `flow`, and must make
    /// its decisions only from `self` and from their results.
    fn run(
        &self,
        flow: &mut Flow,
        services: &Self::Services,
    ) -> impl Future<Output = Result<Self::Output, Stop>>;
}

/// Checks an input, and encodes it as a run stores it.
pub(super) fn encode_input<W: Workflow>(input: &W) -> Result<Bytes> {
    input.check_input().map_err(Error::invalid)?;
    encode_value(input)
}

/// Why an operation has no result. If the function returns it, the run ends without an output.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stop {
    /// The run was cancelled, and this operation has not been carried out. Later operations work,
    /// so the function can clean up.
    #[error("the run was cancelled")]
    Cancelled,
    /// A step has returned [`Rejected`](super::StepOutcome::Rejected), or a saga was undone.
    #[error("{name:?} was rejected: {cause}")]
    Rejected {
        /// The name of the operation.
        name: String,
        /// The reason that it gave.
        cause: String,
    },
    /// A step has used [all its attempts](super::Step::give_up_after). It may have taken effect.
    #[error("all attempts at {name:?} have failed: {cause}")]
    GaveUp {
        /// The name of the step.
        name: String,
        /// Its last error.
        cause: String,
    },
    /// The run was cancelled while this step was open, and no further attempt has begun. An earlier
    /// one may have taken effect. The next operation returns [`Stop::Cancelled`], so clean up inside
    /// [`Flow::uncancellable`].
    #[error("the run was cancelled during {name:?}, which may have taken effect: {cause}")]
    Interrupted {
        /// The name of the step.
        name: String,
        /// Its last error.
        cause: String,
    },
    /// The function itself has decided to fail.
    #[error("{0}")]
    Failed(String),
}

impl Stop {
    /// Returns [`Stop::Failed`] with this reason.
    pub fn failed(reason: impl fmt::Display) -> Self {
        Self::Failed(reason.to_string())
    }
}

/// A kind of message for runs: `const APPROVAL: Signal<bool> = Signal::named("approval");`.
#[derive(Debug)]
pub struct Signal<T> {
    pub(super) name: &'static str,
    pub(super) read: Reader<T>,
}

impl<T> Clone for Signal<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Signal<T> {}

impl<T: Serialize + DeserializeOwned + Deterministic> Signal<T> {
    /// Names the signal.
    ///
    /// # Panics
    /// If the name is longer than 64 bytes.
    pub const fn named(name: &'static str) -> Self {
        assert!(name.len() <= NAME_BYTES_MAX, "the name of a signal may have 64 bytes");
        Self { name, read: read_stored }
    }

    /// Returns the signal as an item of [`Workflow::SIGNALS`].
    pub const fn declared(self) -> SignalType {
        SignalType {
            name: self.name,
            encode: encode_argument::<T>,
            check: |value| read_stored::<T>(value, true).map(drop),
            schema: Schemas::of_type::<T>,
            value: EventType::of::<T>(),
            answer: None,
        }
    }
}

/// The name and the type of a signal or a question, for [`Workflow::SIGNALS`].
#[derive(Clone, Copy, Debug)]
pub struct SignalType {
    pub(super) name: &'static str,
    pub(super) encode: fn(&str, RawArgument<'_>) -> Result<Bytes>,
    /// Checks that an encoded value has the signal's type.
    pub(super) check: fn(&[u8]) -> Result<(), String>,
    pub(super) schema: fn(&mut Schemas) -> serde_json::Value,
    pub(super) value: EventType,
    /// Set if it is a question.
    pub(super) answer: Option<AnswerType>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerType {
    pub(super) value: EventType,
    pub(super) schema: fn(&mut Schemas) -> serde_json::Value,
}
