//! Chooses how a failed command is undone, and rebuilds a large state after one.
//!
//! A copy before each command would make all commands on a large state slow. So such a state has a
//! base, and the replica records the commands that have succeeded since, as [`Steps`]. On disk the
//! base is the state's row. In memory it is a [`Spare`] copy, which the host keeps up to date.

use std::{collections::BTreeSet, fmt};

use super::{AnyState, Replica};
use crate::{
    base::time::WallTime,
    state::{
        items::Trigger,
        request::split_key,
        secret::Secret,
        state_machine::{Cx, Undo},
        transaction::Position,
    },
};

/// The host measures the copy of a state for one in so many commands, and for the first one of each
/// millisecond. A single command may have made the state too large for the memory that is left.
const COMMANDS_PER_MEASUREMENT: u64 = 16;

/// A second copy of the states that take long to copy. A single state has the empty key.
pub trait Spare: Send {
    /// Copies the state of a key, and keeps the copy if that has taken long. Returns whether it has.
    fn add_if_large(&mut self, states: &dyn AnyState, key: &str) -> bool;
    /// Runs a command on the copy too, now or later. Returns false if all copies must be removed.
    fn follow(&mut self, step: Step<'_>) -> bool;
    /// Replaces the state of a key, which `command` has damaged, by what the copy has.
    fn restore(&mut self, states: &mut dyn AnyState, key: &str, command: &[u8]);
    /// Drops the copy of a key. With `is_last`, no copy stays.
    fn remove(&mut self, key: &str, is_last: bool);
}

/// A command with all that determines its result.
#[derive(Clone, Copy, Debug)]
pub struct Step<'a> {
    pub(super) command: &'a [u8],
    pub(super) position: Position,
    pub(super) trigger: Option<Trigger>,
    pub(super) secret: Option<&'a Secret>,
    pub(super) kept_fields: Option<&'a [String]>,
}

impl Step<'_> {
    /// Returns the command's context. There are no steps under the former rules of runs.
    #[inline]
    pub(super) fn context(&self) -> Cx {
        let mut cx = self.position.context(self.secret);
        cx.collected.trigger = self.trigger;
        cx
    }
}

/// Commands that can be run again on a copy of their state.
#[derive(Clone, Debug, Default)]
pub struct Steps {
    /// The commands, one after the other.
    commands: Vec<u8>,
    /// The length and the context of each.
    contexts: Vec<(usize, Position, Option<Trigger>)>,
    /// These are the same for all steps. When they change, the replica begins anew.
    secret: Option<Secret>,
    kept_fields: Option<Vec<String>>,
}

impl Steps {
    /// Appends a command.
    #[inline]
    pub fn push(&mut self, step: Step<'_>) {
        if self.contexts.is_empty() {
            self.secret = step.secret.copied();
            self.kept_fields = step.kept_fields.map(<[String]>::to_vec);
        }
        self.commands.extend_from_slice(step.command);
        self.contexts.push((step.command.len(), step.position, step.trigger));
    }

    /// Returns the number of commands.
    pub fn count(&self) -> usize {
        self.contexts.len()
    }

    /// Returns about how much memory they take.
    pub fn bytes(&self) -> usize {
        self.commands.len() + size_of_val(self.contexts.as_slice())
    }

    /// Runs the commands, and drops their replies and effects.
    pub fn apply_to(&self, states: &mut dyn AnyState) {
        let secret = self.secret.as_ref();
        let kept_fields = self.kept_fields.as_deref();
        let mut rest = self.commands.as_slice();
        for &(length, position, trigger) in &self.contexts {
            let command;
            (command, rest) = rest.split_at(length);
            let mut cx = Step { command, position, trigger, secret, kept_fields }.context();
            cx.is_undone_by_caller = states.state_type().is_atomic(command);
            states.apply_encoded(command, &mut cx, false).ok();
            if let Some(kept) = kept_fields {
                states.keep_fields(kept);
            }
        }
    }
}

/// The spare copies of a replica.
#[derive(Default)]
pub(super) struct Spares {
    host: Option<Box<dyn Spare>>,
    /// The keys whose states have a copy.
    keys: BTreeSet<String>,
    /// The number of commands on states without one.
    uncovered_commands: u64,
    measured_at: WallTime,
    /// Whether no command of the present entry fails, as another replica has found.
    is_success_known: bool,
    /// Whether a command of the last entry has failed.
    pub(super) has_failure: bool,
}

