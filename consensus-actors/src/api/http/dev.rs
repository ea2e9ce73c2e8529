//! What only the nodes of `dev` do: they cut links, end on request, and answer each other's consoles.

use std::collections::BTreeSet;

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{self, HeaderValue},
};
use consensus_core::NodeId;
use serde::Deserialize;

use super::{Request, ok, read_parameters};
use crate::{
    answers::{CutLinks, numbers},
    base::error::{Code, Error, Result},
    node::{Shared, lifecycle::parent},
};

/// The exit code that a shell reports after `kill -9`.
const KILLED: i32 = 137;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cut {
    /// The ids of the peers, with commas. None heals all links.
    #[serde(default)]
    peers: String,
}

/// Drops all frames to and from the given peers, and no others.
pub(super) async fn cut(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = request;
    if &*node.cluster != "dev" || node.security.tls.is_some() {
        let message = "links can be cut only in a cluster that `dev` has started";
        return Err(Error::new(Code::OrderRefused, message));
    }
    let Cut { peers } = read_parameters(&http, "?peers=2,3")?;
    let peers =
        peers.split_terminator(',').map(str::parse).collect::<Result<BTreeSet<NodeId>, _>>();
    let peers = peers.map_err(|error| Error::invalid(format!("{error}")))?;
    let answer = CutLinks { cut_from: numbers(peers.iter().copied()) };
    node.identity.failure_detector.set_cut(peers);
    ok(&answer)
}

/// Ends the process without a shutdown, and without an answer.
pub(super) async fn kill(request: Request) -> Result<HttpResponse> {
    if base_port(&request.node).is_none() {
        return Err(Error::new(
            Code::OrderRefused,
            "only a node that `dev` has started can be killed",
        ));
    }
    parent::allow_restart();
    std::process::exit(KILLED)
}

/// Returns the `--base-port` of `dev`, if that has started this node.
pub(super) fn base_port(node: &Shared) -> Option<u16> {
    let port = node.http?.port();
    let is_plain_dev = node.settings.current().is_dev() && node.security.tls.is_none();
    if !is_plain_dev {
        return None;
    }
    port.checked_sub(node.id.number().try_into().ok()?)
}

/// Returns the HTTP ports of the nodes of `dev`, with that of the next node that may be added.
pub(super) fn ports(node: &Shared) -> impl Iterator<Item = u64> {
    base_port(node).into_iter().flat_map(|base| {
        let ids = numbers(node.identity.peer_table.peer_ids().into_iter().chain([node.id]));
        let next = ids.iter().max().map(|last| last.saturating_add(1));
        ids.into_iter().chain(next).filter(|id| *id < 100).map(move |id| u64::from(base) + id)
    })
}

/// Returns the origin of a request from the console of a node of `dev`.
pub(super) fn console_origin(node: &Shared, request: &HttpRequest) -> Option<HeaderValue> {
    let origin = request.headers().get(header::ORIGIN)?;
    let (host, port) = origin.to_str().ok()?.strip_prefix("http://")?.split_once(':')?;
    let is_local = matches!(host, "127.0.0.1" | "localhost");
    let is_dev_node = is_local && ports(node).any(|dev_port| port.parse() == Ok(dev_port));
    is_dev_node.then(|| origin.clone())
}

/// Answers a browser's question whether the console may send a request.
pub(super) fn preflight() -> HttpResponse {
    HttpResponse::NoContent()
        .insert_header((header::ACCESS_CONTROL_ALLOW_METHODS, "POST, DELETE"))
        .insert_header((
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "Idempotency-Key, Consensus-Deadline",
        ))
        .insert_header((header::ACCESS_CONTROL_MAX_AGE, "600"))
        .finish()
}
