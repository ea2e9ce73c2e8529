//! `scan`: lists the keys of a family.

use std::process::ExitCode;

use clap::Args;

use super::{
    call::print_error,
    http,
    json::typed,
    options::{Output, Target, argument},
    say, shown, warn,
};
use crate::{answers::Keys, base::error::Result};

#[derive(Debug, Args)]
pub(super) struct Scan {
    /// The family.
    family: String,
    /// The query that each state answers.
    query: Option<String>,
    /// The arguments of the query.
    #[arg(value_name = "NAME=VALUE", value_parser = argument)]
    arguments: Vec<(String, String)>,
    /// Lists only keys that begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Begins at this key.
    #[arg(long, value_name = "KEY")]
    start: Option<String>,
    /// Begins after this key.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Ends before this key.
    #[arg(long, value_name = "KEY")]
    end: Option<String>,
    /// Lists one page of up to so many keys. Default: all pages.
    #[arg(long, value_name = "COUNT")]
    limit: Option<String>,
    #[command(flatten)]
    target: Target,
}

pub(super) fn scan(options: Scan) -> Result<ExitCode> {
    let Scan { family, query, arguments, prefix, start, mut after, end, limit, target } = options;
    let path = match &query {
        Some(query) => http::path(&["v1", "groups", &family, "scan", query]),
        None => http::path(&["v1", "groups", &family, "keys"]),
    };
    let mut for_all_pages = http::parameters(&[
        ("prefix", prefix),
        ("start", start),
        ("end", end),
        ("limit", limit.clone()),
    ]);
    for_all_pages.extend(arguments.into_iter().map(|(name, value)| (format!("arg.{name}"), value)));
    loop {
        let parameters = [for_all_pages.clone(), http::parameters(&[("after", after)])].concat();
        let (status, body) = http::get_or_post(&target.address()?, &path, &parameters)?;
        if status != 200 {
            return Ok(print_error(&body, target.output));
        }
        let Keys { keys, replies, next } = typed(&body)?;
        match (target.output, replies) {
            (Output::Json, _) => say(&body),
            (Output::Table, None) => {
                for key in &keys {
                    say(shown(key));
                }
            }
            (Output::Table, Some(replies)) => {
                for (key, reply) in keys.iter().zip(replies) {
                    say(format_args!("{}\t{reply}", shown(key)));
                }
            }
        }
        let Some(next) = next else { return Ok(ExitCode::SUCCESS) };
        if limit.is_some() {
            warn(format_args!("for the next page, add --after {next:?}"));
            return Ok(ExitCode::SUCCESS);
        }
        after = Some(next);
    }
}
