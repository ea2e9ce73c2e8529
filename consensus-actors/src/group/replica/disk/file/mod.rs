//! The storage of a family on disk: one file for each replica, with a cache in front of it.
//!
//! A read looks at these layers in turn:
//!
//! | layer | where | file of source |
//! | --- | --- | --- |
//! | recently used rows | memory | `engine/cache.rs` |
//! | new changes, and those that are being committed | memory | `layers.rs` |
//! | *spilled* changes, for which the memory had no room until the next checkpoint | file | `engine/mod.rs` |
//! | the *checkpoint*: all rows as they were at one point of the log | file | `engine/mod.rs` |
//!
//! Only the checkpoint counts after a restart. It takes the place of a snapshot, and the log is
//! replayed from there. `replica_file.rs` opens, imports and exports it, and
//! `group/replica/disk/` decides when.
//!
//! Reads and commits block, so they must not run on a thread that sends heartbeats.

mod budget;
#[cfg_attr(not(feature = "disk"), path = "engine/disabled.rs")]
mod engine;
mod header;
mod invariants;
mod layers;
mod prefetch;
mod replica_file;
mod rewrite;

use std::collections::BTreeMap;

use bytes::Bytes;

pub(crate) use self::{
    budget::{Budget, Share},
    engine::RowView,
    header::{DirectoryId, Owner},
    layers::LayeredRows,
    prefetch::Prefetcher,
    replica_file::{AWAITS_PEER, LoadError, Loaded, ReplicaFile, SeedPart, remove_own_files},
    rewrite::Rewritten,
};

pub(crate) const FEATURE_MISSING: &str = "this program was built without storage on disk; add the feature `disk` to its dependency on \
     consensus-actors";

/// The new value of each changed row. `None` deletes the row.
pub(crate) type Changes = BTreeMap<Bytes, Option<Bytes>>;

pub(crate) const FILE_DELETED: &str = "the file of rows was deleted while it was in use";

/// The rows or changes that one layer has in a range, in the order in which they are read.
type LayerRange<'a> = Box<dyn Iterator<Item = (Bytes, Option<Bytes>)> + 'a>;

/// What the changes of a commit become.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Commit {
    /// They complete the next checkpoint, together with all that was spilled before.
    Checkpoint,
    /// They leave the checkpoint as it is.
    Spill,
}

/// How the pages of a file are protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// Format 1, which release 0.1.3 can read. Each page has a checksum beside it.
    Flat,
    /// Format 2. The file names its owner, and its checksums form a tree below its header.
    Chained,
}

/// The reason why rows cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RowError {
    /// Repeat the commit when there is room. A view fails with this if a commit has, and must be
    /// replaced by a new one.
    #[error("the disk is full")]
    Full,
    /// Nothing is wrong with the content, so try again later.
    #[error("the file of rows cannot be opened: {0}")]
    Unavailable(String),
    /// The file must be replaced by the rows of a peer.
    #[error("the file of rows is damaged: {0}")]
    Damaged(String),
    /// The disk reports errors. The file may be intact, so a restart tries it again.
    #[error("the file of rows cannot be read: {0}")]
    Unreadable(String),
    /// The file is intact, and must be left as it is.
    #[error("the file of rows belongs to {0}")]
    Foreign(String),
    /// The same holds for this one.
    #[error("another release has written the file of rows ({0}); start that release")]
    OtherRelease(String),
    /// It is unknown what the disk has, so the process must end.
    #[error("the file of rows cannot be written: {0}")]
    Unwritable(String),
}
