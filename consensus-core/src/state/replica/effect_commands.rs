//! Checks and applies the entries that fire timers, deliver messages, fence commands and delete
//! states.

use std::{borrow::Cow, mem, time::Duration};

use bytes::Bytes;

use super::{
    AnyState, Cause, GroupCommand, Mutant, Read, Rejection, Replica, Reply, StopReason, check_each,
};
use crate::{
    base::{codec::to_compact, time::WallTime},
    contract::process::GroupId,
    state::{
        effects::{
            ENTRY_LIMIT, EffectCommand, Item, Kind, NAME_BYTES_MAX, Spans, Tables, letter_of_timer,
        },
        items::{Collected, EXAMINED_MAX, Trigger, TriggerKind},
        parts::Key,
        reply::is_encoded_error,
        request::{split_key, with_key},
        state_machine::{Cx, operation_name},
        transaction::Parts,
    },
};

/// The maximum length of the reply that a dead letter keeps.
const REFUSAL_BYTES_MAX: usize = 4 << 10;

/// The pause before a timer fires again whose command needs a later version of the group, or whose
/// procedure has met a lock.
const TIMER_RETRY: Duration = Duration::from_secs(1);

/// The pause before a timer fires again whose failure has found no room among the dead letters.
const FAILED_TIMER_RETRY: Duration = Duration::from_secs(60);

