//! The decoded commands of one entry. A batch is one value, so its commands need no allocation of
//! their own.

use std::{any::Any, collections::VecDeque, panic::catch_unwind};

use super::Program;
use crate::state::{parts::Parts, state_machine::StateMachine};

/// The user's commands in an entry, as the leader has decoded them for its checks.
#[derive(Debug)]
#[non_exhaustive]
pub enum Decoded<C> {
    /// None: the entry has no such command, or is decoded when it is applied.
    Nothing,
    /// A single command.
    Command(C),
    /// The commands of a batch.
    Batch(Vec<C>),
}

impl<C> Decoded<C> {
    /// Returns the command, if it is a single one.
    pub fn into_command(self) -> Option<C> {
        match self {
            Self::Command(command) => Some(command),
            Self::Nothing | Self::Batch(_) => None,
        }
    }

    /// Returns a reference to the command, if it is a single one.
    pub fn command(&self) -> Option<&C> {
        match self {
            Self::Command(command) => Some(command),
            Self::Nothing | Self::Batch(_) => None,
        }
    }
}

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

    pub(crate) fn erase(decoded: Decoded<S::Command>) -> Option<Box<dyn Commands>> {
        Some(Box::new(match decoded {
            Decoded::Nothing => return None,
            Decoded::Command(command) => Self::Single(Some(command)),
            Decoded::Batch(commands) => Self::Batch(commands.into_iter().map(Some).collect()),
        }))
    }

    pub(crate) fn decoded(commands: Option<Box<dyn Commands>>) -> Decoded<S::Command> {
        let typed = commands.and_then(|commands| (commands as Box<dyn Any>).downcast().ok());
        match typed.map(|boxed| *boxed) {
            None | Some(Self::Single(None)) => Decoded::Nothing,
            Some(Self::Single(Some(command))) => Decoded::Command(command),
            Some(Self::Batch(commands)) => Decoded::Batch(commands.into_iter().flatten().collect()),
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
