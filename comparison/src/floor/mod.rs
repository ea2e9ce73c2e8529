//! The floor: a program that does a part of the work which this project promises for every command.
//! No design of the project can save this part.
//!
//! A command is encoded with its field names, sent and stored with checksums, made durable on a
//! majority, and decoded and applied by all three replicas. There is nothing else: no protocol,
//! actors, sessions, replies, deadlines or snapshots. The first replica leads, and none may fail.

mod batch;
mod follower;
mod leader;

pub use follower::member;
pub use leader::durable;