/// Checks.
impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the timers, events and messages.
    pub fn effects(&self) -> &Tables {
        &self.tables.effects
    }

    /// Returns whether the group refuses callers' commands that could send messages. The offspring
    /// of deep messages has its own budget, and does not count.
    #[inline]
    pub fn is_outbox_full(&self) -> bool {
        let Some(limit) = self.state_type.effects.outbox else { return false };
        let Tables { outbox, is_outbox_shrunk, .. } = &self.tables.effects;
        let messages = outbox.len() - outbox.offspring.count;
        let bytes = outbox.bytes() - outbox.offspring.bytes;
        limit.is_reached_at(messages, bytes) || (*is_outbox_shrunk && !outbox.is_empty())
    }

    /// Returns whether the group of a workflow takes new runs only from tenants with few of them.
    #[inline]
    pub fn has_backlog_of_runs(&self) -> bool {
        let Some(limit) = self.state_type.effects.workflow_backlog else { return false };
        self.ticket_count() >= limit
    }

    /// Returns how many operations of a workflow are queued or running. The starts of children do not
    /// count: a family that starts its own would otherwise refuse the messages that fill its outbox.
    #[inline]
    pub(crate) fn ticket_count(&self) -> usize {
        self.tables.effects.outbox.for_sinks
    }

    pub(crate) fn set_outbox_shrunk(&mut self, is_shrunk: bool) {
        self.tables.effects.is_outbox_shrunk = is_shrunk;
    }

    #[inline]
    pub(super) fn counter(&self) -> Option<u64> {
        self.versions.has_effects().then_some(self.tables.effects.numbers.counter)
    }

    /// Returns whether a request has a command that takes a `Cx<Self>`. Only such a command can set
    /// timers, emit events or send messages.
    pub(crate) fn has_effects(&self, request: &[u8]) -> bool {
        // An error ends the search at the first such command.
        let fail_on_effects = |command: &[u8]| match operation_name(command) {
            Some(name) if self.state_type.of_call(command).effects.commands.contains(&name) => {
                Err(())
            }
            Some(_) | None => Ok(()),
        };
        !self.state_type.effects.commands.is_empty()
            && check_each(request, fail_on_effects).is_err()
    }

    /// Returns whether the group cannot store all effects of its commands yet.
    #[inline]
    pub(crate) fn lacks_effects(&self) -> bool {
        let lacks_logs = self.state_type.effects.has_log && !self.versions.has_logs();
        lacks_logs || !self.versions.has_effects()
    }

    /// Returns whether a request must wait for that. Timers and messages wait as callers do.
    pub(crate) fn awaits_effects(&self, request: &[u8]) -> bool {
        self.lacks_effects()
            && (self.has_effects(request) || EffectCommand::in_request(request).is_some())
    }

    /// Refuses a caller's command if it is internal, which means that only timers and messages may
    /// run it. The framework's own commands pass, as do all commands of a state without internal
    /// ones.
    #[inline]
    pub(crate) fn check_not_internal(&self, command: &[u8]) -> Result<(), String> {
        let state = self.state_type.of_call(command);
        let names = state.effects.internal;
        if !names.is_empty() && !GroupCommand::is_encoded_in(command) {
            // An undeclared name is refused, too: an alias or the number of a variant could be
            // decoded as an internal command.
            let name = operation_name(command).unwrap_or_default();
            let is_declared = state.interface.commands.iter().any(|declared| declared.name == name);
            if names.contains(&name) || !is_declared {
                return Err(format!(
                    "{name:?} is not for callers: only timers and messages call an internal command"
                ));
            }
        }
        Ok(())
    }

    /// Checks that an entry about effects may go into the log, or returns the reason against it.
    pub(super) fn check_effect_command(&self, command: &EffectCommand) -> Result<(), String> {
        let reason = match command {
            _ if !self.versions.has_effects() => "not all members of the group know effects yet",
            EffectCommand::Complete { .. } if !self.versions.reaches_floor() => {
                "not all members of the group know the replies of sinks yet"
            }
            EffectCommand::Brake { .. } | EffectCommand::DropOutbox
                if !self.versions.counts_hops() =>
            {
                "not all members of the group can brake messages yet"
            }
            EffectCommand::Tidy { .. } | EffectCommand::EraseLogs { .. }
                if !self.versions.has_logs() =>
            {
                "not all members of the group know logs yet"
            }
            EffectCommand::Tidy { feeds } if !self.can_have_feeds(feeds) => "the feed has no table",
            EffectCommand::Delete(key) if !self.state_type.of_key(key).effects.is_deletable => {
                "the state lacks `#[replica(delete)]`"
            }
            EffectCommand::Delete(key) if !self.state_type.is_family && !key.is_empty() => {
                "the group has no keys"
            }
            EffectCommand::Delete(key) => return self.check_state_keys(&with_key(key, &[])),
            EffectCommand::Claim(name) if name.len() > NAME_BYTES_MAX => "the name is too long",
            // A fenced command comes from a caller, so it gets all checks of a caller's command.
            EffectCommand::Fenced { command: inner, .. } => match command.deleted_key() {
                None => return self.check_limits(inner),
                Some(key) if self.versions.fences_everything() => {
                    return self.check_effect_command(&EffectCommand::Delete(key));
                }
                Some(_) => "not all members of the group know fenced deletions yet",
            },
            // Messages may run internal commands, but none that is too new for the group's version.
            _ => {
                return command
                    .commands()
                    .into_iter()
                    .try_for_each(|inner| self.check_version(inner));
            }
        };
        Err(reason.to_owned())
    }

    /// Checks that this program can decode all of the user's commands that an entry with the time
    /// `at` would run. It is called before the entry changes anything, so that a replica which
    /// cannot decode one stops instead of diverging from the others.
    ///
    /// `Fire` and `RetryLetter` carry no commands, so theirs are looked up in the stored effects.
    pub(super) fn read_effect_command(
        &self,
        command: &EffectCommand,
        at: WallTime,
    ) -> Result<(), StopReason> {
        let read = |command: &[u8]| self.read_users_command(command).map(drop);
        match command {
            EffectCommand::Fire { .. } => self
                .timers_to_fire(self.now.max(at))
                .iter()
                .try_for_each(|timer| read(&self.command_of(timer))),
            EffectCommand::RetryLetter(revision) => {
                match self.tables.effects.dead_letters.find(*revision) {
                    Some(letter) => read(letter.value()),
                    None => Ok(()),
                }
            }
            _ => command.commands().into_iter().try_for_each(read),
        }
    }

    /// Returns the part of the state that an entry needs first. The leader holds the entry back
    /// while a transaction has locked that part. `None` means that the entry waits for no lock.
    pub(crate) fn parts_awaited_by(&self, command: &EffectCommand) -> Option<Parts> {
        if let Some(key) = command.deleted_key() {
            return Some(self.parts_of(key.as_bytes()));
        }
        Some(match command {
            EffectCommand::Fire { behind: Some(key) } => self.parts_of(key.as_bytes()),
            EffectCommand::RetryLetter(revision) => {
                self.parts_of_operation(self.tables.effects.dead_letters.find(*revision)?.value())
            }
            // A delivery makes progress as soon as its first message can be applied.
            _ => self.parts_of_operation(command.commands().first()?),
        })
    }

    fn parts_of(&self, key: &[u8]) -> Parts {
        Parts::of_key(self.state_type.is_family.then(|| Key::new(String::from_utf8_lossy(key))))
    }

    pub(super) fn parts_of_operation(&self, operation: &[u8]) -> Parts {
        let of_key = || self.parts_of(split_key(operation).unwrap_or_default().0);
        self.parts_of_deferred(operation).unwrap_or_else(of_key)
    }

    /// Returns the first timers that are due, each with whether a transaction has locked its state.
    /// A locked timer cannot fire yet, and the leader waits for its lock. Timers of keys that are
    /// frozen or belong to another region are left out, and none is due while the group is
    /// suspended after a restore.
    pub(crate) fn due_timers(&self, now: WallTime) -> impl Iterator<Item = (Cow<'_, Item>, bool)> {
        let is_due = move |timer: &Cow<'_, Item>| {
            !self.tables.effects.is_suspended()
                && (timer.time() <= now || self.bugs.has(Mutant::TimerFiresEarly))
        };
        let is_locked =
            |timer: &Item| self.has_locks() && self.is_locked(&self.parts_of(timer.key()));
        self.tables
            .effects
            .timers
            .by_time()
            .take_while(is_due)
            .take(EXAMINED_MAX)
            .filter(|timer| self.check_key(timer.key(), true).is_ok())
            .map(move |timer| {
                let is_locked = is_locked(&timer);
                (timer, is_locked)
            })
    }

    /// Returns the due timers that are not locked, as many as one entry may fire.
    fn timers_to_fire(&self, now: WallTime) -> Vec<Item> {
        let unlocked = self.due_timers(now).filter(|(_, is_locked)| !is_locked);
        ENTRY_LIMIT.take(&mut unlocked.map(|(timer, _)| timer))
    }

    fn command_of(&self, timer: &Item) -> Vec<u8> {
        if self.state_type.is_family {
            with_key(&timer.key_text(), timer.value())
        } else {
            timer.value().to_vec()
        }
    }
}

