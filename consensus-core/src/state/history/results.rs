//! The results of commands as hashes: those that a replica has collected, and the leader's receipt.
//!
//! The hashes are added up, because replicas without a leader run commands in different orders.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{AddedField, Build, ValueHasher, hashing::mix};
use crate::state::{
    items::{Item, Kind},
    reply::is_encoded_error,
};

/// The results of the entries since the last receipt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Unconfirmed {
    /// The number of earlier rounds, each of which a receipt has confirmed.
    pub(crate) round: u64,
    /// The number of these entries.
    pub(crate) entries: u64,
    /// The build that has run them; `None` if a restart has changed it in between.
    pub(crate) run_by: Option<Build>,
    pub(crate) replies: u64,
    pub(crate) effects: u64,
    /// The keys of the states that may have changed. A single state has the empty key.
    pub(crate) keys: BTreeSet<String>,
    /// Whether a command has written to a new field, and the value was dropped.
    pub(crate) has_lost_write: bool,
}

impl Unconfirmed {
    /// Returns whether a receipt is for exactly these entries. Otherwise it is void.
    pub(crate) fn is_covered_by(&self, receipt: &Receipt) -> bool {
        (receipt.round, receipt.entries) == (self.round, self.entries)
    }

    pub(crate) fn begin_next_round(&mut self) {
        *self = Self { round: self.round + 1, ..Self::default() };
    }

    pub(crate) fn add_entry(&mut self, own: Option<Build>) {
        let is_same_build = self.entries == 0 || self.run_by == own;
        self.run_by = own.filter(|_| is_same_build);
        self.entries += 1;
    }

    /// Adds the reply to a call. All failures count as equal, so a release may reword its errors.
    pub(crate) fn add_reply(&mut self, call: &[u8], reply: Option<&[u8]>, added: &[AddedField]) {
        let success = reply.filter(|reply| !is_encoded_error(reply));
        let hash = success.and_then(|reply| ValueHasher::new(added).hash(reply));
        self.replies = self.replies.wrapping_add(mix(XxHash3_64::oneshot(call), hash.unwrap_or(0)));
    }

    pub(crate) fn add_effects(&mut self, items: &[Item], added: &[AddedField]) {
        for item in items {
            let value = ValueHasher::new(added).hash(item.value()).unwrap_or(0);
            // The name of a dead letter is the text of an error.
            let name = if item.kind() == Kind::DeadLetter { &[] } else { item.name() };
            let header = XxHash3_64::oneshot_with_seed(item.digest() ^ item.kind() as u64, name);
            self.effects = self.effects.wrapping_add(mix(header, value));
        }
    }
}

/// The leader's results of the unconfirmed entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// A new leader may not have applied all of its log. It then writes the receipt for a round that
    /// its predecessor has confirmed, and the next round may have as many entries.
    pub(crate) round: u64,
    /// The number of these entries. If the log has further ones before it, the receipt is void.
    pub(crate) entries: u64,
    pub(crate) replies: u64,
    pub(crate) effects: u64,
    /// `None` if the leader's states cannot be compared with those of another release.
    pub(crate) states: Option<StateHashes>,
}

/// The hashes of the states that the unconfirmed entries may have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateHashes {
    /// The version in which the encoding of the states last changed.
    pub(crate) form: u32,
    /// For each field, the sum over the states. The empty name stands for what has no field.
    pub(crate) fields: BTreeMap<String, u64>,
    /// The keys of the states that are left out, because they are too large.
    pub(crate) skipped: BTreeSet<String>,
}

impl StateHashes {
    pub(crate) fn add(&mut self, key: &str, field: &str, hash: u64) {
        let sum = self.fields.entry(field.to_owned()).or_default();
        *sum = sum.wrapping_add(XxHash3_64::oneshot_with_seed(hash, key.as_bytes()));
    }

    /// Returns a field that both have, and that differs.
    pub(crate) fn find_difference(&self, other: &Self) -> Option<&str> {
        let differs = |(name, hash): &(&String, &u64)| {
            other.fields.get(*name).is_some_and(|other_hash| other_hash != *hash)
        };
        self.fields.iter().find(differs).map(|(name, _)| name.as_str())
    }
}
