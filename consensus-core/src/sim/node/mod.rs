//! A node of a group that replicates a log: its process, its server and its disks.

pub(super) mod host;
pub(super) mod journal_disk;
pub(super) mod presence;
pub(super) mod process;
pub(super) mod service;
pub(super) mod snapshot_disk;
pub(super) mod snapshots;
pub(super) mod writing;
