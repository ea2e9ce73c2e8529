//! Cuts links between the nodes of a `dev` cluster, to show what a partition does.

use std::collections::BTreeSet;

use actix_web::{HttpResponse, web};
use consensus_core::NodeId;
use serde::Deserialize;
use serde_json::json;

use super::{Parameters, read_parameters};
use crate::{
    base::error::{Code, Error, Result},
    node::Shared,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cut {
    /// The ids of the peers, with commas. None heals all links.
    #[serde(default)]
    peers: String,
}

/// Drops all frames to and from the given peers, and no others.
pub(super) async fn cut(node: web::Data<Shared>, cut: Parameters<Cut>) -> Result<HttpResponse> {
    if &*node.cluster != "dev" || node.security.tls.is_some() {
        let message = "links can be cut only in a cluster that `dev` has started";
        return Err(Error::new(Code::OrderRefused, message));
    }
    let Cut { peers } = read_parameters(cut, "?peers=2,3")?;
    let peers =
        peers.split_terminator(',').map(str::parse).collect::<Result<BTreeSet<NodeId>, _>>();
    let peers = peers.map_err(|error| Error::new(Code::InvalidArgument, format!("{error}")))?;
    let answer = json!({ "cut_from": peers });
    node.identity.failure_detector.set_cut(peers);
    Ok(HttpResponse::Ok().json(answer))
}