/// A copy of a replica has no spares.
impl Clone for Spares {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for Spares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(&self.keys).finish()
    }
}

impl Spares {
    /// Returns whether the state of a key has a copy. Now and then, it makes one if that pays.
    #[inline]
    fn covers(&mut self, states: &dyn AnyState, key: &str, now: WallTime) -> bool {
        if !self.keys.is_empty() && self.keys.contains(key) {
            return true;
        }
        // The product scatters the measurements, so that no pattern of keys escapes them.
        let scattered = self.uncovered_commands.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.uncovered_commands += 1;
        if scattered > u64::MAX / COMMANDS_PER_MEASUREMENT && now == self.measured_at {
            return false;
        }
        self.measured_at = now;
        let is_stored = !states.state_type().is_family || states.contains(key);
        let is_added =
            is_stored && self.host.as_mut().is_some_and(|host| host.add_if_large(states, key));
        is_added && self.keys.insert(key.to_owned())
    }

    pub(super) fn follow(&mut self, step: Step<'_>) {
        if self.host.as_mut().is_some_and(|host| !host.follow(step)) {
            self.forget_all();
        }
    }

    /// Drops the copy of a state that something other than a plain command changes.
    pub(super) fn forget(&mut self, key: &str) {
        if self.keys.remove(key)
            && let Some(host) = &mut self.host
        {
            host.remove(key, self.keys.is_empty());
            // The next command is measured, since it probably uses this state again.
            self.uncovered_commands = 0;
        }
    }

    fn forget_all(&mut self) {
        // Removing the copies one by one would first let all of them catch up, and grow.
        if let Some(key) = std::mem::take(&mut self.keys).first()
            && let Some(host) = &mut self.host
        {
            host.remove(key, true);
            self.uncovered_commands = 0;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Lets the replica keep spare copies. Without them, it copies each state for each command.
    pub fn set_spare(&mut self, spare: Box<dyn Spare>) {
        self.local.spares = Spares { host: Some(spare), ..Spares::default() };
    }

    /// Says whether the commands of the next entries are known to succeed, and so need no undo.
    pub fn expect_success(&mut self, is_known: bool) {
        self.local.spares.is_success_known = is_known;
    }

    /// Returns the key of the state that a command uses; `None` if its encoding is unusual.
    #[inline]
    pub(super) fn key_of_command<'a>(&self, command: &'a [u8]) -> Option<&'a str> {
        if self.state_type.is_family {
            str::from_utf8(split_key(command)?.0).ok()
        } else {
            Some("")
        }
    }

    /// Returns whether the group undoes the commands that fail.
    #[inline]
    pub(super) fn undoes_failures(&self) -> bool {
        self.versions.undoes_failures() && self.state_type.runs_user_code()
    }

    /// Decides what happens to the state of `key` if the next command fails.
    #[inline]
    pub(super) fn choose_undo(&mut self, key: Option<&str>) -> Undo {
        if !self.undoes_failures() || self.local.spares.is_success_known {
            return Undo::Never;
        }
        if self.local.observation.is_some() {
            return Undo::Verified;
        }
        let Some(key) = key else {
            self.local.spares.forget_all();
            return Undo::FromCopy;
        };
        let has_base = match self.stored_states() {
            Some(states) => states.can_rebuild(key),
            None => self.local.spares.covers(self.machine.erased(), key, self.now),
        };
        if has_base { Undo::ByReplica } else { Undo::FromCopy }
    }

    /// Rebuilds the state of a key as it was before the last command.
    #[cold]
    pub(super) fn rebuild(&mut self, key: &str, command: &[u8]) {
        if let Some(states) = self.machine.as_stored_mut() {
            states.rebuild_changing();
        } else if let Some(host) = &mut self.local.spares.host {
            host.restore(self.machine.erased(), key, command);
        }
    }

    /// Drops all bases, because states change in a way that no step describes.
    pub(super) fn forget_spares(&mut self) {
        self.local.spares.forget_all();
        if let Some(states) = self.machine.as_stored_mut() {
            states.forget_steps();
        }
    }
}
