//! What every simulation uses: its plan, virtual time, the network, the machines, and the report.

pub(super) mod engine;
pub(super) mod failure;
pub(super) mod group;
pub(super) mod machine;
pub(super) mod network;
pub(super) mod operations;
pub(super) mod plan;
pub(super) mod report;
pub(super) mod served;
pub(super) mod shrinking;
pub(super) mod trace;
