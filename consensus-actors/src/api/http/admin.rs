//! Operators' requests to a group.

use actix_web::{HttpRequest, HttpResponse, web};
use consensus_core::{Capability, Index, NodeId, client::Admin};
use serde::Deserialize;

use super::{Request, deadline, ok};
use crate::{
    answers::{Groups, PassedOver, Transferred},
    base::error::{Code, Error, Result},
    config::sharding::{family_of, first_groups, is_split_off},
    group::hosted::Group,
    node::Shared,
};

/// The new leader. Without one, the most suitable node is chosen.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transfer {
    to: Option<NodeId>,
}

/// Transfers the leadership of a group or a family, and answers with the new leaders.
pub(super) async fn transfer(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [group, ..], body, .. } = request;
    let Transfer { to } = if body.is_empty() { read_url(&http)? } else { read_body(&body)? };
    if !body.is_empty() && to.is_some() && read_url(&http).is_ok_and(|url| url.to.is_some()) {
        let message = "`to` is named twice; give it in the URL or in the body";
        return Err(Error::invalid(message));
    }
    let deadline = deadline(&http)?;
    let mut names = group_names(&node, &group);
    // A node can lead only the regions of which it has replicas.
    let can_lead = |name: &String| {
        let Some(group) = node.groups.find(name) else { return true };
        let Some(to) = to else { return true };
        !group.is_placed() || group.log.status.membership().is_voter(to)
    };
    if names.iter().any(can_lead) {
        names.retain(can_lead);
    }
    let groups: Vec<_> =
        names.iter().map(|name| node.catalog.group(name)).collect::<Result<_>>()?;
    for group in &groups {
        group
            .protocol
            .check(Capability::Leader)
            .map_err(|reason| Error::new(Code::OrderRefused, reason))?;
    }
    // All transfers run at once, so that one deadline holds for the request.
    let transfers = groups.iter().map(|group| group.admin(Admin::Transfer { to }, deadline));
    let results = crate::base::runtime::join_all(transfers)
        .await
        .into_iter()
        .map(|replied| Ok(Transferred { leader: replied?.reply.get().parse().ok() }));
    answer_for_groups(&group, names.into_iter().zip(results).collect())
}

/// Returns the groups of a family. Any other name stands for itself.
pub(super) fn group_names(node: &Shared, name: &str) -> Vec<String> {
    let mut split_off = node.groups.all();
    split_off.retain(|group, region| {
        is_split_off(group) && family_of(group) == Some(name) && region.is_routed()
    });
    let roots = first_groups(name, node.groups.family_size(name).unwrap_or(0));
    roots.chain(split_off.into_keys()).collect()
}

/// Returns the groups of a family, or the group of this name.
pub(super) fn groups(node: &Shared, name: &str) -> Result<Vec<std::sync::Arc<Group>>> {
    node.check_membership()?;
    group_names(node, name).iter().map(|name| node.catalog.group(name)).collect()
}

/// Returns the same without the regions that were split off. The roots route to these.
pub(super) fn roots(node: &Shared, name: &str) -> Result<Vec<std::sync::Arc<Group>>> {
    node.check_membership()?;
    if let Some(family) =
        family_of(name).filter(|family| is_split_off(name) && node.catalog.is_family(family))
    {
        return Err(Error::invalid(format!("{name:?} is a region; name the family {family:?}")));
    }
    node.catalog.roots(name)
}

/// Does the same for a request about stored states, which the partitions of a keyspace are not.
pub(super) fn roots_with_states(node: &Shared, name: &str) -> Result<Vec<std::sync::Arc<Group>>> {
    let groups = roots(node, name)?;
    if groups[0].table() == Some("") {
        return Err(node.catalog.first_group(name)?.kind.without_table(name));
    }
    Ok(groups)
}

/// Answers with the result of a group, or with those of a family under `groups`.
pub(super) fn answer_for_groups(
    name: &str,
    results: Vec<(String, Result<impl serde::Serialize>)>,
) -> Result<HttpResponse> {
    let all = results.len();
    let failed = results.iter().filter(|(_, result)| result.is_err()).count();
    let mut groups = consensus_core::sorted::SortedMap::new();
    for (group, result) in results {
        if group == name {
            return ok(&result?);
        }
        let value = result.map_err(|error| {
            error.with_prefix(&format!("failed for {failed} of {all} groups, first for {group}: "))
        })?;
        groups.insert(group, value);
    }
    ok(&Groups { groups })
}

/// The entry to skip.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PassOver {
    index: u64,
}

/// Makes all replicas skip an entry that no program can read, or the call before which they hold.
pub(super) async fn pass_over(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [group, ..], .. } = request;
    let group = node.catalog.group(&group)?;
    let query = web::Query::<PassOver>::from_query(http.query_string()).map_err(|error| {
        let message = format!(
            "the URL does not say which entry to skip: {error}; add ?index=12, with the index at \
             which the group has stopped, as `status` shows it"
        );
        Error::invalid(message)
    })?;
    let index = query.index;
    let is_one_call = group.failable_call_in(Index(index)).is_some();
    group.pass_over(Index(index), deadline(&http)?).await?;
    ok(&PassedOver { passed_over: index, is_one_call })
}

fn read_url(request: &HttpRequest) -> Result<Transfer> {
    let transfer = web::Query::from_query(request.query_string());
    transfer.map(web::Query::into_inner).map_err(|error| {
        let message = format!(
            "the URL does not name a valid new leader: {error}; add ?to=2, or leave it out to let \
             the leader choose"
        );
        Error::invalid(message)
    })
}

fn read_body(body: &[u8]) -> Result<Transfer> {
    crate::base::json::read(body).map_err(|error| {
        let message = format!(
            "the body does not name a valid new leader: {error}; send {{\"to\":2}}, or no body to \
             let the leader choose"
        );
        Error::new(Code::MalformedBody, message)
    })
}
