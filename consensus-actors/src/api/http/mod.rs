//! The node's HTTP interface: commands, queries, status, health.
//!
//! `routes.rs` lists the routes, each with the role that it needs.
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
//! * `Consensus-Write`, `Consensus-Read`: `one`, `quorum` or `all` in an eventual group. Its
//!   answers have a `Session-Token`, and a request with this header sees at least that state.

mod admin;
mod auth;
mod backup;
mod changes;
mod connections;
mod cut;
mod deadline;
mod decisions;
mod encoding;
mod levels;
mod members;
mod metrics;
mod openapi;
mod origin;
mod problem;
mod reading;
mod request_gate;
pub(crate) mod routes;
mod sagas;
mod server;
mod snapshots;
mod status;
mod transactions;

use std::time::Duration;

use actix_web::{
    HttpRequest, HttpResponse, Resource, ResponseError, Route, guard,
    http::header::{ALLOW, HeaderValue},
    web,
};
use serde_json::{Value, json};
pub(crate) use server::serve;

use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::{
        hosted::Replied,
        named_call::{Arguments, NamedCall},
    },
    node::{MembershipRequest, Shared},
};

/// The maximum size of a command's body. The encoded command must fit into
/// [`COMMAND_BYTES_MAX`](crate::COMMAND_BYTES_MAX).
const BODY_BYTES_MAX: usize = 4 << 20;

fn add_routes(config: &mut web::ServiceConfig) {
    let promote = changes::change_member(|node| MembershipRequest::Promote { node });
    let demote = changes::change_member(|node| MembershipRequest::Demote { node });
    let remove = changes::change_member(|node| MembershipRequest::Remove { node });
    config
        .service(page("/livez", get().to(status::livez)))
        .service(page("/readyz", get().to(status::readyz)))
        .service(page("/metrics", get().to(metrics::metrics)))
        .service(page("/openapi.json", get().to(openapi::openapi)))
        .service(page("/v1/backup", web::post().to(backup::backup)))
        .service(page("/v1/status", get().to(status::status)))
        .service(page("/v1/config", get().to(status::config)))
        .service(
            web::resource("/v1/members")
                .route(get().to(members::members))
                .route(web::post().to(changes::add))
                .default_service(web::to(wrong_method)),
        )
        .service(page("/v1/members/{id}", web::delete().to(remove)))
        .service(page("/v1/members/{id}/promote", web::post().to(promote)))
        .service(page("/v1/members/{id}/demote", web::post().to(demote)))
        .service(page("/v1/members/{id}/replace", web::post().to(changes::replace)))
        .service(
            web::resource("/v1/decisions/{name}")
                .route(get().to(decisions::decided))
                .route(web::put().to(decisions::decide))
                .default_service(web::to(wrong_method)),
        )
        .service(page("/v1/acceptors/accept-loss", web::post().to(changes::accept_loss)))
        .service(page("/v1/sagas/{group}", get().to(sagas::list)))
        .service(page("/v1/sagas/{group}/{id}", get().to(sagas::show)))
        .service(page("/v1/sagas/{group}/{id}/{order}", web::post().to(sagas::order)))
        .service(page("/v1/groups", get().to(status::groups)))
        .service(page("/v1/groups/{group}", get().to(status::group)))
        .service(page("/v1/groups/{group}/state", web::delete().to(delete)))
        .service(page("/v1/groups/{group}/keys/{key:[^/]*}", web::delete().to(delete_key)))
        .service(page("/v1/dev/cut", web::post().to(cut::cut)))
        .service(page("/v1/groups/{group}/commands/{name}", web::post().to(command)))
        .service(page("/v1/groups/{group}/queries/{name}", get().to(query)))
        .service(page(
            "/v1/groups/{group}/keys/{key:[^/]*}/commands/{name}",
            web::post().to(command_for_key),
        ))
        .service(page(
            "/v1/groups/{group}/keys/{key:[^/]*}/queries/{name}",
            get().to(query_for_key),
        ))
        .service(
            web::resource("/v1/transactions")
                .route(get().to(transactions::list))
                .route(web::post().to(transactions::run))
                .default_service(web::to(wrong_method)),
        )
        .service(page("/v1/transactions/{id}", get().to(transactions::show)))
        .service(page("/v1/transactions/{id}/{order}", web::post().to(transactions::order)))
        .service(page("/v1/groups/{group}/transfer", web::post().to(admin::transfer)))
        .service(page("/v1/groups/{group}/pass-over", web::post().to(admin::pass_over)))
        .service(
            page("/v1/groups/{group}/snapshots", get().to(snapshots::list))
                .route(web::post().to(snapshots::take)),
        );
}

