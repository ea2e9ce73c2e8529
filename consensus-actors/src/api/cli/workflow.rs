//! `workflow`: starts, shows and steers the runs of a workflow.

use std::{
    io::Read,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, Subcommand};
use consensus_core::{Outcome, WallTime};
use serde_json::{Value, json};

use super::{
    call::print_error,
    effects::SHOWN_MAX,
    http,
    json::{plain_text, typed},
    layout::table,
    options::{Output, Target},
    say, shown, warn,
};
use crate::{
    answers::{Interface, Keys, Problem},
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
        json,
        timestamp::format_time,
    },
    workflow::{
        Description, Receipt, Refusal, Summary,
        runs::{not_a_workflow, unknown_run},
    },
};

/// How long one request of `wait` waits. It leaves time within [`http::TIME_LIMIT`].
const WAIT_PER_REQUEST: Duration = Duration::from_secs(5);

/// How long `wait` pauses while its node restarts.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
pub(super) enum WorkflowVerb {
    /// Starts a run. A repeat with the same input changes nothing.
    Start {
        #[command(flatten)]
        run: Run,
        /// The input as JSON, or `-` to read it from standard input.
        #[arg(allow_negative_numbers = true)]
        input: String,
        /// If you repeat the start with this key after a restore, the steps get the same keys again.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// Sends a signal to a run.
    Signal {
        #[command(flatten)]
        run: Run,
        /// The name of the signal.
        name: String,
        /// Its value as JSON, or `-` to read it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Sends the signal only once, even if you repeat the subcommand with this key.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// Asks a run a question, and prints its answer.
    Ask {
        #[command(flatten)]
        run: Run,
        /// The name of the question.
        name: String,
        /// Its value as JSON, or `-` to read it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Asks only once, even if you repeat the subcommand with this key.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
        /// Gives up after this time, with exit code 3. The question stays open. Default: never.
        #[arg(long, value_name = "DURATION")]
        timeout: Option<String>,
    },
    /// Waits for the end of a run, and prints its output. Fails unless the run has completed.
    Wait {
        #[command(flatten)]
        run: Run,
        /// Gives up after this time, with exit code 3. Default: never.
        #[arg(long, value_name = "DURATION")]
        timeout: Option<String>,
    },
    /// Shows a run's history, what it waits for, and its last error.
    Show(Run),
    /// Lists runs.
    List {
        #[command(flatten)]
        of: Workflow,
        /// Lists the runs with this status. Default: all that are under way.
        #[arg(long, value_parser = [
            "running", "retrying", "waiting", "stuck", "held",
            "completed", "failed", "cancelled", "abandoned", "unstarted", "paused",
        ])]
        status: Option<String>,
    },
    /// Asks a run to clean up and end.
    Cancel {
        #[command(flatten)]
        run: Run,
        /// Does not let a restored run catch up first. Use it if the old run was cancelled too.
        #[arg(long)]
        now: bool,
    },
    /// Repeats the open operations of a run now, or lets a failed run go on. --all selects the stuck runs.
    Retry {
        #[command(flatten)]
        runs: ForcedSelection,
        /// Lets --all select the failed runs instead.
        #[arg(long, conflicts_with = "key")]
        failed: bool,
    },
    /// Lets a run begin nothing until it is resumed. --all selects the runs that are under way.
    Pause(Selection),
    /// Lets a paused run go on. --all selects the paused runs.
    Resume(Selection),
    /// Gives a failing step or a stuck or held operation a result, or drops an unreadable signal.
    Skip {
        #[command(flatten)]
        run: Run,
        /// The position that `show` prints for the operation.
        position: usize,
        /// The result as JSON. Leave it out for a signal, or if the operation returns nothing.
        #[arg(allow_negative_numbers = true, default_value = "null", hide_default_value = true)]
        result: String,
    },
    /// Ends a run at once, without any clean-up.
    Abandon(Run),
    /// Lets a run go on that is held after a restore. --all selects the held runs.
    Release(ForcedSelection),
}

