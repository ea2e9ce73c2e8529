//! The command line that every application gets through `#[consensus_actors::main]`.

mod admin;
mod availability;
mod backup;
mod call;
mod change;
mod changes;
mod config;
mod cut;
mod decide;
mod dev;
mod doctor;
mod effects;
mod endpoint;
mod erase;
mod export;
mod flags;
mod http;
mod import;
mod init;
mod json;
mod keys;
mod layout;
mod log;
mod members;
pub(crate) mod on_disk;
mod options;
mod progress;
mod quarantine;
mod recover;
#[cfg(test)]
mod reference_tests;
mod regions;
mod replicas;
mod saga;
mod scan;
mod serve;
mod snapshot;
mod status;
mod storage;
mod streams;
mod target;
mod tls;
pub mod tools;
mod total;
mod tx;
#[cfg(feature = "workflows")]
mod workflow;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use self::options::{Dev, OperatorVerb, Options, Verb};
use crate::{
    base::error::{Error, Result},
    node::{Node, settings::PROGRAM_RELEASE},
    surroundings::Surroundings,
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
    run_verb(name, version, Box::new(|node| Box::pin(run(node))))
}

fn run_verb(name: &'static str, version: &'static str, run: serve::Program<'_>) -> ExitCode {
    let application = Application { name, version };
    PROGRAM_RELEASE.set(version).ok();
    let command = Options::command().name(name).bin_name(name).version(application.version);
    let parsed = command.try_get_matches().and_then(|found| Options::from_arg_matches(&found));
    let options = match parsed {
        Ok(options) => options,
        Err(error) => return print_usage(&error),
    };
    if options.parse_only {
        return finish(parse_settings(&options).map(|()| ExitCode::SUCCESS));
    }
    let done = match options.verb {
        None => serve::run_single(application, options.configured, run),
        Some(Verb::Serve(serve)) => serve::serve(serve, run),
        Some(Verb::Dev(Dev { verb: Some(verb), base_port, .. })) => cut::run(&verb, base_port),
        Some(Verb::Dev(dev)) => dev::dev(application, &dev),
        Some(Verb::Operator(OperatorVerb::Export(options))) => export::export(&options, Some(run)),
        Some(Verb::Operator(verb)) => operate(verb),
    };
    finish(done)
}

/// Prints the help, or what is wrong with the command line. Returns the exit code.
fn print_usage(error: &clap::Error) -> ExitCode {
    error.print().ok();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(USAGE))
}

/// Parses the values of a node's settings, which are only texts to clap.
fn parse_settings(options: &Options) -> Result {
    match &options.verb {
        Some(Verb::Dev(dev)) => dev::read_settings(dev).map(drop),
        Some(Verb::Serve(serve)) => {
            serve.settings.0.read().map(drop).map_err(crate::config::first_error)
        }
        Some(Verb::Operator(_)) | None => Ok(()),
    }
}