/// Routes GET requests, and HEAD requests, which some load balancers send.
fn get() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Head()))
}

/// Creates a resource that refuses all methods except that of its route.
fn page(path: &str, route: Route) -> Resource {
    web::resource(path).route(route).default_service(web::to(wrong_method))
}

/// The body of a request, or the error with which it was refused.
type Body = std::result::Result<web::Bytes, actix_web::Error>;

async fn command(
    node: web::Data<Shared>,
    path: web::Path<(String, String)>,
    request: HttpRequest,
    body: Body,
) -> Result<HttpResponse> {
    let (group, name) = path.into_inner();
    call_command(&node, &group, None, &name, &request, body).await
}

async fn command_for_key(
    node: web::Data<Shared>,
    path: web::Path<(String, String, String)>,
    request: HttpRequest,
    body: Body,
) -> Result<HttpResponse> {
    let (group, key, name) = path.into_inner();
    call_command(&node, &group, Some(&key), &name, &request, body).await
}

async fn call_command(
    node: &Shared,
    group: &str,
    state: Option<&str>,
    name: &str,
    request: &HttpRequest,
    body: Body,
) -> Result<HttpResponse> {
    node.authorize(&auth::principal(request), group, (name, true))?;
    let group = node.group_of(group, state)?;
    node.check_membership()?;
    let body = read_body(body)?;
    let arguments = if body.is_empty() {
        Arguments::Text(url_arguments(request)?)
    } else {
        let (in_body, in_url) = (json_body(&body)?, url_arguments(request)?);
        let names = in_body.keys().chain(in_url.iter().map(|(name, _)| name));
        crate::base::arguments::check_names(names.map(String::as_str).collect())
            .map_err(|reason| Error::new(Code::InvalidArgument, reason))?;
        Arguments::Json(in_body)
    };
    let key = header(request, "Idempotency-Key", Code::InvalidKey)?;
    let call = NamedCall { state, name, arguments, eventual: levels::of_write(request)? };
    reply(&group.command(call, key, deadline(request)?)?.await?)
}

async fn delete(
    node: web::Data<Shared>,
    group: web::Path<String>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    call_delete(&node, &group, None, &request).await
}

async fn delete_key(
    node: web::Data<Shared>,
    path: web::Path<(String, String)>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    call_delete(&node, &path.0, Some(&path.1), &request).await
}

async fn call_delete(
    node: &Shared,
    group: &str,
    state: Option<&str>,
    request: &HttpRequest,
) -> Result<HttpResponse> {
    node.authorize(&auth::principal(request), group, ("delete", true))?;
    let group = node.group_of(group, state)?;
    node.check_membership()?;
    let key = header(request, "Idempotency-Key", Code::InvalidKey)?;
    let (arguments, eventual) = (Arguments::Text(Vec::new()), levels::of_write(request)?);
    let call = NamedCall { state, name: "delete", arguments, eventual };
    reply(&group.delete(call, key, deadline(request)?)?.await?)
}

fn read_body(body: Body) -> Result<web::Bytes> {
    body.map_err(|error| {
        let message = format!(
            "the body cannot be read ({error}); it may have {BODY_BYTES_MAX} bytes at most"
        );
        Error::new(Code::TooLarge, message)
    })
}

async fn query(
    node: web::Data<Shared>,
    path: web::Path<(String, String)>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let (group, name) = path.into_inner();
    call_query(&node, &group, None, &name, &request).await
}