/// Changes.
impl<S: AnyState + ?Sized> Replica<S> {
    /// Applies an entry about effects. Most kinds reply with a number: a count, a revision or a
    /// token.
    pub(super) fn execute_effect_command(&mut self, command: EffectCommand) -> Reply {
        self.last_command = self.applied;
        if self.region.is_some() {
            // A hand-over may have frozen or moved the keys since the entry was proposed.
            self.check_effect_keys(&command)?;
        }
        let number: u64 = match command {
            // Only a faulty replica sends it so early. A snapshot could not keep its result.
            _ if !self.versions.has_effects() => return Err(Rejection::Malformed),
            EffectCommand::Fire { .. } => self.fire(),
            EffectCommand::Deliver { from, messages } => {
                self.deliver(from, Spans::default(), &messages)
            }
            EffectCommand::DeliverWithin { from, spans, messages } => {
                self.deliver(from, spans, &messages)
            }
            // After a split or a merge, the revisions may be those of other messages.
            EffectCommand::AcknowledgeIn(epoch, _) if epoch != self.epoch() => 0,
            EffectCommand::Acknowledge(revisions) | EffectCommand::AcknowledgeIn(_, revisions) => {
                self.acknowledge(&revisions)
            }
            EffectCommand::Complete { revision, command } => {
                self.complete(revision, &command)?.into()
            }
            // The token 0 tells a singleton that it must not run yet.
            EffectCommand::Claim(_) if self.tables.effects.is_suspended() => 0,
            // The new token fences off the commands of the singleton's earlier instances.
            EffectCommand::Claim(name) => {
                let token = self.tables.effects.next_revision();
                self.tables.effects.numbers.tokens.insert(name, token);
                token
            }
            EffectCommand::Fenced { group, name, token, command } => {
                return self.execute_fenced(group, &name, token, &command);
            }
            EffectCommand::Delete(key) => return self.delete(key),
            EffectCommand::Resume => {
                mem::take(&mut self.tables.effects.numbers.is_suspended).into()
            }
            EffectCommand::CancelTimer { key, name } => {
                self.enter(&with_key(&key, &[]))?;
                self.tables.effects.timers.cancel(key.as_bytes(), name.as_bytes()).is_some().into()
            }
            EffectCommand::RetryLetter(revision) => self.retry_letter(revision)?.into(),
            EffectCommand::DropLetter(revision) => {
                self.tables.effects.remove_letter(revision).into()
            }
            EffectCommand::Brake { .. } | EffectCommand::DropOutbox
                if !self.versions.counts_hops() =>
            {
                return Err(Rejection::Malformed);
            }
            EffectCommand::Brake { keys, is_wide } => self.brake(keys, is_wide),
            EffectCommand::DropOutbox => self.drop_outbox(),
            EffectCommand::Tidy { feeds } => self.tidy(feeds).into(),
            EffectCommand::EraseLogs { history_age, from } => {
                return self.erase_logs(history_age, from);
            }
        };
        Ok(to_compact(&number))
    }

