//! What a protocol and its host exchange: inputs, effects, entries, reads and members.

pub mod colocated_roles;
pub(crate) mod error;
pub(crate) mod instances;
pub(crate) mod log;
pub(crate) mod membership;
pub(crate) mod process;
pub mod quorum;
pub(crate) mod read;
pub mod record_mux;
pub mod role;
pub(crate) mod snapshots;
