//! The user's state machine, and the replica that applies a log to it.

mod atomic;
pub mod divergence;
pub(crate) mod dot;
pub mod effects;
pub(crate) mod fields;
#[doc(hidden)]
pub mod index;
pub(crate) mod keyed;
pub mod releases;
pub mod replica;
#[doc(hidden)]
pub mod rows;
pub mod scan;
pub mod spans;
pub(crate) mod state_machine;
pub mod transaction;
