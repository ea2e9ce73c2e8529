//! The methods of a replica that name the types of its state machine.

use std::io::Read;

#[cfg(feature = "mutants")]
use super::Mutant;
use super::{Program, Replica, RestoreError, StateType};
#[cfg(feature = "mutants")]
use crate::base::bug_switch::Bugs;
use crate::{
    contract::process::GroupId,
    state::{any_state::Typed, state_machine::StateMachine},
};

impl<S: StateMachine> Replica<S> {
    /// Creates the replica of `group` before its first command.
    pub fn new(group: GroupId) -> Self {
        let mut replica =
            Replica::without_state(StateType::of::<S>(), group).with_state(S::default());
        replica.update_kept_fields();
        replica
    }

    /// Restores the replica of `group` from a snapshot.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn restore(group: GroupId, input: &mut impl Read) -> Result<Self, RestoreError> {
        Self::restore_with(Program::of::<S>(), group, input)
    }

    /// Restores the replica of `group` from a snapshot, as another release of the program does.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn restore_with(
        program: Program,
        group: GroupId,
        input: &mut impl Read,
    ) -> Result<Self, RestoreError> {
        let mut replica = Self::new(group).with_program(program);
        replica.load(input)?;
        Ok(replica)
    }

    /// Makes the replica behave like one of another release of the program.
    #[must_use]
    pub fn with_program(mut self, program: Program) -> Self {
        self.set_program(program);
        self
    }

    /// Enables a known bug, for tests that must detect it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(mut self, mutant: Mutant) -> Self {
        self.set_bugs(Bugs::only(mutant));
        self
    }

    /// Checks whether a command can be put into the log: every replica of this program must be able
    /// to read it, and the group's version must accept it. Returns the decoded command of the user.
    ///
    /// # Errors
    /// The reason why it cannot, as text.
    pub fn check(&self, envelope: &[u8]) -> Result<Option<S::Command>, String> {
        Ok(self.check_entry(envelope)?.and_then(Typed::<S>::into_single))
    }

    /// Checks whether a command without an envelope can be put into the log, as [`Self::check`]
    /// does.
    ///
    /// # Errors
    /// The reason why it cannot, as text.
    pub fn check_command(&self, command: &[u8]) -> Result<Option<S::Command>, String> {
        Ok(self.check_and_decode(command)?.and_then(Typed::<S>::into_single))
    }
}
