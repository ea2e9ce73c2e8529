//! The command line that every application gets through `#[consensus_actors::main]`.

mod admin;
mod call;
mod change;
mod check;
mod config;
mod decide;
mod dev;
mod flags;
mod history;
mod http;
mod json;
mod keys;
mod members;
#[cfg_attr(not(feature = "mutants"), path = "no_mutants.rs")]
mod mutants;
// Tests are built with the feature.
#[cfg(all(test, feature = "mutants"))]
#[expect(dead_code, reason = "one function is enough to test the error")]
mod no_mutants;
mod options;
mod progress;
mod protocol;
mod saga;
mod serve;
mod sim;
mod snapshot;
mod status;
mod tally;
mod target;
mod tx;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser};

use self::options::{Options, Tool, Tools, Verb};
use crate::{
    error::{Error, Result},
    node::Node,
};

/// The name and version of an application, for help texts and defaults.
#[derive(Clone, Copy, Debug)]
struct Application {
    name: &'static str,
    version: &'static str,
}

/// Exit code 2: the command line or the configuration is invalid. clap uses the same code.
const USAGE: u8 = 2;

/// Runs the application `name`: parses the command line, and calls `run` with the node if the
/// command starts one.
pub fn main<F, Fut>(name: &'static str, version: &'static str, run: F) -> ExitCode
where
    F: FnOnce(Node) -> Fut + Send + 'static,
    Fut: Future<Output = Result>,
{
    let application = Application { name, version };
    let command = Options::command().name(name).bin_name(name).version(application.version);
    let parsed = command.try_get_matches().and_then(|found| Options::from_arg_matches(&found));
    let options = match parsed {
        Ok(options) => options,
        Err(error) => {
            error.print().ok();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(USAGE));
        }
    };
    let done = match options.verb {
        None => serve::run_single(application, options.configured, run),
        Some(Verb::Serve(serve)) => serve::serve(application, serve, run),
        Some(Verb::Dev(dev)) => dev::dev(application, dev),
        Some(Verb::Status(status)) => status::status(&status),
        Some(Verb::Members(options)) => members::members(&options),
        Some(Verb::Add(options)) => change::add(&options),
        Some(Verb::Promote(options)) => change::promote(&options),
        Some(Verb::Demote(options)) => change::demote(&options),
        Some(Verb::Remove(options)) => change::remove(&options),
        Some(Verb::Replace(options)) => change::replace(&options),
        Some(Verb::Call(call)) => call::call(&call),
        Some(Verb::Decide(decide)) => decide::decide(&decide),
        Some(Verb::Saga(options)) => saga::saga(&options),
        Some(Verb::Tx(options)) => tx::tx(&options),
        Some(Verb::TransferLeader(transfer)) => admin::transfer_leader(&transfer),
        Some(Verb::PassOver(options)) => admin::pass_over(&options),
        Some(Verb::Snapshot(options)) => snapshot::snapshot(&options),
        Some(Verb::Keys(verb)) => keys::keys(verb),
        Some(Verb::Evidence(verb)) => keys::evidence(verb),
        Some(Verb::Config(config)) => config::config(&config),
    };
    finish(done)
}

/// Runs the `consensus` command.
pub fn tools() -> ExitCode {
    let done = match Tools::parse().tool {
        Tool::Check(check) => check::check(&check),
        Tool::Sim(sim) => sim::sim(&sim),
        Tool::Status(status) => status::status(&status),
        Tool::Members(options) => members::members(&options),
        Tool::Add(options) => change::add(&options),
        Tool::Promote(options) => change::promote(&options),
        Tool::Demote(options) => change::demote(&options),
        Tool::Remove(options) => change::remove(&options),
        Tool::Replace(options) => change::replace(&options),
        Tool::Call(call) => call::call(&call),
        Tool::Decide(decide) => decide::decide(&decide),
        Tool::Saga(options) => saga::saga(&options),
        Tool::Tx(options) => tx::tx(&options),
        Tool::TransferLeader(transfer) => admin::transfer_leader(&transfer),
        Tool::PassOver(options) => admin::pass_over(&options),
        Tool::Snapshot(options) => snapshot::snapshot(&options),
        Tool::Keys(verb) => keys::keys(verb),
        Tool::Evidence(verb) => keys::evidence(verb),
        Tool::Config(config) => config::config(&config),
    };
    finish(done)
}

/// Returns the exit code for the result of a command. Prints the error, if any.
fn finish(done: Result<ExitCode>) -> ExitCode {
    done.unwrap_or_else(|error| {
        report_error(&error);
        ExitCode::from(exit_code(&error))
    })
}

/// Returns 2 for an invalid configuration, 3 if the outcome is unknown, and 1 for all other errors.
fn exit_code(error: &Error) -> u8 {
    match (error.code(), error.outcome()) {
        (crate::Code::Config, _) => USAGE,
        (_, consensus_core::Outcome::Unknown) => 3,
        (_, consensus_core::Outcome::NotApplied | consensus_core::Outcome::Applied) => 1,
    }
}

/// Prints an error to standard error.
fn report_error(error: &Error) {
    warn(format_args!("error: {error}"));
}

/// Prints a message to standard error.
fn warn(line: impl std::fmt::Display) {
    use std::io::Write;
    // A closed or full standard error does not change how the command ends.
    writeln!(std::io::stderr(), "{line}").ok();
}

/// Prints a line of the command's result to standard output.
fn say(line: impl std::fmt::Display) {
    use std::io::Write;
    // It is not an error if the reader has closed the pipe, as in `| head`.
    writeln!(std::io::stdout(), "{line}").ok();
}