    /// Applies a command of the singleton `name` of `group`, unless a later run has begun. Only that
    /// group knows this at once. Another one learns it from the first command of the later run.
    fn execute_fenced(&mut self, group: GroupId, name: &str, token: u64, command: &[u8]) -> Reply {
        let is_latest = if group == self.group {
            self.tables.effects.numbers.tokens.get(name) == Some(&token)
        } else {
            self.versions.fences_everything() && self.tables.effects.admit_token(group, name, token)
        };
        if !is_latest {
            return Err(Rejection::Fenced);
        }
        match EffectCommand::key_deleted_by(command) {
            Some(key) if self.versions.fences_everything() => self.delete(key),
            Some(_) | None => self.execute_encoded(command, Cause::Call),
        }
    }

    /// Removes messages that their recipients have received from the outbox, so that they are not
    /// sent again. Returns how many were still there, since an acknowledgement may be repeated.
    fn acknowledge(&mut self, revisions: &[u64]) -> u64 {
        let mut removed = 0;
        for revision in revisions {
            if self.tables.effects.outbox.remove_revision(*revision).is_some() {
                removed += 1;
            }
        }
        removed
    }

    /// Applies a sink's reply as a message to the sending state, and removes the sink's message.
    /// Only the first reply finds that message, so exactly one counts. Returns whether the message
    /// is gone. It stays while the dead letters are full, and while its key is locked or frozen.
    fn complete(&mut self, revision: u64, command: &[u8]) -> Result<bool, Rejection> {
        // If the key has moved, its message is not gone, but in another region.
        self.check_operation(command, true)?;
        let (key, _) = split_key(command).filter(|_| self.state_type.is_family).unwrap_or_default();
        if !self.awaits_reply(revision, key) && !self.bugs.has(Mutant::ReplyAppliedAgain) {
            return Ok(true);
        }
        // A run refuses no report, and the refused signals of one run must not stop the others.
        let may_be_refused = !self.state_type.effects.is_workflow();
        if may_be_refused && self.tables.effects.dead_letters.refuses_messages() {
            return Ok(false);
        }
        let reply = Item::new(Kind::Message, self.now, key, &[], command);
        let message = self.tables.effects.outbox.find(revision);
        let trigger = message.map(|message| Trigger::of_item(message, TriggerKind::Other));
        let outcome = self.execute_as_message(command, trigger);
        if outcome == Err(Rejection::NotYet) {
            return Ok(false);
        }
        if let Some(refusal) = outcome? {
            self.store_dead_letter(&reply, &refusal);
        }
        self.tables.effects.outbox.remove_revision(revision);
        Ok(true)
    }

    /// Returns whether the outbox still has the message to a sink that a reply answers.
    fn awaits_reply(&self, revision: u64, key: &[u8]) -> bool {
        let Some(message) = self.tables.effects.outbox.find(revision) else { return false };
        // After a merge, the revision may be that of another key's message. The revisions of one
        // key never repeat, so a reply stays valid wherever its key goes.
        let is_of_key = message.key() == key;
        message.kind() == Kind::SinkMessage && is_of_key
    }

