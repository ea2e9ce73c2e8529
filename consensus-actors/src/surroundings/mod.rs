//! Everything that a node uses of the world outside: network, disk, clocks, threads, memory and
//! random numbers.
//!
//! A node gets one [`Surroundings`] when it starts, and reaches the outside in no other way. A
//! program may replace the network and the disk. The simulation of whole nodes replaces everything.
//! The crate's `clippy.toml` lists the direct calls that the code of a node must not make.
//!
//! Monotonic time is not in here. It comes from tokio, whose clock the simulation pauses.

pub(crate) mod disk;
mod disk_path;
mod limits;
mod memory;
pub(crate) mod network;
mod platform;
mod runners;
pub(crate) mod system_disk;
mod tcp;
mod thread;
mod workers;

use std::{path::PathBuf, sync::Arc};

#[cfg(feature = "simulation")]
pub(crate) use self::thread::Executor;
use self::{disk::Disk, network::Network};
pub(crate) use self::{
    disk_path::{DiskPath, FileCursor},
    limits::{FRAME_BYTES_MAX, Limits},
    memory::Memory,
    platform::{Job, Platform, SystemPlatform, hash_file},
    tcp::keep_alive,
    thread::{StopOnDrop, Thread},
    workers::Workers,
};
pub use self::{system_disk::SystemDisk, tcp::Tcp};
use crate::base::clock::{NodeTimeSource, TimeSource};

/// The world outside of one node.
#[derive(Clone)]
pub(crate) struct Surroundings {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clocks: Arc<dyn TimeSource>,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) limits: Limits,
}

impl Surroundings {
    /// Returns the surroundings of a process on this machine.
    pub(crate) fn of_this_machine() -> Self {
        Self {
            network: Arc::new(Tcp),
            disk: Arc::new(SystemDisk),
            clocks: Arc::new(NodeTimeSource),
            platform: Arc::new(SystemPlatform),
            limits: Limits::REAL,
        }
    }

    /// Returns a path on the node's disk.
    pub(crate) fn path(&self, path: impl Into<PathBuf>) -> DiskPath {
        DiskPath::new(Arc::clone(&self.disk), path)
    }
}

impl std::fmt::Debug for Surroundings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Surroundings").finish_non_exhaustive()
    }
}
