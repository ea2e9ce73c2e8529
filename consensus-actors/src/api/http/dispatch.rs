//! The checks that a request passes on its way to its handler, whether that is the framework's or
//! the program's.

use std::{
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};

use actix_web::{
    FromRequest, HttpRequest, HttpResponse, ResponseError,
    body::{BodySize, BoxBody, MessageBody},
    dev::{Payload, ServiceRequest, ServiceResponse},
    http::{
        ConnectionType, Version,
        header::{ACCESS_CONTROL_ALLOW_ORIGIN, ALLOW, HeaderValue},
    },
    web,
};
use consensus_core::Outcome;

use super::{
    BODY_BYTES_MAX, Request,
    auth::{self, Audit},
    connections,
    deadline::{Answering, ReadDeadline},
    encoding, origin, routes, rule, server, streams,
};
use crate::{
    base::error::{Code, Error, Result},
    net::access::{Principal, Role},
    node::{Shared, access::request_gate::RunningRequest},
    telemetry::trace::in_span,
};

/// What a route needs.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    pub(super) role: Option<Role>,
    /// Whether a shutdown waits for the request, and refuses new ones.
    pub(super) delays_shutdown: bool,
    pub(super) reads_body: bool,
    /// Whether the audit log gets the body. That of a program's route may have secrets.
    pub(super) logs_body: bool,
}

/// What lasts from the checks of a request until its answer is written.
pub(super) struct Exchange {
    pub(super) caller: Option<Principal>,
    closes_connection: bool,
    audit: Option<Audit>,
    running: Option<RunningRequest>,
    answering: Option<Answering>,
    deadline: Option<Rc<ReadDeadline>>,
    version: Version,
    /// `Some` if a browser's `EventSource` has sent the request.
    event_source_cursor: Option<String>,
}

impl Exchange {
    /// Notes what the answer depends on, because a middleware may consume the request.
    pub(super) fn new(request: &HttpRequest) -> Self {
        Self {
            caller: None,
            closes_connection: !connections::has_permit(request),
            audit: None,
            running: None,
            answering: None,
            deadline: request.conn_data().cloned(),
            version: request.version(),
            event_source_cursor: streams::event_source_cursor(request),
        }
    }

    /// Checks a request, and returns its body.
    pub(super) async fn begin(
        &mut self,
        node: &Shared,
        request: &HttpRequest,
        payload: &mut Payload,
        needs: Needs,
    ) -> Result<web::Bytes> {
        if self.closes_connection && !routes::is_health_check(request.path()) {
            return Err(connections::too_many());
        }
        // The check of the origin protects callers that are trusted for loopback or a client
        // certificate. On the public listener, no caller is.
        if !server::is_public(request) {
            origin::refuse_foreign(request)?;
        }
        if let Some(role) = needs.role {
            let caller = self.caller.insert(auth::authenticate(node, request)?);
            self.audit = auth::require(caller, role, request)?;
        }
        if needs.delays_shutdown {
            self.running = node.request_gate.enter();
            if self.running.is_none() {
                self.closes_connection = true;
                return Err(Error::stopping(Outcome::NotApplied));
            }
        }
        encoding::refuse_invalid_utf8(request)?;
        let body = match needs.reads_body {
            true => web::Bytes::from_request(request, payload).await.map_err(|error| {
                let message = format!(
                    "the body cannot be read ({error}); it may have {BODY_BYTES_MAX} bytes at most"
                );
                Error::new(Code::TooLarge, message)
            })?,
            false => web::Bytes::new(),
        };
        // A request may take effect without an answer, so it is logged first.
        if let Some(audit) = &self.audit {
            audit.on_request(if needs.logs_body { &body } else { &[] });
        }
        self.answering = self.deadline.as_ref().map(Answering::begin);
        Ok(body)
    }

