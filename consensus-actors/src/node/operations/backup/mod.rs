//! Backups, and new clusters from a backup or from the disks that are left.
//!
//! * `save.rs` copies all groups at one cut, while `group/write_pause.rs` holds back
//!   new writes.
//! * `follow.rs` serves an archiver with single states, with such cuts, and with the entries in
//!   between (`entries.rs`, `spool_files.rs`).
//! * `restore.rs` and `recover.rs` write a *seed*: the first state of a new cluster. They run on
//!   files, and do not know the types of the states.
//! * Each founder gets a copy of the seed. When it hosts a group, it builds the state from the
//!   seed, and its log begins after the seed's first index (`node/data_directory/seed/first_state.rs`).

pub(crate) mod copies;
pub(crate) mod entries;
pub(crate) mod export;
pub(crate) mod follow;
pub(crate) mod last_backup;
pub(crate) mod peers;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod resume;
pub(crate) mod save;
pub(crate) mod spool_files;
#[cfg(test)]
mod wrong;

use std::sync::Arc;

/// What a node keeps for backups.
pub(in crate::node) struct Backups {
    pub(in crate::node) peers: Arc<peers::BackupPeers>,
    pub(in crate::node) spool_files: spool_files::SpoolFiles,
    pub(in crate::node) last: last_backup::LastBackup,
    /// A random number that changes with each start.
    pub(in crate::node) process_id: u64,
}
