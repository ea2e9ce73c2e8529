//! Recorded histories: JSON lines, one event a line. `docs/simulation-reference.md` has the format.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
};

use consensus_actors::{__private::tools::usage_error, Result};
use consensus_core::sim::{
    history::{Event, Moment, Operation, Recorder},
    levels::Level,
    models::{Call, Value},
};
use serde::Deserialize;
use serde_json::Value as Json;

use super::options::Model;

/// A line of a history.
#[derive(Debug, Deserialize)]
struct Line {
    process: u64,
    r#type: Kind,
    op: String,
    key: Option<String>,
    #[serde(default)]
    value: Json,
    time: Option<f64>,
    level: Option<ReadLevel>,
    bound: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// The consistency that a read was promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ReadLevel {
    Linearizable,
    Session,
    Stale,
}

/// A history, separated by key.
pub(super) struct History {
    pub(super) keys: BTreeMap<String, KeyHistory>,
    /// The line number of each event.
    pub(super) lines: Vec<usize>,
}

/// The operations under one key.
#[derive(Default)]
pub(super) struct KeyHistory {
    pub(super) operations: Vec<Operation<Call, Value>>,
    /// The consistency level of each operation.
    pub(super) levels: Vec<Level>,
    /// Each operation as it is written in the file.
    pub(super) shown: Vec<String>,
}

/// A call, before the operations are separated by key.
struct RecordedCall {
    key: String,
    call: Call,
    level: Level,
    shown: String,
}

/// Reads a history from a file and separates it by key.
pub(super) fn read(model: Model, file: &Path) -> Result<History> {
    let line_error = |line: usize, reason: String| {
        let message = format!("{}, line {line}: {reason}", file.display());
        usage_error(message)
    };
    let opened = File::open(file)
        .map_err(|error| usage_error(format!("cannot read {}: {error}", file.display())))?;
    let mut events = Vec::new();
    for (number, text) in (1..).zip(BufReader::new(opened).lines()) {
        let text = text.map_err(|error| line_error(number, error.to_string()))?;
        let text = text.trim_start_matches('\u{feff}');
        if !text.trim().is_empty() {
            let line: Line = serde_json::from_str(text).map_err(|error| {
                line_error(number, format!("{error}; docs/simulation-reference.md has the format"))
            })?;
            events.push((number, line));
        }
    }
    let mut times: Vec<f64> = events.iter().filter_map(|(_, line)| line.time).collect();
    if times.len() == events.len() {
        times.sort_by(f64::total_cmp);
        events.sort_by(|(_, a), (_, b)| a.time.unwrap_or(0.0).total_cmp(&b.time.unwrap_or(0.0)));
    } else {
        times.clear();
    }

    let mut recorder = Recorder::default();
    let mut lines = Vec::with_capacity(events.len());
    for (number, line) in events {
        let reads = recorder.calling(line.process).is_some_and(RecordedCall::is_read);
        let event = match line.r#type {
            Kind::Invoke => recorded_call(model, &line, &times).map(Event::Invoke),
            Kind::Ok if reads => value(model, &line.value).map(Event::Ok),
            Kind::Ok => Ok(Event::Ok(Value::Absent)),
            Kind::Fail => Ok(Event::Fail),
            Kind::Info => Ok(Event::Info),
        };
        let event = event.map_err(|reason| line_error(number, reason))?;
        let recorded = recorder.record(line.process, event);
        recorded.map_err(|error| line_error(number, error.to_string()))?;
        lines.push(number);
    }
    let mut keys = BTreeMap::<_, KeyHistory>::new();
    for Operation { process, call, invoked, returned } in recorder.finish() {
        let RecordedCall { key, call, level, shown } = call;
        let part = keys.entry(key).or_default();
        part.operations.push(Operation { process, call, invoked, returned });
        part.levels.push(level);
        part.shown.push(shown);
    }
    Ok(History { keys, lines })
}

impl RecordedCall {
    fn is_read(&self) -> bool {
        self.call == Call::Read
    }
}

