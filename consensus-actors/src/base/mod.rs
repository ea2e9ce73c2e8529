//! Errors, clocks, tasks and parsers that all other modules use.

pub(crate) mod abort;
pub(crate) mod arguments;
pub(crate) mod attempt;
pub(crate) mod clock;
pub(crate) mod descriptors;
pub(crate) mod duration;
pub(crate) mod error;
pub(crate) mod hidden;
pub(crate) mod invariants;
pub(crate) mod json;
pub(crate) mod known_bugs;
pub(crate) mod pulse;
pub(crate) mod runtime;
pub(crate) mod simulation;
pub(crate) mod suggest;
pub(crate) mod sync;
pub(crate) mod timestamp;
