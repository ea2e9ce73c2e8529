//! Regions: the driver alone on large clusters, and small clusters with real protocols and servers.

mod callers;
mod driver;
mod node;
mod simulated;
mod snapshots;
mod world;

use consensus_core::NodeId;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}
