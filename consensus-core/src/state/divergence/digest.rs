//! The digest of a state: a hash of each field's value. The order of a map does not count.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, SeqAccess, Visitor},
};
use twox_hash::XxHash3_64;

use crate::{
    base::{
        msgpack::{STATE_DEPTH_MAX, first_value, read_value},
        sorted::SortedSet,
    },
    state::fields::encoded_fields,
};

/// The digest by which replicas compare their states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    /// A state without named fields has one entry, with an empty name.
    fields: BTreeMap<String, u64>,
    /// Another release may leave out other fields. Its digests are not compared.
    pub(super) skipped: BTreeSet<String>,
}

impl StateDigest {
    /// Returns the fields that are left out.
    #[doc(hidden)]
    pub fn into_skipped(self) -> Vec<String> {
        self.skipped.into_iter().collect()
    }

    /// Returns the digest of a whole state. `None` if it cannot be encoded.
    pub fn of(state: &impl Serialize) -> Option<Self> {
        Self::without(state, &[])
    }

    /// Returns the digest of a struct without the fields of these encoded names. `None` if it
    /// cannot be encoded, or has no named fields to leave out.
    pub fn without(state: &impl Serialize, skipped: &[&str]) -> Option<Self> {
        let skipped: BTreeSet<String> = skipped.iter().map(|name| (*name).to_owned()).collect();
        let has_fields = !encoded_fields(state).is_empty();
        let mut hasher = Hasher { has_fields, ..Hasher::default() };
        rmp_serde::encode::write_named(&mut hasher, state).ok()?;
        hasher.hash_buffer()?;
        let mut fields = hasher.fields;
        fields.retain(|name, _| !skipped.contains(name));
        (has_fields || skipped.is_empty()).then_some(Self { fields, skipped })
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

    /// Adds the digest of a keyspace's table, with the table's name before those of its fields.
    #[doc(hidden)]
    #[must_use]
    pub fn with_table(mut self, table: &str, states: Self) -> Self {
        let qualified = |field: String| {
            if field.is_empty() { table.to_owned() } else { format!("{table}.{field}") }
        };
        self.fields.extend(states.fields.into_iter().map(|(field, hash)| (qualified(field), hash)));
        self.skipped.extend(states.skipped.into_iter().map(qualified));
        self
    }

    /// Adds the states of another family, which has other keys. `empty` is the digest of a family
    /// without keys, which both digests include.
    pub(crate) fn add_family(&mut self, other: Self, empty: &Self) {
        for (name, hash) in other.fields {
            let of_states = hash.wrapping_sub(empty.fields.get(&name).copied().unwrap_or(0));
            let sum = self.fields.entry(name).or_default();
            *sum = sum.wrapping_add(of_states);
        }
    }

    /// Adds the digest of the group's timers, events and messages.
    #[doc(hidden)]
    #[must_use]
    pub fn with_effects(mut self, digest: Option<u64>) -> Self {
        if let Some(digest) = digest {
            self.fields.insert("timers, events or messages".to_owned(), digest);
        }
        self
    }

    /// Returns the names of the fields that differ.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let names: SortedSet<_> = self.fields.keys().chain(other.fields.keys()).collect();
        let differs =
            |name: &&String| !name.is_empty() && self.fields.get(*name) != other.fields.get(*name);
        names.into_iter().filter(differs).cloned().collect()
    }
}

/// How much of an encoding is collected before it is hashed.
const BUFFER_BYTES: usize = 64 << 10;

/// Hashes an encoding while it is written, so that it is never in memory as a whole.
#[derive(Default)]
struct Hasher {
    buffer: Vec<u8>,
    /// The lists and maps that did not fit into the buffer, each with the number of values to come.
    open: Vec<(Collection, u64)>,
    has_fields: bool,
    /// The name of the field whose value is being read.
    name: String,
    fields: BTreeMap<String, u64>,
}

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES {
            self.hash_buffer().ok_or(io::ErrorKind::InvalidData)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Hasher {
    /// Hashes and removes what is complete in the buffer. `None` if a value has no hash.
    fn hash_buffer(&mut self) -> Option<()> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut rest = buffer.as_slice();
        loop {
            let is_struct = self.has_fields && self.open.is_empty();
            if !is_struct && let Some(value) = first_value(rest) {
                if self.has_fields && matches!(self.open[..], [(Collection::Map(_, None), _)]) {
                    self.name = read_value(value).ok()?;
                }
                self.add(read_value(value).ok()?);
                rest = rest.get(value.len()..)?;
            } else if let Some((collection, values, after)) = Collection::begin(rest) {
                // The encoder recurses, and would overflow the stack. No snapshot has such a state.
                if self.open.len() > usize::from(STATE_DEPTH_MAX) {
                    return None;
                }
                self.open.push((collection, values));
                rest = after;
            } else {
                break;
            }
        }
        buffer.drain(..buffer.len() - rest.len());
        self.buffer = buffer;
        Some(())
    }

    /// Adds a value to its collection, and each collection that ends with it to the next one.
    fn add(&mut self, mut hash: Hash) {
        while let Some((mut collection, left)) = self.open.pop() {
            if self.has_fields && self.open.is_empty() && left % 2 == 1 {
                self.fields.insert(std::mem::take(&mut self.name), hash.0);
            }
            collection.add(hash);
            if left > 1 {
                return self.open.push((collection, left - 1));
            }
            hash = collection.finish();
        }
        if !self.has_fields {
            self.fields.insert(String::new(), hash.0);
        }
    }
}

/// The hash of a list or a map so far.
enum Collection {
    List(Hash),
    /// The sum of the entries, and the key whose value comes next.
    Map(u64, Option<u64>),
}

impl Collection {
    fn list() -> Self {
        Self::List(Hash::of(6, []))
    }

    /// Reads a header. Also returns the number of items or of keys and values, and what follows.
    fn begin(encoded: &[u8]) -> Option<(Self, u64, &[u8])> {
        let mut rest = encoded;
        if let Ok(entries) = rmp::decode::read_map_len(&mut rest) {
            return Some((Self::Map(0, None), 2 * u64::from(entries), rest));
        }
        rest = encoded;
        let items = rmp::decode::read_array_len(&mut rest).ok()?;
        Some((Self::list(), items.into(), rest))
    }

    fn add(&mut self, Hash(value): Hash) {
        match self {
            Self::List(hash) => *hash = Hash::of(hash.0, value.to_le_bytes()),
            Self::Map(sum, waiting) => match waiting.take() {
                Some(key) => *sum = sum.wrapping_add(Hash::of(key, value.to_le_bytes()).0),
                None => *waiting = Some(value),
            },
        }
    }

    fn finish(self) -> Hash {
        match self {
            Self::List(hash) => hash,
            Self::Map(sum, _) => Hash::of(7, sum.to_le_bytes()),
        }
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
        let mut list = Collection::list();
        while let Some(item) = items.next_element()? {
            list.add(item);
        }
        Ok(list.finish())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Hash, A::Error> {
        let mut map = Collection::Map(0, None);
        while let Some((key, value)) = entries.next_entry()? {
            map.add(key);
            map.add(value);
        }
        Ok(map.finish())
    }
}
