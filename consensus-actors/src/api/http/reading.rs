//! The level of a query in an HTTP request: `?read=stale&max_lag=1s`, or
//! `Consensus-Read: stale 1s`.
//!
//! If an argument of the query has the same name as one of these URL parameters, the parameter is
//! the argument. The header can set the level for any query.

use actix_web::HttpRequest;
use consensus_core::{CommitToken, Operation, ReadLevel};

use super::header;
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::calls::call::ReadConsistency,
};

/// The header that sets the level.
const HEADER: &str = "Consensus-Read";
const LEVELS: &str = "linearizable, lease, stale with a max_lag such as 250ms, after with a token; \
                      in an eventual group: one, quorum, all";

/// Returns the level that a request sets, if any, and removes it from the parameters.
pub(super) fn take_read_level(
    request: &HttpRequest,
    query: Option<&Operation>,
    pairs: &mut Vec<(String, String)>,
) -> Result<Option<ReadConsistency>> {
    let is_argument = |name: &str| {
        let arguments = query.map(|query| query.arguments).unwrap_or_default();
        arguments.iter().any(|argument| argument.name == name)
    };
    let mut take_parameter = |name: &str| {
        let place = pairs.iter().position(|(key, _)| key == name && !is_argument(name))?;
        Some(pairs.remove(place).1)
    };
    let read = take_parameter("read");
    let max_lag = take_parameter("max_lag");
    let token = take_parameter("token");
    let named = header(request, HEADER, Code::InvalidArgument)?;
    match (named, read) {
        (Some(named), None) if max_lag.is_none() && token.is_none() => {
            let named = named.trim();
            let (level, bound) = named.split_once(' ').unwrap_or((named, ""));
            let bound = Some(bound.trim()).filter(|bound| !bound.is_empty());
            parse_level(level, bound, bound).map(Some)
        }
        (Some(_), _) => Err(Error::invalid(format!(
            "both the header {HEADER} and the URL set the read level; use only one of them"
        ))),
        (None, Some(read)) => parse_level(&read, max_lag.as_deref(), token.as_deref()).map(Some),
        (None, None) if max_lag.is_some() || token.is_some() => Err(Error::invalid(
            "max_lag and token need a read level; write ?read=stale&max_lag=1s, or \
             ?read=after&token=.."
                .to_owned(),
        )),
        (None, None) => Ok(None),
    }
}

/// Parses a level with its bound.
fn parse_level(level: &str, max_lag: Option<&str>, token: Option<&str>) -> Result<ReadConsistency> {
    match (level, max_lag, token) {
        ("linearizable", None, None) => Ok(ReadConsistency::At(ReadLevel::Linearizable)),
        ("lease", None, None) => Ok(ReadConsistency::At(ReadLevel::Lease)),
        ("stale", Some(max_lag), _) => {
            let max_lag = max_lag.into_duration()?;
            Ok(ReadConsistency::At(ReadLevel::Stale { max_lag }))
        }
        ("after", _, Some(token)) => {
            let token = token.parse::<CommitToken>();
            token
                .map(ReadConsistency::After)
                .map_err(|error| Error::new(Code::ForeignToken, error.to_string()))
        }
        _ => Err(Error::invalid(format!(
            "{level:?} with these parameters is not a read level; the read levels are {LEVELS}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;
    use consensus_core::{Argument, GroupId, Index};

    use super::*;

    const OWN: Operation = Operation {
        name: "find",
        arguments: &[Argument { name: "token", kind: "String" }],
        doc: "",
    };

    fn read(url: &str, named: Option<&str>, query: Option<&Operation>) -> Result<String> {
        let mut request = TestRequest::with_uri(url);
        if let Some(named) = named {
            request = request.insert_header((HEADER, named));
        }
        let request = request.to_http_request();
        let mut pairs = super::super::url_arguments(&request)?;
        let reading = take_read_level(&request, query, &mut pairs)?;
        Ok(format!("{reading:?} {pairs:?}"))
    }

    // Goal: the level is set by the URL or the header, not by both, and the query's own arguments
    // are left unchanged.
    #[test]
    fn arguments_of_a_query_do_not_set_its_level() {
        let read = |url, named, query| read(url, named, query).map_err(|error| error.code());
        assert_eq!(read("/q?key=a", None, None), Ok("None [(\"key\", \"a\")]".into()));
        let stale = Ok("Some(At(Stale { max_lag: 1s })) [(\"key\", \"a\")]".into());
        assert_eq!(read("/q?key=a&read=stale&max_lag=1s", None, None), stale);
        assert_eq!(read("/q?key=a", Some("stale  1s"), None), stale);
        let linearizable = Ok("Some(At(Linearizable)) []".into());
        assert_eq!(read("/q?read=linearizable", None, None), linearizable);
        assert_eq!(read("/q", Some("lease"), None), Ok("Some(At(Lease)) []".into()));
        let token = CommitToken::new(GroupId(7), Index(42));
        let after = Ok(format!("Some(After({token:?})) []"));
        let url = format!("/q?read=after&token={token}");
        assert_eq!(read(&url, None, None), after);

        // Here an argument of the query has the name of a parameter, so the header sets the level.
        let own = Ok(format!("Some(After({token:?})) [(\"token\", \"mine\")]"));
        let named = format!("after {token}");
        assert_eq!(read("/q?token=mine", Some(&named), Some(&OWN)), own);
        assert_eq!(
            read("/q?token=mine", None, Some(&OWN)),
            Ok("None [(\"token\", \"mine\")]".into())
        );

        for url in [
            "/q?max_lag=1s",
            "/q?token=a",
            "/q?read=stale",
            "/q?read=lazily",
            "/q?read=lease&max_lag=1s",
            "/q?read=after",
        ] {
            assert_eq!(read(url, None, None), Err(Code::InvalidArgument), "{url}");
        }
        assert_eq!(
            read("/q?read=linearizable", Some("linearizable"), None),
            Err(Code::InvalidArgument)
        );
        assert_eq!(read("/q?read=after&token=nonsense", None, None), Err(Code::ForeignToken));
    }
}
