//! `/v1/sagas/{group}`: shows sagas, and accepts operators' requests about them.

use std::sync::Arc;

use actix_web::HttpResponse;
use serde::Deserialize;

use super::{Request, ok, read_parameters};
use crate::{
    answers::{Done, SagaRow, Sagas},
    base::error::{Code, Error, Result},
    node::{Shared, extensions::sagas::last_saga_errors},
    saga::{self, hosting::sagas_of, json},
};

/// The length of the list of ended sagas.
const ENDED_MAX: usize = 100;

/// The sagas to list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListArguments {
    #[serde(default)]
    stuck: bool,
    #[serde(default)]
    ended: bool,
    after: Option<String>,
    /// The key that was given to `start_once`.
    key: Option<String>,
}

/// The arguments of an operator's request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OrderArguments {
    #[serde(default)]
    reason: String,
    step: Option<String>,
}

/// Lists sagas that have not ended, or the last that have.
pub(super) async fn list(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [group, ..], .. } = request;
    let sagas = sagas_of(&node, &group)?;
    let ListArguments { stuck, ended, after, key } =
        read_parameters(&http, "?stuck=true&after=ID")?;
    let after = after.as_deref().map(json::read_id).transpose()?;
    let listed = if let Some(key) = key {
        sagas.with_key(&key).await?
    } else if ended {
        sagas.last_ended(node.catalog.group(&group)?.log.replica(), ENDED_MAX).await
    } else if stuck {
        sagas.stuck(after).await?
    } else {
        sagas.list(after).await?
    };
    let mut rows =
        Vec::from_iter(listed.iter().map(|saga| SagaRow { output: None, ..json::row(saga) }));
    add_times_and_errors(&node, &group, &mut rows).await?;
    ok(&Sagas { sagas: rows })
}

async fn add_times_and_errors(node: &Arc<Shared>, name: &str, rows: &mut [SagaRow]) -> Result {
    let ids: Vec<_> = rows.iter().map(|row| json::read_id(&row.id)).collect::<Result<_>>()?;
    let group = node.catalog.group(name)?;
    let all_times = saga::Sagas::times(group.log.replica(), ids.clone()).await;
    let now = group.log.status.voter_time().0;
    for (row, times) in rows.iter_mut().zip(all_times) {
        let Some(times) = times else { continue };
        row.started_ms = Some(times.started_at);
        row.duration_ms = Some(times.ended_at.unwrap_or(now).saturating_sub(times.started_at));
    }
    if rows.iter().any(|row| row.standing == "under_way") {
        for (row, error) in rows.iter_mut().zip(last_saga_errors(node, name, ids).await) {
            row.last_error = error;
        }
    }
    Ok(())
}

/// Returns the state of a saga and its steps, the requests in progress, and its log.
pub(super) async fn show(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [group, id, ..], .. } = request;
    let sagas = sagas_of(&node, &group)?;
    let shown = sagas.show(json::read_id(&id)?).await?;
    let mut details = json::shown(&shown, sagas.graph_of(&shown.log));
    add_times_and_errors(&node, &group, std::slice::from_mut(&mut details.row)).await?;
    ok(&details)
}

/// Carries out an operator's request.
pub(super) async fn order(request: Request) -> Result<HttpResponse> {
    let caller = request.caller().clone();
    let Request { node, http, path: [group, id, order], .. } = request;
    let sagas = sagas_of(&node, &group)?;
    let id = json::read_id(&id)?;
    let wanted = "?reason=WHY, and &step=NAME to skip one";
    let OrderArguments { reason, step } = read_parameters(&http, wanted)?;
    let reason = match caller.name {
        Some(caller) if !reason.trim().is_empty() => format!("{caller}: {reason}"),
        Some(_) | None => reason,
    };
    match (&*order, step) {
        ("cancel", None) => sagas.cancel(id, &reason).await?,
        ("retry", None) => sagas.retry(id, &reason).await?,
        ("abandon", None) => sagas.abandon(id, &reason).await?,
        ("skip", Some(step)) => sagas.skip(id, &step, &reason).await?,
        ("skip", None) => {
            let message = "the step to skip is missing; write ?step=NAME&reason=WHY";
            return Err(Error::invalid(message));
        }
        ("cancel" | "retry" | "abandon", Some(_)) => {
            let message = format!("{order} applies to the whole saga; leave out the step");
            return Err(Error::invalid(message));
        }
        (_, _) => {
            let message = format!("{order:?} is unknown; use cancel, retry, skip or abandon");
            return Err(Error::new(Code::UnknownPath, message));
        }
    }
    ok(&Done { done: order, groups: None })
}
