//! The records of a replica in memory, and the hash tree over them.
//!
//! Keys are ordered by their hashes. A branch of the tree has the keys whose hashes begin with some
//! hexadecimal digits. Its hash is the exclusive or of their digests. A digest covers the key and
//! the whole record with its dots, so equal values of different versions differ (EVC-P07).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::record::Record;
use crate::{base::table::Table, contract::process::Token};

/// The hashes of branches up to this depth are kept. Deeper ones are computed from their keys.
const KEPT_DEPTH: u8 = 4;
const DEPTH_MAX: u8 = 16;

/// A branch with up to this many keys is described by its keys.
const LEAF_KEYS: usize = 16;

/// The first byte of the key of a user's state, and of an idempotency key.
pub(super) const STATE: u8 = b's';
pub(super) const ATTEMPT: u8 = b'i';

pub(super) fn key_of(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

/// The position of a key in the store.
pub(super) type Position = (u64, Bytes);

fn position(key: &Bytes) -> Position {
    (XxHash3_64::oneshot(key), key.clone())
}

pub(super) fn digest(key: &[u8], record: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(key), record)
}

/// The keys whose hashes begin with the `depth` digits of `prefix`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Branch {
    depth: u8,
    prefix: u64,
}

impl Branch {
    fn free_bits(self) -> u32 {
        4 * u32::from(DEPTH_MAX.saturating_sub(self.depth))
    }

    fn of(hash: u64, depth: u8) -> Self {
        let bits = Self { depth, prefix: 0 }.free_bits();
        Self { depth, prefix: hash.unbounded_shr(bits) }
    }

    pub(super) fn children(self) -> impl Iterator<Item = Self> {
        let count = if self.depth < DEPTH_MAX { 16 } else { 0 };
        (0..count)
            .map(move |digit| Self { depth: self.depth + 1, prefix: self.prefix << 4 | digit })
    }

    fn number(self) -> u64 {
        1 << (4 * self.depth) | self.prefix
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Subtree {
    /// The hashes of the branch's children.
    Children(Vec<u64>),
    /// All keys of the branch, with their digests.
    Keys(Vec<(Bytes, u64)>),
}

#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) bytes: Bytes,
    pub(super) digest: u64,
    /// The last journal record with this key.
    pub(super) token: Token,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    records: BTreeMap<Position, Stored>,
    hashes: Table<u64, u64>,
    /// The keys of states, in their own order.
    pub(super) states: BTreeSet<Bytes>,
    /// The keys whose records later rounds can make smaller, or remove.
    pub(super) pending: BTreeSet<Position>,
    pub(super) bytes: usize,
    /// The number of idempotency keys.
    pub(super) attempts: usize,
}

/// What one key adds to the store's hashes and totals.
#[derive(Default)]
struct Footprint {
    digest: u64,
    bytes: usize,
    attempts: usize,
}

impl Footprint {
    fn of(key: &[u8], stored: Option<&Stored>) -> Self {
        let Some(stored) = stored else { return Self::default() };
        Self {
            digest: stored.digest,
            bytes: key.len() + stored.bytes.len(),
            attempts: usize::from(key.first() == Some(&ATTEMPT)),
        }
    }
}

impl Store {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<&Stored> {
        self.records.get(&position(key))
    }

    /// Returns the length of a key's encoded record, or 0 if it has none.
    pub(super) fn record_bytes(&self, key: &Bytes) -> usize {
        self.get(key).map_or(0, |stored| stored.bytes.len())
    }

    pub(super) fn record(&self, key: &Bytes) -> Record {
        self.record_with_token(key).0
    }

    /// Returns the record of a key, and the journal record at which it is durable.
    pub(super) fn record_with_token(&self, key: &Bytes) -> (Record, Token) {
        let Some(stored) = self.get(key) else { return Default::default() };
        (Record::decode(&stored.bytes).expect("it was encoded here"), stored.token)
    }

    pub(super) fn digest(&self, key: &Bytes) -> u64 {
        self.get(key).map_or(0, |stored| stored.digest)
    }

    /// Replaces or removes the record of a key.
    pub(super) fn set(&mut self, key: &Bytes, new: Option<(Bytes, Token)>, is_pending: bool) {
        // A key from a message must not keep that message in memory.
        let position = position(&Bytes::copy_from_slice(key));
        let hash = position.0;
        if is_pending && new.is_some() {
            self.pending.insert(position.clone());
        } else {
            self.pending.remove(&position);
        }
        let new = new.map(|(bytes, token)| Stored { digest: digest(key, &bytes), bytes, token });
        let added = Footprint::of(key, new.as_ref());
        let name = position.1.clone();
        let old = match new {
            Some(new) => self.records.insert(position, new),
            None => self.records.remove(&position),
        };
        let removed = Footprint::of(key, old.as_ref());
        if added.bytes == 0 {
            self.states.remove(&name);
        } else if old.is_none() && name.first() == Some(&STATE) {
            self.states.insert(name);
        }
        self.bytes = self.bytes + added.bytes - removed.bytes;
        self.attempts = self.attempts + added.attempts - removed.attempts;
        for number in (0..=KEPT_DEPTH).map(|depth| Branch::of(hash, depth).number()) {
            let before = self.hashes.get(number).copied().unwrap_or_default();
            self.hashes.insert(number, before ^ added.digest ^ removed.digest);
        }
    }

    /// Returns the keys after a position, or all.
    pub(super) fn after<'a>(
        &'a self,
        position: Option<&Position>,
    ) -> impl Iterator<Item = (&'a Position, &'a Stored)> + use<'a> {
        let start = position.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.records.range((start, Bound::Unbounded))
    }

    pub(super) fn keys_of(&self, branch: Branch) -> impl Iterator<Item = (&Bytes, u64)> {
        let first = branch.prefix.unbounded_shl(branch.free_bits());
        let rest = self.records.range((first, Bytes::new())..);
        let inside =
            rest.take_while(move |((hash, _), _)| Branch::of(*hash, branch.depth) == branch);
        inside.map(|((_, key), stored)| (key, stored.digest))
    }

    pub(super) fn hash(&self, branch: Branch) -> u64 {
        if branch.depth <= KEPT_DEPTH {
            return self.hashes.get(branch.number()).copied().unwrap_or_default();
        }
        self.keys_of(branch).fold(0, |hash, (_, digest)| hash ^ digest)
    }

    pub(super) fn describe(&self, branch: Branch) -> Subtree {
        if branch.depth < DEPTH_MAX && self.keys_of(branch).nth(LEAF_KEYS).is_some() {
            return Subtree::Children(branch.children().map(|child| self.hash(child)).collect());
        }
        Subtree::Keys(self.keys_of(branch).map(|(key, digest)| (key.clone(), digest)).collect())
    }
}
