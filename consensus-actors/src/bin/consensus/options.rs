//! The subcommands and options of `consensus`. The doc comments are the help texts.

use std::{num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand, ValueEnum, builder::PossibleValuesParser};
pub(super) use consensus_actors::__private::tools::Output;
use consensus_actors::{
    __private::tools::{Operator, duration, profile_names},
    Protocol,
};

use super::protocol::Simulated;

/// Tools for running clusters, simulations and recorded histories.
#[derive(Debug, Parser)]
#[command(name = "consensus", version, disable_help_subcommand = true)]
pub(super) struct Tools {
    #[command(subcommand)]
    pub(super) tool: Tool,
    /// Checks the command line without running it, for the test of the manual.
    #[arg(long, hide = true, global = true)]
    pub(super) parse_only: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum Tool {
    /// Checks whether recorded histories are linearizable.
    Check(Check),
    /// Simulates clusters with faults, one run for each seed, and checks what their callers see.
    Sim(Sim),
    #[command(flatten)]
    Operator(Operator),
}

#[derive(Debug, Args)]
pub(super) struct Check {
    /// The type of data in the histories, which determines their operations.
    #[arg(long, value_enum)]
    pub(super) model: Model,
    /// The histories, with one event per line:
    /// {"process":3,"type":"invoke|ok|fail|info","op":"put","key":"x","value":"1","time":123}
    #[arg(required = true)]
    pub(super) files: Vec<PathBuf>,
    /// The approximate time limit for each file. Beyond it, the verdict is "unknown", which counts
    /// as a failure.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    pub(super) time_limit: Duration,
    /// The maximum number of search steps for each key. Unlike a time limit, it gives the same
    /// verdict on every machine.
    #[arg(long, value_name = "STEPS")]
    pub(super) steps_max: Option<u64>,
    /// The output format.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Output::Table)]
    pub(super) output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Model {
    /// read, write, cas
    Register,
    /// get, put, append, delete
    Kv,
    /// add, get
    Counter,
    /// append, read: a list
    Append,
}

#[derive(Debug, Args)]
pub(super) struct Sim {
    /// The protocol to simulate.
    #[arg(long, value_enum, default_value_t = Simulated::Log(Protocol::Raft))]
    pub(super) protocol: Simulated,
    /// The number of nodes, 1 to 9. Default: 5, or alternately 3 and 5 with --mutants or --mutant.
    /// With pbft: 4.
    #[arg(long, value_name = "COUNT")]
    pub(super) nodes: Option<u64>,
    /// The number of seeds to run. Default: 1,000, or 1 with --seed. With --mutants, or --mutant
    /// without --seed: the maximum number until a bug is caught, by default 5,000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) seeds: Option<u64>,
    /// The first seed, by default 0. Without --seeds, it is the only one.
    #[arg(long, value_name = "SEED")]
    pub(super) seed: Option<u64>,
    /// The faults that occur.
    #[arg(long, default_value = "all", value_parser = PossibleValuesParser::new(profile_names()))]
    pub(super) profile: String,
    /// With pbft, the number of Byzantine replicas. Default: up to as many as pbft tolerates.
    #[arg(long, value_name = "COUNT")]
    pub(super) faulty: Option<u64>,
    /// The number of operations in each run. Default: 2,000, or 400 with --mutants or --mutant.
    #[arg(long, value_name = "COUNT")]
    pub(super) ops: Option<usize>,
    /// The duration of faults and operations, in seconds of virtual time. Default: 60, or 20 with
    /// --mutants or --mutant.
    #[arg(long, value_name = "SECONDS")]
    pub(super) seconds: Option<u64>,
    /// The number of threads. Default: one for each core. The results do not depend on it.
    #[arg(long, value_name = "COUNT")]
    pub(super) threads: Option<NonZeroUsize>,
    /// Writes the history of each run to DIR/seed-N.jsonl, for `check --model kv`.
    #[arg(long, value_name = "DIR")]
    pub(super) history: Option<PathBuf>,
    /// Writes the events of one run to a file, one JSON object per line. The run is the first
    /// failing seed, shrunk, or the only seed.
    #[arg(long, value_name = "FILE")]
    pub(super) trace: Option<PathBuf>,
    /// Writes an HTML page with the timeline of the same run.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Prints the results as a JSON object in the last line.
    #[arg(long)]
    pub(super) json: bool,
    /// Injects each known bug of a protocol, one at a time, and runs seeds until it is caught: a
    /// seed fails with the bug, and passes without it. Needs a build with --features mutants.
    #[arg(
        long,
        value_name = "PROTOCOL",
        conflicts_with_all = ["mutant", "seed", "history", "trace", "html"]
    )]
    pub(super) mutants: Option<Simulated>,
    /// Tests only a part of the known bugs: 1/3, 2/3 and 3/3 together test all.
    #[arg(long, value_name = "PART", requires = "mutants", value_parser = part)]
    pub(super) part: Option<(usize, usize)>,
    /// Injects one known bug and runs seeds until it is caught. With --seed, runs exactly those
    /// seeds. The name "none" runs the same seeds without a bug. Needs a build with --features
    /// mutants.
    #[arg(long, value_name = "NAME")]
    pub(super) mutant: Option<String>,
}

/// Parses a part, such as `2/3`.
fn part(text: &str) -> Result<(usize, usize), String> {
    let part = text.split_once('/').and_then(|(part, parts)| {
        let part = part.parse().ok()?;
        let parts = parts.parse().ok()?;
        (1..=parts).contains(&part).then_some((part, parts))
    });
    part.ok_or_else(|| "write a part as 2/3, which is the second of three".to_owned())
}
