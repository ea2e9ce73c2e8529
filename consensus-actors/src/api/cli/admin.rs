//! Operators' requests to a group.

use std::process::ExitCode;

use super::{
    call::print_error,
    http,
    json::by_group,
    options::{Output, PassOver, TransferLeader},
    say,
};
use crate::{answers::Transferred, base::error::Result};

/// Transfers the leadership of a group or a family, and prints the new leaders.
pub(super) fn transfer_leader(options: &TransferLeader) -> Result<ExitCode> {
    let path = http::path(&["v1", "groups", &options.group, "transfer"]);
    let to: Vec<_> = options.to.iter().map(|to| ("to".to_owned(), to.to_string())).collect();
    let (status, body) = http::post(&options.target.address()?, &path, &to)?;
    if status != 200 {
        return Ok(print_error(&body, options.target.output));
    }
    if options.target.output == Output::Json {
        say(&body);
        return Ok(ExitCode::SUCCESS);
    }
    for (group, Transferred { leader }) in by_group(&body, &options.group)? {
        match leader {
            Some(leader) => say(format_args!("n{leader} leads {group}")),
            None => say(format_args!("{group} has transferred its leadership")),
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