    pub(super) fn end(mut self, mut response: HttpResponse) -> HttpResponse {
        if let Some(cursor) = &self.event_source_cursor {
            response = streams::keep_event_source_trying(cursor, response);
        }
        // HTTP/1.0 has no chunks, so the end of the connection ends the body.
        if self.version < Version::HTTP_11 && response.body().size() == BodySize::Stream {
            response.head_mut().no_chunking(true);
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
        // A refusal is marked as our answer too. Otherwise `TimedStream` would take it for a bare
        // error of the HTTP library, and rewrite it.
        self.answering = self.answering.or_else(|| self.deadline.as_ref().map(Answering::begin));
        if self.closes_connection {
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
        if let Some(audit) = self.audit {
            audit.on_answer(response.status());
        }
        // A shutdown does not wait for a subscriber that has stopped reading.
        self.running.take_if(|_| {
            response.body().size() == BodySize::Stream
                && response.headers().get("Content-Type").is_some_and(|content_type| {
                    content_type.as_bytes().starts_with(b"text/event-stream")
                })
        });
        response.map_body(|_, body| {
            BoxBody::new(GuardedBody { body, _guard: (self.running, self.answering) })
        })
    }
}

/// Answers a request to the cluster's listener for which the program has no route.
pub(super) async fn dispatch(
    node: Arc<Shared>,
    request: ServiceRequest,
) -> actix_web::Result<ServiceResponse> {
    let (http, mut payload) = request.into_parts();
    // In this form of the path, only `%`, `/` and `+` are still encoded.
    let path = http.match_info().as_str();
    let found = routes::find(http.method(), path);
    let origin = super::dev::console_origin(&node, &http);
    let page = match found {
        Some(_) => None,
        None if origin.is_some() && http.method() == "OPTIONS" => Some(super::dev::preflight()),
        None => super::console::answer(&node, &http),
    };
    let role = match &found {
        Some((route, _)) => route.role,
        None if page.is_some() => None,
        // A 404 needs the lowest role. A wrong method has no role of its own, and gets the highest.
        None if routes::methods(path).is_empty() => Some(Role::Read),
        None => Some(Role::Operate),
    };
    // Requests for the status are answered until the node ends.
    let needs = Needs {
        role,
        delays_shutdown: path.starts_with("/v1/groups/"),
        reads_body: !http.method().is_safe(),
        logs_body: true,
    };
    let mut exchange = Exchange::new(&http);
    let mut response = match (exchange.begin(&node, &http, &mut payload, needs).await, found) {
        (Err(error), _) => error.error_response(),
        (Ok(_), None) => page.unwrap_or_else(|| without_route(&node, &http)),
        (Ok(body), Some((route, path))) => {
            let caller = exchange.caller.take();
            let request = Request { node, http: http.clone(), path, body, caller };
            let checked = rule::check(route, &request)
                .and_then(|()| super::moments::check_header(route, &request));
            let handled = checked.map(|()| (route.handler)(request));
            let handled = async {
                match handled {
                    Ok(handler) => handler.await.unwrap_or_else(|error| error.error_response()),
                    Err(refusal) => refusal.error_response(),
                }
            };
            if route.path.starts_with("/v1/") {
                in_span(route.path, &http, handled).await
            } else {
                handled.await
            }
        }
    };
    if let Some(origin) = origin {
        response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    let response = exchange.end(response);
    Ok(ServiceResponse::new(http, response))
}

/// Answers a request to the public listener for which the program has no route.
pub(super) async fn dispatch_public(
    node: Arc<Shared>,
    request: ServiceRequest,
) -> actix_web::Result<ServiceResponse> {
    let (http, mut payload) = request.into_parts();
    let needs = Needs { role: None, delays_shutdown: false, reads_body: false, logs_body: false };
    let mut exchange = Exchange::new(&http);
    let answer = match exchange.begin(&node, &http, &mut payload, needs).await {
        Ok(_) => answer_public(node, &http).await,
        Err(error) => Err(error),
    };
    let response = exchange.end(answer.unwrap_or_else(|error| error.error_response()));
    Ok(ServiceResponse::new(http, response))
}

/// Answers a health check. The public gets none of the framework's other routes.
async fn answer_public(node: Arc<Shared>, http: &HttpRequest) -> Result<HttpResponse> {
    let path = http.path();
    if node.catalog.is_starting() && !routes::is_reserved(path) {
        return Err(not_yet_routed(path));
    }
    if !routes::is_health_check(path) {
        let message = format!(
            "there is nothing at {path}; this address serves only the program's own routes"
        );
        return Err(Error::new(Code::UnknownPath, message));
    }
    let Some((route, path)) = routes::find(http.method(), path) else {
        return Ok(wrong_method(http, &["GET"], true));
    };
    let request = Request { node, http: http.clone(), path, body: web::Bytes::new(), caller: None };
    (route.handler)(request).await
}

fn not_yet_routed(path: &str) -> Error {
    let message = format!("this node has just started and has nothing at {path} yet; call again");
    Error::new(Code::Starting, message)
}

fn without_route(node: &Shared, request: &HttpRequest) -> HttpResponse {
    let path = request.path();
    let methods = routes::methods(request.match_info().as_str());
    if methods.is_empty() && node.catalog.is_starting() && !routes::is_reserved(path) {
        return not_yet_routed(path).error_response();
    }
    if methods.is_empty() {
        let message = format!(
            "there is nothing at {path}; try /v1/status, /v1/groups/NAME, \
             /v1/groups/NAME/commands/COMMAND or /v1/groups/NAME/queries/QUERY"
        );
        return Error::new(Code::UnknownPath, message).error_response();
    }
    wrong_method(request, &methods, true)
}

pub(super) fn wrong_method(
    request: &HttpRequest,
    methods: &[&str],
    get_has_head: bool,
) -> HttpResponse {
    let path = request.path();
    let right = methods.join(" or ");
    let allowed = methods.join(", ").replace("GET", if get_has_head { "GET, HEAD" } else { "GET" });
    let message = format!("{path} does not accept {}; use {right}", request.method());
    let mut response = Error::new(Code::WrongMethod, message).before_handler().error_response();
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::try_from(allowed).expect("methods are ASCII"));
    response
}

/// The body of an answer, with a value that is dropped when the body is written.
struct GuardedBody<G> {
    body: BoxBody,
    _guard: G,
}

impl<G: Unpin> MessageBody for GuardedBody<G> {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<web::Bytes, Self::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_next(cx)
    }
}
