//! What the simulation of a service is told about each command that is applied.

use super::AnyState;
use crate::{
    base::time::WallTime,
    contract::{log::Index, process::GroupId},
    state::{parts::Parts, reply::Rejection, request::split_key},
};

/// A function that is called after each command. It cannot change the replica.
pub type Observer = fn(Observed<'_>);

/// Why a command is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A caller has sent it.
    Call,
    /// Its transaction has committed.
    Transaction,
    /// Its timer has fired.
    Timer,
    /// Another state has sent it.
    Message,
}

/// A command that was applied.
pub struct Observed<'a> {
    /// The group.
    pub group: GroupId,
    /// The index that the command has seen.
    pub index: Index,
    /// The time that it has seen.
    pub time: WallTime,
    /// Why it was applied.
    pub cause: Cause,
    /// The encoded command, with the key of its state.
    pub command: &'a [u8],
    /// The encoded reply.
    pub reply: Result<&'a [u8], Rejection>,
    /// Copies the state. In a family, the copy has only the command's key, or the keys that a
    /// procedure has changed.
    pub copy_state: &'a dyn Fn() -> Box<dyn AnyState>,
}

/// Copies the part of a state that a command uses.
pub(crate) fn copy_for<S: AnyState + ?Sized>(state: &S, command: &[u8]) -> Box<dyn AnyState> {
    let key = split_key(command).filter(|_| state.state_type().is_family);
    let parts = key.map(|(key, _)| Parts::of_state(&String::from_utf8_lossy(key)));
    state.copy(parts.as_ref())
}
