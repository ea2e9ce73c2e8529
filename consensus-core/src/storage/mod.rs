//! The formats and the recovery of what a node keeps on its disk.

pub mod identity;
pub mod journal;
pub mod snapshot;
