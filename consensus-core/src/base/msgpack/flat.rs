//! Reads a command whose arguments are single values, such as numbers and texts, in one pass.
//!
//! Names are compared with those of the interface, so they need no check for UTF-8. Any other
//! command is left to the general reader, which also reports errors. So this reader is never
//! compiled for the types inside lists, maps and structs.

use rmp_serde::decode::Error;
use serde::{
    Deserializer,
    de::{
        DeserializeOwned, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess,
        Visitor,
        value::{BorrowedStrDeserializer, SeqAccessDeserializer},
    },
    forward_to_deserialize_any,
};

use super::nesting::{known_argument, known_operation};
use crate::base::interface::Operation;

/// Returns the command, or `None` if the general reader must be used.
#[inline]
pub(crate) fn read_flat<T: DeserializeOwned>(encoded: &[u8], known: &[Operation]) -> Option<T> {
    let mut reader = Reader::new(encoded, known)?;
    let command = T::deserialize(&mut reader).ok()?;
    reader.has_read_all().then_some(command)
}

/// Does what [`read_flat`] does for a pair of a key and a command, which the caller has split.
#[inline]
pub(crate) fn read_flat_with_key<T: DeserializeOwned>(
    key: &[u8],
    encoded: &[u8],
    known: &[Operation],
) -> Option<T> {
    let mut reader = Reader::new(encoded, known)?;
    let pair = Pair { key: Some(str::from_utf8(key).ok()?), reader: &mut reader };
    let command = T::deserialize(SeqAccessDeserializer::new(pair)).ok()?;
    reader.has_read_all().then_some(command)
}

/// Returns a key, and then a command.
struct Pair<'a, 'de> {
    key: Option<&'de str>,
    reader: &'a mut Reader<'de>,
}

impl<'de> SeqAccess<'de> for Pair<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        match self.key.take() {
            Some(key) => seed.deserialize(BorrowedStrDeserializer::new(key)).map(Some),
            None => seed.deserialize(&mut *self.reader).map(Some),
        }
    }
}

/// No caller sees this error.
const NOT_FLAT: Error = Error::OutOfRange;

struct Reader<'de> {
    operation: &'de Operation,
    is_name_read: bool,
    /// The number of arguments in `rest`.
    left: u8,
    rest: &'de [u8],
    /// The value of the argument whose name was read last.
    value: &'de [u8],
}

impl<'de> Reader<'de> {
    #[inline]
    fn new(encoded: &'de [u8], known: &'de [Operation]) -> Option<Self> {
        let (operation, left, rest) = known_operation(encoded, known)?;
        Some(Self { operation, is_name_read: false, left, rest, value: &[] })
    }

    #[inline]
    fn has_read_all(&self) -> bool {
        self.is_name_read && self.left == 0 && self.rest.is_empty()
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(NOT_FLAT)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.is_name_read { Err(NOT_FLAT) } else { visitor.visit_enum(self) }
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.is_name_read { visitor.visit_map(self) } else { Err(NOT_FLAT) }
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map identifier ignored_any
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = Error;
    type Variant = Self;

    #[inline]
    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        self.is_name_read = true;
        seed.deserialize(BorrowedStrDeserializer::new(self.operation.name)).map(|name| (name, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Err(NOT_FLAT)
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Error> {
        Err(NOT_FLAT)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self)
    }
}

impl<'de> MapAccess<'de> for Reader<'de> {
    type Error = Error;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        let Some((name, value, rest)) = known_argument(self.rest, self.operation) else {
            return Err(NOT_FLAT);
        };
        self.left = left;
        self.value = value;
        self.rest = rest;
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(Single(self.value))
    }
}

/// The whole encoding of a value that is no list and no map.
#[derive(Clone, Copy)]
struct Single<'de>(&'de [u8]);

impl<'de> Single<'de> {
    #[inline]
    fn text(self) -> Option<&'de str> {
        let ([0xa0..=0xbf, text @ ..]
        | [0xd9, _, text @ ..]
        | [0xda, _, _, text @ ..]
        | [0xdb, _, _, _, _, text @ ..]) = self.0
        else {
            return None;
        };
        str::from_utf8(text).ok()
    }

    /// Visits a number, a boolean or nil.
    #[inline]
    fn visit_number<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match *self.0 {
            [a @ 0x00..=0x7f] | [0xcc, a] => visitor.visit_u8(a),
            [a @ 0xe0..=0xff] | [0xd0, a] => visitor.visit_i8(a.cast_signed()),
            [0xc0] => visitor.visit_unit(),
            [a @ (0xc2 | 0xc3)] => visitor.visit_bool(a == 0xc3),
            [0xcd, a, b] => visitor.visit_u16(u16::from_be_bytes([a, b])),
            [0xd1, a, b] => visitor.visit_i16(i16::from_be_bytes([a, b])),
            [0xca, a, b, c, d] => visitor.visit_f32(f32::from_be_bytes([a, b, c, d])),
            [0xce, a, b, c, d] => visitor.visit_u32(u32::from_be_bytes([a, b, c, d])),
            [0xd2, a, b, c, d] => visitor.visit_i32(i32::from_be_bytes([a, b, c, d])),
            [marker, a, b, c, d, e, f, g, h] => {
                let bits = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
                match marker {
                    0xcb => visitor.visit_f64(f64::from_bits(bits)),
                    0xcf => visitor.visit_u64(bits),
                    0xd3 => visitor.visit_i64(bits.cast_signed()),
                    _ => Err(NOT_FLAT),
                }
            }
            _ => Err(NOT_FLAT),
        }
    }
}

