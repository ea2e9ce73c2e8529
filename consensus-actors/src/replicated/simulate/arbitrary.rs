//! Generates values of any type, by answering what its `Deserialize` asks for.
//!
//! Values are small and often equal, so that operations use the same keys. Now and then a value is
//! at the limit of its type. There is no input that a type could inspect. So types that first look
//! at their input, as untagged enums do, cannot be generated.

use std::fmt;

use consensus_core::sim::Random;
use serde::{
    Deserializer,
    de::{
        self, DeserializeOwned, DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess,
        SeqAccess, VariantAccess, Visitor, value::StrDeserializer,
    },
};

/// How often a value is generated again if its type refuses it, as `NonZeroU32` refuses zero.
const ATTEMPTS_MAX: usize = 100;
/// From this nesting depth on, options, lists and maps are empty, so that recursive types end.
const DEPTH_SMALL: usize = 8;
/// The greatest nesting depth. A deeper value is discarded and generated again.
const DEPTH_MAX: usize = 32;
/// The greatest number of entries of a list or a map.
const ENTRIES_MAX: u64 = 3;
/// One in so many values is an unusual one.
const UNUSUAL: u64 = 24;

/// Why a value could not be generated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum GenerateError {
    #[error(
        "a type does not describe its format (it is untagged, internally tagged or \
         flattened, or holds any JSON value)"
    )]
    NoFormat,
    #[error("a type has no values")]
    NoValues,
    #[error("a type refuses {ATTEMPTS_MAX} values, the last one because: {0}")]
    Invalid(String),
    #[error("a type is nested deeper than {DEPTH_MAX} levels")]
    TooDeep,
}

impl de::Error for GenerateError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }
}

/// Generates a value.
pub(super) fn value<T: DeserializeOwned>(random: &mut Random) -> Result<T, GenerateError> {
    let mut last = GenerateError::TooDeep;
    for _ in 0..ATTEMPTS_MAX {
        match T::deserialize(Arbitrary { random: &mut *random, depth: 0 }) {
            Err(refused @ (GenerateError::Invalid(_) | GenerateError::TooDeep)) => last = refused,
            done @ (Ok(_) | Err(GenerateError::NoFormat | GenerateError::NoValues)) => return done,
        }
    }
    Err(last)
}

/// Generates a text.
pub(super) fn string(random: &mut Random) -> String {
    const USUAL: [&str; 5] = ["a", "b", "c", "d", "key"];
    const UNUSUAL_ONES: [&str; 6] = ["", " ", "größe", "🦀", "a \"quoted\" / text\n", "\0"];
    if random.below(UNUSUAL) > 0 {
        return random.pick(&USUAL).copied().unwrap_or_default().to_owned();
    }
    match random.pick(&UNUSUAL_ONES) {
        Some(text) if random.below(8) > 0 => (*text).to_owned(),
        Some(_) | None => "long ".repeat(100),
    }
}

struct Arbitrary<'a> {
    random: &'a mut Random,
    depth: usize,
}

impl Arbitrary<'_> {
    /// Returns the source of the values nested in this one.
    fn nested(&mut self) -> Result<Arbitrary<'_>, GenerateError> {
        if self.depth >= DEPTH_MAX {
            return Err(GenerateError::TooDeep);
        }
        Ok(Arbitrary { random: self.random, depth: self.depth + 1 })
    }

    /// Draws a number from `low` to `high`, mostly a small one.
    fn whole(&mut self, low: i128, high: i128) -> i128 {
        if self.random.below(UNUSUAL) == 0 {
            let edges = [low, high, -1, 0, high - 1, low + 1];
            let edge = self.random.pick(&edges).copied().unwrap_or_default();
            return edge.clamp(low, high);
        }
        let small = i128::from(self.random.below(10));
        if low < 0 && self.random.below(3) == 0 { -small } else { small }
    }

    fn entries(&mut self) -> usize {
        if self.depth >= DEPTH_SMALL { 0 } else { self.random.below(ENTRIES_MAX + 1) as usize }
    }
}

macro_rules! whole {
    ($($ask:ident $visit:ident $kind:ty),* $(,)?) => {
        $(fn $ask<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
            visitor.$visit(self.whole(<$kind>::MIN as i128, <$kind>::MAX as i128) as $kind)
        })*
    };
}

