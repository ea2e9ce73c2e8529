//! Code that Raft and Multi-Paxos share, since both have a leader: election timers, priorities,
//! reads, and the start times of leases.

mod election_timer;
mod follower_reads;
mod freshness;
mod heartbeat_rounds;
mod priority;
mod read_rounds;
mod rules;
#[cfg(feature = "mutants")]
mod wrong;

pub(crate) use election_timer::ElectionTimer;
pub(crate) use follower_reads::FollowerReads;
#[cfg(feature = "mutants")]
pub(crate) use freshness::ReadBug;
pub(crate) use freshness::{Confirmed, ReadSettings, ReadState};
pub(crate) use heartbeat_rounds::{HeartbeatRounds, lease_length};
pub use priority::PRIORITY_DEFAULT;
pub(crate) use priority::election_timeouts;
pub(crate) use read_rounds::ReadRounds;
pub use rules::{ConfigError, check_lease, check_timing};
