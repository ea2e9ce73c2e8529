//! Runs transactions: their coordinator, their participants, and their recovery.

mod admission;
pub(crate) mod atomic_commit;
mod attempt;
mod branch;
mod builder;
mod claims;
mod coordinator;
pub(crate) mod forced_decision;
mod joining;
pub(crate) mod key;
mod key_users;
pub(crate) mod panic_guard;
pub(crate) mod participant;
mod peer_requests;
mod procedure;
mod recovery;
pub(crate) mod remote;
mod replies;
mod requests;
mod routing;
mod running;
pub(crate) mod service;
pub(crate) mod services;
#[cfg(test)]
mod tests;

pub use atomic_commit::CommitProtocol;
pub(crate) use branch::PlannedCall;
pub use builder::{Append, Each, One, Part, Parts, Transaction};
pub(crate) use builder::{Home, run};
pub use bytes::Bytes;
pub use consensus_core::transaction::TransactionId;
pub(crate) use coordinator::Coordinator;
pub use participant::{BranchInfo, Participant, ParticipantFuture, Vote, decode_request};
pub(crate) use peer_requests::{PeerRequests, address as peer_requests_address};
pub(crate) use recovery::carry_out;
pub use remote::RemoteParticipant;
pub use service::{Service, ServiceBranch};
pub(crate) use services::TransactionServices;
