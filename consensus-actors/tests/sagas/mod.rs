//! Sagas over replicated actors. They end either completed or undone, whichever node carries them
//! out.

mod callers;
mod flawed;
mod handover;
mod harness;
mod holding;
mod macros;
mod nested;
mod operators;
mod order;
mod plain_calls;
mod running;
mod shown;
mod tools;

use consensus_actors::saga::Saga;

use crate::leadership;

/// Returns the result of a saga that was undone because of this step.
pub(crate) fn undone<T>(step: &str, cause: &str) -> Saga<T> {
    Saga::Compensated { failed: Some(step.to_owned()), cause: cause.to_owned() }
}
