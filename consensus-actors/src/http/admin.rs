//! Operators' requests to a group.

use actix_web::{HttpRequest, HttpResponse, web};
use consensus_core::{Index, NodeId, client::Admin};
use serde::Deserialize;
use serde_json::json;

use super::deadline;
use crate::{
    error::{Code, Error, Result},
    node::Shared,
};

/// The new leader. Without one, the most suitable node is chosen.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transfer {
    to: Option<NodeId>,
}

/// Transfers the leadership of a group, and answers with the new leader.
pub(super) async fn transfer(
    node: web::Data<Shared>,
    group: web::Path<String>,
    request: HttpRequest,
    body: web::Bytes,
) -> Result<HttpResponse> {
    let group = node.group(&group)?;
    let Transfer { to } = if body.is_empty() { read_url(&request)? } else { read_body(&body)? };
    let leader = group.admin(Admin::Transfer { to }, deadline(&request)?).await?.reply;
    Ok(HttpResponse::Ok().json(json!({ "leader": leader })))
}

/// The entry to skip.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PassOver {
    index: u64,
}

/// Makes all replicas skip an entry at which they have stopped because no program can read it.
pub(super) async fn pass_over(
    node: web::Data<Shared>,
    group: web::Path<String>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let group = node.group(&group)?;
    let query = web::Query::<PassOver>::from_query(request.query_string()).map_err(|error| {
        let message = format!(
            "the URL does not say which entry to skip: {error}; add ?index=12, with the index at \
             which the group has stopped, as `status` shows it"
        );
        Error::new(Code::InvalidArgument, message)
    })?;
    let index = query.index;
    group.pass_over(Index(index), deadline(&request)?).await?;
    Ok(HttpResponse::Ok().json(json!({ "passed_over": index })))
}

fn read_url(request: &HttpRequest) -> Result<Transfer> {
    let transfer = web::Query::from_query(request.query_string());
    transfer.map(web::Query::into_inner).map_err(|error| {
        let message = format!(
            "the URL does not name a valid new leader: {error}; add ?to=2, or leave it out to let \
             the leader choose"
        );
        Error::new(Code::InvalidArgument, message)
    })
}

fn read_body(body: &[u8]) -> Result<Transfer> {
    serde_json::from_slice(body).map_err(|error| {
        let message = format!(
            "the body does not name a valid new leader: {error}; send {{\"to\":2}}, or no body to \
             let the leader choose"
        );
        Error::new(Code::MalformedBody, message)
    })
}
