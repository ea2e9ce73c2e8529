//! Two services outside of the cluster that take part in transactions, as databases would.
//!
//! Each desk books the ids of operations. Its data survives all faults, and most nodes can reach it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{
    Node, Result,
    transaction::{
        BranchInfo, Bytes, Participant, ParticipantFuture, ServiceBranch, TransactionId, Vote,
        decode_request,
    },
};
use tokio::time::sleep;

use crate::base::sync::lock;

const NAMES: [&str; 2] = ["front desk", "back desk"];

/// How long a request takes to reach a desk. Its node may crash meanwhile.
const LATENCY: Duration = Duration::from_millis(3);

/// The desks of one cluster.
#[derive(Clone, Default)]
pub(super) struct Desks(pub(super) [Desk; 2]);

#[derive(Clone, Default)]
pub(super) struct Desk(Arc<Mutex<Book>>);

#[derive(Default)]
struct Book {
    prepared: BTreeMap<TransactionId, (BranchInfo, u64)>,
    booked: BTreeSet<u64>,
    requests: usize,
}

impl Desks {
    /// Adds the desks to a node. Node 1 lacks the first and node 2 the second, so that they must
    /// reach these through their peers.
    pub(super) fn add_to(&self, node: &Node) -> Result {
        for ((desk, name), lacking_node) in self.0.iter().zip(NAMES).zip(1..) {
            if node.id() != lacking_node {
                node.participant(name, desk.clone())?;
            }
        }
        Ok(())
    }

    /// Returns a branch for each desk that books an operation.
    pub(super) fn branches(node: &Node, operation: u64) -> [ServiceBranch<()>; 2] {
        NAMES.map(|name| node.remote_participant(name).call(&operation).expect("it can be encoded"))
    }

    /// Returns the branches that wait for their decisions, each with its operation.
    pub(super) fn prepared(&self) -> Vec<(BranchInfo, u64)> {
        self.0.iter().flat_map(|desk| lock(&desk.0).prepared.clone().into_values()).collect()
    }
}

impl Desk {
    /// Returns how often it was asked to prepare a branch.
    pub(super) fn requests(&self) -> usize {
        lock(&self.0).requests
    }

    pub(super) fn has_booked(&self, operation: u64) -> bool {
        lock(&self.0).booked.contains(&operation)
    }
}

impl Participant for Desk {
    fn prepare(&self, info: BranchInfo, request: Bytes) -> ParticipantFuture<'_, Result<Vote>> {
        Box::pin(async move {
            sleep(LATENCY).await;
            lock(&self.0).requests += 1;
            let operation: u64 = decode_request(&request)?;
            if info.id.0.is_multiple_of(16) {
                return Ok(Vote::No("the desk is closed".to_owned()));
            }
            if info.id.0.is_multiple_of(15) {
                return Ok(Vote::Conflict);
            }
            lock(&self.0).prepared.insert(info.id, (info, operation));
            // A database may wait for its standby after it has stored the branch.
            if info.id.0.is_multiple_of(41) {
                sleep(Duration::from_millis(2_500)).await;
            }
            Vote::yes(&())
        })
    }

    fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async move {
            sleep(LATENCY).await;
            let mut book = lock(&self.0);
            if let Some((_, operation)) = book.prepared.remove(&id) {
                tracing::debug!(target: "caller", "a desk books operation {operation} in {id}");
                assert!(book.booked.insert(operation), "operation {operation} is booked twice");
            }
            Ok(())
        })
    }

    fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async move {
            sleep(LATENCY).await;
            if let Some((_, operation)) = lock(&self.0).prepared.remove(&id) {
                tracing::debug!(target: "caller", "a desk drops operation {operation} in {id}");
            }
            Ok(())
        })
    }

    fn in_doubt(&self) -> ParticipantFuture<'_, Result<Vec<BranchInfo>>> {
        Box::pin(
            async move { Ok(lock(&self.0).prepared.values().map(|(info, _)| *info).collect()) },
        )
    }
}
