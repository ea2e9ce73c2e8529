//! The routes that workflows have beyond those of any family, and their runs that need an operator.

use std::time::Duration;

use actix_web::{HttpResponse, http::header::ContentType};
use consensus_core::WallTime;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::{Request, calls, ok, read_parameters};
use crate::{
    answers::{HaltedRuns, Keys},
    base::{
        duration::IntoDuration,
        error::{Error, Result},
        runtime::join_all,
    },
    net::access::{Intent, Reach},
    node::{Shared, access::authorization::authorize},
    workflow::{
        ANSWER, Ending, OUTPUT, Status,
        runs::{BulkOrder, Runs},
    },
};

/// The default stays below the idle timeouts of usual proxies.
const WAIT_DEFAULT: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(300);

/// How long metrics and `doctor` wait for a workflow. If it does not answer, its groups say why.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// Signals that have waited so long for the start of their run are reported.
const LATE_START_MS: u64 = 3_600_000;

/// Returns for how long a request wants to wait.
fn read_wait(request: &Request) -> Result<Duration> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        wait: Option<String>,
    }
    let Parameters { wait } = read_parameters(&request.http, "?wait=30s")?;
    let wait = wait.as_deref().map_or(Ok(WAIT_DEFAULT), IntoDuration::into_duration)?;
    if wait > WAIT_MAX {
        let message = format!("a request waits at most {WAIT_MAX:?}; repeat it to wait for longer");
        return Err(Error::invalid(message));
    }
    Ok(wait)
}

/// Responds with the answer to a question, or with 202 if the run has not given it in time.
pub(super) async fn answer(request: Request) -> Result<HttpResponse> {
    let wait = read_wait(&request)?;
    let [family, key, question] = &request.path;
    let question = question.parse().map_err(|_| {
        let message =
            format!("{question:?} is no question; give the number with which `ask` has replied");
        Error::invalid(message)
    })?;
    let runs = Runs::named(&request.node, family)?;
    let group = calls::group(&request, Some(key), "encoded_answer", false)?;
    let answer = match timeout(wait, runs.wait_for_answer(key, question)).await {
        Ok(answer) => Some(answer?),
        Err(_) => runs.answer(key, question).await?,
    };
    let Some(answer) = answer else { return Ok(HttpResponse::Accepted().json(json!({}))) };
    let value = (group.kind.reply_to_json)(&format!("{ANSWER}{}", answer.name))(&answer.value)?;
    Ok(HttpResponse::Ok()
        .content_type(ContentType::json())
        .body(format!(r#"{{"answer":{value}}}"#)))
}

/// Answers with the end of a run, or with 202 if it has not ended in time.
pub(super) async fn result(request: Request) -> Result<HttpResponse> {
    let wait = read_wait(&request)?;
    let [family, key, _] = &request.path;
    let runs = Runs::named(&request.node, family)?;
    let group = calls::group(&request, Some(key), "encoded_ending", false)?;
    let ending = if let Ok(ending) = timeout(wait, runs.wait(key)).await {
        ending?
    } else {
        let summary = runs.summary(key).await?;
        if summary.ended_at.is_none() {
            let mut body = json!({ "status": summary.status });
            if let Some(error) = summary.error {
                body["error"] = error.into();
            }
            return Ok(HttpResponse::Accepted().json(body));
        }
        runs.wait(key).await?
    };
    let mut body = json!({ "status": ending.status() });
    match ending {
        Ending::Completed(output) => {
            let output = (group.kind.reply_to_json)(OUTPUT)(&output)?;
            let body = format!(r#"{{"output":{output},"status":{}}}"#, body["status"]);
            return Ok(HttpResponse::Ok().content_type(ContentType::json()).body(body));
        }
        Ending::Failed(error) => body["error"] = error.into(),
        Ending::Cancelled | Ending::Abandoned => {}
    }
    Ok(HttpResponse::Ok().json(body))
}

/// Gives an order to a page of runs, and answers with their keys and replies.
pub(super) async fn order(request: Request, order: BulkOrder) -> Result<HttpResponse> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        after: Option<String>,
        #[serde(default)]
        force: bool,
    }
    let Parameters { after, force } = read_parameters(&request.http, "?after=CURSOR&force=true")?;
    let Request { node, path: [family, ..], .. } = &request;
    let runs = Runs::named(node, family)?;
    let intent = Intent::command(order.operation(), Reach::All);
    authorize(node, request.caller(), &*node.catalog.group_or_family(family)?, &intent)?;
    let page = runs.order_page(order, force, after).await?;
    let (keys, replies) = page.items.into_iter().map(|(key, reply)| (key, json!(reply))).unzip();
    ok(&Keys { keys, replies: Some(replies), next: page.next })
}

/// Counts the stuck, held and long unstarted runs of each workflow that answers, up to a page of each.
pub(super) async fn halted_runs(node: &Shared) -> Vec<HaltedRuns> {
    let long_ago = WallTime(node.surroundings.clocks.wall().0.saturating_sub(LATE_START_MS));
    let count = async |runs: Runs| {
        let stuck = runs.with_status(Status::Stuck, None).await.ok()?.items.len();
        let held = runs.with_status(Status::Held, None).await.ok()?.items.len();
        let unstarted = runs.count_unstarted_before(long_ago).await.ok()?;
        Some(HaltedRuns { workflow: runs.name().to_owned(), stuck, held, unstarted })
    };
    let counts = Runs::all(node).into_iter().map(|runs| timeout(COUNT_TIMEOUT, count(runs)));
    join_all(counts).await.into_iter().filter_map(|counted| counted.ok()?).collect()
}