/// Defines methods of [`Single`] that all have the body `$read`.
macro_rules! read {
    ($($method:ident($($unused:ty),*))+ => |$value:pat_param, $visitor:pat_param| $read:expr) => {
        $(
            #[inline]
            fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Error> {
                let ($value, $visitor) = (self, visitor);
                $read
            }
        )+
    };
}

impl<'de> Deserializer<'de> for Single<'de> {
    type Error = Error;

    read! {
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_bool()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_unit()
        deserialize_f32() deserialize_f64() => |value, visitor| value.visit_number(visitor)
    }
    read! {
        deserialize_str() deserialize_string() deserialize_char() => |value, visitor| {
            match value.text() {
                Some(text) => visitor.visit_borrowed_str(text),
                None => Err(NOT_FLAT),
            }
        }
    }
    read! {
        deserialize_bytes() deserialize_byte_buf() => |value, visitor| match value.0 {
            [0xc4, _, bytes @ ..] | [0xc5, _, _, bytes @ ..] | [0xc6, _, _, _, _, bytes @ ..] => {
                visitor.visit_borrowed_bytes(bytes)
            }
            _ => Err(NOT_FLAT),
        }
    }
    read! {
        deserialize_any() deserialize_identifier() deserialize_ignored_any() deserialize_map()
        deserialize_seq() deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize)
        deserialize_struct(&'static str, &'static [&'static str])
        deserialize_unit_struct(&'static str) => |_, _| Err(NOT_FLAT)
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        super::Deserializer::of_slice(self.0).deserialize_i128(visitor)
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        super::Deserializer::of_slice(self.0).deserialize_u128(visitor)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if let [0xc0] = self.0 { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == rmp_serde::MSGPACK_EXT_STRUCT_NAME {
            return Err(NOT_FLAT);
        }
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.text() {
            Some(name) => visitor.visit_enum(BorrowedStrDeserializer::new(name)),
            None => Err(NOT_FLAT),
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rand_chacha::{
        ChaCha8Rng,
        rand_core::{Rng, SeedableRng},
    };
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::base::{interface::Argument, msgpack::is_wholly_known};

    #[derive(Debug, Serialize, Deserialize)]
    enum Command {
        A(Arguments),
        B {
            x: u128,
            #[serde(default)]
            y: Vec<u8>,
        },
        C {
            x: Bytes,
            y: Option<Level>,
        },
        D {
            x: Meters,
            y: f32,
        },
        E {
            x: bool,
            y: u64,
        },
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Arguments {
        x: String,
        y: Option<i64>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    enum Level {
        P,
        Q,
        R(u8),
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Meters(f64);

    const fn operation(name: &'static str) -> Operation {
        let arguments = &[Argument { name: "x", kind: "" }, Argument { name: "y", kind: "" }];
        Operation { name, arguments, doc: "" }
    }

    // Replicas of other releases use the general reader. Changes encodings at random. An unchanged
    // command with single values must be read here, and any command that is read must be the same.
    #[test]
    fn both_readers_agree() {
        let known = ["A", "B", "C", "D", "E"].map(operation);
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut read = 0;
        let mut below = |limit: usize| random.next_u32() as usize % limit;
        for _ in 0..100_000 {
            let length = if below(500) == 0 { 1 << below(17) } else { below(20) };
            let command = match below(6) {
                0 => Command::B { x: 1 << below(128), y: vec![1; below(2)] },
                1 => Command::C {
                    x: vec![7; length].into(),
                    y: [Level::P, Level::Q, Level::R(1)].into_iter().nth(below(4)),
                },
                2 => Command::D { x: Meters(below(99) as f64 / 7.0), y: below(99) as f32 / 7.0 },
                3 => Command::E { x: below(2) == 0, y: 1 << below(64) },
                some => Command::A(Arguments {
                    x: "é".repeat(length),
                    y: (some > 4).then(|| -1 << below(64)),
                }),
            };
            let mut bytes = rmp_serde::to_vec_named(&command).unwrap();
            let changes = below(3);
            for _ in 0..changes {
                let at = below(bytes.len());
                match below(3) {
                    0 => bytes.resize(at + 2, 0xc0),
                    _ => *bytes.get_mut(at).unwrap() ^= 1 << below(8),
                }
            }
            let general =
                is_wholly_known(&bytes, &known).then(|| rmp_serde::from_slice(&bytes).ok());
            let flat = read_flat::<Command>(&bytes, &known);
            read += usize::from(flat.is_some());
            if changes == 0 || flat.is_some() {
                // As texts, because a changed number may be NaN.
                let [flat, general] =
                    [flat, general.flatten()].map(|decoded| format!("{decoded:?}"));
                assert_eq!(flat, general, "{bytes:x?}");
            }
        }
        assert!(read > 20_000, "{read}");
    }
}
