//! The calls of a run and their results, as the JSON lines that `check --model kv` reads
//! (`docs/simulation-reference.md#histories`).
//!
//! Of a command, a history has only the change that it makes. The run itself checks the replies to
//! commands. `Stamp` commands are left out, since they change another part of the state.

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    ReadLevel, Time,
    msgpack::read_value,
    sim::{Asked, Body, Change, Ended, Look, StoreFamily, history::Moment, in_true_time},
    sorted,
};
use serde::Serialize;

/// A line of a history.
#[derive(Debug, Serialize)]
struct Event {
    process: u64,
    r#type: &'static str,
    op: &'static str,
    key: String,
    value: Option<String>,
    /// The guarantee of a read, if it is weaker than linearizability.
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<&'static str>,
    /// The greatest age of the state that a read may see, in nanoseconds of virtual time.
    #[serde(skip_serializing_if = "Option::is_none")]
    bound: Option<u64>,
    /// In nanoseconds of virtual time.
    time: u64,
}

/// Writes the history of a run whose callers used a [`Store`](consensus_core::sim::Store).
///
/// # Errors
/// Any error of writing the file.
#[cfg_attr(not(feature = "mutants"), inline)]
pub fn write(path: &Path, history: &[Asked]) -> io::Result<()> {
    let mut events: Vec<(Moment, Event)> = history.iter().flat_map(events).flatten().collect();
    sorted::sort_by_key(&mut events, |(moment, _)| *moment);
    let mut file = BufWriter::new(File::create(path)?);
    for (_, event) in &events {
        serde_json::to_writer(&mut file, event)?;
        file.write_all(b"\n")?;
    }
    file.flush()
}

/// Returns the event of a call, and that of its result if there is one.
#[cfg_attr(not(feature = "mutants"), inline)]
fn events(asked: &Asked) -> [Option<(Moment, Event)>; 2] {
    let Some((op, key, argument)) = called(&asked.body) else { return [None, None] };
    let event = |r#type, value, time: Time| {
        let time = nanoseconds(time.since(Time::ZERO));
        let level = None;
        let bound = None;
        Event { process: asked.process, r#type, op, key: key.clone(), value, level, bound, time }
    };
    // Only reads can have a weaker guarantee.
    let (level, bound) = match op {
        "get" => promised(asked.level, asked.clocks_betray),
        _ => (None, None),
    };
    let begun = Event { level, bound, ..event("invoke", argument, asked.invoked_at) };
    let begun = (asked.invoked, begun);
    let ended = asked.returned.as_ref().map(|(moment, at, ended)| {
        let (kind, value) = match ended {
            Ended::Ok(reply) if op == "get" => ("ok", answer(reply)),
            // It is unknown what a read without an answer returned.
            Ended::Applied(_) | Ended::Unanswered(_) | Ended::Unknown(_) if op == "get" => {
                ("info", None)
            }
            // Under an earlier framework, a command that panics keeps its change.
            Ended::Ok(_) | Ended::Applied(_) => ("ok", None),
            Ended::Undone | Ended::Unanswered(_) | Ended::NotApplied(_) => ("fail", None),
            Ended::Unknown(_) => ("info", None),
        };
        (*moment, event(kind, value, *at))
    });
    [Some(begun), ended]
}

/// Returns the guarantee of a read: its level, and the greatest age of the state that it may see.
fn promised(level: ReadLevel, clocks_betray: bool) -> (Option<&'static str>, Option<u64>) {
    match level {
        ReadLevel::Lease if clocks_betray => (Some("stale"), None),
        ReadLevel::Linearizable | ReadLevel::Lease => (None, None),
        ReadLevel::Stale { max_lag } => (Some("stale"), Some(nanoseconds(in_true_time(max_lag)))),
        // The format has no tokens. The run itself checks reads after a token.
        ReadLevel::After { .. } => (Some("stale"), None),
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns operation, key and value of a call, or `None` if the call does not concern texts.
#[cfg_attr(not(feature = "mutants"), inline)]
fn called(body: &Body) -> Option<(&'static str, String, Option<String>)> {
    match &StoreFamily::inner(body) {
        Body::Query(bytes) => {
            let Look::Get { key } = read_value(bytes).ok()?;
            Some(("get", key, None))
        }
        Body::Command(bytes) => match read_value(bytes).ok()? {
            // The command sets the text before it panics, on every replica.
            Change::Put { key, value } | Change::Panic { key, value } => {
                Some(("put", key, Some(value)))
            }
            Change::Append { key, value } => Some(("append", key, Some(value))),
            Change::Delete { key } => Some(("delete", key, None)),
            Change::Stamp { .. } => None,
        },
    }
}

/// Returns the answer to a query. An answer that a store cannot give becomes a text that no caller
/// ever wrote.
fn answer(reply: &Bytes) -> Option<String> {
    read_value(reply).unwrap_or_else(|_| Some(format!("no text but {reply:?}")))
}
