//! Sagas over replicated actors. They end either completed or undone, whichever node carries them
//! out.

mod callers;
mod flawed;
mod handover;
mod harness;
mod holding;
use crate::leadership;
mod macros;
mod nested;
mod operators;
mod order;
mod plain_calls;
mod running;
mod shown;
mod tools;
