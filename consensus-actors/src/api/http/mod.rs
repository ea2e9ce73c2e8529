//! The node's HTTP interface: commands, queries, status, health.
//!
//! `routes.rs` lists the routes, each with its role and its handler. `dispatch.rs` has the checks
//! that all requests pass.
//!
//! Any node answers, whether it leads or not. A command without a body takes its arguments from the
//! URL.
//!
//! * `Idempotency-Key` (header): the command is applied only once, even if the request is repeated.
//! * `Consensus-Deadline: 2s` (header): limits the time of a call.
//! * `Commit-Token` (header of the answer): identifies the state after a command, or the state that
//!   a query read. A query with `?read=after&token=..` sees at least this state.
//! * `?read=stale&max_lag=1s`: a query accepts a state of this age.
//! * `Consensus-Read: stale 1s` (header): sets the level like the URL parameters. It also works for
//!   queries that have arguments with these names.
//! * `Consensus-Moment` (header): a read of a family shows the instant of this moment.
//! * `Consensus-Write`, `Consensus-Read`: `one`, `quorum` or `all` in an eventual group. Its
//!   answers have a `Session-Token`, and a request with this header sees at least that state.

mod admin;
mod auth;
mod backup;
mod bare_refusals;
mod batch;
mod calls;
mod changes;
mod connections;
mod console;
mod deadline;
mod decisions;
mod dev;
mod effects;
mod encoding;
mod erasure;
mod export;
mod feed;
mod levels;
mod log;
mod lookup;

mod dispatch;
mod metrics;
mod moments;
mod openapi;
mod origin;
mod problem;
mod quarantine;
mod reading;
mod regions;
mod replicas;
pub(crate) mod routes;
mod rule;
#[cfg(test)]
mod rule_tests;
#[cfg(feature = "workflows")]
mod runs;
mod sagas;
mod scan;
mod server;
mod snapshots;
mod status;
pub(crate) mod streams;
mod totals;
mod transactions;
pub(crate) mod typed_routes;
pub(crate) mod user_routes;
mod waiting;

use std::{sync::Arc, time::Duration};

use actix_web::{HttpRequest, HttpResponse, web};
use serde::{Serialize, de::DeserializeOwned};
pub(crate) use server::serve;
pub(crate) use waiting::wait_for_data;

use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    net::access::Principal,
    node::Shared,
};

/// The maximum size of a command's body. The encoded command must fit into
/// [`COMMAND_BYTES_MAX`](crate::COMMAND_BYTES_MAX).
const BODY_BYTES_MAX: usize = 4 << 20;

/// A request that has passed all checks.
struct Request {
    node: Arc<Shared>,
    http: HttpRequest,
    /// The decoded values of the route's placeholders, in order.
    path: [String; 3],
    body: web::Bytes,
    /// `None` if the route needs no role.
    caller: Option<Principal>,
}

impl Request {
    fn caller(&self) -> &Principal {
        self.caller.as_ref().expect("the route needs a role")
    }

    /// Returns the parameters of the URL, and those of a form in the body.
    fn parameters(&self) -> Result<Vec<(String, String)>> {
        let text = str::from_utf8(&self.body).ok().filter(|text| encoding::is_utf8(text));
        // JSON would be read as one parameter with a strange name.
        let text = text.filter(|text| !text.trim_start().starts_with('{'));
        let form = text.and_then(|text| {
            web::Query::<Vec<_>>::from_query(text.trim_end_matches(['\r', '\n'])).ok()
        });
        let message = "the body is not a form in UTF-8; write name=value&name=value, as in a URL";
        let form = form.ok_or_else(|| Error::new(Code::MalformedBody, message))?;
        Ok([url_arguments(&self.http)?, form.into_inner()].concat())
    }
}

fn url_arguments(request: &HttpRequest) -> Result<Vec<(String, String)>> {
    read_parameters(request, "?name=value&name=value")
}

/// Returns the parameters of a URL. `wanted` is an example for the error.
fn read_parameters<T: DeserializeOwned>(request: &HttpRequest, wanted: &str) -> Result<T> {
    web::Query::from_query(request.query_string()).map(web::Query::into_inner).map_err(|error| {
        let message = format!("the URL's parameters cannot be read: {error}; write {wanted}");
        Error::invalid(message)
    })
}

fn ok(answer: &impl Serialize) -> Result<HttpResponse> {
    Ok(HttpResponse::Ok().json(crate::answers::to_json(answer)))
}

fn header<'a>(request: &'a HttpRequest, name: &str, code: Code) -> Result<Option<&'a str>> {
    // A request has few headers, so this is faster than parsing and hashing the name.
    let value = request
        .headers()
        .iter()
        .find(|(header, _)| header.as_str().eq_ignore_ascii_case(name))
        .map(|(_, value)| value.to_str());
    value.transpose().map_err(|_| {
        Error::new(
            code,
            format!("the header {name} has characters beyond visible ASCII; leave them out"),
        )
    })
}

fn deadline(request: &HttpRequest) -> Result<Option<Duration>> {
    let deadline = header(request, "Consensus-Deadline", Code::InvalidArgument)?;
    deadline.map(IntoDuration::into_duration).transpose()
}
