//! Protocols that choose one value: Basic Paxos and Fast Paxos.
//!
//! `common/` has the source files that both protocols share. Each protocol compiles them with its
//! own types: `crate::Proposal` in them is the type of that protocol. The type `Number`, by which
//! proposals are ordered, is a [`Ballot`] in Basic Paxos and a round of a ballot in Fast Paxos.
#![allow(clippy::duplicate_mod, reason = "the files of `common/` are compiled for each protocol")]

pub mod fast_paxos;
pub mod paxos;

mod ballot;
mod control;
mod pause;
mod sent;

pub use ballot::{Ballot, Round};
pub use control::Control;

use crate::contract::{
    error::RecoverError,
    log::Index,
    process::{RoleId, Token},
};

/// The role id of a node's proposer.
pub const PROPOSER: RoleId = RoleId(0);

/// The role id of a node's acceptor.
pub const ACCEPTOR: RoleId = RoleId(1);

/// The role id of a node's learner.
pub const LEARNER: RoleId = RoleId(2);

/// The index at which the chosen value is applied. A group chooses only one value.
pub const CHOSEN: Index = Index(1);

/// Returns the error for a record that cannot follow the ones before it.
fn contradiction<T>(token: Token, reason: &'static str) -> Result<T, RecoverError> {
    Err(RecoverError::Contradiction { token: token.0, reason })
}
