//! `events` and `watch`: print a stream until it ends.

use std::{
    io::{BufRead, BufReader, Write},
    process::ExitCode,
    time::Duration,
};

use clap::Args;
use serde_json::Value;
use ureq::{Body, RequestBuilder, http::Response};

use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    options::{Output, Target, argument},
    shown,
};
use crate::base::error::{Code, Error, Result};

/// A node sends a notice of progress every 5 s. While it waits for a leader, it may be silent for 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(super) struct Events {
    /// The group or family.
    group: String,
    /// Begins after this cursor. `oldest` begins at the oldest retained event. Default: only new
    /// events.
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    #[command(flatten)]
    stream: Stream,
}

#[derive(Debug, Args)]
pub(super) struct Watch {
    /// The group or family.
    group: String,
    /// The query.
    query: String,
    /// The arguments of the query.
    #[arg(value_name = "NAME=VALUE", value_parser = argument)]
    arguments: Vec<(String, String)>,
    #[command(flatten)]
    stream: Stream,
}

#[derive(Debug, Args)]
struct Stream {
    /// The key of the state in a family.
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Exits after printing this many lines.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    #[command(flatten)]
    target: Target,
}

pub(super) fn events(Events { group, after, stream }: Events) -> Result<ExitCode> {
    stream.print(&group, &["events"], &http::parameters(&[("after", after)]))
}

pub(super) fn watch(Watch { group, query, arguments, stream }: &Watch) -> Result<ExitCode> {
    stream.print(group, &["queries", query, "watch"], arguments)
}

/// Requests a stream. Parameters that do not fit the URL go in a form, if the node takes forms.
fn open(
    addr: &Endpoint,
    url: &str,
    parameters: &[(String, String)],
) -> Result<Response<Body>, ureq::Error> {
    let agent = addr.agent(http::TIME_LIMIT);
    // Only the cursor of a family's events can be this long.
    if url.ends_with("/events") && !http::fits_url(parameters) {
        return without_end(agent.post(url)).send_form(parameters.iter().cloned());
    }
    without_end(agent.get(url)).query_pairs(parameters.iter().cloned()).call()
}

/// Lets a request last for as long as its node keeps sending.
fn without_end<B>(request: RequestBuilder<B>) -> RequestBuilder<B> {
    request
        .config()
        .timeout_global(None)
        .timeout_connect(Some(http::TIME_LIMIT))
        .timeout_per_read(Some(SILENCE_MAX))
        .timeout_per_write(Some(SILENCE_MAX))
        .build()
}

/// Returns whether a stream that has ended with this problem may go on at another node.
fn may_go_on_elsewhere(problem: &Value) -> bool {
    let codes = [Code::Stopping, Code::NoLeader, Code::Deadline, Code::Busy];
    codes.iter().any(|code| problem["code"] == code.as_str())
}

impl Stream {
    /// Opens and prints a stream. `rest` is its path after the group and the key.
    fn print(
        &self,
        group: &str,
        rest: &[&str],
        parameters: &[(String, String)],
    ) -> Result<ExitCode> {
        let addr = self.target.address()?;
        let mut segments = vec!["v1", "groups", group];
        if let Some(key) = &self.key {
            segments.extend(["keys", key]);
        }
        segments.extend(rest);
        let url = addr.url(&http::path(&segments));
        let unreachable = |error| http::no_node_error(&addr, &error);
        let mut response = open(&addr, &url, parameters).map_err(unreachable)?;
        if response.status() != 200 {
            let problem = response.body_mut().read_json().map_err(unreachable)?;
            return Ok(print_error(&problem, self.target.output));
        }
        self.print_events(&addr, response.body_mut())
    }

    /// Prints server-sent events. Each has optional lines `id` and `event`, and then a line `data`.
    fn print_events(&self, addr: &Endpoint, body: &mut Body) -> Result<ExitCode> {
        let mut id = None;
        let mut kind = String::new();
        // An id becomes the cursor only once its data is whole, so that going on skips no event.
        let mut cursor = None;
        let mut printed = 0;
        for line in BufReader::new(body.as_reader()).lines().map_while(Result::ok) {
            match line.split_once(": ") {
                Some(("id", text)) => id = Some(text.to_owned()),
                Some(("event", text)) => kind = text.to_owned(),
                Some(("data", text)) if kind == "problem" => {
                    let problem: Value = text.parse().unwrap_or_default();
                    let code = print_error(&problem, self.target.output);
                    if !may_go_on_elsewhere(&problem) {
                        return Ok(code);
                    }
                }
                Some(("data", text)) => {
                    let Ok(data @ Value::Object(_)) = crate::base::json::read_exactly(text) else {
                        break;
                    };
                    cursor = id.take();
                    if std::mem::take(&mut kind) == "progress" {
                        continue;
                    }
                    let written =
                        writeln!(std::io::stdout(), "{}", self.line(data, cursor.as_deref()));
                    printed += 1;
                    if written.is_err() || self.count == Some(printed) {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
                Some(_) | None => {}
            }
        }
        let advice = cursor.map_or_else(String::new, |cursor| format!(" with --after {cursor}"));
        Err(Error::new(
            Code::Unreachable,
            format!("the stream of {addr} has ended, or gone silent; go on at any node{advice}"),
        ))
    }

    /// Formats an event, which has a cursor, or the answer of a watch, which has none.
    fn line(&self, mut data: Value, cursor: Option<&str>) -> String {
        match (self.target.output, cursor) {
            (Output::Json, _) => {
                if let Some(cursor) = cursor {
                    data["cursor"] = cursor.into();
                }
                data.to_string()
            }
            (Output::Table, None) => data["reply"].to_string(),
            (Output::Table, Some(cursor)) => {
                let value =
                    data.get("value").map_or_else(|| "deleted".to_owned(), Value::to_string);
                format!("{cursor}\t{}\t{value}", shown(data["key"].as_str().unwrap_or_default()))
            }
        }
    }
}
