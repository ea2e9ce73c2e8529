//! Applies commands with idempotency keys.

use std::{borrow::Cow, time::Duration};

use super::{
    AnyState, Rejection, Replica, Reply,
    keys::{KeyUsage, scoped_to_state},
};
use crate::{
    base::{hash::keyed_digest, time::WallTime},
    state::{
        effects::EffectCommand,
        items::{EXAMINED_MAX, Trigger},
        mutant::Mutant,
        reply::{encode_reply, is_encoded_error},
        request::{split_key, unquoted, with_key},
        spans::Layout,
    },
};

/// The ending of an idempotency key under which only a success is final. Sagas use it for the calls
/// of a step that they repeat after a rejection.
pub const UNTIL_DONE: &str = "-until-done-5f3c";

/// Returns whether a call with this idempotency key runs again after a refusal.
pub fn repeats_until_done(key: &[u8]) -> bool {
    key.ends_with(UNTIL_DONE.as_bytes())
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns how long the group keeps an idempotency key.
    pub fn key_lifetime(&self) -> Duration {
        self.key_lifetime
    }

    /// Returns how full the table of idempotency keys is at `now`.
    pub fn key_usage(&self, now: WallTime) -> KeyUsage {
        let usage = self.tables.keys.usage(now.max(self.now), self.key_lifetime);
        KeyUsage { kept: usage.kept + self.unsettled_keys(), ..usage }
    }

    /// Returns about how much memory idempotency keys and effects take. Copies share it.
    pub fn key_bytes(&self) -> usize {
        self.tables.each().iter().map(|table| table.bytes_in_memory()).sum()
    }

    pub(crate) fn saved_key_bytes(&self) -> usize {
        self.tables.each().iter().map(|table| table.bytes_in_snapshot()).sum()
    }

    pub(super) fn expire_keys(&mut self) {
        self.tables.keys.expire_before(self.now - self.key_lifetime);
    }

    pub(super) fn drop_renewed_keys(&mut self, after: &[u8]) -> Reply {
        self.expire_keys();
        let oldest_kept = self.now - self.key_lifetime;
        let next = self.tables.keys.remove_renewed(oldest_kept, after, EXAMINED_MAX);
        encode_reply(&mut self.local.scratch, &next, true)
    }

    /// Calls `execute`, unless the key is known.
    pub(super) fn apply_keyed(
        &mut self,
        key: &[u8],
        digest: u128,
        command: &[u8],
        execute: impl FnOnce(&mut Self) -> Reply,
    ) -> Reply {
        self.expire_keys();
        // A repeat may have a later token. A deletion counts as a command to its state.
        let effect = EffectCommand::in_request(command);
        let inner = match (effect.as_ref().and_then(EffectCommand::deleted_key), effect) {
            (Some(state), _) => Some(with_key(&state, &[])),
            (None, Some(EffectCommand::Fenced { command, .. })) => Some(command.to_vec()),
            (None, Some(_) | None) => None,
        };
        let (command, digest) = match inner.as_deref() {
            Some(inner) => (inner, twox_hash::XxHash3_128::oneshot(inner)),
            None => (command, digest),
        };
        if !super::GroupCommand::is_encoded_in(command) {
            self.check_operation(command, true)?;
        }
        let key = self.stored_key(key, command);
        let mut first_reply = self.first_reply(&key, digest, command);
        if first_reply == Some(Err(Rejection::KeyReused)) && self.is_for_partition(command) {
            self.forget_open_claim(&key);
            first_reply = self.first_reply(&key, digest, command);
        }
        if let Some(reply) = first_reply
            && !self.bugs.has(Mutant::KeyExecutedAgain)
        {
            return reply;
        }
        let may_start_run =
            !self.state_type.effects.commands.is_empty() && !self.versions.has_former_run_rules();
        let trigger = may_start_run.then(|| Trigger::of_call(&key, digest));
        let reply = self.with_trigger(trigger, execute);
        if self.may_succeed_later(command, &reply) {
            return reply;
        }
        if repeats_until_done(&key) && self.versions.undoes_failures() {
            // This reply replaces that of an earlier failure.
            self.tables.keys.forget(&key);
        }
        if !self.versions.keeps_keys_for_a_day() {
            self.tables.keys.remember_in_first_release(&key, digest, reply.clone(), self.now)
        } else {
            self.tables.keys.remember(&key, digest, reply.clone(), self.now)
        }
        reply
    }

    /// Returns whether a command has changed nothing, and must run again if it is repeated.
    fn may_succeed_later(&self, command: &[u8], reply: &Reply) -> bool {
        match reply {
            Err(rejection) => matches!(
                rejection,
                Rejection::Locked
                    | Rejection::Deferred
                    | Rejection::Fenced
                    | Rejection::NotYet
                    | Rejection::Busy
                    | Rejection::Quarantined
            ),
            // A run refuses an order because of what it does now. Only a refused start is final.
            Ok(reply) => {
                self.state_type.effects.is_workflow()
                    && !self.versions.has_former_run_rules()
                    && is_encoded_error(reply)
                    && !self.has_effects(command)
            }
        }
    }

    /// Returns the name of a command's key in the table.
    pub(super) fn stored_key<'a>(&self, key: &'a [u8], command: &[u8]) -> Cow<'a, [u8]> {
        if !self.versions.keeps_keys_for_a_day() {
            return Cow::Borrowed(key);
        }
        let key = unquoted(key);
        let is_scoped = self.state_type.is_family && self.versions.scopes_keys();
        match split_key(command) {
            // A key that an earlier version has stored counts for the whole group until it expires.
            Some((state, _)) if is_scoped && !self.tables.keys.contains(&key) => {
                Cow::Owned(self.key_of_state(state, &key))
            }
            Some(_) | None => key,
        }
    }

    /// Returns the name of a key that belongs to one state, and moves with it.
    pub(super) fn key_of_state(&self, state: &[u8], key: &[u8]) -> Vec<u8> {
        match self.layout() {
            Layout::Hash => scoped_to_state(state, key),
            Layout::Range | Layout::Partition => {
                [&[0xfc], &*with_key(&String::from_utf8_lossy(state), key)].concat()
            }
        }
    }

    /// Returns the reply to a repeat; `None` if the key is new.
    pub(super) fn first_reply(&self, key: &[u8], digest: u128, command: &[u8]) -> Option<Reply> {
        let reply = self.tables.keys.find_reply(key, digest)?;
        let has_failed = match &reply {
            Ok(reply) => is_encoded_error(reply),
            Err(rejection) => *rejection == Rejection::Panicked,
        };
        if has_failed && repeats_until_done(key) && self.versions.undoes_failures() {
            return None;
        }
        if reply != Err(Rejection::KeyReused) || !self.versions.scopes_keys() {
            return Some(reply);
        }
        // PBFT has a digest of its own, and the key may come from a backup under another protocol.
        let (known, first) = self.tables.keys.get(key)?;
        let digests = [twox_hash::XxHash3_128::oneshot(command), keyed_digest(command)];
        Some(if digests.contains(&known) { first } else { reply })
    }
}