async fn query_for_key(
    node: web::Data<Shared>,
    path: web::Path<(String, String, String)>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let (group, key, name) = path.into_inner();
    call_query(&node, &group, Some(&key), &name, &request).await
}

async fn call_query(
    node: &Shared,
    group: &str,
    state: Option<&str>,
    name: &str,
    request: &HttpRequest,
) -> Result<HttpResponse> {
    node.authorize(&auth::principal(request), group, (name, false))?;
    let group = node.group_of(group, state)?;
    node.check_membership()?;
    let mut arguments = url_arguments(request)?;
    let queries = group.kind.state.interface.queries;
    let operation = queries.iter().find(|operation| operation.name == name);
    let eventual = levels::of_read(request, operation, &mut arguments)?;
    let reading = match eventual.level {
        Some(_) => None,
        None => reading::take_read_level(request, operation, &mut arguments)?,
    };
    let call = NamedCall { state, name, arguments: Arguments::Text(arguments), eventual };
    reply(&group.query(call, reading, deadline(request)?)?.await?)
}

fn reply(replied: &Replied) -> Result<HttpResponse> {
    let mut response = HttpResponse::Ok();
    if let Some(token) = replied.token {
        response.insert_header(("Commit-Token", token.to_string()));
    }
    if let Some(token) = &replied.session {
        response.insert_header((levels::SESSION_TOKEN, token.to_string()));
    }
    Ok(response.json(json!({ "reply": replied.reply })))
}

fn url_arguments(request: &HttpRequest) -> Result<Vec<(String, String)>> {
    let pairs = web::Query::from_query(request.query_string());
    read_parameters(pairs, "?name=value&name=value")
}

/// The parameters of a URL, or the error in them.
type Parameters<T> = std::result::Result<web::Query<T>, actix_web::Error>;

/// Returns the parameters of a URL. `wanted` is an example for the error.
fn read_parameters<T>(
    parameters: std::result::Result<web::Query<T>, impl std::fmt::Display>,
    wanted: &str,
) -> Result<T> {
    parameters.map(web::Query::into_inner).map_err(|error| {
        let message = format!("the URL's parameters cannot be read: {error}; write {wanted}");
        Error::new(Code::InvalidArgument, message)
    })
}

fn json_body(body: &[u8]) -> Result<serde_json::Map<String, Value>> {
    let value = crate::base::json::read_value(body).map_err(|error| {
        let message =
            format!("the body is not JSON: {error}; send an object of arguments: {{\"by\":1}}");
        Error::new(Code::MalformedBody, message)
    })?;
    if let Value::Object(arguments) = value {
        return Ok(arguments);
    }
    let message = "the body is not a JSON object; send an object of arguments: {\"by\":1}";
    Err(Error::new(Code::MalformedBody, message))
}

fn header<'a>(request: &'a HttpRequest, name: &str, code: Code) -> Result<Option<&'a str>> {
    let value = request.headers().get(name).map(|value| value.to_str());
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

async fn wrong_method(request: HttpRequest) -> HttpResponse {
    let path = request.path();
    let pattern = routes::matched_path(&request).unwrap_or_default();
    let methods: Vec<&str> =
        routes::ROUTES.iter().filter(|it| it.path == pattern).map(|it| it.method).collect();
    let (right, allowed) = (methods.join(" or "), methods.join(", ").replace("GET", "GET, HEAD"));
    let message = format!("{path} does not accept {}; use {right}", request.method());
    let mut response = Error::new(Code::WrongMethod, message).error_response();
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::try_from(allowed).expect("methods are ASCII"));
    response
}

async fn unknown_path(request: HttpRequest) -> Result<HttpResponse> {
    let message = format!(
        "there is nothing at {}; try /v1/status, /v1/groups/NAME, /v1/groups/NAME/commands/COMMAND \
         or /v1/groups/NAME/queries/QUERY",
        request.path()
    );
    Err(Error::new(Code::UnknownPath, message))
}
