//! The simulation of a user's whole service: `#[simulate(service = ..)]`.
//!
//! Real nodes run on the machines of `testing/simulator`, and each runs the user's start function.
//! The test is an async function on the same thread. It runs once for each seed.
//!
//! * `check.rs` runs the seeds, `shrink.rs` makes a failing run smaller, and `report.rs` describes
//!   it.
//! * `run.rs` makes one run. Its state is the `World`, which the test reaches through `handle.rs`.
//! * `programs.rs` runs the user's code apart from the framework's.
//! * `choices.rs` draws all faults and calls from the seed. `storm.rs` causes the faults of
//!   machines and regions, and `hooks.rs` those of single calls and messages. `outboxes.rs` fills
//!   the outboxes.
//! * `commands.rs` checks each applied command, and `story.rs` records what has happened.
//! * `callers.rs` has the test's callers, and `waiting.rs` has `settle` and `advance`.

mod callers;
pub(crate) mod check;
mod choices;
mod commands;
mod handle;
mod hooks;
mod options;
mod outboxes;
mod programs;
mod report;
mod run;
mod shrink;
mod storm;
mod story;
mod waiting;
mod world;

pub use self::{
    callers::{Calls, Death},
    handle::ServiceSim,
    options::{Allowed, Fault, Options},
    run::{Script, TestResult},
};
