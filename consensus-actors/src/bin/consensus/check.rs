//! `check`: checks whether recorded histories are linearizable.

use std::{
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

use consensus_actors::{__private::tools::usage_error, Result};
use consensus_core::sim::{
    history::Moment,
    levels::{self, LevelError},
    linearizability::{self, Verdict},
    models::{Call, Cell, List, Value},
};
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::{
    history::{self, History, KeyHistory},
    options::{Check, Model, Output},
    say,
};

/// Checks each file. Returns exit code 0 only if all are linearizable.
pub(super) fn check(options: &Check) -> Result<ExitCode> {
    let mut all = true;
    for file in &options.files {
        let history = history::read(options.model, file)?;
        let report = check_history(options, &history)
            .map_err(|error| usage_error(format!("{}: {error}", file.display())))?;
        all &= report.verdict == "linearizable";
        match options.output {
            Output::Json => say(report.json(file)),
            Output::Table => report.print(file),
        }
    }
    Ok(if all { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The result for one file.
#[derive(Serialize)]
struct Report {
    verdict: &'static str,
    operations: usize,
    keys: usize,
    /// The key that is not linearizable, or whose check was given up. `window` and `context` are
    /// its operations to look at.
    key: Option<String>,
    window: Vec<String>,
    context: Vec<String>,
    minimal: bool,
}

fn check_history(options: &Check, history: &History) -> Result<Report, LevelError> {
    let History { keys, lines } = history;
    let mut report = Report {
        verdict: "linearizable",
        operations: keys.values().map(|part| part.operations.len()).sum(),
        keys: keys.len(),
        key: None,
        window: Vec::new(),
        context: Vec::new(),
        minimal: false,
    };
    let limit = Limit { began: Instant::now(), time: options.time_limit, steps: options.steps_max };
    for (key, part) in keys {
        let verdict = match options.model {
            // Lists only grow, which makes the search much faster.
            Model::Append => limit.check(&List, part)?,
            Model::Register | Model::Kv | Model::Counter => limit.check(&Cell, part)?,
        };
        match verdict {
            Verdict::Linearizable => {}
            Verdict::Unknown => {
                report.verdict = "unknown";
                report.key = Some(key.clone());
            }
            Verdict::NotLinearizable { window } => {
                let shown = |positions: &[usize]| {
                    let described = |position: &usize| describe(part, *position, lines);
                    positions.iter().filter_map(described).collect()
                };
                report.window = shown(&window.operations);
                report.context = shown(&window.context);
                report.minimal = window.minimal;
                report.verdict = "not linearizable";
                report.key = Some(key.clone());
                return Ok(report);
            }
        }
    }
    Ok(report)
}

/// The limits of the search.
struct Limit {
    began: Instant,
    /// The time for all keys of a file.
    time: Duration,
    /// The number of steps for each key.
    steps: Option<u64>,
}

impl Limit {
    /// Checks the operations under one key.
    fn check<M>(&self, model: &M, part: &KeyHistory) -> Result<Verdict, LevelError>
    where
        M: linearizability::Model<Call = Call, Return = Value>,
    {
        let steps = self.steps.unwrap_or(u64::MAX);
        let is_over = || self.began.elapsed() >= self.time;
        levels::check_until(model, &part.operations, &part.levels, steps, &is_over)
    }
}

/// Describes an operation with its line numbers.
fn describe(part: &KeyHistory, position: usize, lines: &[usize]) -> Option<String> {
    let line = |Moment(at): Moment| {
        let line = usize::try_from(at).ok().and_then(|at| lines.get(at));
        line.map_or_else(|| "?".to_owned(), ToString::to_string)
    };
    let operation = part.operations.get(position)?;
    let shown = part.shown.get(position)?;
    let process = operation.process;
    let invoked = line(operation.invoked);
    Some(match &operation.returned {
        Some((ended, value)) if operation.call == Call::Read => {
            let value = as_json(value);
            format!("lines {invoked} to {}: process {process} {shown} -> {value}", line(*ended))
        }
        Some((ended, _)) => {
            format!("lines {invoked} to {}: process {process} {shown}", line(*ended))
        }
        None => format!("line {invoked} on: process {process} {shown}, with unknown outcome"),
    })
}

/// Returns a value as it is written in a history.
fn as_json(value: &Value) -> Json {
    match value {
        Value::Absent => Json::Null,
        Value::Text(text) => json!(text),
        Value::Number(number) => json!(number),
        Value::List(items) => json!(items),
    }
}

impl Report {
    fn json(&self, file: &Path) -> Json {
        let mut report = json!(self);
        report["file"] = file.display().to_string().into();
        report
    }

    fn print(&self, file: &Path) {
        let Self { verdict, operations, keys, .. } = self;
        say(format_args!("{}: {verdict} ({operations} operations, {keys} keys)", file.display()));
        match (&self.key, *verdict) {
            (Some(key), "unknown") => say(format_args!(
                "  key {key:?}: no result in time, which counts as a failure; raise --time-limit"
            )),
            (Some(key), _) => {
                say(format_args!("  key {key:?}: no order explains these operations"));
            }
            (None, _) => {}
        }
        for line in &self.window {
            say(format_args!("    {line}"));
        }
        if !self.context.is_empty() {
            say("  related operations");
            for line in &self.context {
                say(format_args!("    {line}"));
            }
        }
    }
}
