//! Opens and closes moments, and lets the reads with the header `Consensus-Moment` use them.

use std::sync::Arc;

use actix_web::{HttpRequest, HttpResponse};
use serde::Deserialize;

use super::{Request, deadline, header, ok, routes::RouteInfo};
use crate::{
    answers::OpenedMoment,
    base::{
        error::{Code, Error, Result},
        json,
    },
    group::{
        calls::{pending_call::CallSink, session::Past},
        hosted::Group,
    },
    node::{
        access::authorization::authorize_moment,
        operations::moments::{self, MomentId, Terms, reader::Reader},
    },
};

pub(super) const HEADER: &str = "Consensus-Moment";

/// The routes that read a moment if they get its header.
pub(super) const READING_ROUTES: [&str; 19] = [
    "total",
    "total_by_value",
    "log",
    "changes",
    "changes_by_form",
    "changed_states",
    "export_log",
    "query_for_key",
    "export",
    "list_keys",
    "list_keys_by_form",
    "scan",
    "scan_by_form",
    "look_up_keys",
    "look_up_keys_by_form",
    "look_up",
    "look_up_by_form",
    "count_keys",
    "count_keys_by_form",
];

pub(super) async fn open(request: Request) -> Result<HttpResponse> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        groups: Vec<String>,
    }
    let Body { groups } =
        serde_json::from_slice(&json::without_mark(&request.body)).map_err(|error| {
            let message = format!(r#"{error}; name the families: {{"groups":["accounts"]}}"#);
            Error::new(Code::MalformedBody, message)
        })?;
    authorize_moment(&request.node, request.caller(), &groups)?;
    ok(&describe(&open_for(&request, &groups).await?))
}

pub(super) async fn close(request: Request) -> Result<HttpResponse> {
    close_for(&request, request.path[0].parse()?).await;
    ok(&serde_json::json!({}))
}

pub(super) fn describe(moment: &Reader) -> OpenedMoment {
    OpenedMoment {
        id: moment.id.to_string(),
        time_ms: moment.time().0,
        messages: moment.messages(),
    }
}

/// Opens a moment that only the caller of a request may use.
pub(super) async fn open_for(request: &Request, families: &[String]) -> Result<Reader> {
    let caller = request.caller().name.clone();
    let terms = Terms { caller, time_limit: deadline(&request.http)?, ..Terms::default() };
    moments::open(&request.node, families, terms).await
}

pub(super) async fn find_for(request: &Request, id: MomentId) -> Result<Reader> {
    moments::find(&request.node, id, request.caller().name.clone()).await
}

pub(super) async fn close_for(request: &Request, id: MomentId) {
    moments::close(&request.node, id, request.caller().name.clone()).await;
}

/// Returns the moment that a request names in its header, if it does.
pub(super) async fn in_header(request: &Request) -> Result<Option<Reader>> {
    match header(&request.http, HEADER, Code::InvalidArgument)? {
        // The box keeps the futures of all other reads small.
        Some(id) => Box::pin(find_for(request, id.trim().parse()?)).await.map(Some),
        None => Ok(None),
    }
}

/// Returns the receivers of a read: those of the request's moment, or else of its session.
pub(super) async fn sinks_of(
    request: &Request,
    groups: &[Arc<Group>],
    session: Option<&Arc<Past>>,
) -> Result<Vec<Arc<dyn CallSink>>> {
    let moment = in_header(request).await?;
    let sink_of = |group: &Arc<Group>| match (&moment, session) {
        (Some(moment), _) => moment.sink_for(&*group.sink()),
        (None, Some(session)) => session.attach(group.sink()),
        (None, None) => group.sink(),
    };
    Ok(groups.iter().map(sink_of).collect())
}

/// Refuses the header on a route that would ignore it, and so answer with newer data.
#[inline]
pub(super) fn check_header(route: &RouteInfo, request: &Request) -> Result {
    if READING_ROUTES.contains(&route.name) { Ok(()) } else { refuse_header(&request.http) }
}

#[inline]
pub(super) fn refuse_header(request: &HttpRequest) -> Result {
    if !request.headers().contains_key(HEADER) {
        return Ok(());
    }
    let message = format!("a moment has only the reads of families; leave out {HEADER}");
    Err(Error::invalid(message))
}
