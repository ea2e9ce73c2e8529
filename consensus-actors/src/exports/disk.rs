//! The disk of a node, for programs that replace it with
//! [`NodeBuilder::disk`](crate::NodeBuilder::disk).

pub use crate::surroundings::{
    SystemDisk,
    disk::{Disk, File, Kind, Lock, Open},
};
