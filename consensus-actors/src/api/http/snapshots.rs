//! The snapshots of a group or a family on this node.

use actix_web::{HttpResponse, web};
use consensus_core::snapshot::Manifest;
use serde_json::{Value, json};

use super::admin::{answer_for_groups, group_names};
use crate::{base::error::Result, node::Shared};

/// Takes a snapshot of the state that this node has applied. Answers when it is durable.
pub(super) async fn take(
    node: web::Data<Shared>,
    group: web::Path<String>,
) -> Result<HttpResponse> {
    let mut results = Vec::new();
    // One at a time, since each may need memory for a copy of its state.
    for name in group_names(&node, &group) {
        let taken = async {
            let group = node.group(&name)?;
            // Under PBFT a snapshot needs a quorum. Without one, this read fails at its deadline.
            if group.log.status.byzantine().is_some() {
                group.read_index().await?;
            }
            group.take_snapshot().await
        }
        .await;
        let taken =
            taken.map(|it| json!({ "group": name, "index": it.id.index.0, "term": it.id.term }));
        results.push((name, taken));
    }
    answer_for_groups(&group, results)
}

/// Lists the snapshots on this node, oldest first.
pub(super) async fn list(
    node: web::Data<Shared>,
    group: web::Path<String>,
) -> Result<HttpResponse> {
    let results = group_names(&node, &group).into_iter().map(|name| {
        let snapshots =
            node.group(&name).map(|it| it.log.status.snapshots().iter().map(describe).collect());
        (name, snapshots.map(|all: Vec<Value>| json!({ "snapshots": all })))
    });
    answer_for_groups(&group, results.collect())
}

fn describe(snapshot: &Manifest) -> Value {
    json!({
        "index": snapshot.cut.index.0,
        "term": snapshot.cut.term,
        "bytes": snapshot.length,
        // The time in the log, in milliseconds since 1970. It is the same on all replicas.
        "time": snapshot.at.0,
        "digest": format!("{:016x}", snapshot.id().digest),
    })
}
