//! Lists the keys of a family.

use std::ops::Bound;

use actix_web::HttpResponse;
use bytes::Bytes;

use super::{Request, admin::roots, deadline, levels};
use crate::{
    answers::{self, Keys},
    base::{
        arguments::{Arguments, to_json},
        error::{Code, Error, Result},
    },
    group::{
        calls::{encoding::operation, session::Past},
        hosted::Group,
        named_call::NamedCall,
    },
    net::access::{Intent, Reach},
    node::access::authorization::authorize,
    replicated::scan::{EncodedPage, ScanPlan},
};

/// The bytes before an operation for the empty key.
const EMPTY_KEY_BYTES: usize = 2;

/// Answers with a page of keys. If the path names a query, each key comes with its reply.
pub(super) async fn scan(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [family, query, _], .. } = &request;
    let has_query = !query.is_empty();
    let groups = roots(node, family)?;
    if !groups[0].kind.has_keys {
        return Err(Error::new(
            Code::InvalidArgument,
            format!("{family:?} has a single state, and no keys; name a family"),
        ));
    }
    let session = levels::session(&request.http)?;
    let mut plan = ScanPlan::new(groups.iter().map(|group| session.attach(group.sink())).collect());
    plan.deadline = deadline(&request.http)?;
    let arguments = apply_parameters(&request, has_query, &mut plan)?;
    let reach = Reach::of_scan(&plan.range);
    plan.range.query = authorized_query(&request, &groups[0], reach, query, arguments)?;
    answer_with_page(plan.run().await?, has_query, &session)
}

/// Checks that the caller may list the keys in `reach`, and may call the query `name` on them.
/// Returns the encoded query, or `None` if `name` is empty.
pub(super) fn authorized_query(
    request: &Request,
    group: &Group,
    reach: Reach<'_>,
    name: &str,
    arguments: Vec<(String, String)>,
) -> Result<Option<Bytes>> {
    authorize(&request.node, request.caller(), group, &Intent::query("scan", reach.clone()))?;
    if name.is_empty() {
        return Ok(None);
    }
    authorize(&request.node, request.caller(), group, &Intent::query(name, reach))?;
    // The query is encoded as a call to the empty key, and then that key is cut off.
    let arguments = Arguments::Text(arguments);
    let call = NamedCall { state: Some(""), name, arguments, eventual: Default::default() };
    let (_, ask) = group.query_call(call)?.into_parts();
    Ok(Some(Bytes::copy_from_slice(&operation(&ask?)[EMPTY_KEY_BYTES..])))
}

pub(super) fn answer_with_page(
    page: EncodedPage,
    has_query: bool,
    session: &Past,
) -> Result<HttpResponse> {
    let replies = if has_query {
        Some(page.items.iter().map(|(_, reply)| to_json(reply)).collect::<Result<_>>()?)
    } else {
        None
    };
    let keys = page.items.into_iter().map(|(key, _)| key).collect();
    let answer = answers::to_json(&Keys { keys, replies, next: page.next });
    Ok(levels::ok_with_token(session.token()).json(answer))
}

/// Sets the range of a scan from the parameters, and returns the rest as arguments of the query.
///
/// The prefix `arg.` marks an argument whose name the range uses too, as in `arg.limit`.
fn apply_parameters(
    request: &Request,
    has_query: bool,
    plan: &mut ScanPlan,
) -> Result<Vec<(String, String)>> {
    let mut arguments = Vec::new();
    for (parameter, value) in request.parameters()? {
        match &*parameter {
            "prefix" => plan.range.prefix = value,
            "start" => plan.begin_at(Bound::Included(&value)),
            "after" => plan.begin_at(Bound::Excluded(&value)),
            "end" => plan.range.end = Some(value),
            // The scan refuses a limit of 0, with a message that names the valid ones.
            "limit" => plan.range.limit = value.parse().unwrap_or(0),
            _ if !has_query => {
                let message = format!(
                    "{parameter:?} is not a parameter; use prefix, start, after, end and limit"
                );
                return Err(Error::new(Code::InvalidArgument, message));
            }
            _ => {
                let name = parameter.strip_prefix("arg.").unwrap_or(&parameter);
                arguments.push((name.to_owned(), value));
            }
        }
    }
    Ok(arguments)
}
