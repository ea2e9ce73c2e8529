//! `log`: prints the log of a state.

use std::process::ExitCode;

use clap::Args;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    http,
    json::unknown_answer,
    options::{Output, Target},
    say,
    scan::page_to_follow,
};
use crate::base::{error::Result, timestamp::format_time};

#[derive(Debug, Args)]
pub(super) struct Log {
    /// The family.
    family: String,
    /// The key of the state.
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// Begins at this time, in milliseconds since 1970.
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Ends before this time.
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Lists the newest items first.
    #[arg(long)]
    descending: bool,
    /// Lists a single page of at most this many items. Default: all pages.
    #[arg(long, value_name = "COUNT")]
    limit: Option<String>,
    /// Begins after the cursor that the previous page has printed.
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Deserialize)]
struct Item {
    time: u64,
    value: Box<RawValue>,
}

#[derive(Deserialize)]
struct Items {
    items: Vec<Item>,
    next: Option<String>,
}

pub(super) fn log(options: Log) -> Result<ExitCode> {
    let Log { family, key, start, end, descending, limit, mut after, target } = options;
    let path = http::path(&["v1", "groups", &family, "keys", &key, "log"]);
    let order = descending.then(|| "descending".to_owned());
    let for_all_pages = http::parameters(&[
        ("start", start),
        ("end", end),
        ("order", order),
        ("limit", limit.clone()),
    ]);
    let node = target.address()?;
    loop {
        let parameters = [for_all_pages.clone(), http::parameters(&[("after", after)])].concat();
        let body = http::get_exactly(&node, &path, &parameters)?;
        let Items { items, next } =
            serde_json::from_str(&body).map_err(|error| unknown_answer(&error))?;
        match target.output {
            Output::Json => say(&body),
            Output::Table => {
                for Item { time, value } in items {
                    say(format_args!("{}\t{value}", format_time(time)));
                }
            }
        }
        after = page_to_follow(next, limit.is_some());
        if after.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
    }
}
