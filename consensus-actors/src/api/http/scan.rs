//! Lists the keys of a family.

use std::ops::Bound;

use actix_web::HttpResponse;
use bytes::Bytes;

use super::{Request, admin::roots, ok};
use crate::{
    answers::Keys,
    base::{
        arguments::{Arguments, to_json},
        error::{Code, Error, Result},
    },
    group::{calls::encoding::operation, named_call::NamedCall},
    replicated::scan::ScanPlan,
};

/// The bytes before an operation for the empty key.
const EMPTY_KEY_BYTES: usize = 2;

/// Other parameters than those of the range are arguments of the query. `arg.limit` is the argument
/// `limit`.
pub(super) async fn scan(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [family, name, _], .. } = &request;
    node.authorize(request.caller(), family, "scan", false)?;
    let groups = roots(node, family)?;
    if !groups[0].kind.has_keys {
        return Err(Error::new(
            Code::InvalidArgument,
            format!("{family:?} has a single state, and no keys; name a family"),
        ));
    }
    let (mut plan, mut arguments) =
        (ScanPlan::new(groups.iter().map(|it| it.sink()).collect()), Vec::new());
    for (parameter, value) in request.parameters()? {
        match &*parameter {
            "prefix" => plan.range.prefix = value,
            "start" => plan.begin_at(Bound::Included(&value)),
            "after" => plan.begin_at(Bound::Excluded(&value)),
            "end" => plan.range.end = Some(value),
            "limit" => plan.range.limit = value.parse().unwrap_or(0),
            _ if name.is_empty() => {
                let message = format!(
                    "{parameter:?} is not a parameter; use prefix, start, after, end and limit"
                );
                return Err(Error::new(Code::InvalidArgument, message));
            }
            other => {
                arguments.push((other.strip_prefix("arg.").unwrap_or(other).to_owned(), value))
            }
        }
    }
    if !name.is_empty() {
        node.authorize(request.caller(), family, name, false)?;
        let call = NamedCall {
            state: Some(""),
            name,
            arguments: Arguments::Text(arguments),
            eventual: Default::default(),
        };
        let (_, ask) = groups[0].query_call(call)?.into_parts();
        plan.range.query = operation(&ask?).get(EMPTY_KEY_BYTES..).map(Bytes::copy_from_slice);
    }
    let page = plan.run().await?;
    let replies = (!name.is_empty())
        .then(|| page.items.iter().map(|(_, it)| to_json(it)).collect())
        .transpose()?;
    ok(&Keys {
        keys: page.items.into_iter().map(|(key, _)| key).collect(),
        replies,
        next: page.next,
    })
}
