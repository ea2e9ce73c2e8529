//! Sends a round of lines, and repeats each until its outcome is known.
//!
//! The states are divided among a few *lanes*, each of which sends one request at a time. A request
//! has at most one line for each state, so the lines of a state keep their order.

use std::{
    collections::HashSet,
    fmt::Write,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime},
};

use consensus_core::Outcome;
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use twox_hash::XxHash3_64;
use ureq::Agent;

use super::{
    Import,
    destination::Destination,
    input::{Call, Line},
    text::LINE_BYTES_MAX,
};
use crate::{
    answers::Problem,
    api::cli::{endpoint::Endpoint, http, progress::Ticker, warn},
    base::{
        backoff::Backoff,
        error::{Code, Error, Result},
        sync::lock,
    },
    config::constants::BATCH_CALLS_MAX,
};

const LANES: usize = 4;

/// With one more line of the greatest size, a batch still fits into a request.
const BATCH_BYTES: usize = 512 << 10;

const DEADLINE_MAX: Duration = Duration::from_secs(10);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The import stops if a lane gets no outcome for so long.
const PATIENCE: Duration = Duration::from_secs(300);

pub(super) enum Mode {
    DryRun,
    Repeatable,
    /// Each line has an idempotency key, and is not sent after `until`.
    Once {
        key_prefix: String,
        until: SystemTime,
    },
}

impl Mode {
    fn idempotency_key(&self, line: u64) -> Option<String> {
        match self {
            Self::Once { key_prefix, .. } => Some(format!("{key_prefix}:{line}")),
            Self::DryRun | Self::Repeatable => None,
        }
    }
}

pub(super) struct Sender<'a> {
    options: &'a Import,
    nodes: Vec<Connection<'a>>,
    fingerprints: String,
    headers: Vec<(&'static str, String)>,
    /// The number of the node that gets the requests.
    current: AtomicUsize,
    /// It shrinks while the cluster is busy.
    batch_lines: AtomicUsize,
    ticker: Mutex<Ticker>,
}

struct Connection<'a> {
    endpoint: &'a Endpoint,
    agent: Agent,
    /// Whether the node has turned out to be of a release without batches.
    lacks_batches: AtomicBool,
}

/// A call, and the number of its line.
type Numbered<'a> = (u64, &'a Call);

#[derive(Deserialize)]
struct BatchAnswer {
    results: Vec<CallResult>,
}

#[derive(Deserialize)]
struct CallResult {
    reply: Option<Box<RawValue>>,
    error: Option<Box<Problem>>,
}

enum Verdict {
    Accepted,
    /// Without an outcome, the refusal says nothing about earlier attempts.
    Refused(String, Option<Outcome>),
    Repeat(Error),
}

