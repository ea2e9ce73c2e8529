//! Types of many shapes, and random values of them.

use std::{borrow::Cow, collections::BTreeMap, fmt::Debug};

use bytes::Bytes;
use rand_chacha::{ChaCha8Rng, rand_core::Rng};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned, ser::SerializeMap,
};

/// A type that has random values.
pub(super) trait Draw {
    fn draw(random: &mut ChaCha8Rng) -> Self;
}

/// A type that a state can have.
pub(super) trait Shape:
    Draw + Clone + Default + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static
{
}

impl<T> Shape for T where
    T: Draw + Clone + Default + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static
{
}

fn below(random: &mut ChaCha8Rng, limit: u64) -> u64 {
    random.next_u64() % limit
}

macro_rules! numbers {
    ($($kind:ty),+) => {
        $(impl Draw for $kind {
            fn draw(random: &mut ChaCha8Rng) -> Self {
                match below(random, 4) {
                    0 => Self::MIN,
                    1 => Self::MAX,
                    2 => below(random, 3) as Self,
                    _ => (u128::from(random.next_u64()) << 64 | u128::from(random.next_u64())) as Self,
                }
            }
        })+
    };
}
numbers!(u8, i8, u16, i16, u32, i32, u64, i64, u128, i128);

/// Implements [`Draw`] for structs whose fields implement it.
macro_rules! fields {
    ($($kind:ident { $($field:ident),+ })+) => {
        $(impl Draw for $kind {
            fn draw(random: &mut ChaCha8Rng) -> Self {
                Self { $($field: Draw::draw(random)),+ }
            }
        })+
    };
}

impl Draw for () {
    fn draw(_: &mut ChaCha8Rng) -> Self {}
}

impl Draw for bool {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        below(random, 2) == 0
    }
}

impl Draw for char {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        ['a', '\0', 'ö', '\u{10ffff}'][below(random, 4) as usize]
    }
}

impl Draw for f64 {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        [0.0, -1.5, 1e300, Self::INFINITY][below(random, 4) as usize]
    }
}

impl Draw for String {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        (0..below(random, 40)).map(|_| char::draw(random)).collect()
    }
}

impl Draw for Cow<'static, str> {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        if bool::draw(random) { "borrowed".into() } else { String::draw(random).into() }
    }
}

impl Draw for Bytes {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        Vec::<u8>::draw(random).into()
    }
}

impl<T: Draw> Draw for Box<T> {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        Self::new(T::draw(random))
    }
}

impl<T: Draw> Draw for Option<T> {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        (below(random, 3) > 0).then(|| T::draw(random))
    }
}

impl<T: Draw> Draw for Vec<T> {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        (0..below(random, 3)).map(|_| T::draw(random)).collect()
    }
}

impl<K: Draw + Ord, V: Draw> Draw for BTreeMap<K, V> {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        (0..below(random, 3)).map(|_| (K::draw(random), V::draw(random))).collect()
    }
}

impl<A: Draw, B: Draw> Draw for (A, B) {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        (A::draw(random), B::draw(random))
    }
}

/// A struct that holds nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Nothing;

impl Draw for Nothing {
    fn draw(_: &mut ChaCha8Rng) -> Self {
        Self
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Numbers {
    small: (u8, i8),
    middle: ((u16, i16), (u32, i32)),
    large: (u64, i64),
    wide: (u128, i128),
    float: f64,
    flag: bool,
    letter: char,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Texts {
    text: String,
    borrowed: Cow<'static, str>,
    bytes: Bytes,
    list: Vec<u8>,
    odd: BTreeMap<(u8, bool), char>,
    absent: BTreeMap<Option<i8>, Nothing>,
    wide: BTreeMap<i128, Vec<()>>,
}

/// Nested options. For most of these types, some values read back as others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Options {
    one: Option<u8>,
    two: Option<Option<u8>>,
    unit: Option<()>,
    nothing: Option<Nothing>,
    pair: Option<(Option<bool>, ())>,
    list: Vec<Option<Option<Box<Self>>>>,
}

/// An enum in serde's usual form.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Kind {
    #[default]
    Unit,
    Newtype(Option<u32>),
    Unlikely(Option<Option<u8>>),
    Tuple(u8, String),
    Struct {
        none: Option<u8>,
        all: Vec<Self>,
    },
}

/// An enum whose tag is a field.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum Tagged {
    #[default]
    Unit,
    Struct {
        none: Option<u8>,
        text: String,
    },
    Wide {
        wide: u128,
    },
}