    /// Applies a dead letter again, which is a message that its receiver has refused. Returns true
    /// if it is now accepted and therefore removed, and false if it is refused again or does not
    /// exist. It fails with `Locked` if the receiver is locked, and the letter then stays.
    fn retry_letter(&mut self, revision: u64) -> Result<bool, Rejection> {
        let Some(letter) = self.tables.effects.dead_letters.find(revision).cloned() else {
            return Ok(false);
        };
        let refusal = self.execute_message(&letter)?;
        if refusal.is_some() {
            return Ok(false);
        }
        Ok(self.tables.effects.remove_letter(revision))
    }

    /// Lets the commands that `execute` runs see what has brought them.
    #[inline]
    pub(super) fn with_trigger(
        &mut self,
        trigger: Option<Trigger>,
        execute: impl FnOnce(&mut Self) -> Reply,
    ) -> Reply {
        self.tables.effects.trigger = trigger;
        let reply = execute(self);
        self.tables.effects.trigger = None;
        reply
    }

    fn execute_encoded(&mut self, command: &[u8], cause: Cause) -> Reply {
        self.enter(command)?;
        self.note_for_observer(command, cause);
        let Ok(Read::User(mut commands)) = self.read_users_command(command) else {
            return Err(Rejection::Malformed);
        };
        self.execute_single(&mut *commands, command)
    }

