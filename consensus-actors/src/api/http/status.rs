//! The state of the node and its groups.

use actix_web::HttpResponse;

use super::{
    Request, changes, ok,
    rule::{hide_keys_of_node, hide_keys_of_regions},
};
use crate::{
    answers::{Argument, Diagnoses, Groups, IndexRow, Interface, Operation, Overview},
    api::findings::{Findings, cluster::Cluster},
    base::error::Result,
    config::sharding::family_or_own_name,
    node::{
        access::authorization::role_for,
        health::{
            diagnosis, overview,
            readiness::{dead_reason, unready_reason},
            status::describe_node,
        },
        operations::membership::list::describe_members,
    },
    saga::hosting::sagas_of,
};

/// Answers with 200, unless only a restart can help the node.
pub(super) async fn livez(request: Request) -> Result<HttpResponse> {
    let (mut response, text) = match dead_reason(&request.node) {
        None => (HttpResponse::Ok(), "ok\n".to_owned()),
        Some(reason) => (HttpResponse::ServiceUnavailable(), format!("not alive: {reason}\n")),
    };
    Ok(response.content_type("text/plain; charset=utf-8").body(text))
}

/// Answers with 200 if the node serves all its groups, otherwise with 503 and the reason. With
/// `?group=NAME`, only that group or family counts.
pub(super) async fn readyz(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = request;
    let arguments = super::url_arguments(&http).unwrap_or_default();
    let only = arguments.iter().find(|(name, _)| name == "group").map(|(_, group)| group.as_str());
    let (mut response, text) = match unready_reason(&node, only) {
        None => (HttpResponse::Ok(), "ok\n".to_owned()),
        // The reason names groups, nodes and their addresses.
        Some(_) if super::server::is_public(&http) => {
            (HttpResponse::ServiceUnavailable(), "not ready\n".to_owned())
        }
        Some(reason) => (HttpResponse::ServiceUnavailable(), format!("not ready: {reason}\n")),
    };
    Ok(response.content_type("text/plain; charset=utf-8").body(text))
}

/// Returns the state of the node and each of its groups. With `?diagnose=true`, `nodes` has the
/// diagnoses of all nodes that answer.
pub(super) async fn status(request: Request) -> Result<HttpResponse> {
    let arguments = super::url_arguments(&request.http).unwrap_or_default();
    if arguments.iter().any(|(name, value)| name == "diagnose" && value == "true") {
        return ok(&diagnose(&request).await);
    }
    let mut status = describe_node(&request.node);
    hide_keys_of_node(&request, &mut status);
    ok(&status)
}

async fn diagnose(request: &Request) -> Diagnoses {
    let node = &request.node;
    let mut diagnoses = diagnosis::with_placement(node).await;
    hide_keys_of_regions(request, &mut diagnoses.placement);
    for status in &mut diagnoses.nodes {
        hide_keys_of_node(request, status);
    }
    #[cfg(feature = "workflows")]
    let diagnoses = Diagnoses { workflows: super::runs::halted_runs(node).await, ..diagnoses };
    diagnoses
}

pub(super) async fn findings(request: Request) -> Result<HttpResponse> {
    let answer = diagnose(&request).await;
    let mut found = Findings::default();
    Cluster::new(&answer).check(&mut found);
    for group in answer.nodes[0].groups.iter().filter(|group| group.sagas && group.leader.is_some())
    {
        // If the group does not answer, another finding says so.
        let stuck = async { sagas_of(&request.node, &group.name)?.stuck(None).await }.await;
        for saga in stuck.iter().flatten() {
            found.add_stuck_saga(&group.name, &format!("{:032x}", saga.id.0));
        }
    }
    ok(&serde_json::json!({ "findings": found }))
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct OverviewParameters {
    #[serde(default)]
    group: String,
    peers: Option<bool>,
}

pub(super) async fn overview(request: Request) -> Result<HttpResponse> {
    let OverviewParameters { group, peers } =
        super::read_parameters(&request.http, "?group=NAME&peers=false")?;
    let overview = overview::overview(&request.node, &group, peers != Some(false)).await;
    Ok(HttpResponse::Ok().json(Overview {
        caller: request.caller().name.clone(),
        role: request.caller().role.to_string(),
        dev_base_port: super::dev::base_port(&request.node),
        ..overview
    }))
}

/// Returns the effective settings and their sources.
pub(super) async fn config(request: Request) -> Result<HttpResponse> {
    let Request { node, .. } = request;
    ok(&node.settings.current().shown())
}

pub(super) async fn members(request: Request) -> Result<HttpResponse> {
    ok(&describe_members(&request.node).await)
}

/// Lists the groups by name.
pub(super) async fn groups(request: Request) -> Result<HttpResponse> {
    let Request { node, .. } = request;
    let groups = node.groups.all();
    ok(&Groups { groups: groups.keys().collect::<Vec<_>>() })
}

/// Returns the commands and queries of a group, with their arguments, and the level of each query.
pub(super) async fn group(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [name, ..], .. } = request;
    let group = node.catalog.group_or_family(&name)?;
    let interface = group.kind.state.interface;
    let describe =
        |operations: &[consensus_core::Operation], are_queries: bool| -> Vec<Operation> {
            let describe = |operation: &consensus_core::Operation| {
                let arguments = operation
                    .arguments
                    .iter()
                    .map(|argument| Argument {
                        name: argument.name.into(),
                        r#type: argument.kind.into(),
                    })
                    .collect();
                let read = are_queries.then(|| match group.is_eventual() {
                    true => "one".into(),
                    false => (group.kind.state.read_level)(operation.name).to_string(),
                });
                let role = role_for(&group, operation.name, !are_queries).to_string();
                Operation {
                    name: operation.name.into(),
                    arguments,
                    doc: operation.doc.into(),
                    read,
                    role,
                }
            };
            operations
                .iter()
                .filter(|operation| group.kind.offers(operation.name))
                .map(describe)
                .collect()
        };
    let indexes = group.kind.offered_indexes().map(|index| IndexRow {
        name: index.definition.name.into(),
        version: index.definition.version,
        r#type: index.value_type.into(),
        doc: index.doc.into(),
        total: index.definition.is_total,
    });
    let keyspace = group.table().map(|_| family_or_own_name(&group.name));
    ok(&Interface {
        name: name.clone(),
        commands: describe(interface.commands, false),
        queries: describe(interface.queries, true),
        indexes: indexes.collect(),
        keyed: node.catalog.is_family(&name),
        members: changes::member_roles(group.as_ref()),
        deadline_ms: node.settings.deadline_of(keyspace.unwrap_or(&name)).as_millis() as u64,
        keyspace: keyspace.map(str::to_owned),
        tables: node
            .catalog
            .first_group(&name)
            .map(|all| all.kind.table_families(&name))
            .unwrap_or_default(),
    })
}