/// Parses a call and the consistency that it was promised. `times` are the times of all events, in
/// ascending order.
fn recorded_call(model: Model, line: &Line, times: &[f64]) -> Result<RecordedCall, String> {
    let call = call(model, line)?;
    let since = match (line.bound, line.time) {
        (None, _) => None,
        (Some(_), _) if line.level != Some(ReadLevel::Stale) => {
            return Err("`bound` is only for reads with the level \"stale\"".to_owned());
        }
        (Some(bound), Some(time)) if bound >= 0.0 && !times.is_empty() => {
            // The first event that is not older than the bound. The read must see everything that
            // ended before it.
            let since = times.partition_point(|at| *at < time - bound);
            Some(Moment(since as u64))
        }
        (Some(_), _) => {
            return Err("`bound` must not be negative, and every event needs a `time`".to_owned());
        }
    };
    let level = match line.level {
        None | Some(ReadLevel::Linearizable) => Level::Linearizable,
        Some(_) if call != Call::Read => {
            return Err(format!("`level` is only for reads, not for {}", line.op));
        }
        Some(ReadLevel::Session) => Level::Session,
        Some(ReadLevel::Stale) => Level::Stale { since },
    };
    let op = &line.op;
    let shown = if line.value.is_null() { op.clone() } else { format!("{op} {}", line.value) };
    Ok(RecordedCall { key: line.key.clone().unwrap_or_default(), call, level, shown })
}

/// Parses a call.
fn call(model: Model, line: &Line) -> Result<Call, String> {
    let text = || text(&line.value).ok_or_else(|| format!("{} takes a value", line.op));
    match (model, line.op.as_str()) {
        (Model::Register | Model::Append, "read") | (Model::Kv | Model::Counter, "get") => {
            Ok(Call::Read)
        }
        (Model::Register, "write") | (Model::Kv, "put") => Ok(Call::Write(text()?)),
        (Model::Register, "cas") => match line.value.as_array().map(Vec::as_slice) {
            Some([from, to]) => {
                let to = self::text(to).ok_or("cas swaps to a value, not to null")?;
                Ok(Call::Swap { from: self::text(from), to })
            }
            Some(_) | None => Err("cas takes a value of the form [from, to]".to_owned()),
        },
        (Model::Kv, "append") => Ok(Call::Extend(text()?)),
        (Model::Kv, "delete") => Ok(Call::Delete),
        (Model::Counter, "add") => {
            let by = line.value.as_i64().ok_or("add takes a whole number")?;
            Ok(Call::Add(by))
        }
        (Model::Append, "append") => Ok(Call::Append(text()?)),
        (Model::Register, op) => Err(unknown_operation(op, "read, write or cas")),
        (Model::Kv, op) => Err(unknown_operation(op, "get, put, append or delete")),
        (Model::Counter, op) => Err(unknown_operation(op, "add or get")),
        (Model::Append, op) => Err(unknown_operation(op, "append or read")),
    }
}

fn unknown_operation(name: &str, known: &str) -> String {
    format!("{name:?} is not an operation of this model; use {known}")
}

/// Parses the value that a read returned.
fn value(model: Model, json: &Json) -> Result<Value, String> {
    match (model, json) {
        (_, Json::Null) => Ok(Value::Absent),
        (Model::Register | Model::Kv, json) => {
            text(json).map(Value::Text).ok_or_else(|| format!("{json} is not a value"))
        }
        (Model::Counter, json) => {
            json.as_i64().map(Value::Number).ok_or_else(|| format!("{json} is not a whole number"))
        }
        (Model::Append, json) => {
            let items = json.as_array().map(|items| items.iter().map(text).collect());
            let no_list = || format!("{json} is not a list of values");
            items.flatten().map(Value::List).ok_or_else(no_list)
        }
    }
}

/// Returns a value as text, or `None` for null.
fn text(json: &Json) -> Option<String> {
    match json {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}
