//! `call` and `delete`: call a command or a query of a group by its name, or delete a state.

use std::{process::ExitCode, time::Duration};

use comfy_table::{Table, presets};
use serde_json::{Value, json};

use super::{
    http,
    json::{plain_text, typed},
    options::{self, Output},
    say, warn,
};
use crate::{
    answers::{Interface, Keys, Problem, Reply, to_json},
    base::error::{Error, Result},
    replicated::scan::check_deleted_prefix,
};

/// Calls a command or query. Returns exit code 0 with the reply, 1 if that is an `Err` or the call
/// has failed, and 3 if the outcome is unknown.
pub(super) fn call(options: &options::Call) -> Result<ExitCode> {
    let addr = &options.target.address()?;
    let group = &options.group;
    let name = &options.name;
    let (status, interface) = http::get(addr, &http::path(&["v1", "groups", group]), &[])?;
    if status != 200 {
        return Ok(print_error(&interface, options.target.output));
    }
    let Interface { queries, deadline_ms, .. } = typed(&interface)?;
    // The node finishes the call at the group's deadline, and its answer arrives a little later.

    let time_limit =
        http::TIME_LIMIT.max(Duration::from_millis(deadline_ms) + http::TIME_LIMIT / 3);
    let path = |kind| match &options.key {
        Some(key) => http::path(&["v1", "groups", group, "keys", key, kind, name]),
        None => http::path(&["v1", "groups", group, kind, name]),
    };
    // An unknown name is sent as a command, and the node's error lists the known names.
    let mut headers = options.headers().map_err(Error::invalid)?;
    let (status, body) = if queries.iter().any(|query| query.name == *name) {
        if options.write.is_some() {
            let message = format!("{name:?} is a query, and --write applies to commands only");
            return Err(Error::invalid(message));
        }
        http::read(addr, &path("queries"), &options.arguments, &headers, time_limit)?
    } else if options.read.is_some() {
        let message = format!("{name:?} is not a query, and --read applies to queries only");
        return Err(Error::invalid(message));
    } else {
        headers.extend(options.idempotency_key.clone().map(|key| ("Idempotency-Key", key)));
        http::command(addr, &path("commands"), &options.arguments, &headers, time_limit)?
    };
    if status != 200 {
        return Ok(print_error(&body, options.target.output));
    }
    let Reply { reply }: Reply = typed(&body)?;
    match options.target.output {
        Output::Json => say(&body),
        Output::Table => print_reply(&reply),
    }
    let is_error = reply.as_object().is_some_and(|fields| fields.keys().eq(["Err"]));
    Ok(if is_error { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Deletes a state. The exit codes are those of [`call`].
pub(super) fn delete(options: &options::Delete) -> Result<ExitCode> {
    if let Some(prefix) = &options.prefix {
        return delete_prefix(options, prefix);
    }
    let path = match &options.key {
        Some(key) => http::path(&["v1", "groups", &options.group, "keys", key]),
        None => http::path(&["v1", "groups", &options.group, "state"]),
    };
    let (status, body) = http::delete(&options.target.address()?, &path, &[], &options.headers())?;
    match options.target.output {
        output if status != 200 => return Ok(print_error(&body, output)),
        Output::Json => say(&body),
        Output::Table => say("deleted"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Deletes the states with a prefix, or only counts them if that is not confirmed.
fn delete_prefix(options: &options::Delete, prefix: &str) -> Result<ExitCode> {
    check_deleted_prefix(prefix)?;
    let node = options.target.address()?;
    let path = http::path(&["v1", "groups", &options.group, "keys"]);
    let request = if options.yes { http::delete } else { http::get_or_post };
    let mut after = None;
    let mut count = 0;
    loop {
        let parameters = http::parameters(&[("prefix", Some(prefix.to_owned())), ("after", after)]);
        let answer = request(&node, &path, &parameters, &options.headers());
        if options.yes && count > 0 && !matches!(answer, Ok((200, _))) {
            warn(format_args!("deleted before the error: {count}; repeat the subcommand"));
        }
        let (status, body) = answer?;
        if status != 200 {
            return Ok(print_error(&body, options.target.output));
        }
        let Keys { keys, next, .. }: Keys = typed(&body)?;
        count += keys.len();
        after = next;
        if after.is_none() {
            break;
        }
    }
    if !options.yes {
        warn(format_args!("states with the prefix {prefix:?}: {count}; add --yes to delete them"));
        return Ok(ExitCode::FAILURE);
    }
    match options.target.output {
        Output::Json => say(json!({ "deleted": count })),
        Output::Table => say(format_args!("deleted: {count}")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a node's answer in the chosen format, or the error that it holds.
pub(super) fn print_answer(
    (status, body): &http::Answer,
    output: Output,
    print_table: &dyn Fn(&Value) -> Result,
) -> Result<ExitCode> {
    if *status != 200 {
        return Ok(print_error(body, output));
    }
    match output {
        Output::Json => say(body),
        Output::Table => print_table(body)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints an error and returns the exit code for its outcome.
pub(super) fn print_error(problem: &Value, output: Output) -> ExitCode {
    let Problem { code, detail, outcome, .. }: Problem = typed(problem).unwrap_or_default();
    match output {
        Output::Json => say(problem),
        Output::Table => {
            let outcome = outcome.map(|outcome| plain_text(&to_json(&outcome))).unwrap_or_default();
            warn(format_args!("error: {code} {detail} ({outcome})"));
        }
    }
    if outcome == Some(consensus_core::Outcome::Unknown) {
        ExitCode::from(3)
    } else {
        ExitCode::FAILURE
    }
}

/// Prints a reply: a list of lists as a table, a text without quotes, and all other values as JSON.
fn print_reply(reply: &Value) {
    let rows: Option<Vec<&Vec<Value>>> = reply
        .as_array()
        .filter(|rows| !rows.is_empty())
        .and_then(|rows| rows.iter().map(Value::as_array).collect());
    match (rows, reply) {
        (Some(rows), _) => {
            let mut table = Table::new();
            table.load_style(presets::NOTHING);
            for row in rows {
                table.add_row(row.iter().map(plain_text));
            }
            say(table);
        }
        (None, reply) => say(plain_text(reply)),
    }
}
