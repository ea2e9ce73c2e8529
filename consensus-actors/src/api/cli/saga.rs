//! `saga`: shows sagas, and sends operators' requests about them.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use comfy_table::{Table, presets};
use serde_json::Value;

use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    json::items,
    options::{Output, Target},
    say,
};
use crate::base::error::Result;

#[derive(Debug, Args)]
pub(super) struct Options {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Lists sagas that have not ended.
    List {
        /// The group that stores the sagas.
        group: String,
        /// Lists only sagas that wait for an operator.
        #[arg(long)]
        stuck: bool,
        /// Lists only sagas after this id. A list contains up to 1,024 sagas.
        #[arg(long)]
        after: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Shows a saga: the state of its steps, the requests in progress, and its log.
    Show(SagaTarget),
    /// Retries a stuck saga.
    Retry(OperatorRequest),
    /// Continues a saga as if a step, or its compensation, had succeeded.
    Skip {
        #[command(flatten)]
        request: OperatorRequest,
        /// The name of the step.
        #[arg(long)]
        step: String,
    },
    /// Cancels a saga and undoes its steps, unless it has reached its pivot.
    Cancel(OperatorRequest),
    /// Gives up a saga, even if some of its steps are only partly done.
    Abandon(OperatorRequest),
}

#[derive(Debug, Args)]
struct SagaTarget {
    /// The group that stores the saga.
    group: String,
    /// The id of the saga.
    id: String,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct OperatorRequest {
    #[command(flatten)]
    saga: SagaTarget,
    /// The reason, which is stored in the saga's log.
    #[arg(long)]
    reason: String,
}

impl Verb {
    fn target(&self) -> &Target {
        match self {
            Self::List { target, .. } => target,
            Self::Show(saga) => &saga.target,
            Self::Skip { request, .. } => &request.saga.target,
            Self::Retry(request) | Self::Cancel(request) | Self::Abandon(request) => {
                &request.saga.target
            }
        }
    }
}

/// Requests information about sagas from a node, or sends an operator's request about one.
pub(super) fn saga(options: &Options) -> Result<ExitCode> {
    let target = options.verb.target();
    let (addr, output) = (&target.address()?, target.output);
    let (status, body) = match &options.verb {
        Verb::List { group, stuck, after, .. } => {
            let mut query = vec![("stuck".to_owned(), stuck.to_string())];
            query.extend(after.iter().map(|after| ("after".to_owned(), after.clone())));
            http::get(addr, &http::path(&["v1", "sagas", group]), &query)?
        }
        Verb::Show(SagaTarget { group, id, .. }) => {
            http::get(addr, &http::path(&["v1", "sagas", group, id]), &[])?
        }
        Verb::Retry(request) => send_request(addr, request, "retry", None)?,
        Verb::Skip { request, step } => send_request(addr, request, "skip", Some(step))?,
        Verb::Cancel(request) => send_request(addr, request, "cancel", None)?,
        Verb::Abandon(request) => send_request(addr, request, "abandon", None)?,
    };
    if status != 200 {
        return Ok(print_error(&body, output));
    }
    match (output, &options.verb) {
        (Output::Json, _) => say(&body),
        (Output::Table, Verb::List { .. }) => print_list(&body),
        (Output::Table, Verb::Show(_)) => print_one(&body),
        (
            Output::Table,
            Verb::Retry(_) | Verb::Skip { .. } | Verb::Cancel(_) | Verb::Abandon(_),
        ) => say(format_args!("done: {}", text(&body, "done"))),
    }
    Ok(ExitCode::SUCCESS)
}

fn send_request(
    addr: &Endpoint,
    request: &OperatorRequest,
    action: &str,
    step: Option<&str>,
) -> Result<http::Answer> {
    let OperatorRequest { saga: SagaTarget { group, id, .. }, reason } = request;
    let mut query = vec![("reason".to_owned(), reason.clone())];
    query.extend(step.map(|step| ("step".to_owned(), step.to_owned())));
    http::post(addr, &http::path(&["v1", "sagas", group, id, action]), &query)
}

/// Returns a text without quotes, an empty text for a missing value, and all other values as JSON.
fn text(value: &Value, name: &str) -> String {
    match value.get(name) {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

fn print_list(body: &Value) {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["ID", "SAGA", "RECORDS", "STATE", "STEP", "CAUSE", "WAITS FOR"]);
    for saga in items(body, "sagas") {
        let columns = ["id", "saga", "records", "standing", "step", "cause"];
        let columns = columns.map(|column| text(saga, column));
        table.add_row(columns.into_iter().chain([locked_key(saga)]));
    }
    say(table);
}

/// Returns the key that a saga waits for, with the saga that holds the key.
fn locked_key(saga: &Value) -> String {
    if saga.get("held_by").is_none() {
        return String::new();
    }
    format!("{}, held by {}", clipped(text(saga, "for")), text(saga, "held_by"))
}

/// The columns after the step's name: the title, and the name of the JSON field.
const COLUMNS: [(&str, &str); 10] = [
    ("CLASS", "class"),
    ("STATE", "standing"),
    ("ASKED MS", "asked_ms"),
    ("ENDED MS", "ended_ms"),
    ("UNDONE MS", "undone_ms"),
    ("ATTEMPTS", "attempts"),
    ("UNDO ATTEMPTS", "undo_attempts"),
    ("REFUSED", "refused"),
    ("OUTPUT", "output"),
    ("CAUSE", "cause"),
];

/// The maximum number of characters of an output or a cause in the table. The log has the full
/// text.
const TEXT_CHARS_MAX: usize = 60;

/// Returns the content of a step's column. Counts of zero are left out.
fn cell(step: &Value, column: &str) -> String {
    let content = text(step, column);
    let counts = matches!(column, "attempts" | "undo_attempts" | "refused");
    if counts && content == "0" { String::new() } else { clipped(content) }
}

fn clipped(text: String) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Returns the step's request in progress, such as `undo asked 120 ms ago` or `next in 300 ms`.
fn request_in_progress(step: &Value) -> String {
    let Some(request) = step.get("now").filter(|now| now.is_object()) else {
        return String::new();
    };
    let undo = if text(request, "op") == "undo" { "undo " } else { "" };
    match request.get("asked_ms_ago") {
        Some(ago) => format!("{undo}asked {ago} ms ago"),
        None => format!("{undo}next in {} ms", text(request, "next_in_ms")),
    }
}

/// Prints the steps as a tree. Each step is indented more than the steps that it waits for. Empty
/// columns are left out.
fn print_steps(body: &Value) {
    let steps: Vec<&Value> = items(body, "steps").collect();
    if steps.is_empty() {
        return;
    }
    let cells = COLUMNS.map(|(title, column)| {
        (title, steps.iter().map(|step| cell(step, column)).collect::<Vec<_>>())
    });
    let names: Vec<String> = steps.iter().map(|step| indented_name(step)).collect();
    let requests: Vec<String> = steps.iter().map(|step| request_in_progress(step)).collect();
    let mut columns = vec![("STEP", names)];
    columns.extend(cells);
    columns.insert(columns.len() - 2, ("NOW", requests));
    columns.retain(|(_, cells)| cells.iter().any(|cell| !cell.is_empty()));
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns.iter().map(|(title, _)| *title));
    for row in 0..steps.len() {
        table.add_row(columns.iter().map(|(_, cells)| &cells[row]));
    }
    say(table);
    say("");
}

/// Returns the name of a step, indented by its depth.
fn indented_name(step: &Value) -> String {
    let depth = step.get("depth").and_then(Value::as_u64).unwrap_or_default();
    let depth = usize::try_from(depth).unwrap_or_default();
    let branch = if depth == 0 { "" } else { "└ " };
    format!("{}{branch}{}", "  ".repeat(depth.saturating_sub(1)), text(step, "step"))
}

/// Prints which node knows the requests in progress, unless they are printed.
fn print_executor(body: &Value) {
    let is_in_progress = matches!(&*text(body, "standing"), "under_way" | "stuck");
    let is_live = body.get("is_live").and_then(Value::as_bool).unwrap_or_default();
    if !is_in_progress || is_live {
        return;
    }
    match &*text(body, "in_charge") {
        "" => say("executor: none at the moment"),
        node => {
            say(format_args!("executor: node {node}; call it with --addr for current requests"));
        }
    }
}

fn print_one(body: &Value) {
    say(format_args!("{} is {}", text(body, "saga"), text(body, "standing")));
    for (name, label) in [
        ("failed", "failed"),
        ("step", "step"),
        ("cause", "cause"),
        ("hint", "hint"),
        ("input", "input"),
        ("output", "output"),
    ] {
        let what = text(body, name);
        if !what.is_empty() {
            say(format_args!("{label}: {what}"));
        }
    }
    print_executor(body);
    if items(body, "log").next().is_none() {
        return say("the log of this saga has been removed");
    }
    print_steps(body);
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["SEQ", "EPOCH", "AFTER MS", "RECORD", "STEP", "DETAIL"]);
    for entry in items(body, "log") {
        let columns = ["seq", "epoch", "spent_ms", "record", "step", "detail"];
        table.add_row(columns.map(|column| text(entry, column)));
    }
    say(table);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // Goal: the list says which key a saga waits for, and which saga holds it.
    // Method: one saga that waits, and one that runs.
    #[test]
    fn waiting_saga_names_its_key_and_holder() {
        let waits = json!({ "standing": "waiting", "for": "account-7", "held_by": "5f0c" });
        assert_eq!(locked_key(&waits), "account-7, held by 5f0c");
        assert_eq!(locked_key(&json!({ "standing": "under_way" })), "");
    }
}
