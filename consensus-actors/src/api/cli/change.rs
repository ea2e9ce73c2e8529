//! `add`, `promote`, `demote`, `remove` and `replace`: membership changes.
//!
//! The called node describes the effect of a change on the quorum. The change starts only after the
//! user has confirmed it. If this command ends early, the same command continues the change.

use std::{
    io::{BufRead, IsTerminal, Write},
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use consensus_core::Outcome;
use serde_json::Value;

use super::{
    USAGE,
    call::print_error,
    endpoint::Endpoint,
    http::{self, Answer},
    json::typed,
    members,
    options::{AcceptLoss, Add, Changing, Demote, Output, Promote, Remove, Replace},
    say, warn,
};
use crate::{
    answers::{Change, to_json},
    base::error::Result,
};

/// The interval at which a change in progress is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Exit code 3: the change has not ended, and it is unknown whether it will.
const UNFINISHED: u8 = 3;

/// A membership change as an HTTP request.
struct Request {
    method: &'static str,
    path: String,
    arguments: Vec<(String, String)>,
    /// The new node, which has to catch up.
    new_node: Option<u64>,
}

/// Adds a node.
pub(super) fn add(options: &Add) -> Result<ExitCode> {
    let part = match (options.learner, options.witness) {
        (true, _) => "learner",
        (_, true) => "witness",
        (false, false) => "voter",
    };
    let mut arguments = new_node_arguments(options.id, options.address.as_deref());
    arguments.push(("as".to_owned(), part.to_owned()));
    let path = "/v1/members".to_owned();
    let request = Request { method: "POST", path, arguments, new_node: Some(options.id) };
    change(request, &options.changing)
}

/// Makes a learner a voter.
pub(super) fn promote(options: &Promote) -> Result<ExitCode> {
    change_vote(options.id, "promote", &options.changing)
}

/// Makes a voter a learner.
pub(super) fn demote(options: &Demote) -> Result<ExitCode> {
    change_vote(options.id, "demote", &options.changing)
}

fn change_vote(id: u64, verb: &str, changing: &Changing) -> Result<ExitCode> {
    let path = http::path(&["v1", "members", &id.to_string(), verb]);
    let request = Request { method: "POST", path, arguments: Vec::new(), new_node: None };
    change(request, changing)
}

/// Removes a member.
pub(super) fn remove(options: &Remove) -> Result<ExitCode> {
    let path = http::path(&["v1", "members", &options.id.to_string()]);
    let request = Request { method: "DELETE", path, arguments: Vec::new(), new_node: None };
    change(request, &options.changing)
}

/// Replaces a member with a new node.
pub(super) fn replace(options: &Replace) -> Result<ExitCode> {
    let path = http::path(&["v1", "members", &options.dead.to_string(), "replace"]);
    let arguments = new_node_arguments(options.new, options.address.as_deref());
    let request = Request { method: "POST", path, arguments, new_node: Some(options.new) };
    change(request, &options.changing)
}

/// Replaces the acceptors of decisions and Paxos Commit, although too few of them are left.
pub(super) fn accept_loss(AcceptLoss { yes, target }: AcceptLoss) -> Result<ExitCode> {
    post_confirmed("/v1/acceptors/accept-loss", yes, target)
}

/// Shows the effect of a request that is done at once, and sends it after a confirmation.
pub(super) fn post_confirmed(
    path: &str,
    yes: bool,
    target: super::options::Target,
) -> Result<ExitCode> {
    let path = path.to_owned();
    let request = Request { method: "POST", path, arguments: Vec::new(), new_node: None };
    change(request, &Changing { group: None, yes, wait: Duration::ZERO, target })
}

/// Requests a change that needs no confirmation, and waits for its end.
pub(super) fn post_and_wait(
    path: String,
    arguments: Vec<(String, String)>,
    wait: Duration,
    target: super::options::Target,
) -> Result<ExitCode> {
    change(
        Request { method: "POST", path, arguments, new_node: None },
        &Changing { group: None, yes: true, wait, target },
    )
}

fn new_node_arguments(id: u64, address: Option<&str>) -> Vec<(String, String)> {
    let address = address.map(|address| ("address".to_owned(), address.to_owned()));
    [("id".to_owned(), id.to_string())].into_iter().chain(address).collect()
}

/// Shows the effect of a change, asks for confirmation, requests the change, and waits for its end.
fn change(mut request: Request, options: &Changing) -> Result<ExitCode> {
    let addr = &options.target.address()?;
    let output = options.target.output;
    let group = options.group.iter().map(|group| ("group".to_owned(), group.clone()));
    request.arguments.extend(group);
    let (status, preview) = request.send(addr, true)?;
    if status >= 300 {
        return Ok(print_error(&preview, output));
    }
    let Change { effect, done: is_done, .. } = typed(&preview)?;
    if is_done || options.yes {
        if output == Output::Table {
            say(&effect);
        }
    } else if !is_confirmed(&effect)? {
        return Ok(ExitCode::from(USAGE));
    }

    let until = Instant::now() + crate::base::duration::bounded(options.wait);
    let (status, body) = request.send(addr, false)?;
    if status >= 300 {
        return Ok(print_error(&body, output));
    }
    await_end(&request, addr, body, effect, until, output)
        .map_err(|error| error.having(Outcome::Unknown))
}

/// Repeats a request that the node has accepted with the answer `body`, until the change is done.
/// `shown` is the last line that the user has seen.
///
/// The change may take effect although a repeat is refused, so no error here means "not applied".
fn await_end(
    request: &Request,
    addr: &Endpoint,
    mut body: Value,
    mut shown: String,
    until: Instant,
    output: Output,
) -> Result<ExitCode> {
    loop {
        let is_over = Instant::now() >= until;
        let Change { done: is_done, effect, groups } = typed(&body)?;
        if !is_done && output == Output::Table {
            // Unless a group is still changing, the answer says what the change waits for.
            let is_group_changing = groups.iter().flatten().any(|group| !group.done);
            let line =
                if is_group_changing { catch_up_progress(addr, request)? } else { Some(effect) };
            if let Some(line) = line.filter(|line| *line != shown) {
                say(&line);
                shown = line;
            }
        }
        if is_done || is_over {
            return Ok(finish(&body, is_done, output));
        }
        thread::sleep(CHECK_INTERVAL);
        let (status, mut answer) = request.send(addr, false)?;
        if status >= 300 {
            if let Some(problem) = answer.as_object_mut() {
                problem.insert("outcome".to_owned(), to_json(&Outcome::Unknown));
            }
            return Ok(print_error(&answer, output));
        }
        body = answer;
    }
}

impl Request {
    fn send(&self, addr: &Endpoint, is_preview: bool) -> Result<Answer> {
        let mut arguments = self.arguments.clone();
        if is_preview {
            arguments.push(("preview".to_owned(), "true".to_owned()));
        }
        match self.method {
            "DELETE" => http::delete(addr, &self.path, &arguments, &[]),
            _ => http::post(addr, &self.path, &arguments),
        }
    }
}

/// Asks the user to confirm a change.
pub(super) fn is_confirmed(effect: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        warn(format_args!("{effect}. Nothing was changed; repeat it with --yes to confirm"));
        return Ok(false);
    }
    write!(std::io::stderr(), "{effect}. Continue? [y/N] ")?;
    std::io::stderr().flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// Returns how far the new node has caught up, as the called node knows it.
fn catch_up_progress(addr: &Endpoint, request: &Request) -> Result<Option<String>> {
    let Some(new_node) = request.new_node else { return Ok(None) };
    let line = match members::behind(&members::request_members(addr)?.0, new_node) {
        Some(0) => format!("n{new_node} has caught up"),
        Some(behind) => format!("n{new_node} is catching up: {behind} entries behind"),
        None => format!("n{new_node} is catching up"),
    };
    Ok(Some(line))
}

/// Prints the result of a change.
fn finish(body: &Value, is_done: bool, output: Output) -> ExitCode {
    match output {
        Output::Json => say(body),
        Output::Table if is_done => say("done"),
        Output::Table => say("the change is not done yet; run this command again to complete it"),
    }
    if is_done { ExitCode::SUCCESS } else { ExitCode::from(UNFINISHED) }
}
