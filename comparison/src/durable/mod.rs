//! Support for peers that run as three processes with durable logs: a log file with group commit,
//! messages over TCP, and processes that end together with the cell.

mod cluster;
mod file;
mod wire;

pub use cluster::{Cluster, Member, ReplicaSetup};
pub use file::LogFile;
pub use wire::{Incoming, encode, frame};
