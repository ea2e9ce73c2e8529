//! Runs one of the user's commands, with all that surrounds it: locks, undo, new fields, effects.

use std::mem;

use super::{
    AnyState, Commands, Read, Rejection, Replica, Reply, side_tables::SideTables, undo::Step,
};
use crate::state::{
    items::{Collected, Kind},
    reply::collect_reply,
    state_machine::{Cx, Failure, Rerun, Undo},
    transaction::{Parts, Position},
};

impl<S: AnyState + ?Sized> Replica<S> {
    /// Removes and executes the first of `commands`, whose encoding is `command`.
    #[inline]
    pub(super) fn execute_single(&mut self, commands: &mut dyn Commands, command: &[u8]) -> Reply {
        let mut scratch = mem::take(&mut self.local.scratch);
        let reply = collect_reply(&mut scratch, |out| self.execute_first(commands, command, out));
        self.local.scratch = scratch;
        reply
    }

    /// Does the same, and appends the reply to `out`. After an error, `out` may have a part of it.
    #[inline(always)]
    pub(super) fn execute_first(
        &mut self,
        commands: &mut dyn Commands,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let Some(parts) = commands.first_parts(self.notes_parts || self.has_locks()) else {
            // It has panicked while it was decoded.
            commands.skip_first();
            return Err(if self.undoes_failures() {
                Rejection::Undone
            } else {
                Rejection::Panicked
            });
        };
        if self.is_locked(&parts) {
            commands.skip_first();
            return Err(Rejection::Locked);
        }
        self.tables
            .transactions
            .note_change(if self.notes_parts { &parts } else { &Parts::All }, self.applied);
        self.last_command = self.applied;

        let reply_start = out.len();
        let mut rerun = None;
        let mut result = match self.admit_call(command) {
            Ok(()) => self.run_command(commands, command, out, &mut rerun),
            Err(rejection) => {
                commands.skip_first();
                Err(rejection)
            }
        };
        while rerun.is_some() {
            out.truncate(reply_start);
            result = self.run_again(command, out, &mut rerun);
        }
        let reply = match result {
            // A dropped reply is still compared with that of the earlier release.
            Ok(()) | Err(Rejection::ReplyDropped) => Ok(out.get(reply_start..).unwrap_or_default()),
            Err(rejection) => Err(rejection),
        };
        if self.awaits_receipts() {
            self.note_result(command, reply.ok());
        }
        if self.local.observation.is_some() {
            self.tell_observer(reply);
        }
        result
    }

    /// Runs a command that was undone because of a part, without that part.
    #[cold]
    fn run_again(
        &mut self,
        command: &[u8],
        out: &mut Vec<u8>,
        rerun: &mut Option<Box<Rerun>>,
    ) -> Result<(), Rejection> {
        let Ok(Read::User(mut commands)) = self.read_users_command(command) else {
            *rerun = None;
            return Err(Rejection::Undone);
        };
        // A spare would run the command with that part.
        if let Some(key) = self.key_of_command(command) {
            self.local.spares.forget(key);
        }
        self.run_command(&mut *commands, command, out, rerun)
    }