impl<'a> Sender<'a> {
    pub(super) fn new(options: &'a Import, destination: &'a Destination) -> Self {
        let connect = |endpoint: &'a Endpoint| Connection {
            endpoint,
            agent: endpoint.agent(http::TIME_LIMIT),
            lacks_batches: AtomicBool::new(false),
        };
        let deadline = DEADLINE_MAX.min(destination.key_lifetime / 8);
        let mut headers = vec![("Consensus-Deadline", format!("{}ms", deadline.as_millis()))];
        if destination.only_node.is_some() {
            // A line that counts as done must survive the loss of that node.
            headers.push(("Consensus-Write", "quorum".to_owned()));
        }
        Self {
            options,
            nodes: destination.nodes.iter().map(connect).collect(),
            fingerprints: destination.fingerprints.join(","),
            headers,
            current: AtomicUsize::new(0),
            batch_lines: AtomicUsize::new(BATCH_CALLS_MAX),
            ticker: Mutex::new(Ticker::new()),
        }
    }

    /// Refuses a caller that may not make the first call, while the import can still begin anew.
    pub(super) fn check_permission(&self, round: &[Line]) -> Result {
        let Some(first) = round.iter().find_map(numbered) else { return Ok(()) };
        let problem = match self.post_batch(&self.nodes[0], &[first], &Mode::DryRun) {
            Ok(mut results) => results.swap_remove(0).error,
            Err(problem) => Some(problem),
        };
        match problem {
            Some(problem) if problem.code == Code::Forbidden.as_str() => Err((*problem).into()),
            Some(_) | None => Ok(()),
        }
    }

    /// Sends the valid lines, and gives each refused one its reason.
    pub(super) fn send(&self, round: &mut [Line], mode: &Mode) -> Result {
        let mut lanes: [Vec<&mut Line>; LANES] = Default::default();
        for line in round {
            let Ok(call) = &line.call else { continue };
            if call.state().len() + call.arguments.len() > LINE_BYTES_MAX {
                line.call = Err("it has over 3 MiB as JSON".to_owned());
                continue;
            }
            let lane = XxHash3_64::oneshot(call.state().as_bytes()) as usize % LANES;
            lanes[lane].push(line);
        }
        std::thread::scope(|scope| {
            let threads = lanes.map(|lines| scope.spawn(move || self.send_lane(lines, mode)));
            threads.into_iter().try_for_each(|thread| thread.join().expect("a lane does not panic"))
        })
    }

    fn send_lane(&self, mut open: Vec<&mut Line>, mode: &Mode) -> Result {
        let mut pauses = PAUSES;
        let mut progressed_at = Instant::now();
        while !open.is_empty() {
            if matches!(mode, Mode::Once { until, .. } if SystemTime::now() >= *until) {
                let message = "some lines have no outcome, and their idempotency keys expire soon";
                return Err(Error::new(Code::Deadline, message).having(Outcome::Unknown));
            }
            let node_number = self.current.load(Relaxed);
            let open_before = open.len();
            let setback = self.send_next(&self.nodes[node_number], &mut open, mode)?;
            if open.len() < open_before {
                progressed_at = Instant::now();
                pauses = PAUSES;
            }
            let batch_lines = self.batch_lines.load(Relaxed);
            let Some(error) = setback else {
                self.batch_lines
                    .store(BATCH_CALLS_MAX.min(batch_lines + batch_lines / 4 + 1), Relaxed);
                continue;
            };
            for line in &mut open {
                line.outcome = Outcome::Unknown;
            }
            if progressed_at.elapsed() >= PATIENCE {
                return Err(error.having(Outcome::Unknown));
            }
            lock(&self.ticker).show(format_args!("trying again after: {error}"));
            self.batch_lines.store(batch_lines.div_ceil(2), Relaxed);
            self.current.store((node_number + 1) % self.nodes.len(), Relaxed);
            std::thread::sleep(pauses.next_pause());
        }
        Ok(())
    }

    /// Makes one request, and removes the lines that then have an outcome. Returns why a line must
    /// be repeated, if one must.
    fn send_next(
        &self,
        node: &Connection<'_>,
        open: &mut Vec<&mut Line>,
        mode: &Mode,
    ) -> Result<Option<Error>> {
        let is_single = node.lacks_batches.load(Relaxed);
        let calls = next_calls(open, if is_single { 1 } else { self.batch_lines.load(Relaxed) });
        let answer = if is_single {
            Ok(vec![self.post_single(node, calls[0], mode)])
        } else {
            self.post_batch(node, &calls, mode)
        };
        let results = match answer {
            Ok(results) => results,
            Err(problem) if problem.code == Code::UnknownPath.as_str() => {
                if matches!(mode, Mode::DryRun) {
                    let message = "the node's release cannot check lines; update it for --dry-run";
                    return Err(Error::new(Code::NotYet, message));
                }
                node.lacks_batches.store(true, Relaxed);
                return Ok(None);
            }
            Err(problem) if http::is_passing(problem.status) => return Ok(Some((*problem).into())),
            Err(problem) => return Err((*problem).into()),
        };
        let mut verdicts = Vec::new();
        for ((number, _), result) in calls.into_iter().zip(results) {
            verdicts.push((number, judge(number, result)?));
        }
        let mut verdicts = verdicts.into_iter().peekable();
        let mut setback = None;
        open.retain_mut(|line| match verdicts.next_if(|(number, _)| *number == line.number) {
            None => true,
            Some((_, Verdict::Repeat(error))) => {
                setback = Some(error);
                true
            }
            Some((_, Verdict::Refused(reason, outcome))) => {
                line.outcome = outcome.unwrap_or(line.outcome);
                line.call = Err(reason);
                false
            }
            Some((_, Verdict::Accepted)) => {
                line.outcome = Outcome::Applied;
                false
            }
        });
        Ok(setback)
    }

    fn post_batch(
        &self,
        node: &Connection<'_>,
        calls: &[Numbered<'_>],
        mode: &Mode,
    ) -> Result<Vec<CallResult>, Box<Problem>> {
        let command = Value::from(&*self.options.command).to_string();
        let mut body = String::from(r#"{"calls":["#);
        for (place, (number, Call { key, arguments })) in calls.iter().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            let key = Value::from(key.as_deref());
            let once = Value::from(mode.idempotency_key(*number));
            write!(body, r#"{comma}{{"key":{key},"call":{command},"arguments":{arguments},"idempotency_key":{once}}}"#)
                .expect("a string takes any text");
        }
        body.push_str("]}");
        let path = http::path(&["v1", "groups", &self.options.group, "batch"]);
        let mut path = format!("{path}?dry_run={}", matches!(mode, Mode::DryRun));
        if !self.fingerprints.is_empty() {
            path.extend(["&fingerprints=", &self.fingerprints]);
        }
        match serde_json::from_str(&self.post(node, &path, None, &body)?) {
            Ok(BatchAnswer { results }) if results.len() == calls.len() => Ok(results),
            Ok(_) | Err(_) => Err(without_answer(node, "it is not that of a node")),
        }
    }

    fn post_single(
        &self,
        node: &Connection<'_>,
        (number, call): Numbered<'_>,
        mode: &Mode,
    ) -> CallResult {
        let Import { group, command, .. } = self.options;
        let path = match &call.key {
            Some(key) => http::path(&["v1", "groups", group, "keys", key, "commands", command]),
            None => http::path(&["v1", "groups", group, "commands", command]),
        };
        let answer = self.post(node, &path, mode.idempotency_key(number), &call.arguments);
        let read =
            |body: String| serde_json::from_str(&body).map_err(|error| without_answer(node, error));
        answer
            .and_then(read)
            .unwrap_or_else(|problem| CallResult { reply: None, error: Some(problem) })
    }

    fn post(
        &self,
        node: &Connection<'_>,
        path: &str,
        idempotency_key: Option<String>,
        body: &str,
    ) -> Result<String, Box<Problem>> {
        let mut request = node.agent.post(node.endpoint.url(path)).content_type("application/json");
        for (name, value) in
            self.headers.iter().chain(&idempotency_key.map(|key| ("Idempotency-Key", key)))
        {
            request = request.header(*name, value);
        }
        match http::read_text(request.send(body)) {
            Ok((200, body)) => Ok(body),
            Ok((status, body)) => Err(Box::new(http::problem_of(status, &body))),
            Err(error) => Err(without_answer(node, error)),
        }
    }
}

/// Returns the problem that a proxy would report in its place.
fn without_answer(node: &Connection<'_>, reason: impl std::fmt::Display) -> Box<Problem> {
    let detail = format!("no answer from {}: {reason}", node.endpoint);
    Box::new(Problem { status: 502, detail, ..Problem::default() })
}

fn numbered(line: &Line) -> Option<Numbered<'_>> {
    Some((line.number, line.call.as_ref().ok()?))
}

