//! The decoded commands of one entry. A batch is one value, so its commands need no allocation of
//! their own.

use std::{any::Any, collections::VecDeque, panic::catch_unwind};

use super::Program;
use crate::state::{parts::Parts, state_machine::StateMachine};

/// A single command or a batch, of any state machine.
pub trait Commands: Any + Send {
    /// Decodes a command and adds it. One that panics while it is decoded does so on every
    /// replica: it keeps its place, and has the panic as its result.
    ///
    /// # Errors
    /// The part that `program` does not know, as text.
    fn push(&mut self, program: &Program, command: &[u8]) -> Result<(), String>;
    /// Returns the number of commands in a batch; `None` for a single command.
    fn batched(&self) -> Option<usize>;
    /// Returns whether no command of a batch needs an entry of its own.
    fn may_share_entry(&self) -> bool;
    /// Returns the part of the state that the first command uses: all of it, unless `is_exact`.
    /// `None` if the command could not be decoded.
    fn first_parts(&self, is_exact: bool) -> Option<Parts>;
    /// Removes the first command.
    fn skip_first(&mut self);
}

/// The commands of `S`. `None` stands for one that has panicked while it was decoded.
pub(crate) enum Typed<S: StateMachine> {
    Single(Option<S::Command>),
    Batch(VecDeque<Option<S::Command>>),
}

impl<S: StateMachine> Typed<S> {
    pub(crate) fn new(batch: Option<usize>) -> Self {
        match batch {
            None => Self::Single(None),
            Some(count) => Self::Batch(VecDeque::with_capacity(count)),
        }
    }

    pub(crate) fn first(&self) -> Option<&S::Command> {
        match self {
            Self::Single(command) => command.as_ref(),
            Self::Batch(commands) => commands.front()?.as_ref(),
        }
    }

    pub(crate) fn pop(&mut self) -> Option<S::Command> {
        match self {
            Self::Single(command) => command.take(),
            Self::Batch(commands) => commands.pop_front()?,
        }
    }

    /// Returns the command among `commands`, if it is a single one.
    pub(crate) fn into_single(commands: Box<dyn Commands>) -> Option<S::Command> {
        match *(commands as Box<dyn Any>).downcast::<Self>().ok()? {
            Self::Single(command) => command,
            Self::Batch(_) => None,
        }
    }
}

impl<S: StateMachine> Commands for Typed<S> {
    fn push(&mut self, program: &Program, command: &[u8]) -> Result<(), String> {
        let command = catch_unwind(|| program.read::<S>(command)).ok().transpose()?;
        match self {
            Self::Single(place) => *place = command,
            Self::Batch(commands) => commands.push_back(command),
        }
        Ok(())
    }

    fn batched(&self) -> Option<usize> {
        match self {
            Self::Single(_) => None,
            Self::Batch(commands) => Some(commands.len()),
        }
    }

    fn may_share_entry(&self) -> bool {
        match self {
            Self::Single(command) => command.as_ref().is_some_and(S::may_batch),
            Self::Batch(all) => {
                all.iter().all(|command| command.as_ref().is_some_and(S::may_batch))
            }
        }
    }

    fn first_parts(&self, is_exact: bool) -> Option<Parts> {
        let command = self.first()?;
        Some(if is_exact { Parts::of_key(S::command_key(command)) } else { Parts::All })
    }

    fn skip_first(&mut self) {
        self.pop();
    }
}
