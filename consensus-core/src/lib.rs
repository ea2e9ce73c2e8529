//! Pure, deterministic logic of a framework for replicated actors.
//!
//! Protocols, client sessions, the replica, a client's routing and retries, and the journal's
//! format and recovery, without a clock, file, socket, thread, or hidden randomness. A host (the
//! actors of `consensus-actors`, or a simulator) feeds [`Input`]s to a [`Process`] and carries out
//! its [`Effect`]s.
#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::disallowed_types)
)]

pub mod atomic_commit;
pub mod client;
pub mod clocks;
pub mod codec;
pub mod colocated_roles;
pub mod decisions;
#[doc(hidden)]
pub mod directory;
pub mod divergence;
pub mod encoding;
pub mod eventual;
pub mod identity;
mod instances;
pub mod journal;
pub mod multi_paxos;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod pbft;
pub mod phi_accrual;
pub mod quorum;
pub mod raft;
pub mod record_mux;
pub mod releases;
pub mod replica;
pub mod role;
pub mod saga;
#[doc(hidden)]
pub mod server;
pub mod sim;
pub mod snapshot;
#[doc(hidden)]
pub mod sorted;
pub mod table;
pub mod transaction;

mod change;
mod deferred_drop;
mod encoded;
mod error;
mod interface;
mod keyed;
mod leadership;
mod log;
mod log_protocol;
mod members;
mod membership;
mod mutation;
mod process;
mod read;
mod single_decree;
mod state_machine;
mod time;

pub use change::{CONTACT_BYTES_MAX, Change, ChangeError, MEMBERS_MAX};
#[deprecated(note = "renamed to `colocated_roles`")]
pub use colocated_roles as ensemble;
pub use encoded::{encoded_fields, is_default};
pub use error::{Outcome, RecoverError, SubmitError, TransferError};
pub use interface::{Argument, Form, Interface, Operation};
pub use keyed::{ForKey, Keyed, STATE_KEY_BYTES_MAX};
pub use log::{Decided, Index};
pub use log_protocol::{LogConfig, LogProtocol, StoredLog};
pub use members::{InvalidNodeId, Members, NodeId};
pub use membership::Membership;
#[allow(deprecated, reason = "the former name")]
pub use process::Seat;
pub use process::{
    Address, Effect, Effects, GroupId, Input, Process, RoleId, Status, Submission, Ticket, Token,
};
/// The trait with the methods of the generator that [`Cx::rng`] returns.
pub use rand_chacha::rand_core::Rng;
pub use read::{CommitToken, InvalidCommitToken, Read, ReadLevel};
#[deprecated(note = "renamed to `record_mux`")]
pub use record_mux as numbering;
pub use single_decree::{fast_paxos, paxos};
pub use state_machine::{Cx, Key, StateError, StateMachine, operation_name, read_state};
pub use time::{Time, WallTime};