    /// Runs a command whose state is free. It has either all of its changes and effects, or none.
    /// `rerun` has what an earlier run has found, and gets what the next one needs, if any.
    #[inline(always)]
    fn run_command(
        &mut self,
        commands: &mut dyn Commands,
        command: &[u8],
        out: &mut Vec<u8>,
        rerun: &mut Option<Box<Rerun>>,
    ) -> Result<(), Rejection> {
        if self.has_key_outside_of_partitions(command) {
            commands.skip_first();
            return Err(Rejection::Malformed);
        }
        if self.is_for_partition(command) {
            return self.run_procedure(commands, command, out, rerun, None);
        }
        let key = self.key_of_command(command);
        let undo = if rerun.is_some() { Undo::FromCopy } else { self.choose_undo(key) };
        let may_be_too_early = self.kept_fields.is_some() && self.refuses_new_fields();
        // Such a command is undone after it has succeeded, when its own copy is gone.
        let state_before = key
            .filter(|_| may_be_too_early && undo != Undo::ByReplica)
            .map(|key| self.machine.erased().copy_state(key));

        let position = self.position();
        let mut cx = position.context(self.history.secret.as_ref());
        cx.collected.trigger = self.tables.effects.trigger;
        cx.collected.has_former_run_rules = self.versions.has_former_run_rules();
        cx.bugs = self.bugs;
        cx.undo = undo;
        cx.rerun = rerun.take();
        cx.is_undone_by_caller = self.undoes_failures() && self.state_type.is_atomic(command);
        let is_checked = self.versions.checks_replies();
        let mut result = self.machine.apply_first(commands, &mut cx, is_checked, out);
        if cx.collected.is_busy {
            result = Err(Rejection::Busy);
        } else if cx.failure.is_some() {
            result = result.or(Err(Rejection::Undone));
        }

        let written_field =
            self.kept_fields.as_ref().and_then(|kept| self.machine.discard_writes(kept));
        if let Some(field) = written_field.filter(|_| cx.failure.is_none()) {
            match key.filter(|_| may_be_too_early) {
                Some(key) => {
                    cx.fail(Failure::Anywhere);
                    result = Err(Rejection::NotYet);
                    if let Some(mut state) = state_before {
                        self.machine.erased().replace_state(key, &mut *state);
                    }
                    self.local.refused_field = Some(field);
                }
                None => {
                    self.note_lost_write(field);
                    // The reply may promise what is lost, so no repeat of the call must get it.
                    if self.awaits_receipts() {
                        result = result.and(Err(Rejection::ReplyDropped));
                    }
                }
            }
        }
        self.local.spares.has_failure |= cx.failure.is_some();
        let based_key = key.filter(|_| undo == Undo::ByReplica);
        self.finish_command(&mut cx, position, command, based_key);
        if self.tables.logs.has_feed() && cx.failure.is_none() {
            self.record_command(command);
        }
        *rerun = cx.take_rerun();
        result
    }

    /// Stores the effects of a command. If the state of `based_key` has a base, it is rebuilt from
    /// that after a failure, and otherwise the command is recorded for it.
    #[inline(always)]
    fn finish_command(
        &mut self,
        cx: &mut Cx,
        position: Position,
        command: &[u8],
        based_key: Option<&str>,
    ) {
        let is_damaged = cx.failure == Some(Failure::Anywhere);
        let deletes = cx.collected.deletes;
        if let Some(key) = based_key.filter(|_| is_damaged) {
            self.rebuild(key, command);
        }
        if cx.collected.is_used || cx.collected.is_new_key {
            self.end_command(cx);
        }
        if self.is_on_disk
            && let Some(states) = self.machine.as_stored_mut()
        {
            states.end_change();
        }
        let Some(key) = based_key.filter(|_| !is_damaged && !deletes) else { return };
        let step = Step {
            command,
            position,
            trigger: self.tables.effects.trigger,
            secret: self.history.secret.as_ref(),
            kept_fields: self.kept_fields.as_deref(),
        };
        match self.machine.as_stored_mut() {
            Some(states) => states.add_step(key, step),
            None => self.local.spares.follow(step),
        }
    }

    #[inline(never)]
    pub(super) fn end_command(&mut self, cx: &mut Cx) {
        if cx.collected.deletes {
            self.local.spares.forget(&cx.collected.key);
        }
        self.machine.end_command(cx);
        self.store_effects(mem::take(&mut cx.collected));
    }

    pub(super) fn store_effects(&mut self, mut collected: Collected) {
        if self.state_type.effects.has_log && !self.versions.has_logs() {
            // Only a leader of 0.1.4 proposes such a command so early. It counts as that release has
            // run it, which has no log.
            collected.items.retain(|item| !matches!(item.kind(), Kind::Append | Kind::Trim));
        }
        if self.awaits_receipts() {
            self.history.unconfirmed.add_effects(&collected.items, &self.additions.fields);
        }
        let state_type = self.state_type;
        let has_events = |key: &str| state_type.of_key(key).effects.events.is_some();
        let SideTables { effects, logs, .. } = &mut self.tables;
        effects.store(collected, logs, state_type.effects.events, &has_events);
    }

    /// Returns the position in the log that the commands of the present entry see.
    #[inline]
    pub(super) fn position(&self) -> Position {
        let version = self.versions.program;
        Position {
            group: self.group,
            index: self.seen_index(),
            now: self.now,
            version,
            counter: self.counter(),
        }
    }
}
