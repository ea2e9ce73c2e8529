//! A value whose concurrent writes are all kept.

use std::{collections::BTreeSet, fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, de::DeserializeOwned};

use super::{
    field::{FieldError, FieldReader, FieldWriter, Mergeable, Origin, decode, encode},
    record::Item,
};
use crate::state::{
    dot::{Dot, Writer},
    state_machine::Cx,
};

/// A write that adds to this many concurrent values is refused. Writes without a context would let
/// them grow without end (EVC-P10).
const SIBLINGS_MAX: usize = 256;

/// A value that keeps concurrent writes side by side, so that a caller can resolve them.
///
/// A query returns [`read`](Self::read): the values and their context. The caller passes that
/// context to the command that [puts](Self::put) the resolved value.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Versions<T> {
    values: Vec<(Dot, T)>,
    #[serde(skip)]
    origin: Origin,
}

/// The concurrent values of a [`Versions`], for a caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Siblings<T> {
    /// The values. There is more than one if writes were concurrent.
    pub values: Vec<T>,
    /// Names these values, for the write that replaces them.
    pub context: VersionContext,
}

/// Names the values of a [`Versions`] that a caller has read. It is encoded as text. The default,
/// the empty text, names none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionContext(BTreeSet<Dot>);

impl<T> Versions<T> {
    /// Returns the concurrent values, in an order that is the same on all replicas.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &T> {
        self.values.iter().map(|(_, value)| value)
    }

    /// Returns the context of all values that this replica has.
    pub fn context(&self) -> VersionContext {
        VersionContext(self.values.iter().map(|(dot, _)| *dot).collect())
    }

    /// Returns the values with their context.
    pub fn read(&self) -> Siblings<T>
    where
        T: Clone,
    {
        Siblings { values: self.values().cloned().collect(), context: self.context() }
    }

    /// Writes a value in place of those that `context` names. All others stay beside it, and so
    /// does one that has not reached this replica yet.
    pub fn put(&mut self, cx: &mut Cx, value: T, context: &VersionContext) {
        self.remove(cx, context);
        self.values.push((cx.next_dot(), value));
        self.values.sort_by_key(|(dot, _)| *dot);
    }

    /// Removes the values that `context` names.
    pub fn remove(&mut self, cx: &mut Cx, context: &VersionContext) {
        let _ = cx;
        self.values.retain(|(dot, _)| !context.0.contains(dot));
    }
}

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self { values: Vec::new(), origin: Origin::default() }
    }
}

impl<T: PartialEq> PartialEq for Versions<T> {
    fn eq(&self, other: &Self) -> bool {
        self.values().eq(other.values())
    }
}

impl<T: Eq> Eq for Versions<T> {}

impl<T: Serialize + DeserializeOwned> Mergeable for Versions<T> {
    const MERGE_KIND: &'static str = "Versions";

    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        let stored = field.items().filter_map(|(dot, item)| Some((dot, item.value()?)));
        let values = stored.map(|(dot, value)| Ok((dot, decode(value)?)));
        Ok(Self { values: values.collect::<Result<_, _>>()?, origin: field.origin() })
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        field.check(self.origin, "`put(cx, value, &context)` and `remove(cx, &context)`")?;
        let path = Bytes::from(field.path.clone());
        let record = &mut field.edit.record;
        let stored = record.at(&path).filter(|(_, item)| item.value().is_some());
        let stored: BTreeSet<Dot> = stored.map(|(dot, _)| dot).collect();
        if self.values.len() > SIBLINGS_MAX.max(stored.len()) {
            return Err(FieldError::invalid(format_args!(
                "has {SIBLINGS_MAX} concurrent values, the maximum; read it, and write with the \
                 context of that read"
            )));
        }
        for dot in stored.difference(&self.context().0) {
            record.items.remove(&(path.clone(), *dot));
        }
        for (dot, value) in self.values.iter().filter(|(dot, _)| !stored.contains(dot)) {
            record.insert(path.clone(), *dot, Item::Value(encode(value)?));
        }
        Ok(())
    }
}

impl fmt::Display for VersionContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dots: Vec<String> = self.0.iter().map(Dot::to_string).collect();
        f.write_str(&dots.join("-"))
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}", self.writer.0, self.number)
    }
}

/// Reads a dot as it is displayed.
pub(super) fn parse_dot(text: &str) -> Option<Dot> {
    let (writer, number) = text.split_once('.')?;
    Some(Dot { writer: Writer(parse_hex(writer)?), number: parse_hex(number)? })
}

pub(super) fn parse_hex(text: &str) -> Option<u64> {
    // `from_str_radix` would accept this sign.
    if text.starts_with('+') {
        return None;
    }
    u64::from_str_radix(text, 16).ok()
}

impl FromStr for VersionContext {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let dots = text.split_terminator('-').map(parse_dot).collect::<Option<_>>();
        dots.map(Self).ok_or("this is not a context; pass the one from a read unchanged, or \"\"")
    }
}

impl Serialize for VersionContext {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for VersionContext {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
