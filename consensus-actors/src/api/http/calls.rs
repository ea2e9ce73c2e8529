//! Commands, queries and deletes.

use std::sync::Arc;

use actix_web::{
    HttpResponse,
    http::header::{CONTENT_TYPE, HeaderName, HeaderValue},
};

use super::{Request, deadline, header, levels, moments, reading, url_arguments};
use crate::{
    answers::Reply,
    base::{
        arguments::{Arguments, JsonArguments, check_names},
        error::{Code, Error, Result},
        json,
    },
    group::{
        hosted::{Answer, Group, Replied},
        named_call::NamedCall,
    },
    net::access::{Intent, Reach},
    node::access::authorization::authorize,
};

/// Returns the key of the state, and the name of the operation.
pub(super) fn target(request: &Request, is_for_key: bool) -> (Option<&str>, &str) {
    let [_, second, third] = &request.path;
    if is_for_key { (Some(second), third) } else { (None, second) }
}

/// Returns the group for a call, if the caller may make it.
pub(super) fn group(
    request: &Request,
    state: Option<&str>,
    name: &str,
    is_command: bool,
) -> Result<Arc<Group>> {
    let Request { node, path: [group, ..], .. } = request;
    let group = node.catalog.group_of(group, state)?;
    let intent = Intent::new(name, is_command, Reach::of_key(state));
    authorize(node, request.caller(), &group, &intent)?;
    // Groups with a log count their calls themselves.
    if group.is_eventual() {
        node.metrics.totals.calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    }
    node.check_membership().map(|()| group)
}

pub(super) async fn command(request: Request, is_for_key: bool) -> Result<HttpResponse> {
    let (state, name) = target(&request, is_for_key);
    let http = &request.http;
    let group = group(&request, state, name, true)?;
    let body = json::without_mark(&request.body);
    let in_url = url_arguments(http)?;
    let arguments = if request.body.is_empty() {
        Arguments::Text(in_url)
    } else {
        let in_body = json_arguments(&body, &in_url)?;
        check_no_argument_in_url(&group, name, &in_url)?;
        Arguments::Json(in_body)
    };
    let key = header(http, "Idempotency-Key", Code::InvalidKey)?;
    let call = NamedCall { state, name, arguments, eventual: levels::of_write(http)? };
    let began = group.is_eventual().then(std::time::Instant::now);
    let replied = group.command(call, key, deadline(http)?)?.await?;
    if let Some(began) = began {
        request.node.metrics.totals.commits.add(began.elapsed());
    }
    Ok(respond(replied, is_for_key))
}

/// Refuses an argument in the URL of a command with a body. It would silently get its default.
fn check_no_argument_in_url(group: &Group, command: &str, in_url: &[(String, String)]) -> Result {
    if in_url.is_empty() {
        return Ok(());
    }
    let commands = group.kind.state.interface.commands;
    let Some(declared) = commands.iter().find(|declared| declared.name == command) else {
        return Ok(());
    };
    let is_in_url = |argument: &str| in_url.iter().any(|(name, _)| name == argument);
    let Some(argument) = declared.arguments.iter().find(|argument| is_in_url(argument.name)) else {
        return Ok(());
    };
    let name = argument.name;
    let message = format!("`{name}` is in the URL of a command with a body; move it into the body");
    Err(Error::invalid(message))
}

pub(super) fn json_arguments<'a>(
    body: &'a [u8],
    in_url: &[(String, String)],
) -> Result<JsonArguments<'a>> {
    let malformed = |what: &str| {
        let message = format!("the body is not {what}; send an object of arguments: {{\"by\":1}}");
        Error::new(Code::MalformedBody, message)
    };
    json::check(body).map_err(|error| malformed(&format!("JSON: {error}")))?;
    let in_body: JsonArguments<'_> =
        serde_json::from_slice(body).map_err(|_| malformed("a JSON object"))?;
    if !in_url.is_empty() {
        let names = in_body.keys().chain(in_url.iter().map(|(name, _)| name));
        check_names(names.map(String::as_str).collect()).map_err(Error::invalid)?;
    }
    Ok(in_body)
}

pub(super) async fn delete(request: Request, is_for_key: bool) -> Result<HttpResponse> {
    let (state, _) = target(&request, is_for_key);
    let key = header(&request.http, "Idempotency-Key", Code::InvalidKey)?;
    Ok(respond(deletion(&request, state, key)?.await?, is_for_key))
}

/// Returns the delete of a state, if the caller may make it. Awaiting it sends it.
pub(super) fn deletion(
    request: &Request,
    state: Option<&str>,
    key: Option<&str>,
) -> Result<Answer> {
    let group = group(request, state, "delete", true)?;
    let arguments = Arguments::Text(Vec::new());
    let eventual = levels::of_write(&request.http)?;
    let call = NamedCall { state, name: "delete", arguments, eventual };
    group.delete(call, key, deadline(&request.http)?)
}

pub(super) async fn query(request: Request, is_for_key: bool) -> Result<HttpResponse> {
    let (state, name) = target(&request, is_for_key);
    let http = &request.http;
    let group = group(&request, state, name, false)?;
    let mut arguments = url_arguments(http)?;
    let queries = group.kind.state.interface.queries;
    let operation = queries.iter().find(|operation| operation.name == name);
    let eventual = levels::of_read(http, operation, &mut arguments)?;
    let reading = match eventual.level {
        Some(_) => None,
        None => reading::take_read_level(http, operation, &mut arguments)?,
    };
    let call = NamedCall { state, name, arguments: Arguments::Text(arguments), eventual };
    let replied = match moments::in_header(&request).await? {
        Some(moment) => {
            group.query_at(moment.sink_for(&*group.sink()), call, deadline(http)?)?.await?
        }
        None => group.query(call, reading, deadline(http)?)?.await?,
    };
    Ok(respond(replied, is_for_key))
}

fn respond(Replied { reply, token, session, cursor }: Replied, is_for_key: bool) -> HttpResponse {
    // A family has sessions under every protocol.
    let of_log = || token.filter(|_| is_for_key).map(|token| Arc::new(token.into()));
    let mut response = levels::ok_with_token(session.or_else(of_log));
    response.insert_header((CONTENT_TYPE, const { HeaderValue::from_static("application/json") }));
    if let Some(token) = token {
        response
            .insert_header((const { HeaderName::from_static("commit-token") }, token.to_string()));
    }
    if let Some(cursor) = cursor {
        response.insert_header(("Event-Cursor", cursor.to_string()));
    }
    response.json(Reply { reply })
}
