//! The idempotency keys of transactions, as a replica checks and stores them. `transaction/key.rs`
//! and `transaction/scope.rs` describe the two kinds.

use std::borrow::Cow;

use bytes::Bytes;
use twox_hash::XxHash3_128;

use super::{AnyState, Rejection, Replica, Reply, keys::concatenated};
use crate::{
    base::codec::Decode,
    state::{
        request::unquoted,
        transaction::{
            Answer, Decision, KeyHome, KeyState, TransactionCommand, TransactionId, TransactionKey,
            key::{CLAIM, yields_to},
            scope::{KeptReplies, KeyTask},
        },
        versions::Versions,
    },
};

/// This note is in the table of keys as long as former homes may have keys of an earlier release.
pub(super) const FORMER_HOMES: &[u8] = b"\xfdformer homes";

/// The byte that follows the state in the name of a stored refusal. No caller's key has it.
const REFUSAL: u8 = 0xfb;

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the state's key and the caller's key, if a key has a scope.
    pub(super) fn scope_of<'a>(&self, key: &'a TransactionKey) -> Option<(&'a [u8], &'a [u8])> {
        key.scope().filter(|_| self.versions.has_scopes())
    }

    /// Returns the name of a transaction's key in the table. No command's key has that name, but a
    /// procedure has the same keys with and without earlier calls.
    pub(super) fn stored_transaction_key<'a>(&self, key: &'a TransactionKey) -> Cow<'a, [u8]> {
        match self.scope_of(key) {
            Some((state, key)) if self.state_type.keyspace.is_some() && state.starts_with(b"/") => {
                Cow::Owned(self.key_of_state(state, key))
            }
            Some((state, key)) => {
                Cow::Owned(self.key_of_state(state, &concatenated(&[&[CLAIM], key])))
            }
            None => unquoted(&key.key),
        }
    }

    /// Notes, before the group is raised to `framework`, that it has had transactions whose calls
    /// chose their homes.
    pub(super) fn note_former_homes(&mut self, framework: u32) {
        if self.versions.has_transactions()
            && !self.versions.scopes_keys()
            && Versions::of_framework(framework).scopes_keys()
        {
            self.tables.keys.remember(FORMER_HOMES, 0, Ok(Bytes::new()), self.now);
        }
    }

    /// Notes the latest attempt with an idempotency key. Earlier ones can no longer commit.
    pub(super) fn begin_transaction(
        &mut self,
        id: TransactionId,
        key: &TransactionKey,
        task: Option<KeyTask>,
    ) -> Reply {
        self.expire_keys();
        let refusal_name = self.name_of_refusal(key);
        if let Some((_, refusal)) =
            refusal_name.as_ref().and_then(|name| self.tables.keys.get(name))
        {
            return refusal.or_else(|_| self.encode(&Answer::refusal_without_reason()));
        }
        // A claim could not keep a prepared branch from committing, so it awaits the decision.
        if self.other_holder_of_key(id, key).is_some() {
            return Err(Rejection::Locked);
        }
        let keys_choose_homes = self.versions.scopes_keys();
        let mut state = self.key_state(key)?;
        if let Some(Ok(KeyState::Claimed(by))) = state
            && by != id
            && yields_to(id, by)
            && self.versions.lets_claims_yield()
        {
            return self.encode(&Answer::Locked { by });
        }
        if state.is_some() && keys_choose_homes && self.is_undecided_here(key) {
            self.tables.keys.forget(&self.stored_transaction_key(key));
            state = None;
        }
        let answer = match state {
            Some(Ok(KeyState::Committed(replies))) => replies.into_answer(),
            Some(Err(answer)) => answer,
            None if self.scope_of(key).is_some() => {
                self.set_key_state(key, &KeyState::Claimed(id));
                KeyHome::Own.answer()
            }
            None if keys_choose_homes && key.claimed().is_some() => {
                self.set_key_state(key, &KeyState::Claimed(id));
                let has_former = self.tables.keys.contains(FORMER_HOMES);
                if has_former { KeyHome::OwnAfterFormer } else { KeyHome::Own }.answer()
            }
            Some(Ok(KeyState::Begun(_) | KeyState::Claimed(_))) | None => {
                self.set_key_state(key, &KeyState::Begun(id));
                KeyHome::Former.answer()
            }
        };
        // A refusal is stored by the claim that follows it, but only in the key's own home.
        let is_decided_here =
            matches!(KeyHome::of(&answer), Some(KeyHome::Own | KeyHome::OwnAfterFormer));
        if is_decided_here
            && let Some(KeyTask::Refuse(refusal)) = task
            && let Some(name) = refusal_name
        {
            // The copy does not keep the whole entry in memory.
            self.tables.keys.remember(
                &name,
                key.digest,
                Ok(Bytes::copy_from_slice(&refusal)),
                self.now,
            );
        }
        self.encode(&answer)
    }

    /// Returns the name under which the refusal of these calls with this key is stored; `None` if
    /// the group stores none. It has the digest, so other calls can still use the key.
    pub(super) fn name_of_refusal(&self, key: &TransactionKey) -> Option<Vec<u8>> {
        if !self.versions.keeps_refusals() {
            return None;
        }
        // The record must move with its key in a split.
        let owner = self.scope_of(key).map(|(state, _)| state).or_else(|| key.claimed())?;
        let hash = XxHash3_128::oneshot(&concatenated(&[&key.digest.to_le_bytes(), &key.key]));
        Some(self.key_of_state(owner, &concatenated(&[&[REFUSAL], &hash.to_le_bytes()])))
    }

    /// Returns the answer to an entry that must not take effect because of an idempotency key.
    pub(super) fn refusal_by_keys(
        &mut self,
        command: &TransactionCommand,
        task: Option<&KeyTask>,
    ) -> Result<Option<Answer>, Rejection> {
        if let TransactionCommand::Commit { id, key: Some(key), .. } = command
            && let Some(answer) = self.check_claimed_key(*id, key)?
        {
            return Ok(Some(answer));
        }
        if let TransactionCommand::Prepare { id, .. } | TransactionCommand::Commit { id, .. } =
            command
            && let Some(KeyTask::Check(key)) = task
        {
            return Ok(match self.other_holder_of_key(*id, key) {
                Some(by) => Some(Answer::Locked { by }),
                None => self.check_scoped_key(*id, key),
            });
        }
        Ok(None)
    }

    /// Returns the answer to an attempt that must not commit. Only the attempt that began last may
    /// commit. So when it has failed, no attempt takes effect later.
    fn check_claimed_key(
        &mut self,
        id: TransactionId,
        key: &TransactionKey,
    ) -> Result<Option<Answer>, Rejection> {
        self.expire_keys();
        Ok(match self.key_state(key)? {
            // The entry that announced the attempt has expired.
            None => Some(Answer::Superseded),
            Some(Err(answer)) => Some(answer),
            Some(Ok(state)) => self.refusal_by_state(id, state),
        })
    }

    /// Does the same for a key with a scope, which needs no claim as long as it is new.
    fn check_scoped_key(&mut self, id: TransactionId, key: &TransactionKey) -> Option<Answer> {
        self.expire_keys();
        match self.key_state(key) {
            Ok(None) => None,
            Ok(Some(Ok(state))) => self.refusal_by_state(id, state),
            // Other calls were refused with this key. A claim frees it.
            Ok(Some(Err(_))) if self.is_undecided_here(key) => Some(Answer::Superseded),
            Ok(Some(Err(answer))) => Some(answer),
            // Only the replies of a committed transaction are long enough to be dropped.
            Err(_) => Some(KeptReplies::default().into_answer()),
        }
    }

    fn refusal_by_state(&self, id: TransactionId, state: KeyState) -> Option<Answer> {
        match state {
            KeyState::Committed(replies) => Some(replies.into_answer()),
            KeyState::Begun(latest) | KeyState::Claimed(latest) => {
                (latest != id).then_some(Answer::Superseded)
            }
        }
    }

    /// Returns another attempt whose prepared branch holds a key.
    fn other_holder_of_key(
        &self,
        id: TransactionId,
        key: &TransactionKey,
    ) -> Option<TransactionId> {
        let (state, _) = self.scope_of(key)?;
        let locked_key = str::from_utf8(state).ok().filter(|_| self.state_type.is_family);
        self.tables.transactions.holder_of_key(key, locked_key).filter(|holder| *holder != id)
    }

    /// Records what an entry that has taken effect means for idempotency keys. `held_key` is the key
    /// of the branch that it has ended, and `replies` are those of this group.
    pub(super) fn record_keys(
        &mut self,
        command: TransactionCommand,
        task: Option<KeyTask>,
        held_key: Option<TransactionKey>,
        replies: &[Bytes],
    ) {
        match (command, task) {
            (TransactionCommand::Prepare { id, .. }, Some(KeyTask::Check(key))) => {
                self.tables.transactions.hold_key(id, &key);
            }
            (TransactionCommand::Commit { id, key, replies: others, .. }, task) => {
                let scoped_key = match task {
                    Some(KeyTask::Check(checked)) => Some(checked),
                    Some(KeyTask::KeepReplies) => {
                        // The copy does not keep the whole entry in memory.
                        let others = Bytes::copy_from_slice(&others);
                        self.tables
                            .transactions
                            .keep_replies(id, KeptReplies::new(replies.into(), others));
                        None
                    }
                    Some(KeyTask::Store(_) | KeyTask::Refuse(_)) | None => held_key,
                };
                // The replies may promise what is lost, so no repeat of the call must get them.
                let is_misleading =
                    self.awaits_receipts() && self.tables.transactions.has_discarded_write();
                for key in key.iter().chain(&scoped_key) {
                    let all = if is_misleading {
                        KeptReplies::default()
                    } else {
                        KeptReplies { of_home: replies.into(), others: others.clone() }
                    };
                    self.set_key_state(key, &KeyState::Committed(all));
                }
            }
            (TransactionCommand::Finish { decision: Decision::Abort, .. }, _) => {}
            (TransactionCommand::Override { decision: Decision::Abort, .. }, _) => {
                // The home may have committed, so a retry must not run. With another digest, it is
                // refused as if the key had been used for other calls.
                if let Some(key) = held_key {
                    let spent = TransactionKey { digest: !key.digest, ..key };
                    self.set_key_state(&spent, &KeyState::Committed(KeptReplies::default()));
                }
            }
            (_, task) => {
                let Some(key) = held_key else { return };
                let all = match task {
                    Some(KeyTask::Store(all)) => all,
                    // An operator has forced the commit, without the replies of the other groups.
                    Some(KeyTask::Check(_) | KeyTask::KeepReplies | KeyTask::Refuse(_)) | None => {
                        KeptReplies::default()
                    }
                };
                self.set_key_state(&key, &KeyState::Committed(all));
            }
        }
    }

    /// Returns whether this group stores the decision for a key, and no attempt is committed. The
    /// key can then be used for other calls.
    fn is_undecided_here(&self, key: &TransactionKey) -> bool {
        let Some((_, Ok(state))) = self.tables.keys.get(&self.stored_transaction_key(key)) else {
            return false;
        };
        match KeyState::decode_all(state) {
            Ok(KeyState::Claimed(_)) => true,
            Ok(KeyState::Begun(_)) => key.claimed().is_none(),
            Ok(KeyState::Committed(_)) | Err(_) => false,
        }
    }

    /// Frees the key with this name if only an attempt that has not committed has claimed it.
    pub(super) fn forget_open_claim(&mut self, name: &[u8]) {
        let Some((_, Ok(state))) = self.tables.keys.get(name) else { return };
        if matches!(KeyState::decode_all(state), Ok(KeyState::Claimed(_))) {
            self.tables.keys.forget(name);
        }
    }

    /// Returns what is known of a key; `None` if it is new, and the answer if it was used for
    /// something else.
    fn key_state(
        &self,
        key: &TransactionKey,
    ) -> Result<Option<Result<KeyState, Answer>>, Rejection> {
        match self.tables.keys.find_reply(&self.stored_transaction_key(key), key.digest) {
            None => Ok(None),
            Some(Err(Rejection::KeyReused)) => Ok(Some(Err(Answer::KeyReused))),
            Some(Err(rejection)) => Err(rejection),
            Some(Ok(state)) => Ok(Some(KeyState::decode_all(state).map_err(|_| Answer::KeyReused))),
        }
    }

    fn set_key_state(&mut self, key: &TransactionKey, state: &KeyState) {
        let name = self.stored_transaction_key(key);
        let state = self.encode(state);
        self.tables.keys.forget(&name);
        self.tables.keys.remember(&name, key.digest, state, self.now);
    }
}
