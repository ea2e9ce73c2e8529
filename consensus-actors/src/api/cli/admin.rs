//! Operators' requests to a group.

use std::process::ExitCode;

use super::{
    call::print_answer,
    http,
    json::{by_group, typed},
    options::{SkipEntry, TransferLeader},
    say,
};
use crate::{
    answers::{PassedOver, Transferred},
    base::error::Result,
};

/// Transfers the leadership of a group or a family, and prints the new leaders.
pub(super) fn transfer_leader(options: &TransferLeader) -> Result<ExitCode> {
    let path = http::path(&["v1", "groups", &options.group, "transfer"]);
    let to: Vec<_> = options.to.iter().map(|to| ("to".to_owned(), to.to_string())).collect();
    let answer = http::post(&options.target.address()?, &path, &to)?;
    print_answer(&answer, options.target.output, &|body| {
        for (group, Transferred { leader }) in by_group(body, &options.group)? {
            match leader {
                Some(leader) => say(format_args!("n{leader} leads {group}")),
                None => say(format_args!("{group} has transferred its leadership")),
            }
        }
        Ok(())
    })
}

/// Makes all replicas of a group skip an entry that no release can read, or one call in it.
pub(super) fn skip_entry(options: &SkipEntry) -> Result<ExitCode> {
    let path = http::path(&["v1", "groups", &options.group, "pass-over"]);
    let index = [("index".to_owned(), options.index.to_string())];
    let answer = http::post(&options.target.address()?, &path, &index)?;
    print_answer(&answer, options.target.output, &|body| {
        let SkipEntry { group, index, .. } = options;
        if typed::<PassedOver>(body)?.is_one_call {
            say(format_args!("{group} fails one call in entry {index}; see `quarantine list`"));
        } else {
            say(format_args!("{group} skips entry {index}"));
        }
        Ok(())
    })
}
