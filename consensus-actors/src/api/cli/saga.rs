//! `saga`: shows sagas, and sends operators' requests about them.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::{call::print_answer, http, json::typed, layout::table, options::Target, say};
use crate::{
    answers::{Done, SagaDetails, SagaRow, SagaStep, Sagas, StepRequest},
    base::error::Result,
};

#[derive(Debug, Subcommand)]
pub(super) enum SagaVerb {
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
    /// Cancels a saga and undoes its steps, unless it has reached its pivot (the point of no
    /// return).
    Cancel(OperatorRequest),
    /// Ends a saga at once, without undoing its steps.
    Abandon(OperatorRequest),
}

#[derive(Debug, Args)]
pub(super) struct SagaTarget {
    /// The group that stores the saga.
    group: String,
    /// The id of the saga.
    id: String,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(super) struct OperatorRequest {
    #[command(flatten)]
    saga: SagaTarget,
    /// The reason, which is stored in the saga's log.
    #[arg(long)]
    reason: String,
}

/// Requests information about sagas from a node, or sends an operator's request about one.
pub(super) fn saga(verb: &SagaVerb) -> Result<ExitCode> {
    match verb {
        SagaVerb::List { group, stuck, after, target } => {
            let mut query = vec![("stuck".to_owned(), stuck.to_string())];
            query.extend(after.iter().map(|after| ("after".to_owned(), after.clone())));
            let path = http::path(&["v1", "sagas", group]);
            let answer = http::get(&target.address()?, &path, &query)?;
            print_answer(&answer, target.output, &|body| typed(body).map(print_list))
        }
        SagaVerb::Show(SagaTarget { group, id, target }) => {
            let path = http::path(&["v1", "sagas", group, id]);
            let answer = http::get(&target.address()?, &path, &[])?;
            print_answer(&answer, target.output, &|body| typed(body).map(print_one))
        }
        SagaVerb::Retry(request) => send_request(request, "retry", None),
        SagaVerb::Skip { request, step } => send_request(request, "skip", Some(step)),
        SagaVerb::Cancel(request) => send_request(request, "cancel", None),
        SagaVerb::Abandon(request) => send_request(request, "abandon", None),
    }
}

fn send_request(request: &OperatorRequest, action: &str, step: Option<&str>) -> Result<ExitCode> {
    let OperatorRequest { saga: SagaTarget { group, id, target }, reason } = request;
    let mut query = vec![("reason".to_owned(), reason.clone())];
    query.extend(step.map(|step| ("step".to_owned(), step.to_owned())));
    let path = http::path(&["v1", "sagas", group, id, action]);
    let answer = http::post(&target.address()?, &path, &query)?;
    print_answer(&answer, target.output, &|body| {
        typed(body).map(|Done { done, .. }| say(format_args!("done: {done}")))
    })
}

/// Returns a text without quotes, an empty text for a missing value, and all other values as JSON.
fn text(value: impl Into<Value>) -> String {
    match value.into() {
        Value::Null => String::new(),
        value => super::json::plain_text(&value),
    }
}

fn print_list(list: Sagas) {
    let mut table = table(&["ID", "SAGA", "RECORDS", "STATE", "STEP", "CAUSE", "WAITS FOR"]);
    for saga in list.sagas {
        let key = locked_key(&saga);
        table.add_row([
            saga.id,
            saga.saga,
            text(saga.records),
            saga.standing,
            text(saga.step),
            text(saga.cause),
            key,
        ]);
    }
    say(table);
}

/// Returns the key that a saga waits for, with the saga that holds the key.
fn locked_key(saga: &SagaRow) -> String {
    text(
        saga.held_by
            .as_ref()
            .map(|holder| format!("{}, held by {holder}", clipped(text(saga.r#for.clone())))),
    )
}

const COLUMNS: [&str; 12] = [
    "STEP",
    "CLASS",
    "STATE",
    "ASKED MS",
    "ENDED MS",
    "UNDONE MS",
    "ATTEMPTS",
    "UNDO ATTEMPTS",
    "REFUSED",
    "NOW",
    "OUTPUT",
    "CAUSE",
];

/// The maximum number of characters of an output or a cause in the table. The log has the full
/// text.
const TEXT_CHARS_MAX: usize = 60;

/// Returns the cells of a step. Counts of zero are left out.
fn cells(step: SagaStep) -> [String; COLUMNS.len()] {
    let count = |count: u32| text((count > 0).then_some(count));
    [
        indented_name(&step),
        step.class,
        step.standing,
        text(step.asked_ms),
        text(step.ended_ms),
        text(step.undone_ms),
        count(step.attempts),
        count(step.undo_attempts),
        count(step.refused),
        text(step.now.map(request_in_progress)),
        clipped(text(step.output)),
        clipped(text(step.cause)),
    ]
}

fn clipped(text: String) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Returns the step's request in progress, such as `undo asked 120 ms ago` or `next in 300 ms`.
fn request_in_progress(request: StepRequest) -> String {
    let undo = if request.op == "undo" { "undo " } else { "" };
    match request.asked_ms_ago {
        Some(ago) => format!("{undo}asked {ago} ms ago"),
        None => format!("{undo}next in {} ms", text(request.next_in_ms)),
    }
}

/// Prints the steps as a tree. Each step is indented more than the steps that it waits for. Empty
/// columns are left out.
fn print_steps(steps: Vec<SagaStep>) {
    if steps.is_empty() {
        return;
    }
    let rows = Vec::from_iter(steps.into_iter().map(cells));
    let shown = (0..COLUMNS.len()).filter(|at| rows.iter().any(|row| !row[*at].is_empty()));
    let mut table = table(&Vec::from_iter(shown.clone().map(|at| COLUMNS[at])));
    table.add_rows(rows.iter().map(|row| shown.clone().map(|at| &row[at])));
    say(table);
    say("");
}

/// Returns the name of a step, indented by its depth.
fn indented_name(SagaStep { step, depth, .. }: &SagaStep) -> String {
    let branch = if *depth == 0 { "" } else { "└ " };
    format!("{}{branch}{step}", "  ".repeat(depth.saturating_sub(1)))
}

/// Prints which node knows the requests in progress, unless they are printed.
fn print_executor(saga: &SagaDetails) {
    if !matches!(&*saga.row.standing, "under_way" | "stuck") || saga.is_live {
        return;
    }
    match saga.in_charge {
        None => say("executor: none at the moment"),
        Some(node) => {
            say(format_args!("executor: node {node}; call it with --addr for current requests"));
        }
    }
}

fn print_one(saga: SagaDetails) {
    let row = &saga.row;
    say(format_args!("{} is {}", row.saga, row.standing));
    for (label, what) in [
        ("failed", text(row.failed.clone())),
        ("step", text(row.step.clone())),
        ("cause", text(row.cause.clone())),
        ("last error", text(row.last_error.clone())),
        ("hint", text(row.hint.clone())),
        ("input", text(saga.input.clone())),
        ("output", text(row.output.clone())),
    ] {
        if !what.is_empty() {
            say(format_args!("{label}: {what}"));
        }
    }
    print_executor(&saga);
    if saga.log.is_empty() {
        return say("the log of this saga has been removed");
    }
    print_steps(saga.steps);
    let mut table = table(&["SEQ", "EPOCH", "AFTER MS", "RECORD", "STEP", "DETAIL"]);
    for entry in saga.log {
        table.add_row([
            text(entry.seq),
            text(entry.epoch),
            text(entry.spent_ms),
            entry.record,
            text(entry.step),
            text(entry.detail),
        ]);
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
        let waits = typed(&json!({ "standing": "waiting", "for": "account-7", "held_by": "5f0c" }))
            .unwrap();
        assert_eq!(locked_key(&waits), "account-7, held by 5f0c");
        assert_eq!(locked_key(&typed(&json!({ "standing": "under_way" })).unwrap()), "");
    }
}
