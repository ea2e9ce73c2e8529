//! Runs the procedures and the queries of partitions.
//!
//! Their keys are known only after they have run. A call that has used a locked key is then dropped
//! with its result, even if that is an `Err`. For each key that a procedure changes, the replica
//! does what it does for the one key of a command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::{AnyState, Cause, Commands, Mutant, Read, Rejection, Replica, Reply};
use crate::state::{
    keyspace::{Changes, Run, Source, Usage, is_of_partition, split_table},
    parts::Key,
    reply::is_encoded_error,
    state_machine::{Cx, Failure, Rerun, Undo},
    transaction::{
        Answer, CALLS_MAX, Call, Parts, ProcedureInput, TransactionCommand, TransactionId,
    },
};

/// The deferred calls are forgotten when they have so many keys together.
const DEFERRED_KEYS_MAX: usize = 1 << 18;

/// What the calls that have met a lock use. With that, a server holds their repeats back until they
/// can run. Without it, they would only meet the lock again.
#[derive(Clone, Debug, Default)]
pub(super) struct Deferred {
    /// By the hash of the call.
    keys: BTreeMap<u64, BTreeSet<Key>>,
    /// The number of keys that were added since the table was empty.
    added_keys: usize,
}

impl Deferred {
    fn add(&mut self, call: &[u8], keys: BTreeSet<Key>) {
        if self.added_keys > DEFERRED_KEYS_MAX {
            *self = Self::default();
        }
        self.added_keys += keys.len();
        self.keys.insert(XxHash3_64::oneshot(call), keys);
    }

    fn remove(&mut self, call: &[u8]) -> Option<BTreeSet<Key>> {
        if self.keys.is_empty() { None } else { self.keys.remove(&XxHash3_64::oneshot(call)) }
    }
}

