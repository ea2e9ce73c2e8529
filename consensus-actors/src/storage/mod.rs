//! The node's files: journal and snapshots.

pub(crate) mod durable_file;
pub(crate) mod group_files;
pub(crate) mod journal;
pub(crate) mod operator_files;
pub(crate) mod snapshots;
