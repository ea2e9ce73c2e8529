//! Tells the simulation of a service about each command that a replica applies.

use super::{AnyState, Rejection, Replica};
use crate::{
    base::time::WallTime,
    contract::{log::Index, process::GroupId},
    state::{
        effects::{EffectCommand, EffectQuery},
        keyed::split_key,
        state_machine::Key,
        transaction::Parts,
    },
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
    /// Copies the state. In a family, the copy has only the command's key.
    pub copy_state: &'a dyn Fn() -> Box<dyn AnyState>,
}

/// The observer of a replica, and the command that is about to run.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(super) observer: Observer,
    cause: Cause,
    command: Vec<u8>,
}

impl Observation {
    pub(crate) fn new(observer: Observer) -> Box<Self> {
        Box::new(Self { observer, cause: Cause::Call, command: Vec::new() })
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Notes the command that is about to run. It is decoded by then, so its bytes are kept here.
    #[inline]
    pub(super) fn note_for_observer(&mut self, command: &[u8], cause: Cause) {
        if let Some(observation) = &mut self.observation {
            observation.command = command.to_vec();
            observation.cause = cause;
        }
    }

    #[cold]
    pub(super) fn tell_observer(&self, reply: Result<&[u8], Rejection>) {
        let Some(Observation { observer, cause, command }) = self.observation.as_deref() else {
            return;
        };
        let copy_state = &|| copy_for(&self.machine, command);
        let index = self.seen_index();
        observer(Observed {
            group: self.group,
            index,
            time: self.now,
            cause: *cause,
            command,
            reply,
            copy_state,
        });
    }
}

/// Copies the part of a state that a command uses.
pub(crate) fn copy_for<S: AnyState + ?Sized>(state: &S, command: &[u8]) -> Box<dyn AnyState> {
    let key = split_key(command).filter(|_| state.state_type().is_family);
    let parts = key.map(|(key, _)| Parts::of_key(Some(Key::new(String::from_utf8_lossy(key)))));
    state.copy(parts.as_ref())
}

/// Returns the key and the user's operation in a request, or `None` if it has no such operation.
pub fn key_and_operation(request: &[u8]) -> Option<(Option<String>, Vec<u8>)> {
    if let Some(EffectCommand::Fenced { command, .. }) = EffectCommand::in_request(request) {
        return key_and_operation(&command);
    }
    if let Some(EffectQuery::WithCursor(query)) = EffectQuery::in_request(request) {
        return key_and_operation(&query);
    }
    if *request.first()? == super::MARK {
        return None;
    }
    Some(match split_key(request) {
        Some((key, operation)) => (Some(String::from_utf8_lossy(key).into()), operation.to_vec()),
        None => (None, request.to_vec()),
    })
}
