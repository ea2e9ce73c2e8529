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

#[cfg(feature = "postgres")]
pub use crate::participants::postgres;
pub use crate::transactions::{
    Append, BranchInfo, Bytes, CommitProtocol, Each, One, Part, Participant, ParticipantFuture,
    Parts, RemoteParticipant, Service, ServiceBranch, Transaction, TransactionId, Vote,
    decode_request,
};
