//! The `consensus` command: the tools that need no application.
//!
//! `sim` and `check` are here and not in the library, so that applications do not compile them.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is no node")]

mod check;
mod history;
#[cfg_attr(not(feature = "mutants"), path = "no_mutants.rs")]
mod mutants;
// Tests are built with the feature.
#[cfg(all(test, feature = "mutants"))]
#[expect(dead_code, reason = "one function is enough to test the error")]
mod no_mutants;
mod options;
mod progress;
mod protocol;
mod sim;
mod tally;

use std::process::ExitCode;

use clap::Parser;
use consensus_actors::__private::tools::{finish, say, warn};

use self::options::{Tool, Tools};

fn main() -> ExitCode {
    let Tools { tool, parse_only } = Tools::parse();
    if parse_only {
        return ExitCode::SUCCESS;
    }
    finish(match tool {
        Tool::Check(check) => check::check(&check),
        Tool::Sim(sim) => sim::sim(&sim),
        Tool::Operator(verb) => verb.run(),
    })
}
