//! Membership changes, in all groups of the cluster or in one.

use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use consensus_core::NodeId;
use serde::Deserialize;

use super::{Request, deadline, ok};
use crate::{
    answers::{Change, GroupMember, to_json},
    base::error::{Code, Error, Result},
    group::hosted::Group,
    node::{
        Shared,
        operations::membership::{
            approvals, changes, list,
            new_node::{LAUNCH_TIMEOUT, await_address},
            request::{MemberRole, MembershipRequest},
        },
    },
};

/// How long a request waits for a change. After that, the answer says that the change continues.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of a request, in the URL or the body.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeArguments {
    /// The new node.
    id: Option<NodeId>,
    /// The new node's address for peers. Default: the address that this node knows.
    address: Option<String>,
    r#as: Option<MemberRole>,
    /// The only group whose membership changes.
    group: Option<String>,
    /// Whether to return only the effect of the change, without making it.
    preview: Option<bool>,
}

impl ChangeArguments {
    fn read(request: &HttpRequest, body: &[u8]) -> Result<Self> {
        let refused = |code, error: String| {
            let message = format!(
                "the request does not describe a membership change: {error}; send {{\"id\":4,\
                 \"address\":\"127.0.0.1:4804\"}}, or add ?preview=true to see only the effect"
            );
            Error::new(code, message)
        };
        let url = web::Query::<Self>::from_query(request.query_string());
        let url = url.map_err(|error| refused(Code::InvalidArgument, error.to_string()))?;
        if body.is_empty() {
            return Ok(url.into_inner());
        }
        let body: Self = crate::base::json::read(body)
            .map_err(|error| refused(Code::MalformedBody, error.to_string()))?;
        let url = url.into_inner();
        let in_both = [
            ("id", body.id.is_some() && url.id.is_some()),
            ("address", body.address.is_some() && url.address.is_some()),
            ("as", body.r#as.is_some() && url.r#as.is_some()),
            ("group", body.group.is_some() && url.group.is_some()),
            ("preview", body.preview.is_some() && url.preview.is_some()),
        ];
        if let Some((name, _)) = in_both.iter().find(|(_, is_in_both)| *is_in_both) {
            return Err(refused(Code::InvalidArgument, format!("`{name}` is named twice")));
        }
        Ok(Self {
            id: body.id.or(url.id),
            address: body.address.or(url.address),
            r#as: body.r#as.or(url.r#as),
            group: body.group.or(url.group),
            preview: body.preview.or(url.preview),
        })
    }

    /// Returns the id and address of the new node. A node that waits to be added has reported its
    /// address.
    async fn new_node(&self, node: &Shared) -> Result<(NodeId, String)> {
        let id = self.id.ok_or_else(|| {
            let message = "the id of the new node is missing; choose one that was never used";
            Error::invalid(message)
        })?;
        if let Some(address) = &self.address {
            return Ok((id, address.clone()));
        }
        let address = await_address(node, id, LAUNCH_TIMEOUT).await.ok_or_else(|| {
            let remedy = if node.identity.auth.is_some() {
                "start the node with --join, and run `keys approve` here with the public.json that \
                 lists it"
            } else {
                "give the address, or start the node first, with --join"
            };
            let message = format!("the address of {id} is unknown; {remedy}");
            Error::invalid(message)
        })?;
        Ok((id, address))
    }
}

/// Parses the id of a member in a path.
pub(super) fn parse_member_id(text: &str) -> Result<NodeId> {
    text.parse()
        .map_err(|error| Error::invalid(format!("{text:?} is not the id of a member: {error}")))
}

/// Adds a member.
pub(super) async fn add(request: Request) -> Result<HttpResponse> {
    let Request { node, http, body, .. } = request;
    let arguments = ChangeArguments::read(&http, &body)?;
    let (id, address) = arguments.new_node(&node).await?;
    let role = arguments.r#as.unwrap_or_default();
    let change_request = MembershipRequest::Add { node: id, address, role };
    carry_out(&node, change_request, arguments, &http).await
}

pub(super) async fn promote(request: Request) -> Result<HttpResponse> {
    change_member(request, |node| MembershipRequest::Promote { node }).await
}

pub(super) async fn demote(request: Request) -> Result<HttpResponse> {
    change_member(request, |node| MembershipRequest::Demote { node }).await
}

pub(super) async fn remove(request: Request) -> Result<HttpResponse> {
    change_member(request, |node| MembershipRequest::Remove { node }).await
}

async fn change_member(
    request: Request,
    change: fn(NodeId) -> MembershipRequest,
) -> Result<HttpResponse> {
    let Request { node, http, path: [id, ..], body, .. } = &request;
    let arguments = ChangeArguments::read(http, body)?;
    carry_out(node, change(parse_member_id(id)?), arguments, http).await
}

/// Replaces a member with another node.
pub(super) async fn replace(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [dead, ..], body, .. } = request;
    let arguments = ChangeArguments::read(&http, &body)?;
    let (new, address) = arguments.new_node(&node).await?;
    carry_out(
        &node,
        MembershipRequest::Replace { dead: parse_member_id(&dead)?, new, address },
        arguments,
        &http,
    )
    .await
}

/// Replaces the acceptors, although too few of them are left.
pub(super) async fn accept_loss(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = request;
    let is_preview = ChangeArguments::read(&http, &[])?.preview == Some(true);
    ok(&changes::accept_loss(&node, is_preview).await?)
}

/// Approves the change in the node's directory of keys.
pub(super) async fn approve_keys(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = request;
    let is_preview = ChangeArguments::read(&http, &[])?.preview == Some(true);
    let keys = approvals::read_keys(&node)?;
    ok(&approvals::approve(&node, keys, is_preview).await?)
}

/// Makes a change, or returns only its effect.
async fn carry_out(
    node: &Shared,
    change_request: MembershipRequest,
    arguments: ChangeArguments,
    request: &HttpRequest,
) -> Result<HttpResponse> {
    let only = arguments.group.as_deref();
    if arguments.preview == Some(true) {
        return ok(&changes::preview(node, &change_request, only).await?);
    }
    let timeout = deadline(request)?.unwrap_or(CHANGE_TIMEOUT);
    Ok(progress(&changes::carry_out(node, &change_request, only, timeout).await?))
}

/// Answers with 200 if a change is done, and otherwise with 202.
pub(super) fn progress(change: &Change) -> HttpResponse {
    if change.done { HttpResponse::Ok() } else { HttpResponse::Accepted() }.json(to_json(change))
}

/// Returns the role of each member in a group.
pub(super) fn member_roles(group: &Group) -> Vec<GroupMember> {
    let status = group.status();
    let part = |member: NodeId| {
        let role = list::role(&status.membership, member);
        GroupMember { id: member.number(), role: role.into(), leads: status.leader == Some(member) }
    };
    status.membership.members().map(part).collect()
}
