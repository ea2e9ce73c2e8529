//! HTTP requests to a node.

use std::time::Duration;

use consensus_core::Outcome;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{endpoint::Endpoint, json::typed};
use crate::{
    answers::Problem,
    base::error::{Code, Error, Result},
};

/// How long a node may take to answer. It is longer than the node's own limit for a call.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(15);

const ANSWER_BYTES_MAX: u64 = 256 << 20;

/// A node's answer: its HTTP status and the JSON body.
pub(super) type Answer = (u16, Value);

/// The names and values of a request's headers.
type Headers = [(&'static str, String)];

/// Returns the URL path of these segments. Special characters are encoded.
pub(super) fn path(segments: &[&str]) -> String {
    const ENCODED: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    segments.iter().map(|segment| format!("/{}", utf8_percent_encode(segment, &ENCODED))).collect()
}

/// Returns the parameters that have a value.
pub(super) fn parameters(all: &[(&str, Option<String>)]) -> Vec<(String, String)> {
    all.iter().filter_map(|(name, value)| Some(((*name).to_owned(), value.clone()?))).collect()
}

/// Returns the error if the node cannot have received the request, or `None` if it may have.
fn error_before_sending(addr: &Endpoint, error: &ureq::Error) -> Option<Error> {
    use std::io::ErrorKind;
    let message = match error {
        ureq::Error::Http(_) | ureq::Error::BadUri(_) => {
            format!(
                "the request is invalid: {error}; check that --addr is one address, and any --idempotency-key"
            )
        }
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => no_node_message(addr, error),
        ureq::Error::Io(io)
            if io.get_ref().and_then(|cause| cause.downcast_ref()).is_some_and(is_of_handshake) =>
        {
            format!("TLS with {addr} failed: {io}; check --tls-dir and --addr")
        }
        ureq::Error::Io(io) => match io.kind() {
            ErrorKind::ConnectionRefused
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::AddrNotAvailable
            | ErrorKind::InvalidInput => no_node_message(addr, error),
            _ => return None,
        },
        _ => return None,
    };
    Some(Error::new(Code::Unreachable, message))
}

fn is_of_handshake(error: &rustls::Error) -> bool {
    use rustls::{
        AlertDescription::{CertificateExpired, UnknownCA},
        Error,
    };
    matches!(
        error,
        Error::InvalidCertificate(_) | Error::AlertReceived(UnknownCA | CertificateExpired)
    )
}

pub(super) fn no_node_error(addr: &Endpoint, error: &ureq::Error) -> Error {
    Error::new(Code::Unreachable, no_node_message(addr, error))
}

fn no_node_message(addr: &Endpoint, error: &ureq::Error) -> String {
    format!(
        "no node answers at {addr}: {error}; start it, or set another address with --addr or \
         CONSENSUS_ADDR; give --tls-dir if, and only if, it serves HTTPS"
    )
}

/// Reads a JSON response, as all responses of a node are. Adds the token of the header, if
/// there is one.
fn read_answer(mut response: ureq::http::Response<ureq::Body>) -> Result<Answer, ureq::Error> {
    let status = response.status().as_u16();
    let text = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_string()?;
    let mut body = crate::base::json::read_exactly(&text)?;
    if let Some(Ok(cursor)) = response.headers().get("Event-Cursor").map(|header| header.to_str())
        && let Some(body) = body.as_object_mut()
    {
        body.insert("cursor".to_owned(), cursor.into());
    }
    let token =
        ["Commit-Token", "Session-Token"].into_iter().find_map(|name| response.headers().get(name));
    let token = token.and_then(|token| token.to_str().ok());
    if let (Some(token), Some(body)) = (token, body.as_object_mut()) {
        body.insert("token".to_owned(), token.into());
    }
    Ok((status, body))
}

/// Returns the status and the body of an answer, without converting its numbers.
pub(super) fn read_text(
    sent: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<(u16, String), ureq::Error> {
    let mut response = sent?;
    let text = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_string()?;
    Ok((response.status().as_u16(), text))
}

/// Returns whether the cause of an answer with this status usually goes away by itself.
pub(super) fn is_passing(status: u16) -> bool {
    matches!(status, 408 | 429 | 502..=504 | 507)
}

/// Returns the problem in the body of an answer. That of a proxy has only its status.
pub(super) fn problem_of(status: u16, body: &str) -> Problem {
    let of_node = serde_json::from_str(body).ok().filter(|problem: &Problem| problem.status != 0);
    of_node.unwrap_or_else(|| Problem {
        status,
        detail: format!("the answer has the status {status}"),
        ..Problem::default()
    })
}

/// Sends a GET request to the node at `addr`.
pub(super) fn get(addr: &Endpoint, path: &str, query: &[(String, String)]) -> Result<Answer> {
    read(addr, path, query, &[], TIME_LIMIT)
}

/// Sends a GET request, and reads its answer. Any status but 200 is an error.
pub(super) fn get_typed<T: DeserializeOwned>(addr: &Endpoint, path: &str) -> Result<T> {
    match get(addr, path, &[])? {
        (200, body) => typed(&body),
        (_, body) => Err(typed::<Problem>(&body)?.into()),
    }
}

/// Sends a GET request to the node at `addr`, with the headers of a query.
pub(super) fn read(
    addr: &Endpoint,
    path: &str,
    query: &[(String, String)],
    headers: &Headers,
    time_limit: Duration,
) -> Result<Answer> {
    let request = addr.agent(time_limit).get(addr.url(path)).query_pairs(query.iter().cloned());
    answer_to_read(addr, with_headers(request, headers).call())
}

/// Returns whether a node and any usual proxy accept these parameters in a URL.
pub(super) fn fits_url(parameters: &[(String, String)]) -> bool {
    // Each byte may take three, and nginx allows 8 KiB.
    parameters.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() <= 2 << 10
}

/// Reads a route once. Numbers in the answer are not rounded.
pub(super) fn get_exactly(
    node: &Endpoint,
    path: &str,
    query: &[(String, String)],
) -> Result<String> {
    let request = node.agent(TIME_LIMIT).get(node.url(path)).query_pairs(query.iter().cloned());
    match read_text(request.call()).map_err(|error| no_node_error(node, &error))? {
        (200, body) => Ok(body),
        (status, body) => Err(problem_of(status, &body).into()),
    }
}

/// Sends a request that changes nothing, and repeats it while its failure may pass, as in an election.
/// Numbers in the answer are not rounded.
pub(super) fn post_patiently<T: DeserializeOwned>(
    node: &Endpoint,
    path: &str,
    send: impl Fn(
        ureq::RequestBuilder<ureq::typestate::WithBody>,
    ) -> Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<T> {
    const PATIENCE: Duration = Duration::from_secs(60);
    const PAUSE: Duration = Duration::from_millis(500);
    let url = node.url(path);
    let began = std::time::Instant::now();
    let mut ticker = super::progress::Ticker::new();
    loop {
        let (error, may_pass): (Error, bool) = match read_text(send(node.reader().post(&url))) {
            Ok((200, body)) => {
                return serde_json::from_str(&body)
                    .map_err(|error| super::json::unknown_answer(&error));
            }
            Ok((status, body)) => (problem_of(status, &body).into(), is_passing(status)),
            Err(error) => (no_node_error(node, &error), true),
        };
        if error.code() == Code::UnknownPath {
            let message =
                "the node's release lacks this; update it, or call a node that is updated";
            return Err(Error::new(Code::NotYet, message));
        }
        if !may_pass || began.elapsed() >= PATIENCE {
            return Err(error.having(Outcome::NotApplied));
        }
        ticker.show(format_args!("trying again after: {error}"));
        std::thread::sleep(PAUSE);
    }
}

/// Reads from a route that also takes its parameters as a form.
pub(super) fn get_or_post(
    addr: &Endpoint,
    path: &str,
    form: &[(String, String)],
    headers: &Headers,
) -> Result<Answer> {
    if !fits_url(form) {
        let request = with_headers(addr.agent(TIME_LIMIT).post(addr.url(path)), headers);
        return answer_to_read(addr, request.send_form(form.iter().cloned()));
    }
    read(addr, path, form, headers, TIME_LIMIT)
}

fn answer_to_read(
    addr: &Endpoint,
    sent: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<Answer> {
    let response = sent.map_err(|error| {
        error_before_sending(addr, &error).unwrap_or_else(|| no_node_error(addr, &error))
    })?;
    let (status, body) = read_answer(response).map_err(|error| {
        let message = format!("the server at {addr} is not a node: {error}; check --addr");
        Error::new(Code::Unreachable, message)
    })?;
    let problem: Problem =
        if status >= 400 { typed(&body).unwrap_or_default() } else { Problem::default() };
    if matches!(Code::of_text(&problem.code), Some(Code::Unauthenticated | Code::Forbidden)) {
        return Err(problem.into());
    }
    Ok((status, body))
}

/// Sends a DELETE request to the node at `addr`, with the arguments in the URL.
pub(super) fn delete(
    addr: &Endpoint,
    path: &str,
    query: &[(String, String)],
    headers: &Headers,
) -> Result<Answer> {
    let request = addr.agent(TIME_LIMIT).delete(addr.url(path)).query_pairs(query.iter().cloned());
    let answer = with_headers(request, headers).call().and_then(read_answer);
    answer.map_err(|error| lost_answer(addr, &error, REPEAT_ADVICE))
}

/// Sends an operator's POST request to the node at `addr`, with the arguments in the URL.
pub(super) fn post(addr: &Endpoint, path: &str, query: &[(String, String)]) -> Result<Answer> {
    post_within(addr, path, query, TIME_LIMIT)
}

/// Sends a request like [`post`], with another time limit.
pub(super) fn post_within(
    addr: &Endpoint,
    path: &str,
    query: &[(String, String)],
    time_limit: Duration,
) -> Result<Answer> {
    post_with_advice(addr, path, query, &[], time_limit, REPEAT_ADVICE)
}

/// Sends the request for a split or a merge. A repeat of it could begin another one.
pub(super) fn post_hand_over(
    addr: &Endpoint,
    path: &str,
    query: &[(String, String)],
) -> Result<Answer> {
    let advice = "it may go on or be done, so check `regions list` before you repeat the command";
    post_with_advice(addr, path, query, &[], TIME_LIMIT, advice)
}

/// `advice` says what to do if the answer is lost.
fn post_with_advice(
    addr: &Endpoint,
    path: &str,
    query: &[(String, String)],
    headers: &Headers,
    time_limit: Duration,
    advice: &str,
) -> Result<Answer> {
    let request = addr.agent(time_limit).post(addr.url(path)).query_pairs(query.iter().cloned());
    let answer = with_headers(request, headers).send_empty().and_then(read_answer);
    answer.map_err(|error| lost_answer(addr, &error, advice))
}

/// Sends a PUT request with a value to the node at `addr`.
pub(super) fn put(addr: &Endpoint, path: &str, value: &Value) -> Result<Answer> {
    let request = addr.agent(TIME_LIMIT).put(addr.url(path));
    let answer = request.send_json(value).and_then(read_answer);
    answer.map_err(|error| lost_answer(addr, &error, REPEAT_ADVICE))
}

/// Sends a POST request with a JSON body. With a `key`, it takes effect only once.
pub(super) fn post_json(
    addr: &Endpoint,
    path: &str,
    body: &Value,
    key: Option<&str>,
) -> Result<Answer> {
    let request = addr.agent(TIME_LIMIT).post(addr.url(path));
    let key = key.map(|key| ("Idempotency-Key", key.to_owned()));
    let answer = with_headers(request, key.as_slice()).send_json(body).and_then(read_answer);
    answer.map_err(|error| lost_answer(addr, &error, COMMAND_ADVICE))
}

/// Sends a command to a group.
pub(super) fn command(
    addr: &Endpoint,
    path: &str,
    query: &[(String, String)],
    headers: &Headers,
    time_limit: Duration,
) -> Result<Answer> {
    post_with_advice(addr, path, query, headers, time_limit, COMMAND_ADVICE)
}

fn with_headers<B>(request: ureq::RequestBuilder<B>, headers: &Headers) -> ureq::RequestBuilder<B> {
    headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()))
}

/// An operator's request may be repeated, because it takes effect only once.
const REPEAT_ADVICE: &str = "repeat the command to see the result";

const COMMAND_ADVICE: &str = "the command may have been applied: check the state before you retry \
                              it, or retry it with the same --idempotency-key";

fn lost_answer(addr: &Endpoint, error: &ureq::Error, advice: &str) -> Error {
    error_before_sending(addr, error).unwrap_or_else(|| {
        let message = format!("the answer of the node at {addr} was lost: {error}; {advice}");
        Error::new(Code::Unreachable, message).having(Outcome::Unknown)
    })
}
