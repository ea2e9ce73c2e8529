//! Regions: the driver alone on large clusters, and small clusters with real protocols and servers.

mod callers;
mod driver;
mod hand_over;
mod history;
mod invariants;
mod list;
mod node;
#[path = "../it/seeds.rs"]
mod seeds;
mod simulated;
mod snapshots;
mod transactions;
mod world;

use consensus_core::NodeId;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}
