//! `total`: prints a total of a family.

use std::process::ExitCode;

use clap::Args;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    http,
    json::unknown_answer,
    options::{Output, Target},
    say,
};
use crate::base::error::Result;

#[derive(Debug, Args)]
pub(super) struct Total {
    /// The family.
    family: String,
    /// The name of the total.
    name: String,
    /// Prints a line for each value. With over 1,000 values, these are of several moments.
    #[arg(long)]
    by_value: bool,
    /// Counts only the amounts with this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    equal: Option<String>,
    /// Counts only the amounts whose values have this beginning.
    #[arg(long, value_name = "VALUE")]
    prefix: Option<String>,
    /// Begins at this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    start: Option<String>,
    /// Ends before this value.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    end: Option<String>,
    /// Counts only the states whose keys begin with this text.
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Deserialize)]
struct Row {
    value: Option<Box<RawValue>>,
    count: u64,
    sum: i128,
}

#[derive(Deserialize)]
struct Rows {
    values: Vec<Row>,
    next: Option<String>,
}

pub(super) fn total(options: Total) -> Result<ExitCode> {
    let Total { family, name, by_value, equal, prefix, start, end, key_prefix, target } = options;
    let path = http::path(&["v1", "groups", &family, "totals", &name])
        + if by_value { "/values" } else { "" };
    let conditions = http::parameters(&[
        ("equal", equal),
        ("prefix", prefix),
        ("start", start),
        ("end", end),
        ("key_prefix", key_prefix),
    ]);
    let node = target.address()?;
    let mut after = None;
    loop {
        let parameters = [conditions.clone(), http::parameters(&[("after", after)])].concat();
        let body = http::get_exactly(&node, &path, &parameters)?;
        let page = if by_value {
            serde_json::from_str(&body)
        } else {
            serde_json::from_str(&body).map(|all| Rows { values: vec![all], next: None })
        };
        let Rows { values, next } = page.map_err(|error| unknown_answer(&error))?;
        match target.output {
            Output::Json => say(&body),
            Output::Table => values.iter().for_each(|row| print(row, by_value)),
        }
        after = next;
        if after.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

fn print(Row { value, count, sum }: &Row, has_value: bool) {
    let value = value.as_deref().map_or("null", RawValue::get);
    if has_value {
        say(format_args!("{value}\tsum {sum}\tcount {count}"));
    } else {
        say(format_args!("sum {sum}\tcount {count}"));
    }
}
