//! The digest of a state: a hash of each field's value. The order of a map does not count.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, SeqAccess, Visitor},
};
use twox_hash::XxHash3_64;

use crate::{encoded::encoded_fields, encoding::read_value};

/// The digest by which replicas compare their states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    /// A state without named fields has one entry, with an empty name.
    fields: BTreeMap<String, u64>,
    /// Another release may leave out other fields. Its digests are not compared.
    pub(super) skipped: BTreeSet<String>,
}

impl StateDigest {
    /// Returns the digest of a whole state. `None` if it cannot be encoded.
    pub fn of(state: &impl Serialize) -> Option<Self> {
        Self::without(state, &[])
    }

    /// Returns the digest of a struct without the fields of these encoded names. `None` if it
    /// cannot be encoded, or has no named fields to leave out.
    pub fn without(state: &impl Serialize, skipped: &[&str]) -> Option<Self> {
        let skipped: BTreeSet<String> = skipped.iter().map(|name| (*name).to_owned()).collect();
        let encoded = rmp_serde::to_vec_named(state).ok()?;
        if encoded_fields(state).is_empty() {
            let Hash(whole) = read_value(&encoded).ok()?;
            return skipped
                .is_empty()
                .then(|| Self { fields: [(String::new(), whole)].into(), skipped });
        }
        let fields: BTreeMap<String, Hash> = read_value(&encoded).ok()?;
        let fields = fields.into_iter().filter(|(name, _)| !skipped.contains(name));
        Some(Self { fields: fields.map(|(name, Hash(hash))| (name, hash)).collect(), skipped })
    }

    /// Adds the digest of the state that a family has under `key`.
    #[must_use]
    pub fn with(mut self, key: &str, state: Self) -> Self {
        for (name, hash) in state.fields {
            let sum = self.fields.entry(name).or_default();
            *sum = sum.wrapping_add(Hash::of(hash, key).0);
        }
        self
    }

    /// Returns the names of the fields that differ.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let names: BTreeSet<_> = self.fields.keys().chain(other.fields.keys()).collect();
        let differs =
            |name: &&String| !name.is_empty() && self.fields.get(*name) != other.fields.get(*name);
        names.into_iter().filter(differs).cloned().collect()
    }
}

/// The hash of a value. Nodes of all releases must compute the same one.
struct Hash(u64);

impl Hash {
    fn of(seed: u64, bytes: impl AsRef<[u8]>) -> Self {
        Self(XxHash3_64::oneshot_with_seed(seed, bytes.as_ref()))
    }
}

impl<'de> Deserialize<'de> for Hash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HashVisitor)
    }
}

struct HashVisitor;

impl<'de> Visitor<'de> for HashVisitor {
    type Value = Hash;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Hash, E> {
        Ok(Hash::of(0, []))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Hash, E> {
        Ok(Hash::of(1, [u8::from(value)]))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Hash, E> {
        Ok(Hash::of(2, i128::from(value).to_le_bytes()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Hash, E> {
        Ok(Hash::of(2, i128::from(value).to_le_bytes()))
    }

    #[allow(clippy::disallowed_types, reason = "the bits are hashed, and nothing is computed")]
    fn visit_f64<E>(self, value: f64) -> Result<Hash, E> {
        Ok(Hash::of(3, value.to_le_bytes()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Hash, E> {
        Ok(Hash::of(4, value))
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Hash, E> {
        Ok(Hash::of(5, value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Hash, A::Error> {
        let mut hash = Hash::of(6, []);
        while let Some(Hash(item)) = items.next_element()? {
            hash = Hash::of(hash.0, item.to_le_bytes());
        }
        Ok(hash)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Hash, A::Error> {
        let mut sum = 0_u64;
        while let Some((Hash(key), Hash(value))) = entries.next_entry()? {
            sum = sum.wrapping_add(Hash::of(key, value.to_le_bytes()).0);
        }
        Ok(Hash::of(7, sum.to_le_bytes()))
    }
}
