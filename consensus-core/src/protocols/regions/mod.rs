//! Regions: the groups of a sharded family, each with a few replicas somewhere in the cluster.
//!
//! 1. Nodes send each other [`Report`]s of the groups that they lead. Calls are routed by these.
//! 2. The [`Driver`] runs on the directory's leader, and writes moves into the [`RegionMap`].
//! 3. Each node starts and deletes its [`LocalReplicas`] as the map says.
//! 4. The leader of a region takes the [`Step`]s of a move, and reports the result to the map.
//!
//! Two rules make this safe with any delay. A [`ReplicaId`] is never used twice, so the protocols
//! see a node that returns to a region as a new member. And the map drops a replica only after the
//! region has committed its removal.
//!
//! This module is for the framework's host. Programs do not use it.

mod driver;
pub(crate) mod invariants;
mod local;
mod map;
mod mutant;
mod replica_id;
mod report;
mod splits;
mod steps;
#[cfg(feature = "mutants")]
mod wrong;

pub use driver::{Action, Driver, Limits};
pub use local::{LocalReplica, LocalReplicas};
pub use map::{Command, Move, NodeRecord, Reason, Region, RegionKeys, RegionMap};
#[cfg(not(feature = "mutants"))]
pub(crate) use mutant::Mutant;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use replica_id::{NODE_ID_MAX, ReplicaId};
pub use report::{HostedFamily, Led, Report, Reports, Size, leaders};
pub use splits::root_of;
pub use steps::Step;
