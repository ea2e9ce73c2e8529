//! `changes`: follows the feed of a family, and passes each page on at least once.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    sync::mpsc::{Receiver, sync_channel},
};

use clap::Args;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    endpoint::Endpoint,
    http,
    options::{Target, argument},
};
use crate::{
    base::error::{Code, Error, Result},
    storage::operator_files::{SECRET, read_text, write_atomically},
};

/// How long the node waits for a change. It is below the time limit of a request.
const WAIT: &str = "5s";

#[derive(Debug, Args)]
pub(super) struct Changes {
    /// The family.
    family: String,
    /// The query to run on each changed state. Default: the states themselves.
    query: Option<String>,
    /// The arguments of the query.
    #[arg(value_name = "NAME=VALUE", value_parser = argument)]
    arguments: Vec<(String, String)>,
    /// Keeps the place in this file. Without it, or while it is missing, all existing data comes first.
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Ends once there are no further changes.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    target: Target,
    /// Runs for each page, with JSON lines as its input. The place is saved only if it succeeds.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Deserialize)]
struct ChangePage {
    changes: Vec<Box<RawValue>>,
    next: String,
    has_more: bool,
}

pub(super) fn changes(options: &Changes) -> Result<ExitCode> {
    let Changes { family, query, arguments, cursor_file, once, target, command } = options;
    let mut segments = vec!["v1", "groups", family, "changes"];
    segments.extend(query.as_deref());
    let path = http::path(&segments);
    let mut saved = match cursor_file {
        Some(file) if file.try_exists()? => Some(read_text(file, "name another file")?),
        Some(_) | None => None,
    };
    let node = target.reach()?;
    let mut form = http::parameters(&[("wait", (!once).then(|| WAIT.to_owned()))]);
    form.extend(arguments.iter().map(|(name, value)| (format!("arg.{name}"), value.clone())));
    for page in read_ahead(node, path, form, saved.clone()) {
        let page = page?;
        let lines = String::from_iter(page.changes.iter().flat_map(|change| [change.get(), "\n"]));
        if !lines.is_empty() {
            deliver(&lines, command)?;
        }
        if let Some(file) = cursor_file.as_ref().filter(|_| saved.as_ref() != Some(&page.next)) {
            save_cursor(file, &page.next)?;
        }
        saved = Some(page.next);
        if *once && !page.has_more {
            return Ok(ExitCode::SUCCESS);
        }
    }
    unreachable!("the pages end only after an error")
}

/// Returns the pages after a cursor. Each is read while the one before is delivered.
fn read_ahead(
    node: Endpoint,
    path: String,
    form: Vec<(String, String)>,
    mut cursor: Option<String>,
) -> Receiver<Result<ChangePage>> {
    let (sender, pages) = sync_channel(0);
    std::thread::spawn(move || {
        loop {
            let form = [http::parameters(&[("after", cursor)]), form.clone()].concat();
            let page: Result<ChangePage> = http::post_patiently(&node, &path, |request| {
                request.send_form(form.iter().cloned())
            });
            cursor = page.as_ref().ok().map(|page| page.next.clone());
            if sender.send(page).is_err() || cursor.is_none() {
                return;
            }
        }
    });
    pages
}

/// Passes lines to the command, or else to standard output.
fn deliver(lines: &str, command: &[String]) -> Result {
    let failed = |reason: &dyn std::fmt::Display| {
        let message = format!("a page was not delivered: {reason}; the next run begins with it");
        Error::new(Code::OrderRefused, message)
    };
    let [program, arguments @ ..] = command else {
        let mut out = io::stdout();
        return out
            .write_all(lines.as_bytes())
            .and_then(|()| out.flush())
            .map_err(|error| failed(&error));
    };
    let started = Command::new(program).args(arguments).stdin(Stdio::piped()).spawn();
    let mut child =
        started.map_err(|error| failed(&format_args!("{program:?} cannot be run: {error}")))?;
    let written = child.stdin.take().expect("the input is a pipe").write_all(lines.as_bytes());
    let status = child.wait()?;
    if !status.success() {
        return Err(failed(&format_args!("{program:?} has ended with {status}")));
    }
    written.map_err(|error| failed(&format_args!("{program:?} has not read its input: {error}")))
}

fn save_cursor(file: &Path, cursor: &str) -> Result {
    write_atomically(file, SECRET, |file| writeln!(file, "{cursor}"))
        .map_err(|error| Error::of_file(file, error))
}
