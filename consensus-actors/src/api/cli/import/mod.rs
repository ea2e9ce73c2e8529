//! `import`: calls a command exactly once for each line of a file.
//!
//! The importer reads the whole file first, so that a fault of the file as a whole stops it before
//! anything is sent. It then sends the lines in *rounds*. The progress file records each round before
//! it is sent. After a crash, that round is sent again, with the same idempotency keys.
//!
//! * `destination.rs` asks the cluster about the command, and about its idempotency keys.
//! * `text.rs` reads lines of text, and `input.rs`, `csv.rs` and `cells.rs` turn them into calls.
//! * `sender.rs` sends a round, and `job.rs` records it.

mod cells;
mod csv;
mod destination;
mod input;
mod job;
mod sender;
#[cfg(test)]
mod tests;
mod text;

use std::{
    collections::HashMap,
    num::NonZeroUsize,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use serde_json::json;

use self::{
    destination::Destination,
    input::{FileFormat, Input, Line},
    job::{Job, Tally},
    sender::{Mode, Sender},
};
use super::{
    options::{Output, Target},
    progress::Ticker,
    say, shown, warn,
};
use crate::base::error::{Error, Result};

/// These bound the importer's memory, and the lines with unknown outcomes after a crash.
const ROUND_LINES_MAX: usize = 8_000;
const ROUND_BYTES_MAX: usize = 8 << 20;

/// The lines of one state are sent one at a time, and a round must end before its keys expire.
const ROUND_LINES_PER_STATE_MAX: usize = 50;

#[derive(Debug, Args)]
pub(super) struct Import {
    /// The group or family.
    group: String,
    /// The command.
    command: String,
    /// The file. Each line has the key of a state, and the arguments of the command.
    file: PathBuf,
    #[command(flatten)]
    format: FileFormat,
    /// Checks each line against the command's arguments, and applies nothing.
    #[arg(long)]
    dry_run: bool,
    /// Names the import and its files, NAME.progress and NAME.refused. With a new name, all lines
    /// are applied again. Default: the path of the file.
    #[arg(long, value_name = "NAME")]
    job: Option<PathBuf>,
    /// The most lines that are sent in a second.
    #[arg(long, value_name = "LINES")]
    rate: Option<NonZeroUsize>,
    /// Sends no idempotency keys. Use it only if a repeat of the command does no harm, and the file
    /// has one line for each state.
    #[arg(long)]
    repeatable: bool,
    /// What to do with the lines that an interrupted import may have applied, once their
    /// idempotency keys may have expired.
    #[arg(long, value_enum, value_name = "CHOICE")]
    unfinished: Option<Unfinished>,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Unfinished {
    /// Writes them to the file of refused lines.
    Skip,
    /// Sends them again, so that they may take effect twice.
    Repeat,
}

pub(super) fn import(options: &Import) -> Result<ExitCode> {
    let destination = Destination::ask(options)?;
    let tally =
        if options.dry_run { check(options, &destination)? } else { load(options, &destination)? };
    let Tally { accepted, refused, doubtful } = tally;
    let verdict = if options.dry_run { "valid" } else { "applied" };
    match options.target.output {
        Output::Json => say(json!({ verdict: accepted, "refused": refused })),
        Output::Table => {
            say(format_args!("{} lines: {accepted} {verdict}, {refused} refused", tally.lines()))
        }
    }
    if refused > 0 && !options.dry_run {
        warn(format_args!("see {}", job::refused_path(options).display()));
        if doubtful > 0 {
            warn(format_args!(
                "{doubtful} of them are marked `may_have_effect`; check their states first"
            ));
        }
    }
    Ok(if refused == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Has a node check all lines, and prints those that it would refuse.
fn check(options: &Import, destination: &Destination) -> Result<Tally> {
    let total = survey(options, destination, 0)?;
    let sender = Sender::new(options, destination);
    let mut input = Input::open(&options.file, &options.format, &destination.signature)?;
    let mut tally = Tally::default();
    let mut ticker = Ticker::new();
    while let Some(mut round) = read_round(&mut input, ROUND_LINES_MAX, 0)? {
        sender.send(&mut round, &Mode::DryRun)?;
        for line in &round {
            if let Err(reason) = &line.call {
                warn(format_args!("line {}: {}", line.number, shown(reason)));
            }
        }
        tally.add(&round);
        ticker.show(format_args!("{} of {total} lines", tally.lines()));
    }
    Ok(tally)
}

fn load(options: &Import, destination: &Destination) -> Result<Tally> {
    let mut input = Input::open(&options.file, &options.format, &destination.signature)?;
    let mut job = Job::open(options, destination)?;
    let total = survey(options, destination, job.last_done_line())?;
    if job.tally().lines() > 0 {
        let done = job.tally().lines();
        warn(format_args!(
            "an earlier run has done {done} of {total} lines, which are not sent again"
        ));
    }
    let sender = Sender::new(options, destination);
    let round_lines = options.rate.map_or(ROUND_LINES_MAX, |rate| ROUND_LINES_MAX.min(rate.get()));
    let mut ticker = Ticker::new();
    let mut next_round = read_round(&mut input, round_lines, job.last_done_line());
    while let Some(mut round) = next_round? {
        let began = Instant::now();
        input.check_unchanged()?;
        if !job.has_begun() {
            sender.check_permission(&round)?;
        }
        let mode = job.begin_round(&mut round)?;
        // The next round is read meanwhile, so that the cluster need not wait for it.
        let sent;
        (next_round, sent) = std::thread::scope(|scope| {
            let sending = scope.spawn(|| sender.send(&mut round, &mode));
            let read = read_round(&mut input, round_lines, 0);
            (read, sending.join().expect("the sender does not panic"))
        });
        sent.inspect_err(|_| {
            warn("the import is interrupted; repeat the subcommand to continue it");
        })?;
        job.end_round(&round)?;
        let tally = job.tally();
        ticker.show(format_args!("{} of {total} lines, {} refused", tally.lines(), tally.refused));
        if let Some(rate) = options.rate {
            let allotted = Duration::from_secs_f64(round.len() as f64 / rate.get() as f64);
            std::thread::sleep(allotted.saturating_sub(began.elapsed()));
        }
    }
    input.check_unchanged()?;
    Ok(job.tally())
}

/// Reads the whole file, and checks that the cluster has room for the idempotency keys of the lines
/// that are not done. Returns the number of all lines.
fn survey(options: &Import, destination: &Destination, last_done_line: u64) -> Result<u64> {
    let mut input = Input::open(&options.file, &options.format, &destination.signature)?;
    let mut room = destination.room.clone();
    let mut total = 0;
    let mut has_long_row = false;
    let mut ticker = Ticker::new();
    while let Some(line) = input.next_line()? {
        total += 1;
        if !has_long_row && line.text.trim_end().contains(['\r', '\n']) {
            has_long_row = true;
            warn(format_args!("note: a quoted cell in line {} spans several lines", line.number));
        }
        if let Ok(call) = &line.call
            && line.number > last_done_line
        {
            room.add_key_of(call.state());
        }
        ticker.show(format_args!("reading the file: {total} lines so far"));
    }
    if total == 0 {
        return Err(Error::of_file(&options.file, "it has no lines with data"));
    }
    if !options.repeatable {
        room.check(options.rate, destination.key_lifetime)?;
    }
    Ok(total)
}

/// Returns the next lines that are not done; `None` at the end of the file.
fn read_round(
    input: &mut Input<'_>,
    lines_max: usize,
    last_done_line: u64,
) -> Result<Option<Vec<Line>>> {
    let mut round = Vec::new();
    let mut bytes = 0;
    let mut lines_by_state = HashMap::<String, usize>::with_capacity(lines_max);
    let mut is_full = false;
    while !is_full && let Some(line) = input.next_line()? {
        if line.number <= last_done_line {
            continue;
        }
        if let Ok(call) = &line.call {
            let lines_of_state = lines_by_state.entry(call.state().to_owned()).or_default();
            *lines_of_state += 1;
            is_full = *lines_of_state >= ROUND_LINES_PER_STATE_MAX;
        }
        bytes += line.text.len();
        round.push(line);
        is_full |= round.len() >= lines_max || bytes >= ROUND_BYTES_MAX;
    }
    Ok((!round.is_empty()).then_some(round))
}
