//! The level and the session token of a call to an eventual group in an HTTP request.

use actix_web::HttpRequest;
use consensus_core::{Operation, eventual::Level};

use super::header;
use crate::{
    base::error::{Code, Error, Result},
    group::eventual::request::EventualOptions,
};

/// The header with a session token, in requests and in answers.
pub(super) const SESSION_TOKEN: &str = "Session-Token";

/// Returns the options of a command or a delete.
pub(super) fn of_write(request: &HttpRequest) -> Result<EventualOptions> {
    let level = header(request, "Consensus-Write", Code::InvalidArgument)?;
    let level = level.map(|level| level.trim().parse()).transpose();
    with_token(request, level.map_err(|reason| Error::new(Code::InvalidArgument, reason))?)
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
    let token = header(request, SESSION_TOKEN, Code::ForeignToken)?;
    let after = token.map(|token| token.trim().parse().map(Box::new)).transpose();
    let after = after.map_err(|error| Error::new(Code::ForeignToken, format!("{error}")))?;
    Ok(EventualOptions { level, after, ..EventualOptions::default() })
}
