//! The state of the node and its groups.

use actix_web::{HttpRequest, HttpResponse, web};
use consensus_core::sorted::SortedMap;
use serde_json::{Value, json};

use super::changes;
use crate::{
    base::error::Result,
    node::{Shared, diagnosis, status::describe_node},
};

/// Answers as long as the process handles requests.
pub(super) async fn livez() -> &'static str {
    "ok\n"
}

/// Answers with 200 if the node serves all its groups, otherwise with 503 and the reason. With
/// `?group=NAME`, only that group or family counts.
pub(super) async fn readyz(node: web::Data<Shared>, request: HttpRequest) -> HttpResponse {
    let arguments = super::url_arguments(&request).unwrap_or_default();
    let only = arguments.iter().find(|(name, _)| name == "group").map(|(_, group)| group.as_str());
    match node.unready_reason(only) {
        None => HttpResponse::Ok().body("ok\n"),
        Some(reason) => HttpResponse::ServiceUnavailable().body(format!("not ready: {reason}\n")),
    }
}

/// Returns the state of the node and each of its groups. With `?diagnose=true`, `nodes` has the
/// diagnoses of all nodes that answer.
pub(super) async fn status(node: web::Data<Shared>, request: HttpRequest) -> HttpResponse {
    let arguments = super::url_arguments(&request).unwrap_or_default();
    if arguments.iter().any(|(name, value)| name == "diagnose" && value == "true") {
        let (nodes, unfit) =
            tokio::join!(diagnosis::of_cluster(&node), changes::unfit_to_join(&node));
        return HttpResponse::Ok().json(json!({ "nodes": nodes, "unfit_to_join": unfit }));
    }
    HttpResponse::Ok().json(describe_node(&node))
}

/// Returns the effective settings and their sources.
pub(super) async fn config(node: web::Data<Shared>) -> HttpResponse {
    HttpResponse::Ok().json(node.configuration())
}

/// Lists the groups by name.
pub(super) async fn groups(node: web::Data<Shared>) -> HttpResponse {
    let groups = node.groups.all();
    HttpResponse::Ok().json(json!({ "groups": groups.keys().collect::<Vec<_>>() }))
}

/// Returns the commands and queries of a group, with their arguments, and the level of each query.
pub(super) async fn group(
    node: web::Data<Shared>,
    name: web::Path<String>,
) -> Result<HttpResponse> {
    let group = node.group_or_family(&name)?;
    let interface = group.kind.state.interface;
    let describe = |operations: &[consensus_core::Operation], are_queries: bool| -> Vec<Value> {
        let describe = |operation: &consensus_core::Operation| {
            let arguments: Vec<SortedMap<&str, &str>> = operation
                .arguments
                .iter()
                .map(|argument| SortedMap::from([("name", argument.name), ("type", argument.kind)]))
                .collect();
            let mut described =
                json!({ "name": operation.name, "arguments": arguments, "doc": operation.doc });
            if are_queries {
                let level = (group.kind.state.read_level)(operation.name).to_string();
                described["read"] = if group.is_eventual() { "one".into() } else { level.into() };
            }
            described
        };
        operations.iter().map(describe).collect()
    };
    Ok(HttpResponse::Ok().json(json!({
        "name": *name,
        "commands": describe(interface.commands, false),
        "queries": describe(interface.queries, true),
        "keyed": node.is_family(&name),
        "members": changes::member_roles(group.as_ref()),
        "deadline_ms": node.deadline_of(&name).as_millis() as u64,
    })))
}
