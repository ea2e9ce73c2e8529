//! Entries that replicas may apply in different orders, under a protocol without a leader.
//!
//! The proposer marks an entry that uses only the state of its key. Each other entry is a barrier.
//! All replicas apply the same entries between two barriers, and those of one key in the same order.
//! So a marked entry changes nothing that is shared: its time, its acknowledgement, its reply and
//! its idempotency key wait here until the next barrier.

use std::{collections::BTreeMap, mem};

use bytes::Bytes;

use super::{
    AnyState, BodyRef, Commands, EnvelopeRef, Numbered, Predecessor, Read, Rejection, Replica,
    Reply, RequestId, SESSION_WINDOW, SessionId,
    envelope::COMMUTES,
    sessions::{RequestCheck, digest},
    with_key_of,
};
use crate::base::time::WallTime;

/// So many bytes of replies count as one more entry, so that a barrier comes earlier.
const WEIGHT_BYTES: usize = 4 << 10;

/// The digest of each command and its reply, by idempotency key.
type UnsettledKeys = BTreeMap<Vec<u8>, (u128, Reply)>;

/// What the entries since the last barrier have left for the next one.
#[derive(Clone, Debug, Default)]
pub(super) struct Unsettled {
    now: WallTime,
    acknowledged: BTreeMap<SessionId, RequestId>,
    /// The digest of each command and its reply, by request and hash of the state's key. A faulty
    /// client may use one number for two keys, which have no order.
    replies: BTreeMap<(SessionId, RequestId, u64), (u64, Reply)>,
    pub(super) keys: UnsettledKeys,
    weight: usize,
}

/// Returns the hash of the key that a command or a query of a family is for.
#[inline]
pub fn key_hash(request: &[u8]) -> Option<u64> {
    with_key_of(request, twox_hash::XxHash3_64::oneshot)
}

/// Returns the hash of an entry's key, unless the entry is a barrier.
#[inline]
pub(crate) fn commuting_key(entry: &[u8]) -> Option<u64> {
    if !is_marked(entry) {
        return None;
    }
    let envelope = EnvelopeRef::read(entry).ok()?;
    key_hash(envelope.body.command()?)
}

#[inline]
pub(crate) fn is_marked(entry: &[u8]) -> bool {
    entry.first().is_some_and(|tag| tag & COMMUTES != 0)
}

