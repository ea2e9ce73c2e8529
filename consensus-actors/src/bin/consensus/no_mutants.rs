//! Replacement for `mutants` in a build without the feature `mutants`.

use std::process::ExitCode;

use consensus_actors::{__private::tools::usage_error, Error, Result};
use consensus_core::sim::Builder;

use super::{options::Sim, protocol::Simulated};

/// Returns an error that says how to build with known bugs.
pub(super) fn run_mutants(_: &Sim) -> Result<ExitCode> {
    Err(no_mutants())
}

/// Returns an error that says how to build with known bugs.
pub(super) fn add_bug(_: Builder, _: &str, _: Simulated) -> Result<Builder> {
    Err(no_mutants())
}

fn no_mutants() -> Error {
    let message = "this build does not contain known bugs; use another one: cargo run --release -p \
                   consensus-actors --features mutants --bin consensus -- sim --mutants raft";
    usage_error(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a build without known bugs says how to build one with them.
    #[test]
    fn mutants_need_their_feature() {
        let plan = consensus_core::sim::Plan::builder();
        let error = add_bug(plan, "votes-twice", Simulated::Paxos).unwrap_err();
        assert_eq!(error.code(), consensus_actors::Code::Config);
        assert!(error.message().contains("--features mutants --bin consensus"), "{error}");
    }
}
