//! Reads a command whose arguments are single values, such as numbers and texts, in one pass.
//!
//! Names are compared with those of the interface, so they need no check for UTF-8. `rmp_serde`
//! reads the values, because it inlines for each type and so needs fewer instructions than our
//! deserializer. Any other command is left to the general reader, which also reports errors.

use rmp_serde::decode::Error;
use serde::{
    Deserializer,
    de::{
        DeserializeOwned, DeserializeSeed, EnumAccess, MapAccess, VariantAccess, Visitor,
        value::BorrowedStrDeserializer,
    },
    forward_to_deserialize_any,
};

use super::nesting::{known_argument, known_operation};
use crate::interface::Operation;

/// Returns the command, or `None` if the general reader must be used.
#[inline]
pub(crate) fn read_flat<T: DeserializeOwned>(encoded: &[u8], known: &[Operation]) -> Option<T> {
    let (operation, left, rest) = known_operation(encoded, known)?;
    let mut reader = Reader { operation, is_name_read: false, left, rest, value: &[] };
    let command = T::deserialize(&mut reader).ok()?;
    (reader.is_name_read && reader.left == 0 && reader.rest.is_empty()).then_some(command)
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
        (self.left, self.value, self.rest) = (left, value, rest);
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut rmp_serde::Deserializer::from_read_ref(self.value))
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::{
        ChaCha8Rng,
        rand_core::{Rng, SeedableRng},
    };
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::{encoding::is_wholly_known, interface::Argument};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Command {
        A(Arguments),
        B {
            x: u128,
            #[serde(default)]
            y: Vec<u8>,
        },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Arguments {
        x: String,
        y: Option<i64>,
    }

    const fn operation(name: &'static str) -> Operation {
        let arguments = &[Argument { name: "x", kind: "" }, Argument { name: "y", kind: "" }];
        Operation { name, arguments, doc: "" }
    }

    // Replicas of other releases use the general reader. Changes encodings at random.
    #[test]
    fn both_readers_agree() {
        let known = [operation("A"), operation("B")];
        let (mut random, mut read) = (ChaCha8Rng::seed_from_u64(1), 0);
        let mut below = |limit: usize| random.next_u32() as usize % limit;
        for _ in 0..100_000 {
            let command = match below(3) {
                0 => Command::B { x: 1 << below(128), y: vec![1; below(2)] },
                some => Command::A(Arguments {
                    x: "é".repeat(below(20)),
                    y: (some > 1).then(|| -1 << below(64)),
                }),
            };
            let mut bytes = rmp_serde::to_vec_named(&command).unwrap();
            for _ in 0..below(3) {
                let at = below(bytes.len());
                match below(3) {
                    0 => bytes.resize(at + 2, 0xc0),
                    _ => *bytes.get_mut(at).unwrap() ^= 1 << below(8),
                }
            }
            let general =
                is_wholly_known(&bytes, &known).then(|| rmp_serde::from_slice(&bytes).ok());
            let flat = read_flat::<Command>(&bytes, &known);
            assert_eq!(flat, general.flatten(), "{bytes:x?}");
            read += usize::from(flat.is_some());
        }
        assert!(read > 20_000, "{read}");
    }
}
