//! Transactions across replicated actors and services.
//!
//! The core makes all decisions: [`consensus_core::transaction`] says how they work. The actors
//! here only carry out its requests:
//!
//! * `Coordinator`: one actor on each node. It runs the transactions that begin there.
//! * The replica of each group is the participant. Its leader also finishes transactions whose
//!   coordinator has failed (`recovery.rs`).
//! * [`Participant`]: a service that takes part, such as a database. Other nodes reach it by
//!   `peer_requests.rs`.

pub(crate) mod atomic_commit;
mod attempt;
mod branch;
mod builder;
mod coordinator;
mod heuristic;
mod hosting;
mod panic_guard;
mod participant;
mod peer_requests;
#[cfg(feature = "postgres")]
pub mod postgres;
mod recovery;
mod remote;
mod replies;
mod requests;
mod service;
mod services;
#[cfg(test)]
mod tests;

pub use atomic_commit::CommitProtocol;
pub(crate) use branch::PlannedCall;
pub use builder::{Append, Each, One, Part, Parts, Transaction};
pub(crate) use builder::{Home, run};
pub use bytes::Bytes;
pub use consensus_core::transaction::TransactionId;
pub(crate) use coordinator::Coordinator;
pub(crate) use heuristic::HeuristicDecision;
pub use participant::{BranchInfo, Participant, ParticipantFuture, Vote, decode_request};
pub(crate) use peer_requests::{PeerRequests, address as peer_requests_address};
pub(crate) use recovery::carry_out;
pub use remote::RemoteParticipant;
pub use service::{Service, ServiceBranch};
pub(crate) use services::{HostedGroupInfo, TransactionServices};
