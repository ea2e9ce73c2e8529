//! The level of a call to an eventual group in an HTTP request, and session tokens.

use std::{fmt::Write, sync::Arc};

use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, http::header::HeaderName};
use consensus_core::{
    Operation,
    eventual::{Level, SessionToken},
};

use super::header;
use crate::{
    base::error::{Code, Error, Result},
    group::{
        calls::session::Past,
        eventual::request::{EventualOptions, foreign_token},
    },
};

/// The header with a session token, in requests and in answers.
pub(super) const SESSION_TOKEN: &str = "Session-Token";

/// Has room for the token of a group with a log.
const USUAL_TOKEN_BYTES: usize = 64;

/// Returns the options of a command or a delete.
pub(super) fn of_write(request: &HttpRequest) -> Result<EventualOptions> {
    let level = header(request, "Consensus-Write", Code::InvalidArgument)?;
    let level = level.map(|level| level.trim().parse()).transpose();
    with_token(request, level.map_err(Error::invalid)?)
}

/// Returns the options of a query. If a parameter sets a level of an eventual group, it is removed.
pub(super) fn of_read(
    request: &HttpRequest,
    query: Option<&Operation>,
    pairs: &mut Vec<(String, String)>,
) -> Result<EventualOptions> {
    let parse = |text: &str| text.trim().parse::<Level>().ok();
    let is_argument =
        query.is_some_and(|query| query.arguments.iter().any(|argument| argument.name == "read"));
    let place = pairs.iter().position(|(name, _)| name == "read" && !is_argument);
    // If both are given, the reader of the other levels reports it.
    let level = match (header(request, "Consensus-Read", Code::InvalidArgument)?, place) {
        (Some(named), None) => parse(named),
        (None, Some(place)) => {
            let level = parse(&pairs[place].1);
            if level.is_some() {
                pairs.remove(place);
            }
            level
        }
        (None, None) | (Some(_), Some(_)) => None,
    };
    with_token(request, level)
}

fn with_token(request: &HttpRequest, level: Option<Level>) -> Result<EventualOptions> {
    Ok(EventualOptions { level, after: token(request)?, ..EventualOptions::default() })
}

/// Returns the session of a request that makes several calls, such as a scan.
pub(super) fn session(request: &HttpRequest) -> Result<Arc<Past>> {
    token(request).map(Past::new)
}

/// Begins a successful response with the token for the session's next request.
pub(super) fn ok_with_token(token: Option<Arc<SessionToken>>) -> HttpResponseBuilder {
    let mut response = HttpResponse::Ok();
    if let Some(token) = token {
        let name = const { HeaderName::from_static("session-token") };
        let mut text = String::with_capacity(USUAL_TOKEN_BYTES);
        write!(text, "{token}").expect("a string takes any text");
        response.insert_header((name, text));
    }
    response
}

/// Returns the session token of a request. A caller that has made parallel calls sends all their
/// tokens, as a list or in several headers.
fn token(request: &HttpRequest) -> Result<Option<Arc<SessionToken>>> {
    let headers = request.headers().iter();
    let lists = headers.filter(|(name, _)| name.as_str().eq_ignore_ascii_case(SESSION_TOKEN));
    let mut merged: Option<SessionToken> = None;
    for text in lists.flat_map(|(_, list)| list.as_bytes().split(|byte| *byte == b',')) {
        let token = String::from_utf8_lossy(text).trim().parse::<SessionToken>();
        let token = token.map_err(|error| Error::new(Code::ForeignToken, error.to_string()))?;
        merged = Some(match merged {
            Some(earlier) => earlier.merge(&token).ok_or_else(foreign_token)?,
            None => token,
        });
    }
    Ok(merged.map(Arc::new))
}