/// The transaction that a procedure ends.
#[derive(Clone, Copy)]
pub(super) struct Ending<'a> {
    id: TransactionId,
    input: &'a ProcedureInput,
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether a call is a procedure, or a query of a partition.
    #[inline]
    pub(crate) fn is_for_partition(&self, call: &[u8]) -> bool {
        self.state_type.keyspace.is_some() && is_of_partition(call)
    }

    /// Returns what a call to a partition has used when it last met a lock, if it has.
    pub(crate) fn parts_of_deferred(&self, call: &[u8]) -> Option<Parts> {
        let keys = &self.local.deferred.borrow().keys;
        if keys.is_empty() {
            return None;
        }
        keys.get(&XxHash3_64::oneshot(call)).cloned().map(Parts::Keys)
    }

    /// Returns whether a command names a key that no state or partition of a keyspace can have. Only
    /// a message can bring one, which must then become a dead letter.
    #[inline]
    pub(super) fn has_key_outside_of_partitions(&self, command: &[u8]) -> bool {
        let Some(keyspace) = self.state_type.keyspace else { return false };
        let stored = self.key_of_command(command).map(split_table);
        stored.is_some_and(|(table, key)| keyspace.check_key(table, key).is_err())
    }

    /// Checks that this program can read the replies with which a commit calls its procedure. A
    /// release that ignored a part of them, or refused them, would differ from the others.
    pub(super) fn check_replies(&self, command: &TransactionCommand) -> Result<(), String> {
        let (TransactionCommand::Commit { procedure: Some(input), .. }, [Call::Command(procedure)]) =
            (command, command.calls())
        else {
            return Ok(());
        };
        self.state_type.check_replies_of(procedure, &input.replies)
    }

    /// Answers the query of a partition.
    pub(super) fn answer_for_partition(&self, query: &[u8]) -> Reply {
        let run = self.begin_run(query);
        let answer = run.answer(query);
        if self.must_defer(query, run.take_usage(), None) { Err(Rejection::Locked) } else { answer }
    }

    fn begin_run(&self, call: &[u8]) -> Run {
        let key = self.key_of_command(call).unwrap_or_default();
        if let Some(states) = self.machine.as_keyspace() {
            let source = match self.local.pins.saved_of_keyspace() {
                Some((saved_keys, saved)) => Source::Pin { present: states, saved, saved_keys },
                None => Source::Memory(states),
            };
            return Run::begin(self.state_type, key, source);
        }
        let stored = self.stored_states().expect("the states are not in memory");
        let unencoded = stored.copy_unencoded();
        let unencoded = unencoded.as_deref().and_then(AnyState::as_keyspace);
        Run::begin(self.state_type, key, Source::Disk(stored.reader(), unencoded))
    }

    /// Returns whether a transaction other than `own` has locked a key on which a call depends. A
    /// locked key in a listed range counts, since that transaction may create its state.
    fn must_defer(&self, call: &[u8], usage: Usage, own: Option<TransactionId>) -> bool {
        let locks = self.lock_table();
        let Usage { mut keys, ranges } = usage;
        keys.extend(ranges.iter().flat_map(|range| locks.keys_within(range)).cloned());
        let is_locked = !locks.is_empty()
            && keys.iter().any(|key| locks.is_locked_by_other(key, own))
            && !self.bugs.has(Mutant::ProcedureIgnoresLocks);
        let mut deferred = self.local.deferred.borrow_mut();
        if is_locked {
            deferred.add(call, keys.into_iter().collect());
        } else {
            deferred.remove(call);
        }
        is_locked
    }

    /// Removes and runs the first of `commands`, which is a procedure. It has either all of its
    /// changes and effects, or none.
    pub(super) fn run_procedure(
        &mut self,
        commands: &mut dyn Commands,
        command: &[u8],
        out: &mut Vec<u8>,
        rerun: &mut Option<Box<Rerun>>,
        ending: Option<Ending<'_>>,
    ) -> Result<(), Rejection> {
        let mut cx = self.position().context(self.history.secret.as_ref());
        cx.collected.trigger = self.tables.effects.trigger;
        cx.bugs = self.bugs;
        // The changes are made on copies, so dropping these undoes them.
        cx.undo = Undo::ByReplica;
        cx.rerun = rerun.take();
        cx.replies = ending.map(|ending| ending.input.replies.clone());
        let mut run = self.begin_run(command);
        let reply_start = out.len();
        let mut result = run.call(commands, &mut cx, out);

        if self.must_defer(command, run.take_usage(), ending.map(|ending| ending.id)) {
            return Err(Rejection::Deferred);
        }
        let is_refusal = out.get(reply_start..).is_some_and(is_encoded_error);
        let has_failed = cx.failure.is_some();
        // A transaction is committed only with all its replies, even if a guard loses its rejection.
        if (result.is_err() || is_refusal) && ending.is_some() {
            cx.fail(Failure::Anywhere);
        }
        // Callers and dead letters tell a refusal by its encoding, which must not mislead them.
        if is_refusal && cx.rerun.is_none() && !has_failed {
            tracing::error!(
                "a procedure is undone, because its reply looks like an `Err` but is none"
            );
            cx.fail(Failure::Anywhere);
            result = Err(Rejection::Undone);
        }
        if cx.failure.is_none() {
            let must_change = ending.is_some_and(|ending| ending.input.follows_changes);
            match self.keep_changes(run, &mut cx, must_change) {
                Ok(is_reply_true) if is_reply_true || ending.is_some() => {}
                Ok(_) => result = result.and(Err(Rejection::ReplyDropped)),
                Err(rejection) => {
                    cx.fail(Failure::Anywhere);
                    result = Err(rejection);
                }
            }
        }
        self.local.spares.has_failure |= cx.failure.is_some();
        *rerun = cx.take_rerun();
        self.store_effects(cx.collected);
        self.record_changes();
        result
    }

    /// Takes over the changes of a procedure. Returns false if its reply may promise what is lost.
    fn keep_changes(
        &mut self,
        run: Run,
        cx: &mut Cx,
        must_change: bool,
    ) -> Result<bool, Rejection> {
        let changes = run.into_changes(cx, self.kept_fields.as_deref())?;
        let Changes { mut written, deleted, discarded_field } = changes;
        if let Some(field) = discarded_field {
            if self.refuses_new_fields() {
                self.local.refused_field = Some(field);
                return Err(Rejection::NotYet);
            }
            self.note_lost_write(field);
        } else if must_change {
            let has_effects = !cx.collected.items.is_empty();
            if written.key_count() == 0 && deleted.is_empty() && !has_effects {
                return Err(Rejection::NothingChanged);
            }
        }
        written.visit_keys(|key| self.note_written(key));
        for key in &deleted {
            self.note_written(key);
            self.machine.remove_state(key);
        }
        self.machine.take_states(&mut written);
        Ok(discarded_field.is_none() || !self.awaits_receipts())
    }

    /// Notes that a procedure changes the state of a key.
    fn note_written(&mut self, key: &str) {
        if !self.bugs.has(Mutant::ProcedureWritesUnnoted) {
            self.note_changed_key(key.as_bytes());
            self.tables.transactions.changes.note_key(key, self.applied);
        }
        self.local.spares.forget(key);
        self.tables.logs.note_change(key);
        if self.awaits_receipts() {
            self.history.unconfirmed.keys.insert(key.to_owned());
        }
        if let Some(observation) = &mut self.local.observation {
            observation.written.insert(Key::of_text(key));
        }
    }

    /// Runs the procedure that ends a transaction. Returns its reply, or the answer that aborts.
    pub(super) fn run_last_call(
        &mut self,
        id: TransactionId,
        command: &[u8],
        input: &ProcedureInput,
    ) -> Result<Bytes, Answer> {
        let failed = |rejection| Answer::Failed { call: 0, rejection };
        self.note_for_observer(command, Cause::Transaction);
        self.admit_call(command).map_err(failed)?;
        let ending = Some(Ending { id, input });
        let mut reply = Vec::new();
        let mut rerun = None;
        let result = loop {
            let Ok(Read::User(mut commands)) = self.read_users_command(command) else {
                return Err(failed(Rejection::Malformed));
            };
            // It has panicked while it was decoded.
            commands.first_parts(false).ok_or_else(|| failed(Rejection::Undone))?;
            reply.clear();
            let result =
                self.run_procedure(&mut *commands, command, &mut reply, &mut rerun, ending);
            if rerun.is_none() {
                break result;
            }
        };
        if self.local.observation.is_some() {
            self.tell_observer(result.map(|()| reply.as_slice()));
        }
        match result {
            Ok(()) if is_encoded_error(&reply) => {
                Err(Answer::Refused { call: 0, reply: reply.into() })
            }
            Ok(()) => Ok(reply.into()),
            Err(Rejection::Deferred) => {
                Err(Answer::Blocked { keys: self.take_obstacles(id, command) })
            }
            Err(rejection) => Err(failed(rejection)),
        }
    }

    /// Returns the locked keys that a transaction's procedure has just met. Its next attempt holds them.
    fn take_obstacles(&mut self, id: TransactionId, command: &[u8]) -> Vec<Bytes> {
        let used = self.local.deferred.get_mut().remove(command).unwrap_or_default();
        let locked = used.iter().filter(|key| self.lock_table().is_locked_by_other(key, Some(id)));
        locked.take(CALLS_MAX).map(|key| Bytes::copy_from_slice(key.as_str().as_bytes())).collect()
    }
}
