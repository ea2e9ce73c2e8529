//! The node's files: journal, snapshots, and the rows of families on disk.

pub(crate) mod durable_file;
pub(crate) mod group_files;
pub(crate) mod journal;
pub(crate) mod operator_files;
pub(crate) mod rows;
pub(crate) mod snapshots;
