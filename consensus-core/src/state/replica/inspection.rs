//! Reads a replica key by key, for an operator who compares it with others or copies its states.
//!
//! A group without keys counts as a family whose only key is the empty one.

use std::{borrow::Cow, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{AnyReplica, AnyState, keys::earlier, repair::Replacement};
use crate::{
    base::{codec::to_compact, msgpack::Nils},
    state::{divergence::StateDigest, spans::Phase, state_machine::Key, transaction::Parts},
};

/// The largest state that a repair copies. It must fit into one message to a peer, and the group's
/// commands wait while it is copied.
const STATE_BYTES_MAX: usize = 32 << 20;

/// A replica that an operator reads. The methods run the program's code, which may panic.
#[derive(Clone, Copy)]
pub struct Inspection<'a>(pub &'a AnyReplica);

/// The hashes of what a repair does not copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TableDigests {
    messages: [u64; 2],
    timers: u64,
    transactions: u64,
    /// Covers messages and timers too.
    effects: Option<u64>,
    ownership: u64,
}

impl TableDigests {
    /// Names a table in which two replicas differ.
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        let tables = [
            ("messages", self.messages == other.messages),
            ("timers", self.timers == other.timers),
            ("open transactions", self.transactions == other.transactions),
            ("counters", self.effects == other.effects),
            ("spans of keys", self.ownership == other.ownership),
        ];
        tables.into_iter().find(|(_, is_equal)| !is_equal).map(|(name, _)| name)
    }
}

impl<'a> Inspection<'a> {
    /// Returns the hashes of the tables besides the states.
    pub fn tables(self) -> TableDigests {
        let replica = self.0;
        let effects = &replica.effects;
        let mut transactions = to_compact(&replica.transactions.counters()).to_vec();
        replica.transactions.put(replica.versions.framework, &mut transactions);
        TableDigests {
            messages: [effects.outbox.totals.digest, effects.dead_letters.totals.digest],
            timers: effects.timers.totals().digest,
            transactions: XxHash3_64::oneshot(&transactions),
            effects: effects.digest(),
            ownership: XxHash3_64::oneshot(&to_compact(&replica.ownership())),
        }
    }

    /// Returns a hash of the idempotency keys of committed transactions. This reads all such keys.
    pub fn committed_transactions(self) -> u64 {
        self.0.keys.hash_committed(earlier(self.0.now, self.0.key_lifetime))
    }

    /// Returns whether keys are moving to or from the group.
    pub fn is_handing_over(self) -> bool {
        self.0.ownership().is_some_and(|ownership| ownership.phase != Phase::Idle)
    }

    /// Returns the keys from `first` on, in order.
    pub fn keys(self, first: &str) -> Box<dyn Iterator<Item = Cow<'a, str>> + 'a> {
        if self.0.state_type.is_family {
            self.0.state_keys(first)
        } else {
            Box::new(std::iter::once(Cow::Borrowed("")))
        }
    }

    /// Returns the hash of a key's state, unless the state has no digest.
    pub fn hash(
        self,
        key: &str,
        digest_of: fn(&dyn AnyState) -> Option<StateDigest>,
    ) -> Option<u64> {
        let digest = self.with_state(key, digest_of)?;
        Some(XxHash3_64::oneshot(&to_compact(&digest)))
    }

    /// Encodes a family with only this key, or the state of a group without keys.
    ///
    /// # Errors
    /// If it cannot be encoded, or is longer than `bytes_max`.
    pub fn encode(self, key: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
        self.with_state(key, |state| {
            let mut length = Length(0);
            state.write_to(&mut length, Nils::Ignored).map_err(|error| error.to_string())?;
            if length.0 > bytes_max {
                return Err(format!("it has {} bytes, and the limit is {bytes_max}", length.0));
            }
            state.encode_checked(self.0.program.form())
        })
    }

    /// Encodes the states of the first `keys` for a repair, until they reach `bytes_wanted`. Also
    /// returns how many these are.
    ///
    /// # Errors
    /// If a state cannot be encoded, or is too large.
    pub fn replacement(
        self,
        keys: &[String],
        bytes_wanted: usize,
    ) -> Result<(Bytes, usize), String> {
        let mut states = Vec::new();
        let mut bytes = 0;
        for key in keys {
            let state = self
                .encode(key, STATE_BYTES_MAX)
                .map_err(|reason| format!("the state {key:?} cannot be copied: {reason}"))?;
            bytes += key.len() + state.len();
            states.push((key.clone(), state.into()));
            if bytes >= bytes_wanted {
                break;
            }
        }
        let count = states.len();
        Ok((to_compact(&Replacement { form: self.0.program.form(), states }), count))
    }

    fn with_state<T>(self, key: &str, read: impl FnOnce(&dyn AnyState) -> T) -> T {
        if !self.0.state_type.is_family {
            return read(&self.0.machine);
        }
        let only_key = Parts::of_key(Some(Key::new(key)));
        read(&*self.0.machine.copy(Some(&only_key)))
    }
}

/// Counts the bytes that are written.
struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
