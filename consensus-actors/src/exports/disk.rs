//! The disk of a node, for programs that replace it with
//! [`NodeBuilder::disk`](crate::NodeBuilder::disk).
//!
//! A node uses [`SystemDisk`] by default. Implement [`Disk`] and [`File`] to store its files
//! elsewhere, or to inject I/O errors in a test. [`run_subcommand`] restores or recovers a cluster
//! on such a disk.
//!
//! ```no_run
//! use consensus_actors::{Node, Result, disk::Disk};
//!
//! fn start_on(disk: impl Disk) -> Result<Node> {
//!     Node::builder().data("data").disk(disk).start()
//! }
//! ```

pub use crate::{
    api::cli::on_disk::run_subcommand,
    surroundings::{
        SystemDisk,
        disk::{Disk, File, Kind, Lock, Open},
    },
};