#[derive(Debug, Args)]
pub(super) struct Workflow {
    /// The family of the runs.
    workflow: String,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(super) struct Run {
    #[command(flatten)]
    of: Workflow,
    /// The key of the run.
    key: String,
}

#[derive(Debug, Args)]
pub(super) struct Selection {
    #[command(flatten)]
    of: Workflow,
    /// The key of the run.
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// Selects all such runs instead of one.
    #[arg(long, conflicts_with = "key")]
    all: bool,
}

#[derive(Debug, Args)]
pub(super) struct ForcedSelection {
    #[command(flatten)]
    runs: Selection,
    /// Goes on even if an operation may then take effect twice, or after a cancellation. Check its
    /// receiver first.
    #[arg(long)]
    force: bool,
}

pub(super) fn workflow(verb: WorkflowVerb) -> Result<ExitCode> {
    match verb {
        WorkflowVerb::Start { run, input, idempotency_key } => {
            run.send("start", &json!({ "input": read_json(&input)? }), idempotency_key.as_deref())
        }
        WorkflowVerb::Signal { run, name, value, idempotency_key } => {
            run.send("signal", &json!({ name: read_json(&value)? }), idempotency_key.as_deref())
        }
        WorkflowVerb::Ask { run, name, value, idempotency_key, timeout } => {
            let timeout = read_timeout(timeout)?;
            run.ask(&json!({ name: read_json(&value)? }), idempotency_key.as_deref(), timeout)
        }
        WorkflowVerb::Wait { run, timeout } => run.wait(read_timeout(timeout)?),
        WorkflowVerb::Show(run) => run.show(),
        WorkflowVerb::List { of, status } => of.list(status),
        WorkflowVerb::Cancel { run, now } => {
            run.send(if now { "cancel_now" } else { "cancel" }, &json!({}), None)
        }
        WorkflowVerb::Retry { runs: ForcedSelection { runs, force }, failed } => {
            runs.send("retry", if failed { "retry-failed" } else { "retry" }, force)
        }
        WorkflowVerb::Pause(runs) => runs.send("pause", "pause", false),
        WorkflowVerb::Resume(runs) => runs.send("resume", "resume", false),
        WorkflowVerb::Skip { run, position, result } => {
            let arguments = json!({ "position": position, "result": read_json(&result)? });
            run.send("skip", &arguments, None)
        }
        WorkflowVerb::Abandon(run) => run.send("abandon", &json!({}), None),
        WorkflowVerb::Release(ForcedSelection { runs, force }) => {
            runs.send("release", "release", force)
        }
    }
}

fn read_timeout(text: Option<String>) -> Result<Duration> {
    text.as_deref().map_or(Ok(Duration::MAX), IntoDuration::into_duration)
}

fn read_json(argument: &str) -> Result<Value> {
    let mut text = argument.as_bytes().to_vec();
    if argument == "-" {
        text.clear();
        std::io::stdin().read_to_end(&mut text)?;
    }
    json::read_value(&text).map_err(|error| {
        let message = format!("the value is not JSON: {error}; write a text as '\"text\"'");
        Error::invalid(message)
    })
}

impl Run {
    fn post(&self, command: &str, arguments: &Value, key: Option<&str>) -> Result<(u16, Value)> {
        self.of.check_is_workflow()?;
        let path = self.of.path(&["keys", &self.key, "commands", command]);
        http::post_json(&self.of.target.address()?, &path, arguments, key)
    }

    fn ask(&self, question: &Value, key: Option<&str>, timeout: Duration) -> Result<ExitCode> {
        let output = self.of.target.output;
        let (status, body) = self.post("ask", question, key)?;
        if status != 200 {
            return Ok(print_error(&body, output));
        }
        let Receipt::Asked(number) = typed::<Result<Receipt, Refusal>>(&body["reply"])?? else {
            return Err(unknown_run());
        };
        let answered = self.await_route(&["answers", &number.to_string()], timeout);
        match answered.map_err(|error| error.having(Outcome::Unknown))? {
            (200, body) if matches!(output, Output::Json) => say(&body),
            (200, body) => say(&body["answer"]),
            (202, _) => {
                warn(format_args!(
                    "the run has the question as number {number}, and has not answered yet"
                ));
                return Ok(ExitCode::from(3));
            }
            (_, body) => return Ok(print_error(&body, output)),
        }
        Ok(ExitCode::SUCCESS)
    }

    fn send(&self, command: &str, arguments: &Value, key: Option<&str>) -> Result<ExitCode> {
        let target = &self.of.target;
        let (status, body) = self.post(command, arguments, key)?;
        if status != 200 {
            return Ok(print_error(&body, target.output));
        }
        if matches!(target.output, Output::Json) {
            say(&body);
        }
        let receipt = typed::<Result<Receipt, Refusal>>(&body["reply"])??;
        match receipt {
            Receipt::Ignored => {
                warn("ignored: there is no run with this key, or it has ended");
                return Ok(ExitCode::FAILURE);
            }
            Receipt::Kept => {
                warn("there is no run with this key; one that starts within a day gets this")
            }
            Receipt::SignalDropped => warn("the run waits for the next signal; no result was used"),
            Receipt::Accepted if command == "skip" => {
                warn("the run checks the type of the result when it goes on; see `workflow show`");
            }
            Receipt::Accepted | Receipt::Unchanged | Receipt::Ended | Receipt::Asked(_) => {}
        }
        if matches!(target.output, Output::Table) {
            say(plain_text(&json!(receipt)));
        }
        Ok(ExitCode::SUCCESS)
    }