fn operate(verb: OperatorVerb) -> Result<ExitCode> {
    match verb {
        OperatorVerb::Init(options) => init::init(options),
        OperatorVerb::Status(target) => status::status(&target),
        OperatorVerb::Members(options) => members::members(&options),
        OperatorVerb::Add(options) => change::add(&options),
        OperatorVerb::Promote(options) => change::promote(&options),
        OperatorVerb::Demote(options) => change::demote(&options),
        OperatorVerb::Remove(options) => change::remove(&options),
        OperatorVerb::Replace(options) => change::replace(&options),
        OperatorVerb::Drain(options) => regions::drain(options),
        OperatorVerb::Regions(verb) => regions::regions(verb),
        OperatorVerb::AcceptLoss(options) => change::accept_loss(options),
        OperatorVerb::Call(call) => call::call(&call),
        OperatorVerb::Delete(options) => call::delete(&options),
        OperatorVerb::Scan(options) => scan::scan(*options),
        OperatorVerb::Total(options) => total::total(*options),
        OperatorVerb::Log(options) => log::log(*options),
        OperatorVerb::Changes(options) => changes::changes(&options),
        OperatorVerb::Import(options) => import::import(&options),
        OperatorVerb::Export(options) => export::export(&options, None),
        OperatorVerb::Erase(options) => erase::erase(&options),
        OperatorVerb::Events(options) => streams::events(options),
        OperatorVerb::Watch(options) => streams::watch(&options),
        OperatorVerb::Timers(verb) => effects::timers(verb),
        OperatorVerb::Outbox(verb) => effects::outbox(verb),
        OperatorVerb::DeadLetters(verb) => effects::dead_letters(verb),
        OperatorVerb::Quarantine(verb) => quarantine::quarantine(verb),
        OperatorVerb::Resume(options) => effects::resume(options),
        OperatorVerb::Availability(options) => Ok(availability::availability(&options)),
        OperatorVerb::Decide(decide) => decide::decide(&decide),
        OperatorVerb::Saga(verb) => saga::saga(&verb),
        #[cfg(feature = "workflows")]
        OperatorVerb::Workflow(verb) => workflow::workflow(verb),
        OperatorVerb::Tx(verb) => tx::tx(&verb),
        OperatorVerb::TransferLeader(transfer) => admin::transfer_leader(&transfer),
        OperatorVerb::SkipEntry(options) => admin::skip_entry(&options),
        OperatorVerb::Replicas(verb) => replicas::replicas(verb),
        OperatorVerb::Snapshot(options) => snapshot::snapshot(&options),
        OperatorVerb::Keys(verb) => keys::keys(verb, &Surroundings::of_this_machine()),
        OperatorVerb::Evidence(verb) => keys::evidence(verb),
        OperatorVerb::Config(verb) => config::config(&verb),
        OperatorVerb::Backup(verb) => backup::backup(verb, &Surroundings::of_this_machine()),
        OperatorVerb::Recover(options) => {
            recover::recover(&options, &Surroundings::of_this_machine())
        }
        OperatorVerb::Doctor(target) => Ok(doctor::doctor(&target)),
        OperatorVerb::Tls(verb) => tls::tls(verb),
    }
}

/// Returns the exit code for the result of a command. Prints the error, if any.
pub fn finish(done: Result<ExitCode>) -> ExitCode {
    done.unwrap_or_else(|error| {
        report_error(&error);
        ExitCode::from(exit_code(&error))
    })
}

/// Returns 2 for an invalid configuration, 3 if the outcome is unknown, and 1 for all other errors.
fn exit_code(error: &Error) -> u8 {
    match (error.code(), error.outcome()) {
        (crate::base::error::Code::Config, _) => USAGE,
        (_, consensus_core::Outcome::Unknown) => 3,
        (_, consensus_core::Outcome::NotApplied | consensus_core::Outcome::Applied) => 1,
    }
}

/// Prints an error to standard error.
fn report_error(error: &Error) {
    warn(format_args!("error: {error}"));
}

/// Prints a message to standard error.
pub fn warn(line: impl std::fmt::Display) {
    use std::io::Write;
    // With several writes, another process could print into the middle of the line.
    let whole_line = format!("{line}\n");
    // A closed or full standard error does not change how the command ends.
    std::io::stderr().write_all(whole_line.as_bytes()).ok();
}

/// Returns a user's text for a terminal: in quotes if it is empty or has invisible characters.
fn shown(text: &str) -> String {
    // These are control characters, and others that a terminal shows as nothing or as a space.
    let is_invisible = |character: char| {
        character.is_control()
            || character.is_whitespace() && character != ' '
            || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}')
            || matches!(character, '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    if text.is_empty() || text.trim() != text || text.contains(is_invisible) {
        format!("{text:?}")
    } else {
        text.to_owned()
    }
}

/// Prints a line of the command's result to standard output.
pub fn say(line: impl std::fmt::Display) {
    use std::io::Write;
    // It is not an error if the reader has closed the pipe, as in `| head`.
    writeln!(std::io::stdout(), "{line}").ok();
}