    /// Runs the commands of the due timers whose states are not locked, as many as one entry may.
    /// Returns how many have fired. No caller waits for their replies, so a failure is stored.
    fn fire(&mut self) -> u64 {
        let mut fired = 0;
        for timer in self.timers_to_fire(self.now) {
            // The command of an earlier timer may have cancelled this one.
            if self.tables.effects.begin_firing(&timer, self.now) {
                fired += 1;
                let command = self.command_of(&timer);
                let trigger = Trigger::of_item(&timer, TriggerKind::Other);
                let execute = |replica: &mut Self| replica.execute_encoded(&command, Cause::Timer);
                match self.with_trigger(Some(trigger), execute) {
                    Err(Rejection::NotYet | Rejection::Deferred) => {
                        self.tables.effects.timers.set(&timer.with_time(self.now + TIMER_RETRY));
                    }
                    reply if self.undoes_failures() => {
                        if let Some(refusal) = refusal_in(reply) {
                            self.keep_failed_timer(timer, &refusal, &command);
                        }
                    }
                    Err(Rejection::Panicked) => {
                        tracing::error!(?timer, "the command of a timer panicked");
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        fired
    }

    /// Stores a timer whose command has failed as a dead letter. Without room for that, the timer
    /// fires again, as one that repeats does anyway.
    fn keep_failed_timer(&mut self, timer: Item, refusal: &[u8], command: &[u8]) {
        let letter = letter_of_timer(&timer, self.now, refusal, command);
        if self.tables.effects.dead_letters.has_room_for(&letter) {
            self.store_letter(letter);
        } else if timer.period().is_none() {
            self.tables.effects.timers.set(&timer.with_time(self.now + FAILED_TIMER_RETRY));
        }
    }

    /// Applies the messages of the group `from` in order, and skips those that were applied before.
    /// Returns the revision up to which the sender may remove them from its outbox. A refused
    /// or braked message becomes a dead letter. Delivery stops at a locked state, or when the dead
    /// letters are full, and the sender then sends the rest again.
    ///
    /// `spans` are the sending and receiving keys for which `messages` has no gaps.
    fn deliver(&mut self, from: GroupId, spans: Spans, messages: &[Item]) -> u64 {
        let Some(first) = messages.first() else { return 0 };
        let sender = self.tables.effects.sender(from, first);
        let mut last = *self.tables.effects.delivered(&sender);
        // A mark says up to which revision the messages between two spans were applied.
        let marks = self.tables.effects.marks(&sender, first.revision());
        for message in messages {
            if message.revision() <= last && !self.bugs.has(Mutant::MessageAppliedAgain) {
                continue;
            }
            let is_within = |spans: &Spans| spans.has(message, self.layout());
            let was_applied =
                marks.iter().any(|(spans, upto)| message.revision() <= *upto && is_within(spans));
            if was_applied {
                last = message.revision();
                continue;
            }
            if self.is_braked(message) {
                if !self.set_aside(message) {
                    break;
                }
                last = message.revision();
                continue;
            }
            if self.tables.effects.dead_letters.refuses_messages() {
                break;
            }
            let outcome = self.execute_message(message);
            match outcome {
                Ok(None) => {}
                Ok(Some(refusal)) => self.store_dead_letter(message, &refusal),
                Err(_) => break,
            }
            last = message.revision();
        }
        // If either side was split, other keys may still have undelivered messages with lower
        // revisions. Then the progress is recorded only for these spans.
        if spans.is_all() {
            *self.tables.effects.delivered(&sender) = last;
        } else {
            self.tables.effects.add_mark(sender, spans, last);
        }
        last
    }

    pub(super) fn store_dead_letter(&mut self, message: &Item, refusal: &[u8]) {
        let letter = Item::new(Kind::DeadLetter, self.now, message.key(), refusal, message.value());
        self.store_letter(letter);
    }

    fn store_letter(&mut self, letter: Item) {
        let items = vec![letter];
        self.store_effects(Collected { counter: self.counter(), items, ..Collected::default() });
    }

    /// Runs the command in a message. Returns `None` if it succeeds, and otherwise the reason that a
    /// dead letter keeps. After an error, nothing has changed, and it must be tried again later.
    fn execute_message(&mut self, message: &Item) -> Result<Option<Bytes>, Rejection> {
        let kind = match self.tables.effects.is_suspended() {
            true => TriggerKind::MessageBeforeResume(message.time()),
            false => TriggerKind::Message,
        };
        self.tables.effects.cause_hops = self.counts_hops().then(|| message.hops());
        let outcome =
            self.execute_as_message(message.value(), Some(Trigger::of_item(message, kind)));
        self.tables.effects.cause_hops = None;
        outcome
    }

    fn execute_as_message(
        &mut self,
        command: &[u8],
        trigger: Option<Trigger>,
    ) -> Result<Option<Bytes>, Rejection> {
        let execute = |replica: &mut Self| replica.execute_encoded(command, Cause::Message);
        let reply = self.with_trigger(trigger, execute);
        match reply {
            Err(rejection @ (Rejection::Locked | Rejection::NotYet)) => Err(rejection),
            Err(Rejection::Deferred) => Err(Rejection::Locked),
            reply => Ok(refusal_in(reply)),
        }
    }

    /// Deletes the state of a key, in the same way as a command that deletes its own state. So its
    /// timers are cancelled, and subscribers are told. It fails if the group does not serve the key
    /// now, or if a transaction has locked it.
    fn delete(&mut self, key: String) -> Reply {
        self.enter(&with_key(&key, &[]))?;
        let parts = self.parts_of(key.as_bytes());
        if self.is_locked(&parts) {
            return Err(Rejection::Locked);
        }
        // Transactions and watches that have read this state must find their reads outdated.
        self.tables.transactions.note_change(&parts, self.applied);
        let mut cx = Cx::new(self.group, self.applied, self.now).with_counter(self.counter());
        cx.collected.key = key;
        cx.collected.deletes = true;
        self.end_command(&mut cx);
        Ok(to_compact(&()))
    }
}

/// Returns what a dead letter keeps of a failure: the command's encoded `Err`, a note if that is too
/// long, or no bytes if there is no reply, as after a panic. `None` if the command has succeeded.
fn refusal_in(reply: Reply) -> Option<Bytes> {
    match reply {
        Ok(reply) if !is_encoded_error(&reply) => None,
        Err(Rejection::ReplyDropped) => None,
        Ok(reply) if reply.len() <= REFUSAL_BYTES_MAX => Some(reply),
        Ok(_) | Err(Rejection::ReplyTooLarge) => {
            Some(to_compact("a reply that is too long to be kept"))
        }
        Err(Rejection::Quarantined) => Some(to_compact("the command is quarantined")),
        Err(_) => Some(Bytes::new()),
    }
}
