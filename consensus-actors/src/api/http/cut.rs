//! Cuts links between the nodes of a `dev` cluster, to show what a partition does.

use std::collections::BTreeSet;

use actix_web::HttpResponse;
use consensus_core::NodeId;
use serde::Deserialize;

use super::{Request, ok, read_parameters};
use crate::{
    answers::{CutLinks, numbers},
    base::error::{Code, Error, Result},
};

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
    let peers = peers.map_err(|error| Error::new(Code::InvalidArgument, format!("{error}")))?;
    let answer = CutLinks { cut_from: numbers(peers.iter().copied()) };
    node.identity.failure_detector.set_cut(peers);
    ok(&answer)
}
