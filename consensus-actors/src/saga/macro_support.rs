//! Support for the code that `#[saga]` generates. Not for other use.

use std::{fmt::Display, time::Duration};

use bytes::Bytes;
use consensus_core::saga::{Graph, Step, StepId};
use serde::{Serialize, de::DeserializeOwned};

pub use super::lock::check_lock;
use super::{
    cx::SagaCx,
    outcome::{StepOutcome, Undo},
};
use crate::group::calls::encoding::decode;

/// The return type of a step.
#[diagnostic::on_unimplemented(
    message = "a step returns `StepOutcome<T, E>`, and this is `{Self}`",
    label = "not the outcome of a step",
    note = "`T` is `Serialize` and `Deserialize`, and `E` is `Display`"
)]
pub trait Brings {
    /// The output of a step that was carried out.
    type Output: Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Returns the outcome as the log stores it.
    fn encoded(self) -> StepOutcome<Bytes>;
}

impl<T, E> Brings for StepOutcome<T, E>
where
    T: Serialize + DeserializeOwned + Send + Sync + 'static,
    E: Display,
{
    type Output = T;

    fn encoded(self) -> StepOutcome<Bytes> {
        Self::encoded(self)
    }
}

/// The output of a step cannot be read, so the method that needs it cannot be called.
#[derive(Debug)]
pub struct Lacking(String);

impl Lacking {
    fn new(name: &str, why: impl Display) -> Self {
        Self(format!(
            "the output of step {name:?} does not have the declared type; if the type was changed, \
             give the saga a new version: {why}"
        ))
    }

    /// Returns the outcome of the step that needs the output. It is unknown, because another
    /// version of the program, which can read the output, may have requested the step already.
    pub fn outcome(self, _: &SagaCx) -> StepOutcome<Bytes> {
        StepOutcome::unknown(self.0)
    }

    /// Returns the outcome of the compensation that needs the output.
    pub fn undo(self, _: &SagaCx) -> Undo {
        Undo::Failed(self.0)
    }
}

/// Returns the output of a step that is done. An operator cannot skip a step that other steps wait
/// for.
///
/// # Errors
/// [`Lacking`] if there is no output, or if it has another type.
pub fn needed<T: DeserializeOwned>(cx: &SagaCx, step: StepId, name: &str) -> Result<T, Lacking> {
    let output = cx.output(step).map_err(|error| Lacking::new(name, error))?;
    output.ok_or_else(|| Lacking::new(name, "it has no output"))
}

/// Returns the output of the step that is to be undone, if it is known.
///
/// # Errors
/// [`Lacking`] if the output has another type.
pub fn own<T: DeserializeOwned>(output: &Option<Bytes>, name: &str) -> Result<Option<T>, Lacking> {
    output
        .as_ref()
        .map(|output| decode(output))
        .transpose()
        .map_err(|error| Lacking::new(name, error))
}

/// Returns the graph of steps that the macro has checked.
pub fn graph(named: (&str, u32), deadline: Option<Duration>, steps: Vec<Step>) -> Graph {
    Graph::new(named, deadline, steps).unwrap_or_else(|error| panic!("{}: {error}", named.0))
}

/// Panics, because the saga defines no method for this step.
pub fn none(step: StepId) -> ! {
    panic!("the saga has no method for step number {}", step.0)
}