/// Returns an entry with or without the mark that it commutes with the entries of other keys.
#[inline]
pub fn marked(entry: Bytes, commutes: bool) -> Bytes {
    if is_marked(&entry) == commutes {
        return entry;
    }
    let Some((tag, rest)) = entry.split_first() else { return entry };
    [&[tag ^ COMMUTES], rest].concat().into()
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether the last entry was a barrier. Only then is the state that of other replicas
    /// at this index, and can be saved.
    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled.is_none()
    }

    /// Returns the number of entries since the last barrier. Long replies count as more.
    #[inline]
    pub(crate) fn unsettled_weight(&self) -> usize {
        self.unsettled.as_ref().map_or(0, |unsettled| unsettled.weight)
    }

    /// Returns the number of idempotency keys that wait for a barrier.
    #[inline]
    pub(super) fn unsettled_keys(&self) -> usize {
        self.unsettled.as_ref().map_or(0, |unsettled| unsettled.keys.len())
    }

    /// Returns whether a family's entry with these commands may be marked.
    pub(crate) fn commutes(&self, entry: &Bytes, commands: &dyn Commands) -> bool {
        // From then on, an idempotency key counts for one state.
        self.versions.scopes_keys()
            // The feed would show a marked entry only after the next barrier.
            && !self.state_type.effects.has_changes
            && commands.batched().is_none()
            && commands.may_share_entry()
            && EnvelopeRef::command(entry).is_some_and(|command| !self.has_effects(&command))
    }

    /// Applies a marked entry at most once, and keeps its reply for the next barrier.
    #[inline(never)]
    pub(super) fn apply_commuting(
        &mut self,
        key_hash: u64,
        envelope: EnvelopeRef<'_>,
        read: Read,
    ) -> Reply {
        let mut unsettled = self.unsettled.take().unwrap_or_default();
        unsettled.now = unsettled.now.max(envelope.at);
        self.tables.logs.awaits_barrier = true;
        let reply = match envelope.body.numbered() {
            Some(numbered) => {
                self.apply_commuting_in_session(&mut unsettled, key_hash, numbered, envelope, read)
            }
            None => self.apply_commuting_body(&mut unsettled.keys, envelope, read),
        };
        unsettled.weight += 1 + reply.as_ref().map_or(0, Bytes::len) / WEIGHT_BYTES;
        self.unsettled = Some(unsettled);
        reply
    }

    /// Executes a marked request, unless it is a repeat or would overtake a predecessor.
    fn apply_commuting_in_session(
        &mut self,
        Unsettled { acknowledged, replies, keys, .. }: &mut Unsettled,
        key_hash: u64,
        Numbered { session, request, low }: Numbered,
        envelope: EnvelopeRef<'_>,
        read: Read,
    ) -> Reply {
        let command = envelope.body.command().unwrap_or_default();
        let acknowledged = acknowledged.entry(session).or_default();
        *acknowledged = low.max(*acknowledged);
        // The session learns of the acknowledgement only at the barrier.
        let session_low = RequestId(0);
        // The session's window moves at barriers, so that of the request counts.
        let is_in_window = request.0.saturating_sub(low.0) < SESSION_WINDOW;
        match self.sessions.check(session, request, session_low, command, self.now) {
            RequestCheck::Fresh | RequestCheck::Refused(Rejection::SessionWindow)
                if is_in_window => {}
            RequestCheck::Fresh => return Err(Rejection::SessionWindow),
            RequestCheck::Repeated(reply) => return reply,
            RequestCheck::Refused(rejection) => return Err(rejection),
        }

        // Only the replies for the same key are equal on all replicas.
        let has_ended =
            |earlier: Predecessor| match replies.get(&(session, earlier.request, key_hash)) {
                Some((_, reply)) => earlier.has_ended_with(reply),
                None => self.sessions.has_ended(session, earlier),
            };
        let has_turn = envelope.predecessors.iter().all(has_ended);
        let execute = || {
            if !has_turn {
                return Err(Rejection::OutOfTurn);
            }
            self.apply_commuting_body(keys, envelope, read)
        };
        once(replies, (session, request, key_hash), digest(command), execute)
            .unwrap_or(Err(Rejection::RequestReused))
    }

    /// Executes a marked command, unless its idempotency key shows it as a repeat.
    fn apply_commuting_body(
        &mut self,
        keys: &mut UnsettledKeys,
        envelope: EnvelopeRef<'_>,
        read: Read,
    ) -> Reply {
        // The command and the transactions that it affects see the same time everywhere.
        let seen_time = self.now.max(envelope.at);
        match envelope.body {
            BodyRef::Open => Err(Rejection::Malformed),
            BodyRef::InSession { command, .. } => self.execute_at(seen_time, read, command),
            BodyRef::Keyed { key, digest, command, .. } => {
                self.expire_keys();
                let key = self.stored_key(key, command).into_owned();
                if let Some(reply) = self.first_reply(&key, digest, command) {
                    return reply;
                }
                let execute = || self.execute_at(seen_time, read, command);
                once(keys, key, digest, execute).unwrap_or(Err(Rejection::KeyReused))
            }
        }
    }

    /// Executes a command that sees the time `at`, and leaves the time in the log as it was.
    fn execute_at(&mut self, at: WallTime, read: Read, command: &[u8]) -> Reply {
        let log_time = mem::replace(&mut self.now, at);
        let reply = self.execute(read, command);
        self.now = log_time;
        reply
    }

    /// Stores what has waited for this barrier, in an order that all replicas share.
    #[inline]
    pub(super) fn on_barrier(&mut self) {
        if let Some(unsettled) = self.unsettled.take() {
            self.store_unsettled(*unsettled);
        }
    }

    #[inline(never)]
    fn store_unsettled(&mut self, Unsettled { now, acknowledged, replies, keys, .. }: Unsettled) {
        self.now = self.now.max(now);
        self.tables.logs.awaits_barrier = false;
        self.record_changes();
        for (session, low) in acknowledged {
            self.sessions.renew(session, low, self.now);
        }
        for ((session, request, _), (digest, reply)) in replies {
            self.sessions.remember(session, request, digest, reply);
        }
        self.limit_session_replies();
        for (key, (digest, reply)) in keys {
            self.tables.keys.remember(&key, digest, reply, self.now);
        }
    }
}

/// Returns the stored reply, or executes the command. `None` if another command has this identity.
fn once<K: Ord, D: PartialEq>(
    replies: &mut BTreeMap<K, (D, Reply)>,
    identity: K,
    digest: D,
    execute: impl FnOnce() -> Reply,
) -> Option<Reply> {
    if let Some((known, reply)) = replies.get(&identity) {
        return (*known == digest).then(|| reply.clone());
    }
    let reply = execute();
    // Such a command has changed nothing, and may succeed later.
    if !matches!(
        reply,
        Err(Rejection::Locked | Rejection::NotYet | Rejection::OutOfTurn | Rejection::Quarantined)
    ) {
        replies.insert(identity, (digest, reply.clone()));
    }
    Some(reply)
}
