//! What faults, operators and updates do to a group that replicates a log.

pub(super) mod byzantine;
pub(super) mod clocks;
pub(super) mod disks;
pub(super) mod events;
pub(super) mod key_changes;
pub(super) mod lease_faults;
pub(super) mod leases;
pub(super) mod membership;
pub(super) mod operators;
pub(super) mod releases;
pub(super) mod rollout;