/// Returns the first open line of each state, as many as fit into a request.
fn next_calls<'a>(open: &'a [&mut Line], count_max: usize) -> Vec<Numbered<'a>> {
    let mut calls = Vec::new();
    let mut states = HashSet::with_capacity(count_max);
    let mut bytes = 0;
    for (number, call) in open.iter().filter_map(|line| numbered(line)) {
        if calls.len() >= count_max || bytes >= BATCH_BYTES {
            break;
        }
        if states.insert(call.state()) {
            bytes += call.state().len() + call.arguments.len();
            calls.push((number, call));
        }
    }
    calls
}

/// Decides what a result means for its line. An error that is not the line's fault stops the import.
fn judge(line: u64, result: CallResult) -> Result<Verdict> {
    let Some(problem) = result.error else {
        return Ok(match result.reply.filter(|reply| reply.get().starts_with(r#"{"Err":"#)) {
            Some(reply) => {
                Verdict::Refused(format!("the command has replied {reply}"), Some(Outcome::Applied))
            }
            None => Verdict::Accepted,
        });
    };
    let is_passing = http::is_passing(problem.status);
    let error = Error::from(*problem);
    Ok(match (error.code(), error.outcome()) {
        _ if is_passing => Verdict::Repeat(error),
        (Code::Panicked, _) => Verdict::Refused(error.to_string(), Some(Outcome::Unknown)),
        (Code::InvalidArgument | Code::MalformedBody | Code::TooLarge, Outcome::NotApplied) => {
            Verdict::Refused(error.to_string(), Some(Outcome::NotApplied))
        }
        (Code::Forbidden, _) => Verdict::Refused(error.to_string(), None),
        (_, Outcome::Applied) => {
            warn(format_args!(
                "warning: line {line} was applied, but its reply is unknown: {error}"
            ));
            Verdict::Accepted
        }
        (_, Outcome::NotApplied | Outcome::Unknown) => {
            return Err(error.with_prefix(&format!("line {line}: ")));
        }
    })
}
