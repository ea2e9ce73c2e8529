//! `scan`: lists the keys of a family, in their own order or by an index.

use std::process::ExitCode;

use clap::Args;
use consensus_core::eventual::SessionToken;

use super::{
    call::print_error,
    http,
    json::typed,
    options::{Output, Target, argument},
    say, shown, warn,
};
use crate::{
    answers::{Count, Keys},
    base::error::Result,
};

#[derive(Debug, Args)]
pub(super) struct Scan {
    /// The family.
    family: String,
    /// The query to run on each state.
    query: Option<String>,
    /// The arguments of the query.
    #[arg(value_name = "NAME=VALUE", value_parser = argument)]
    arguments: Vec<(String, String)>,
    /// Lists the keys in the order of this index. --prefix, --start and --end then apply to the
    /// indexed values.
    #[arg(long, value_name = "NAME")]
    index: Option<String>,
    /// Lists only keys that begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Begins at this key.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    start: Option<String>,
    /// Begins after this key. With --index, give the cursor that the previous page has printed.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Ends before this key.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    end: Option<String>,
    /// Lists a single page of at most this many keys. Default: all pages.
    #[arg(long, value_name = "COUNT")]
    limit: Option<String>,
    /// With --index: lists only the keys that have this value.
    #[arg(long, value_name = "VALUE", requires = "index", allow_negative_numbers = true)]
    equal: Option<String>,
    /// With --index: lists only keys that begin with this text.
    #[arg(long, value_name = "TEXT", requires = "index")]
    key_prefix: Option<String>,
    /// Lists the highest keys first, or with --index the highest values.
    #[arg(long)]
    descending: bool,
    /// With --index: prints only the number of keys.
    #[arg(long, requires = "index", conflicts_with_all = ["query", "limit"])]
    count: bool,
    /// The session token of an earlier call, or `new`. The scan then sees everything that this call
    /// wrote or read, and the causes of what it lists. With --output json, each page shows its
    /// token.
    #[arg(long, value_name = "TOKEN")]
    token: Option<SessionToken>,
    #[command(flatten)]
    target: Target,
}

impl Scan {
    fn path(&self) -> String {
        let mut segments = vec!["v1", "groups", &self.family];
        if let Some(index) = &self.index {
            segments.extend(["indexes", index]);
        }
        match &self.query {
            Some(query) => segments.extend(["scan", query]),
            None if self.count => segments.push("count"),
            None => segments.push("keys"),
        }
        http::path(&segments)
    }
}

pub(super) fn scan(options: Scan) -> Result<ExitCode> {
    let path = options.path();
    let Scan { arguments, mut after, limit, target, .. } = options;
    let mut for_all_pages = http::parameters(&[
        ("prefix", options.prefix),
        ("start", options.start),
        ("end", options.end),
        ("limit", limit.clone()),
        ("equal", options.equal),
        ("key_prefix", options.key_prefix),
        ("order", options.descending.then(|| "descending".to_owned())),
    ]);
    for_all_pages.extend(arguments.into_iter().map(|(name, value)| (format!("arg.{name}"), value)));
    let mut token = options.token.map(|token| token.to_string());
    loop {
        let headers = Vec::from_iter(token.map(|token| ("Session-Token", token)));
        let parameters = [for_all_pages.clone(), http::parameters(&[("after", after)])].concat();
        let (status, body) = http::get_or_post(&target.address()?, &path, &parameters, &headers)?;
        if status != 200 {
            return Ok(print_error(&body, target.output));
        }
        let Keys { keys, replies, next }: Keys = typed(&body)?;
        match (target.output, replies) {
            (Output::Json, _) => say(&body),
            (Output::Table, _) if options.count => say(typed::<Count>(&body)?.count),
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
        after = page_to_follow(next, limit.is_some());
        if after.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
        // A scan without a token must not begin to wait on a later page.
        token = body["token"].as_str().filter(|_| !headers.is_empty()).map(str::to_owned);
    }
}

/// Returns the cursor of the page to read next. A user who has asked for one page is told of it instead.
pub(super) fn page_to_follow(next: Option<String>, is_single_page: bool) -> Option<String> {
    let next = next?;
    if is_single_page {
        warn(format_args!("for the next page, add --after {next:?}"));
        return None;
    }
    Some(next)
}