    fn wait(&self, timeout: Duration) -> Result<ExitCode> {
        let target = &self.of.target;
        let (status, body) = match self.await_route(&["result"], timeout) {
            Ok(answer) => answer,
            // The run may be healthy, so a script must not take this for its failure.
            Err(error) if may_pass(error.code()) => return Err(error.having(Outcome::Unknown)),
            Err(error) => return Err(error),
        };
        let is_completed = body["status"] == "completed";
        match target.output {
            output if status >= 400 => return Ok(print_error(&body, output)),
            Output::Json => say(&body),
            Output::Table if is_completed => say(&body["output"]),
            Output::Table => {
                let error = body["error"].as_str().map(|error| format!(": {}", shown(error)));
                warn(format_args!("{}{}", plain_text(&body["status"]), error.unwrap_or_default()));
            }
        }
        Ok(match status {
            202 => ExitCode::from(3),
            _ if is_completed => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        })
    }

    /// Asks a waiting route of the run until the timeout. Once the node has answered, it may restart.
    fn await_route(&self, route: &[&str], timeout: Duration) -> Result<(u16, Value)> {
        let address = self.of.target.address()?;
        let path = self.of.path(&[&["keys", &self.key], route].concat());
        let began = Instant::now();
        let mut wait = Duration::ZERO;
        let mut has_warned = false;
        loop {
            let parameters = [("wait".to_owned(), format!("{}ms", wait.as_millis()))];
            let answer = http::get(&address, &path, &parameters).and_then(fail_if_unavailable);
            let is_late = began.elapsed() >= timeout;
            match answer {
                Ok((202, _)) if !is_late => has_warned = false,
                // The first request does not wait, and shows whether the address is right.
                Err(error)
                    if may_pass(error.code())
                        && !is_late
                        && !(wait.is_zero() && error.code() == Code::Unreachable) =>
                {
                    if !std::mem::replace(&mut has_warned, true) {
                        warn(format_args!("still waiting, after this error: {error}"));
                    }
                    std::thread::sleep(PAUSE_AFTER_ERROR);
                }
                answer => return answer,
            }
            wait = timeout.saturating_sub(began.elapsed()).min(WAIT_PER_REQUEST);
        }
    }

