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
    /// Begins after this cursor, or at the `oldest` retained event. Default: now.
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
    /// Ends after so many lines.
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

fn open(
    addr: &Endpoint,
    url: &str,
    parameters: &[(String, String)],
) -> Result<Response<Body>, ureq::Error> {
    let agent = addr.agent(http::TIME_LIMIT);
    // Only the cursor of a family's events can be this long.
    if url.ends_with("/events") && !http::fits_url(parameters) {
        let response = without_end(agent.post(url)).send_form(parameters.iter().cloned())?;
        if response.status() != http::WITHOUT_FORMS {
            return Ok(response);
        }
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

impl Stream {
    fn print(
        &self,
        group: &str,
        rest: &[&str],
        parameters: &[(String, String)],
    ) -> Result<ExitCode> {
        let (addr, key) = (
            self.target.address()?,
            self.key.as_deref().map_or_else(Vec::new, |key| vec!["keys", key]),
        );
        let url = addr.url(&http::path(&[&["v1", "groups", group], &*key, rest].concat()));
        let unreachable =
            |error| Error::new(Code::Unreachable, http::no_node_message(&addr, &error));
        let mut response = open(&addr, &url, parameters).map_err(unreachable)?;
        if response.status() != 200 {
            return Ok(print_error(
                &response.body_mut().read_json().map_err(unreachable)?,
                self.target.output,
            ));
        }
        let (mut id, mut cursor, mut kind, mut printed) = (None, None, String::new(), 0);
        for line in BufReader::new(response.body_mut().as_reader()).lines().map_while(Result::ok) {
            match line.split_once(": ") {
                Some(("id", text)) => id = Some(text.to_owned()),
                Some(("event", text)) => kind = text.to_owned(),
                Some(("data", text)) if kind == "problem" => {
                    let problem: Value = text.parse().unwrap_or_default();
                    let code = print_error(&problem, self.target.output);
                    let of_this_node = [Code::Stopping, Code::NoLeader, Code::Deadline, Code::Busy];
                    if of_this_node.iter().all(|it| problem["code"] != it.as_str()) {
                        return Ok(code);
                    }
                }
                Some(("data", text)) => {
                    let Ok(data @ Value::Object(_)) = text.parse() else { break };
                    cursor = id.take();
                    if std::mem::take(&mut kind) != "progress" {
                        printed += 1;
                        if writeln!(std::io::stdout(), "{}", self.line(data, cursor.as_deref()))
                            .is_err()
                            || self.count == Some(printed)
                        {
                            return Ok(ExitCode::SUCCESS);
                        }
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

    fn line(&self, mut data: Value, cursor: Option<&str>) -> String {
        match (self.target.output, cursor) {
            (Output::Json, _) => {
                cursor.inspect(|cursor| data["cursor"] = (*cursor).into());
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
