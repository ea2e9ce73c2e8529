//! The protocols: for logs, single values, atomic commit, eventual consistency and sagas.

pub mod atomic_commit;
pub mod decisions;
#[doc(hidden)]
pub mod directory;
#[cfg(feature = "epaxos")]
pub mod epaxos;
pub mod eventual;
pub(crate) mod leadership;
pub(crate) mod log_protocol;
pub mod multi_paxos;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod pbft;
pub mod raft;
pub mod regions;
pub mod saga;
pub(crate) mod sim_hooks;
pub(crate) mod single_decree;
pub(crate) mod tail;
#[cfg(feature = "zab")]
pub mod zab;
