//! Reads a replica key by key, for an operator who compares it with others or copies its states.
//!
//! A group without keys counts as a family whose only key is the empty one.

use std::{borrow::Cow, io};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{AnyReplica, AnyState, repair::Replacement, side_tables::Digest};
use crate::{
    base::{codec::to_compact, msgpack::Nils},
    state::{divergence::StateDigest, spans::Phase, transaction::Parts},
};

/// The largest state that a repair copies. It must fit into one message to a peer, and the group's
/// commands wait while it is copied.
const STATE_BYTES_MAX: usize = 32 << 20;

/// A replica that an operator reads. The methods run the program's code, which may panic.
#[derive(Clone, Copy)]
pub struct Inspection<'a>(pub &'a AnyReplica);

/// The hashes of some tables that a repair does not copy, each with its name for operators.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TableDigests(Vec<(String, u64)>);

impl TableDigests {
    fn of(tables: impl Iterator<Item = Digest>) -> Self {
        // Replicas of two releases compare their digests by position. A new one goes to the end.
        // "counters" covers messages and timers too, so it comes after them.
        const ORDER: [&str; 7] = [
            "messages",
            "timers",
            "open transactions",
            "counters",
            "spans of keys",
            "committed transactions",
            "quarantine",
        ];
        let mut digests = Vec::from_iter(tables.map(|(name, hash)| (name.to_owned(), hash)));
        digests.sort_by_key(|(name, _)| {
            ORDER.iter().position(|known| known == name).unwrap_or(ORDER.len())
        });
        Self(digests)
    }

    /// Names a table in which the digests of some replicas differ.
    pub fn difference<'a>(mut all: impl Iterator<Item = &'a Self>) -> Option<String> {
        let first = all.next()?;
        let mut pairs = all.flat_map(|other| first.0.iter().zip(&other.0));
        pairs.find(|(one, other)| one != other).map(|((name, _), _)| name.clone())
    }
}

impl<'a> Inspection<'a> {
    /// Returns the hashes that are quick to compute. They lack the values of messages and timers.
    pub fn tables(self) -> TableDigests {
        let replica = self.0;
        let tables = replica.tables.each().into_iter();
        let spans = ("spans of keys", XxHash3_64::oneshot(&to_compact(&replica.ownership())));
        TableDigests::of(tables.flat_map(|table| table.digests(replica.versions)).chain([spans]))
    }

    /// Returns the hashes that need a pass over all messages, timers and idempotency keys.
    pub fn contents(self) -> TableDigests {
        let replica = self.0;
        let oldest_key = replica.now - replica.key_lifetime;
        let tables = replica.tables.each().into_iter();
        TableDigests::of(tables.flat_map(|table| table.digests_of_contents(oldest_key)))
    }

    /// Returns a cheap copy that suffices for [`Self::contents`].
    pub fn copy_of_tables(self) -> Box<AnyReplica> {
        // States on disk are not read for a copy, and only they report a failed read of the file.
        if self.0.is_on_disk {
            return self.0.copy();
        }
        (self.0.state_type.default)().into_replica(self.0.copy_without_state())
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
            state.encode_checked(self.0.program.form(), Vec::with_capacity(length.0))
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
        let only_key = Parts::of_state(key);
        read(&*self.0.machine.copy(Some(&only_key)))
    }
}

/// Counts the bytes that are written.
pub(super) struct Length(pub(super) usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