/// An enum whose tag and data are fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
pub(super) enum Adjacent {
    #[default]
    Unit,
    Newtype(Option<i64>),
    Tuple(u8, i128),
}

/// An enum without a tag.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    Number(i64),
    Text(String),
    Wide { wide: i128 },
    List { list: Vec<Self> },
}

impl Default for Untagged {
    fn default() -> Self {
        Self::Number(0)
    }
}

/// A struct with flattened fields. Their number is not known before they are written.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Flat {
    id: u8,
    #[serde(flatten)]
    inner: Inner,
    #[serde(flatten)]
    rest: BTreeMap<String, Option<u8>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Inner {
    inner_note: Option<String>,
    inner_wide: Option<u128>,
}

/// A struct that does not write empty fields. One of them has no default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Skips {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    right: Vec<u8>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wrong: Vec<u8>,
}

/// A patch, which leaves a field unchanged, removes it, or sets it. `Some(None)` reads back as
/// itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Patch {
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    name: Option<Option<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    unit: Option<()>,
}

fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

fields! {
    Numbers { small, middle, large, wide, float, flag, letter }
    Texts { text, borrowed, bytes, list, odd, absent, wide }
    Options { one, two, unit, nothing, pair, list }
    Flat { id, inner, rest }
    Inner { inner_note, inner_wide }
    Skips { right, wrong }
    Patch { name, unit }
}

impl Draw for Kind {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        match below(random, 5) {
            0 => Self::Unit,
            1 => Self::Newtype(Draw::draw(random)),
            2 => Self::Unlikely(Draw::draw(random)),
            3 => Self::Tuple(Draw::draw(random), Draw::draw(random)),
            _ => Self::Struct { none: Draw::draw(random), all: Draw::draw(random) },
        }
    }
}

impl Draw for Tagged {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        match below(random, 3) {
            0 => Self::Unit,
            1 => Self::Struct { none: Draw::draw(random), text: Draw::draw(random) },
            _ => Self::Wide { wide: Draw::draw(random) },
        }
    }
}

impl Draw for Adjacent {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        match below(random, 3) {
            0 => Self::Unit,
            1 => Self::Newtype(Draw::draw(random)),
            _ => Self::Tuple(Draw::draw(random), Draw::draw(random)),
        }
    }
}

impl Draw for Untagged {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        match below(random, 4) {
            0 => Self::Number(Draw::draw(random)),
            1 => Self::Text(Draw::draw(random)),
            2 => Self::Wide { wide: Draw::draw(random) },
            _ => Self::List { list: Draw::draw(random) },
        }
    }
}

/// A map without a fixed order, like a hash table. A value that was read back is written in reverse
/// order.
#[derive(Clone, Debug, Default)]
pub(super) struct Unordered {
    entries: BTreeMap<u16, Option<Option<u8>>>,
    is_read: bool,
}

impl PartialEq for Unordered {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl Serialize for Unordered {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(self.entries.len()))?;
        let mut entries: Vec<_> = self.entries.iter().collect();
        if self.is_read {
            entries.reverse();
        }
        entries.into_iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Unordered {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self { entries: Deserialize::deserialize(from)?, is_read: true })
    }
}

impl Draw for Unordered {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        Self { entries: Draw::draw(random), is_read: false }
    }
}
