//! Pure, deterministic logic of a framework for replicated actors.
//!
//! It has no clock, file, socket, thread, or hidden randomness. A host (the actors of
//! `consensus-actors`, or the simulator) feeds [`Input`]s to a [`Process`] and carries out its
//! [`Effect`]s.
//!
//! # Who needs this crate
//!
//! Most programs need only `consensus-actors`, which re-exports what they use of this crate. Depend
//! on this crate to run a protocol with your own I/O, to write a protocol, or to use the simulator
//! directly.
//!
//! | to | use |
//! | --- | --- |
//! | write a state machine by hand | [`StateMachine`], [`Cx`], [`eventual`], [`clocks`] |
//! | simulate it, or check a history | [`sim`] |
//! | run a protocol without actix | [`raft`], [`multi_paxos`], [`pbft`], [`paxos`], [`fast_paxos`] |
//! | write a protocol | [`Process`], [`LogProtocol`], [`role`], [`codec`] |
//!
//! These items, the types in their signatures, and what `consensus-actors` re-exports are for users.
//! All else is public only because our other crates need it, and may change in any release.
//!
//! The Cargo features `zab` and `epaxos` add the modules of these two protocols.
#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::disallowed_types)
)]

// Each module imports only from those above it.

// Time, encodings and collections.
mod base;
// What a protocol and its host exchange.
mod contract;
// The user's state machine, its replica, and transactions.
mod state;
// Journal, snapshots, and the identity of a disk.
mod storage;
// Where a call is sent, and when it is repeated.
pub mod client;
// Raft, Paxos, PBFT, eventual consistency, atomic commit, sagas, the directory.
mod protocols;
// Serves a group on a node.
#[doc(hidden)]
pub mod server;
// Runs all of the above under faults.
pub mod sim;
// What only our own crates need.
#[doc(hidden)]
pub mod internal;

mod exports;
pub use exports::*;