    fn show(&self) -> Result<ExitCode> {
        self.of.check_is_workflow()?;
        let target = &self.of.target;
        let path = self.of.path(&["keys", &self.key, "queries", "describe"]);
        let (status, body) = http::get(&target.address()?, &path, &[])?;
        if status != 200 {
            return Ok(print_error(&body, target.output));
        }
        let description = typed::<Option<Description>>(&body["reply"])?.ok_or_else(unknown_run)?;
        match target.output {
            Output::Json => say(&body["reply"]),
            Output::Table => print_run(&description),
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Turns the answer of a node or a proxy that cannot serve now into an error.
fn fail_if_unavailable((status, body): (u16, Value)) -> Result<(u16, Value)> {
    if !http::is_passing(status) {
        return Ok((status, body));
    }
    let Problem { code, detail, .. }: Problem = typed(&body).unwrap_or_default();
    Err(Error::new(Code::Deadline, format!("the run cannot be read: {status} {code} {detail}")))
}

/// Returns whether an error of a request for a run's end may be gone at the next one.
fn may_pass(code: Code) -> bool {
    matches!(code, Code::Unreachable | Code::Deadline)
}

impl Selection {
    /// Sends a command to one run, or else uses the route for all runs.
    fn send(self, command: &str, route: &str, force: bool) -> Result<ExitCode> {
        let Self { of, key, .. } = self;
        if let Some(key) = key {
            let arguments = if force { json!({ "force": true }) } else { json!({}) };
            return Run { of, key }.send(command, &arguments, None);
        }
        let path = of.path(&["runs", route]);
        let mut after = None;
        let mut accepted = 0;
        let mut refusals = Vec::new();
        loop {
            let parameters =
                http::parameters(&[("after", after), ("force", force.then(|| force.to_string()))]);
            let (status, body) = http::post(&of.target.address()?, &path, &parameters)?;
            if status != 200 {
                warn(format_args!("accepted by at least {accepted} runs; repeat the subcommand"));
                return Ok(print_error(&body, of.target.output));
            }
            let replies: Vec<Result<Receipt, Refusal>> = typed(&body["replies"])?;
            accepted += replies.iter().filter(|reply| **reply == Ok(Receipt::Accepted)).count();
            refusals.extend(replies.into_iter().filter_map(Result::err));
            after = typed(&body["next"])?;
            if after.is_none() {
                break;
            }
        }
        match of.target.output {
            Output::Json => say(json!({ "accepted": accepted, "refused": refusals.len() })),
            Output::Table => say(format_args!("accepted: {accepted}")),
        }
        let Some(reason) = refusals.first() else { return Ok(ExitCode::SUCCESS) };
        warn(format_args!("refused: {}, because {reason}", refusals.len()));
        Ok(ExitCode::FAILURE)
    }
}

impl Workflow {
    fn path(&self, rest: &[&str]) -> String {
        http::path(&[&["v1", "groups", &self.workflow], rest].concat())
    }

    /// Another family may have a command such as `cancel` too.
    fn check_is_workflow(&self) -> Result {
        let Interface { queries, .. } = http::get_typed(&self.target.address()?, &self.path(&[]))?;
        let is_workflow = queries.iter().any(|query| query.name == "encoded_ending");
        if is_workflow { Ok(()) } else { Err(not_a_workflow(&self.workflow)) }
    }

    fn list(&self, status: Option<String>) -> Result<ExitCode> {
        self.check_is_workflow()?;
        // The index of versions has exactly the unfinished runs.
        let index = if status.is_some() { "status" } else { "version" };
        let path = self.path(&["indexes", index, "scan", "summary"]);
        let condition = ("equal", status);
        let mut after = None;
        loop {
            let parameters = http::parameters(&[condition.clone(), ("after", after)]);
            let (status, body) =
                http::get_or_post(&self.target.address()?, &path, &parameters, &[])?;
            if status != 200 {
                return Ok(print_error(&body, self.target.output));
            }
            let Keys { keys, next, .. }: Keys = typed(&body)?;
            match self.target.output {
                Output::Json => say(&body),
                Output::Table => print_page(&keys, typed(&body["replies"])?),
            }
            after = next;
            if after.is_none() {
                return Ok(ExitCode::SUCCESS);
            }
        }
    }
}

fn time_if_any(time: Option<WallTime>) -> String {
    time.map(|time| format_time(time.0)).unwrap_or_default()
}

fn print_page(keys: &[String], summaries: Vec<Summary>) {
    let mut table = table(&["KEY", "STATUS", "STARTED", "WAITS FOR", "UNTIL", "ERROR"]);
    for (key, summary) in keys.iter().zip(summaries) {
        table.add_row([
            shown(key),
            plain_text(&json!(summary.status)),
            format_time(summary.started_at.0),
            summary.waits_for.unwrap_or_default(),
            time_if_any(summary.wakes_at),
            summary.error.as_deref().map(shown).unwrap_or_default(),
        ]);
    }
    say(table.trim_fmt());
}

fn print_run(run: &Description) {
    let brief = |value: &Value| shown(&format!("{:.SHOWN_MAX$}", value.to_string()));
    let Summary { status, version, started_at, ended_at, error, .. } = &run.summary;
    let remark = if run.is_cancel_requested { " (cancellation requested)" } else { "" };
    say(format_args!("status:   {}{remark}", plain_text(&json!(status))));
    say(format_args!("started:  {}", format_time(started_at.0)));
    say(format_args!("version:  {version}\nrestarts: {}", run.restarts));
    say(format_args!("input:    {}", brief(&run.input)));
    if ended_at.is_some() {
        say(format_args!("ended:    {}\noutput:   {}", time_if_any(*ended_at), brief(&run.output)));
    }
    if let Some(error) = error {
        say(format_args!("error:    {}", shown(error)));
    }
    if !run.progress.is_null() {
        say(format_args!("progress: {}", brief(&run.progress)));
    }
    if let Some(parent) = &run.parent {
        say(format_args!("parent:   {} {}", parent.workflow, shown(&parent.key)));
    }
    for child in &run.open_children {
        say(format_args!("child:    {} {}", child.workflow, shown(&child.key)));
    }
    for signal in &run.unread_signals {
        say(format_args!("unread:   {} {}", shown(&signal.name), brief(&signal.value)));
    }
    let mut table = table(&["POSITION", "OPERATION", "STATE", "SINCE", "UNTIL", "RESULT"]);
    for finished in &run.history {
        table.add_row([
            finished.position.to_string(),
            finished.kind.with_name(&finished.name),
            finished.outcome.clone(),
            format_time(finished.ended_at.0),
            String::new(),
            brief(&finished.value),
        ]);
    }
    for open in &run.open {
        table.add_row([
            open.position.to_string(),
            open.kind.with_name(&open.name),
            match open.failures {
                0 => "open".to_owned(),
                failures => format!("open, failures: {failures}"),
            },
            format_time(open.since.0),
            time_if_any(open.wakes_at),
            open.error.as_deref().map(shown).unwrap_or_default(),
        ]);
    }
    say(format_args!("\n{}", table.trim_fmt()));
}
