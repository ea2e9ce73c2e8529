//! Answers with a page of the states themselves.

use actix_web::{HttpResponse, http::header::ContentType};
use consensus_core::{Outcome, internal::ExportedState, scan::successor};
use serde_json::Value;
use tokio::sync::oneshot;

use super::{
    Request,
    admin::roots_with_states,
    deadline,
    scan::{apply_range, refuse_others},
};
use crate::{
    base::error::{Code, Error, Result},
    net::access::{Intent, Reach},
    node::access::authorization::authorize,
    replicated::{
        export::{read_only_state, read_states},
        scan::{Page, ScanPlan},
    },
};

pub(super) async fn export(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [name, ..], .. } = &request;
    let Page { items, next } = read_page(&request).await?;
    let group = node.catalog.group_or_family(name)?;
    // The forms of a table's states count in the versions of its keyspace.
    let kind = node.catalog.group(&group.name)?.kind;
    let (finished, lines) = oneshot::channel::<Result<Vec<String>>>();
    // The conversion runs the user's code, and a deeply nested state needs a large stack.
    node.surroundings.platform.run_blocking(Box::new(move || {
        let lines = items.into_iter().map(|(key, state)| {
            kind.export_line(key.as_deref().map(|key| group.stored_key(key)).as_deref(), state)
        });
        finished.send(lines.collect()).ok();
    }));
    let lines = lines.await.map_err(|_| Error::stopping(Outcome::NotApplied))??;
    // A `Value` would round integers of over 64 bits.
    let body = format!(r#"{{"states":[{}],"next":{}}}"#, lines.join(","), Value::from(next));
    Ok(HttpResponse::Ok().content_type(ContentType::json()).body(body))
}

async fn read_page(request: &Request) -> Result<Page<(Option<String>, ExportedState)>> {
    let Request { node, path: [name, ..], .. } = request;
    let groups = roots_with_states(node, name)?;
    let parameters = request.parameters()?;
    if !groups[0].kind.has_keys {
        if let Some((parameter, _)) = parameters.first() {
            let message = format!("{name:?} has a single state, so leave out `{parameter}`");
            return Err(Error::new(Code::InvalidArgument, message));
        }
        authorize(node, request.caller(), &groups[0], &Intent::export(Reach::All))?;
        let state = read_only_state(groups[0].sink()).await?;
        return Ok(Page { items: vec![(None, state)], next: None });
    }
    let mut plan = ScanPlan::new(groups.iter().map(|group| group.sink()).collect());
    plan.deadline = deadline(&request.http)?;
    let reach = if let [(parameter, key)] = &parameters[..]
        && parameter == "key"
    {
        plan.range.start.clone_from(key);
        plan.range.end = Some(successor(key));
        Reach::Key(key.clone().into())
    } else {
        let others = apply_range(parameters, &mut plan);
        refuse_others(&others, "either key, or prefix, start, after, end and limit")?;
        Reach::of_scan(&plan.unread_range())
    };
    authorize(node, request.caller(), &groups[0], &Intent::export(reach))?;
    let Page { items, next } = read_states(plan).await?;
    Ok(Page { items: items.into_iter().map(|(key, state)| (Some(key), state)).collect(), next })
}
