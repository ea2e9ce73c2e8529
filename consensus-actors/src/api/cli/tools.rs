//! What the program `consensus` uses of this library. This is not a public API.

use std::process::ExitCode;

use clap::{ArgMatches, Command, FromArgMatches, Subcommand};
use consensus_core::sim::Faults;

use super::options::OperatorVerb;
pub use super::{
    finish,
    options::{Output, duration},
    say, warn,
};
use crate::{
    base::error::{Code, Error, Result},
    config::protocols::Protocol,
};
pub use crate::{
    base::suggest::did_you_mean,
    config::constants::NODES_MIN,
    replicated::simulate::{
        About, decide,
        faults::{BYZANTINE, profile, profile_names},
        in_order, page, run, run_eventual, run_quietly, shrink, shrink_decisions, shrink_eventual,
        shrink_quietly, write_history, write_trace,
    },
};

/// A verb that both an application and `consensus` have.
#[derive(Debug)]
pub struct Operator(OperatorVerb);

impl Operator {
    /// Runs the verb.
    pub fn run(self) -> Result<ExitCode> {
        super::operate(self.0)
    }
}

impl FromArgMatches for Operator {
    fn from_arg_matches(found: &ArgMatches) -> Result<Self, clap::Error> {
        OperatorVerb::from_arg_matches(found).map(Self)
    }

    fn update_from_arg_matches(&mut self, found: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(found)
    }
}

impl Subcommand for Operator {
    fn augment_subcommands(command: Command) -> Command {
        OperatorVerb::augment_subcommands(command)
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        OperatorVerb::augment_subcommands_for_update(command)
    }

    fn has_subcommand(name: &str) -> bool {
        OperatorVerb::has_subcommand(name)
    }
}

/// Creates the error for an invalid command line or input file.
pub fn usage_error(message: impl Into<String>) -> Error {
    Error::new(Code::Config, message.into())
}

/// Returns a description of the protocol in one line.
pub fn description_of(protocol: Protocol) -> &'static str {
    protocol.description()
}

/// Returns the faults that a simulation of the protocol can have.
pub fn faults_of(protocol: Protocol) -> Faults {
    protocol.faults()
}

/// Returns the known bugs that a simulation of the protocol's log can show.
#[cfg(feature = "mutants")]
pub fn bugs_of(protocol: Protocol) -> Vec<consensus_core::mutants::Bug> {
    crate::config::protocols::with_protocol!(protocol, P => <P as consensus_core::LogProtocol>::bugs())
}