impl<'de> Deserializer<'de> for Arbitrary<'_> {
    type Error = GenerateError;

    whole!(
        deserialize_i8 visit_i8 i8,
        deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64,
        deserialize_u8 visit_u8 u8,
        deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
    );

    fn deserialize_i128<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        visitor.visit_i128(self.whole(i128::MIN, i128::MAX))
    }

    fn deserialize_u128<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        let number = match self.whole(0, i128::MAX) {
            i128::MAX => u128::MAX,
            number => number as u128,
        };
        visitor.visit_u128(number)
    }

    fn deserialize_f32<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        visitor.visit_f32(self.whole(-1_000_000, 1_000_000) as f32 / 4.0)
    }

    fn deserialize_f64<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        visitor.visit_f64(self.whole(-1_000_000_000, 1_000_000_000) as f64 / 4.0)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, GenerateError> {
        visitor.visit_bool(self.random.below(2) == 0)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, GenerateError> {
        const USUAL: [char; 4] = ['a', 'b', 'c', 'x'];
        const UNUSUAL_ONES: [char; 4] = [' ', '\0', 'ß', '🦀'];
        let unusual = self.random.below(UNUSUAL) == 0;
        let choices = if unusual { UNUSUAL_ONES } else { USUAL };
        visitor.visit_char(self.random.pick(&choices).copied().unwrap_or_default())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, GenerateError> {
        visitor.visit_string(string(self.random))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, GenerateError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        let bytes = (0..self.entries()).map(|_| self.random.any() as u8).collect();
        visitor.visit_byte_buf(bytes)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, GenerateError> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(
        mut self,
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        if self.depth >= DEPTH_SMALL || self.random.below(4) == 0 {
            visitor.visit_none()
        } else {
            visitor.visit_some(self.nested()?)
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, GenerateError> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        mut self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        visitor.visit_newtype_struct(self.nested()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        let left = self.entries();
        visitor.visit_seq(Entries { of: self, left })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        visitor.visit_seq(Entries { of: self, left })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        visitor.visit_seq(Entries { of: self, left })
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, GenerateError> {
        let left = self.entries();
        visitor.visit_map(Entries { of: self, left })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        // Fields are given by position and not by name, since `fields` also has the aliases of
        // fields.
        visitor.visit_seq(Entries { of: self, left: fields.len() })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        let none = if self.depth == 0 {
            GenerateError::NoValues
        } else {
            GenerateError::Invalid("an enum without variants has no values".to_owned())
        };
        let name = self.random.pick(variants).copied().ok_or(none)?;
        visitor.visit_enum(Variant { of: self, name })
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, GenerateError> {
        Err(GenerateError::NoFormat)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, GenerateError> {
        Err(GenerateError::NoFormat)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, _: V) -> Result<V::Value, GenerateError> {
        // A flattened struct reads a map and asks for the names of its fields.
        Err(GenerateError::NoFormat)
    }

    fn is_human_readable(&self) -> bool {
        // The log has an encoding that is not human-readable.
        false
    }
}

/// The entries of a list, a map or a struct.
struct Entries<'a> {
    of: Arbitrary<'a>,
    left: usize,
}

impl<'de> SeqAccess<'de> for Entries<'_> {
    type Error = GenerateError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, GenerateError> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(self.of.nested()?).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = GenerateError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, GenerateError> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<T::Value, GenerateError> {
        seed.deserialize(self.of.nested()?)
    }
}

/// A variant of an enum.
struct Variant<'a> {
    of: Arbitrary<'a>,
    name: &'static str,
}

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = GenerateError;
    type Variant = Arbitrary<'a>;

    fn variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<(T::Value, Arbitrary<'a>), GenerateError> {
        let name: StrDeserializer<'_, GenerateError> = self.name.into_deserializer();
        Ok((seed.deserialize(name)?, self.of))
    }
}

impl<'de> VariantAccess<'de> for Arbitrary<'_> {
    type Error = GenerateError;

    fn unit_variant(self) -> Result<(), GenerateError> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        mut self,
        seed: T,
    ) -> Result<T::Value, GenerateError> {
        seed.deserialize(self.nested()?)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        visitor.visit_seq(Entries { of: self, left })
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, GenerateError> {
        visitor.visit_seq(Entries { of: self, left: fields.len() })
    }
}
