//! Operators' requests to a group.

use std::process::ExitCode;

use serde_json::Value;

use super::{
    call::print_error,
    http,
    options::{Output, PassOver, TransferLeader},
    say,
};
use crate::error::Result;

/// Transfers the leadership of a group, and prints the new leader.
pub(super) fn transfer_leader(options: &TransferLeader) -> Result<ExitCode> {
    let path = http::path(&["v1", "groups", &options.group, "transfer"]);
    let to: Vec<_> = options.to.iter().map(|to| ("to".to_owned(), to.to_string())).collect();
    let (status, body) = http::post(&options.target.address()?, &path, &to)?;
    if status != 200 {
        return Ok(print_error(&body, options.target.output));
    }
    match (options.target.output, body.get("leader").and_then(Value::as_u64)) {
        (Output::Json, _) => say(&body),
        (Output::Table, Some(leader)) => say(format_args!("n{leader} leads {}", options.group)),
        (Output::Table, None) => {
            say(format_args!("{} has transferred its leadership", options.group));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Makes all replicas of a group skip an entry that no release can read.
pub(super) fn pass_over(options: &PassOver) -> Result<ExitCode> {
    let path = http::path(&["v1", "groups", &options.group, "pass-over"]);
    let index = [("index".to_owned(), options.index.to_string())];
    let (status, body) = http::post(&options.target.address()?, &path, &index)?;
    if status != 200 {
        return Ok(print_error(&body, options.target.output));
    }
    match options.target.output {
        Output::Json => say(&body),
        Output::Table => {
            say(format_args!("{} skips entry {}", options.group, options.index));
        }
    }
    Ok(ExitCode::SUCCESS)
}
