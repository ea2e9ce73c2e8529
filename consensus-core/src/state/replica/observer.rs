//! Tells the simulation of a service about each command that a replica applies.

use std::collections::BTreeSet;

use super::{AnyState, Rejection, Replica};
use crate::state::{
    any_state::{Cause, Observed, Observer, copy_for},
    effects::{EffectCommand, EffectQuery},
    parts::{Key, Parts},
    request::split_key,
};

/// The observer of a replica, and the command that is about to run.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(super) observer: Observer,
    cause: Cause,
    command: Vec<u8>,
    /// The keys that the command has changed, if it is a procedure.
    pub(super) written: BTreeSet<Key>,
}

impl Observation {
    pub(crate) fn new(observer: Observer) -> Box<Self> {
        Box::new(Self {
            observer,
            cause: Cause::Call,
            command: Vec::new(),
            written: BTreeSet::new(),
        })
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Notes the command that is about to run. It is decoded by then, so its bytes are kept here.
    #[inline]
    pub(super) fn note_for_observer(&mut self, command: &[u8], cause: Cause) {
        if let Some(observation) = &mut self.local.observation {
            observation.command = command.to_vec();
            observation.cause = cause;
            observation.written.clear();
        }
    }

    #[cold]
    pub(super) fn tell_observer(&self, reply: Result<&[u8], Rejection>) {
        let Some(Observation { observer, cause, command, written }) =
            self.local.observation.as_deref()
        else {
            return;
        };
        let copy_state = &|| match self.is_for_partition(command) {
            true => self.machine.copy(Some(&Parts::Keys(written.clone()))),
            false => copy_for(&self.machine, command),
        };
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

/// Returns the key and the user's operation in a request, or `None` if it has no such operation.
pub fn key_and_operation(request: &[u8]) -> Option<(Option<String>, Vec<u8>)> {
    if let Some(EffectCommand::Fenced { command, .. }) = EffectCommand::in_request(request) {
        return key_and_operation(&command);
    }
    if let Some(EffectQuery::WithCursor(query)) = EffectQuery::in_request(request) {
        return key_and_operation(&query);
    }
    if *request.first()? == crate::state::request::MARK {
        return None;
    }
    Some(match split_key(request) {
        Some((key, operation)) => (Some(String::from_utf8_lossy(key).into()), operation.to_vec()),
        None => (None, request.to_vec()),
    })
}
