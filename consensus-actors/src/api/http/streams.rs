//! Events and the answers of watches as server-sent events.

use std::{
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use actix_web::{
    HttpRequest, HttpResponse, HttpResponseBuilder,
    body::{BodySize, MessageBody},
    http::{
        Method, StatusCode,
        header::{ACCEPT, CONTENT_TYPE},
    },
};
use bytes::Bytes;
use consensus_core::{
    effects::{Item, Kind, Start},
    eventual::Level,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use super::{
    Request, admin::roots, auth, calls, header, levels, problem::ProgramRoute, read_parameters,
    url_arguments, user_routes,
};
use crate::{
    base::{
        arguments::Arguments,
        error::{Code, Error, Result},
        json::{self, ToJson},
    },
    group::{
        calls::session::Past,
        hosted::Group,
        named_call::NamedCall,
        streams::{Plan, Subscription, Topic, without_streams},
    },
    net::access::{Intent, Reach},
    node::access::authorization::authorize,
    replicated::streams::{Subscribing, Watch, watch_plan},
};

/// A chunk of the body ends at about this length.
const CHUNK_BYTES: usize = 16 << 10;

/// How often a stream checks that its caller may still read it.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Tells a browser to connect again a second after a stream has ended.
const RETRY: &str = "retry: 1000\n";

/// Fails if the caller may no longer read a stream.
type Check = Box<dyn Fn() -> Result>;

/// What [`server_sent_events`] sends: a subscription to events, or a watch.
pub struct EventStream<T>(Source, PhantomData<fn() -> T>);

enum Source {
    /// The events have not begun, because the request may say where they do.
    Events(Plan),
    Answers(Subscription),
}

impl<T> From<Subscribing<T>> for EventStream<T> {
    fn from(events: Subscribing<T>) -> Self {
        Self(Source::Events(events.0), PhantomData)
    }
}

impl<T> From<Watch<T>> for EventStream<T> {
    fn from(watch: Watch<T>) -> Self {
        Self(Source::Answers(watch.0), PhantomData)
    }
}

/// Answers a request to one of the program's routes with a stream for a browser's `EventSource`.
///
/// The stream has events, as in `shows.at("hamlet").events()`, or the answers to a query, as in
/// `shows.at("hamlet").seats().watch().await?`. The header `Last-Event-ID`, or else the parameter
/// `after`, overrides where events begin. A watch begins with the present answer. The stream ends
/// within ten seconds if the caller loses the role of the route.
///
/// # Errors
/// Those of the subscription, and [`Code::ForeignToken`] for an invalid cursor.
pub async fn server_sent_events<T: Serialize + DeserializeOwned>(
    request: &HttpRequest,
    events: impl Into<EventStream<T>>,
) -> Result<HttpResponse> {
    let stream = match events.into().0 {
        Source::Events(mut plan) => {
            let After { after } = read_parameters(request, "?after=CURSOR")?;
            begin_after(&mut plan, request, after.as_deref())?;
            plan.open().await?
        }
        Source::Answers(stream) => stream,
    };
    let admitted = request.clone();
    let check = Box::new(move || user_routes::check_role_again(&admitted));
    respond(request, stream, json::typed::<T>, check, Past::new(None))
}

pub(super) async fn events(request: Request, is_for_key: bool) -> Result<HttpResponse> {
    let name = &request.path[0];
    let (key, _) = calls::target(&request, is_for_key);
    let groups = if is_for_key {
        vec![calls::group(&request, key, "events", false)?]
    } else {
        roots(&request.node, name)?
    };
    let check = authorize_reader(&request, Arc::clone(&groups[0]), "events", key)?;
    if groups[0].is_eventual() {
        return Err(without_streams(true));
    }
    if groups[0].kind.state.effects.events.is_none() {
        let message = format!("{name:?} has no events; its type needs `#[replica(events = ..)]`");
        return Err(Error::new(Code::UnknownOperation, message));
    }
    let parameters = request.parameters()?;
    if let Some((unknown, _)) = parameters.iter().find(|(name, _)| name != "after") {
        return Err(Error::invalid(format!("{unknown:?} is not a parameter; write ?after=CURSOR")));
    }
    let mut plan = Plan::new(
        groups.iter().map(|group| group.sink()).collect(),
        Topic::Events(key.map(|key| groups[0].stored_key(key).into_owned())),
    );
    begin_after(&mut plan, &request.http, parameters.last().map(|(_, cursor)| &**cursor))?;
    let to_json =
        groups[0].kind.event_type.map_or(json::untyped as ToJson, |events| events.to_json);
    respond(&request.http, plan.open().await?, to_json, check, Past::new(None))
}

pub(super) async fn watch(request: Request, is_for_key: bool) -> Result<HttpResponse> {
    let (state, name) = calls::target(&request, is_for_key);
    let arguments = Arguments::Text(url_arguments(&request.http)?);
    let group = calls::group(&request, state, name, false)?;
    let query =
        group.query_call(NamedCall { state, name, arguments, eventual: Default::default() })?;
    // Under the other protocols, a watch begins with a linearizable read, which meets any level.
    if group.is_eventual() {
        let level = header(&request.http, "Consensus-Read", Code::InvalidArgument)?;
        if level.is_some_and(|level| level.trim().parse() != Ok(Level::One)) {
            let message =
                "a watch of an eventual group reads at the level one; leave the level out";
            return Err(Error::new(Code::WrongProtocol, message));
        }
    }
    let session = levels::session(&request.http)?;
    let plan = watch_plan(query.in_session(&session))?;
    let to_json = (group.kind.reply_to_json)(name);
    let check = authorize_reader(&request, group, name, state)?;
    respond(&request.http, plan.open().await?, to_json, check, session)
}

/// Checks that the caller may read. Returns the function that does so again.
fn authorize_reader(
    request: &Request,
    group: Arc<Group>,
    operation: &str,
    key: Option<&str>,
) -> Result<Check> {
    let node = request.node.clone();
    let http = request.http.clone();
    let operation = operation.to_owned();
    let key = key.map(str::to_owned);
    let check = move || {
        let caller = auth::authenticate(&node, &http)?;
        let intent = Intent::query(&operation, Reach::of_key(key.as_deref()));
        authorize(&node, &caller, &group, &intent)
    };
    check()?;
    Ok(Box::new(check))
}

#[derive(Deserialize)]
struct After {
    after: Option<String>,
}

/// Lets events begin after the cursor in the header `Last-Event-ID`, or else after `parameter`.
fn begin_after(plan: &mut Plan, request: &HttpRequest, parameter: Option<&str>) -> Result {
    match last_event_id(request)?.or(parameter) {
        Some("oldest") => {
            plan.cursor = None;
            plan.start = Start::Oldest;
        }
        Some(cursor) => plan.cursor = Some(cursor.parse()?),
        None => {}
    }
    Ok(())
}

fn last_event_id(request: &HttpRequest) -> Result<Option<&str>> {
    Ok(header(request, "Last-Event-ID", Code::ForeignToken)?.filter(|id| !id.is_empty()))
}

fn respond(
    request: &HttpRequest,
    stream: Subscription,
    to_json: ToJson,
    check: Check,
    session: Arc<Past>,
) -> Result<HttpResponse> {
    let mut body = EventBody {
        is_watch: stream.is_watch(),
        stream: Some(stream),
        to_json,
        session,
        check,
        route: ProgramRoute::current(),
        checked_at: Instant::now(),
        chunk: RETRY.to_owned(),
    };
    // A subscriber that loses its connection before the first event needs a cursor, too.
    body.add(None)?;
    if request.method() == "HEAD" {
        body.stream = None;
    }
    Ok(stream_head().body(body))
}

fn stream_head() -> HttpResponseBuilder {
    let mut response = HttpResponse::Ok();
    response
        .content_type("text/event-stream")
        .insert_header(("Cache-Control", "no-store"))
        .insert_header(("X-Accel-Buffering", "no"));
    response
}

/// If an `EventSource` has sent the request, returns its cursor, which may be empty.
pub(super) fn event_source_cursor(request: &HttpRequest) -> Option<String> {
    let is_event_source = request.method() == Method::GET
        && request.headers().get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream");
    if !is_event_source {
        return None;
    }
    Some(last_event_id(request).ok().flatten().unwrap_or_default().to_owned())
}

/// Turns an error that will pass into a stream with one `problem`, for an `EventSource`.
///
/// A browser connects again after a stream has ended, but gives up for good at any status but 200.
pub(super) fn keep_event_source_trying(cursor: &str, error: HttpResponse) -> HttpResponse {
    let will_pass = matches!(
        error.status(),
        StatusCode::TOO_MANY_REQUESTS
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    );
    let is_problem =
        error.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "application/problem+json");
    if !(will_pass && is_problem) {
        return error;
    }
    let mut head = stream_head();
    // Without the headers of a CORS middleware, a page of another origin would give up, too.
    for (name, value) in error.headers() {
        if name.as_str().starts_with("access-control-") {
            head.append_header((name.clone(), value.clone()));
        }
    }
    let body = error.into_body().try_into_bytes().unwrap_or_default();
    // A program's own document may have line breaks. They would end the event.
    let problem = String::from_utf8_lossy(&body).replace(['\r', '\n'], " ");
    // By the standard, an event without an id would make the browser forget its cursor.
    head.body(format!("{RETRY}id: {cursor}\nevent: problem\ndata: {problem}\n\n"))
}

struct EventBody {
    /// `None` after an error, and in the answer to `HEAD`.
    stream: Option<Subscription>,
    is_watch: bool,
    to_json: ToJson,
    /// If a watch belongs to a session, each answer has that session's next token.
    session: Arc<Past>,
    check: Check,
    route: ProgramRoute,
    checked_at: Instant,
    /// The text that has not been sent yet.
    chunk: String,
}

impl EventBody {
    /// Adds an item, or a notice of progress. JSON has no line breaks, so a user's text stays data.
    fn add(&mut self, item: Option<Item>) -> Result {
        if self.checked_at.elapsed() >= CHECK_EVERY {
            self.checked_at = Instant::now();
            (self.check)()?;
        }
        let (kind, data) = match item {
            None => ("event: progress\n", "{}".to_owned()),
            Some(answer) if self.is_watch => {
                let reply = (self.to_json)(answer.value())?;
                let token = self.session.required_token();
                let token = token.map(|token| format!(r#","token":"{token}""#)).unwrap_or_default();
                ("", format!(r#"{{"reply":{reply}{token}}}"#))
            }
            Some(event) => {
                let key = self.stream.as_ref().map(|stream| stream.key_of(&event));
                let origin = format!(r#""key":{},"time":{}"#, json!(key), event.time().0);
                if event.kind() == Kind::Deletion {
                    ("event: deleted\n", format!("{{{origin}}}"))
                } else {
                    ("", format!(r#"{{{origin},"value":{}}}"#, (self.to_json)(event.value())?))
                }
            }
        };
        if !self.is_watch
            && let Some(stream) = &self.stream
        {
            self.chunk += &format!("id: {}\n", stream.cursor());
        }
        self.chunk += &format!("{kind}data: {data}\n\n");
        Ok(())
    }

    /// Adds a `problem` as the last event.
    fn end_with(&mut self, error: &Error) {
        let problem = json!({
            "code": error.code().as_str(),
            "detail": self.route.detail(error),
            "outcome": error.outcome(),
        });
        self.chunk += &format!("event: problem\ndata: {problem}\n\n");
        self.stream = None;
    }
}

impl MessageBody for EventBody {
    type Error = !;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, !>>> {
        let this = self.get_mut();
        while this.chunk.len() < CHUNK_BYTES
            && let Some(Poll::Ready(Some(next))) =
                this.stream.as_mut().map(|stream| stream.poll(cx))
        {
            if let Err(error) = next.and_then(|item| this.add(item)) {
                this.end_with(&error);
            }
        }
        let chunk = std::mem::take(&mut this.chunk);
        if !chunk.is_empty() {
            Poll::Ready(Some(Ok(chunk.into())))
        } else if this.stream.is_some() {
            Poll::Pending
        } else {
            Poll::Ready(None)
        }
    }
}
