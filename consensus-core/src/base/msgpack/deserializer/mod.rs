//! The deserializer. It accepts what `rmp_serde` accepts, and gives the same values.
//!
//! The compiler copies a type's `Deserialize` code for each deserializer that reads the type, and
//! `rmp_serde` adds its whole parser to each copy. This deserializer has no type parameter: it reads
//! slices and streams, and finds the path of an error. Its generic methods only pass on an [`Item`].

#![expect(
    clippy::question_mark,
    clippy::redundant_pattern_matching,
    reason = "`?` and `is_ok` are generic functions, which would be copied for each type"
)]

use std::io::Read;

use rmp_serde::decode::Error;
use serde::{
    de::{self, DeserializeSeed, Unexpected, Visitor},
    forward_to_deserialize_any,
};

use super::{
    STATE_DEPTH_MAX,
    items::{Data, Item, Items, Wanted},
    path::{Path, Step},
};

/// Reads values from MessagePack.
pub(crate) struct Deserializer<'de> {
    items: Items<'de>,
    /// How many more levels of lists and maps may begin.
    levels: u16,
    /// `None` unless an error is being located.
    path: Option<Box<Path>>,
}

impl<'de> Deserializer<'de> {
    #[inline]
    pub(crate) fn of_slice(encoded: &'de [u8]) -> Self {
        Self { items: Items::new(encoded, None), levels: STATE_DEPTH_MAX, path: None }
    }

    pub(super) fn of_stream(stream: &'de mut dyn Read) -> Self {
        Self { items: Items::new(&[], Some(stream)), levels: STATE_DEPTH_MAX, path: None }
    }

    /// Records the path while reading, which is slower.
    pub(super) fn with_path(self) -> Self {
        Self { path: Some(Box::default()), ..self }
    }

    /// Returns the path at which reading has stopped; empty at the root.
    pub(super) fn path(&self) -> String {
        self.path.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    // An optimized crate reuses the copies of another crate only if they are never inlined.
    #[inline(never)]
    fn visit<V: Visitor<'de>>(&mut self, wanted: Wanted, visitor: V) -> Result<V::Value, Error> {
        let item = match self.item(wanted) {
            Ok(item) => item,
            Err(error) => return Err(error),
        };
        let (mut parts, is_map) = match item {
            Item::Nil => return visitor.visit_unit(),
            Item::Bool(value) => return visitor.visit_bool(value),
            Item::U8(value) => return visitor.visit_u8(value),
            Item::U16(value) => return visitor.visit_u16(value),
            Item::U32(value) => return visitor.visit_u32(value),
            Item::U64(value) => return visitor.visit_u64(value),
            Item::I8(value) => return visitor.visit_i8(value),
            Item::I16(value) => return visitor.visit_i16(value),
            Item::I32(value) => return visitor.visit_i32(value),
            Item::I64(value) => return visitor.visit_i64(value),
            Item::F32(value) => return visitor.visit_f32(value),
            Item::F64(value) => return visitor.visit_f64(value),
            Item::Text(text) => return visitor.visit_borrowed_str(text),
            Item::CopiedText(text) => return visitor.visit_str(text),
            Item::Bytes(bytes) => return visitor.visit_borrowed_bytes(bytes),
            Item::CopiedBytes(bytes) => return visitor.visit_bytes(bytes),
            Item::InvalidText(data) => {
                let read: Result<_, Error> = match data {
                    Data::Borrowed(bytes) => visitor.visit_borrowed_bytes(bytes),
                    Data::Copied(bytes) => visitor.visit_bytes(bytes),
                };
                return if let Ok(value) = read { Ok(value) } else { Err(not_utf8(data.bytes())) };
            }
            Item::Extension => return visitor.visit_newtype_struct(self),
            Item::List(count) => (Parts::new(self, count, false), false),
            Item::ByteList(count) => (Parts::new(self, count, true), false),
            Item::Map(count) => (Parts::new(self, count, false), true),
        };
        if let Err(error) = parts.begin() {
            return Err(error);
        }
        let read =
            if is_map { visitor.visit_map(&mut parts) } else { visitor.visit_seq(&mut parts) };
        if let Ok(_) = read
            && let Err(error) = parts.end()
        {
            return Err(error);
        }
        read
    }

    #[inline]
    fn item(&mut self, wanted: Wanted) -> Result<Item<'de, '_>, Error> {
        match &mut self.path {
            None => self.items.item(wanted),
            Some(path) => self.items.item(wanted).inspect(|item| path.note(item)),
        }
    }

    #[inline]
    fn enter(&mut self, step: Step) {
        if let Some(path) = &mut self.path {
            path.enter(step);
        }
    }

    #[inline]
    fn leave(&mut self) {
        if let Some(path) = &mut self.path {
            path.leave();
        }
    }
}

#[cold]
fn not_utf8(bytes: &[u8]) -> Error {
    str::from_utf8(bytes).err().map_or(Error::OutOfRange, Error::Utf8Error)
}

/// Defines methods that read an item of one kind.
macro_rules! visit {
    ($wanted:ident: $($method:ident($($unused:ty),*))+) => {
        $(
            fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Error> {
                self.visit(Wanted::$wanted, visitor)
            }
        )+
    };
}

impl<'de> de::Deserializer<'de> for &mut Deserializer<'de> {
    type Error = Error;

    visit!(Any: deserialize_any());
    visit!(Number: deserialize_bool() deserialize_f32() deserialize_f64());
    visit!(Number: deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64());
    visit!(Number: deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64());
    visit!(List: deserialize_seq() deserialize_tuple(usize));
    visit!(List: deserialize_tuple_struct(&'static str, usize));
    visit!(List: deserialize_struct(&'static str, &'static [&'static str]));
    forward_to_deserialize_any!(char str string bytes byte_buf unit map identifier ignored_any);

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i128(self.items.wide_number()?)
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u128(self.items.wide_number()?.cast_unsigned())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.items.take_nil()? { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.items.take_unit()? {
            visitor.visit_unit()
        } else {
            self.visit(Wanted::Any, visitor)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.items.begin_newtype(name)?;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let has_data = self.items.take_variant()?;
        self.enter(Step::Unnamed);
        let read = visitor.visit_enum(Variant { from: self, has_data });
        if let Ok(_) = read {
            self.leave();
        }
        read
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The values of a list, or the entries of a map.
struct Parts<'a, 'de> {
    from: &'a mut Deserializer<'de>,
    count: u32,
    left: u32,
    /// Whether the list is binary data. That is no level, and may be read in part.
    is_bytes: bool,
}

impl<'a, 'de> Parts<'a, 'de> {
    #[inline]
    fn new(from: &'a mut Deserializer<'de>, count: u32, is_bytes: bool) -> Self {
        Self { from, count, left: count, is_bytes }
    }

    fn begin(&mut self) -> Result<(), Error> {
        let levels = self.from.levels.checked_sub(u16::from(!self.is_bytes));
        self.from.levels = levels.ok_or(Error::DepthLimitExceeded)?;
        self.from.enter(Step::Outside);
        Ok(())
    }

    /// Moves to the next part, and tells whether there is one.
    #[inline]
    fn advance(&mut self, is_key: bool) -> bool {
        if let Some(path) = &mut self.from.path {
            path.advance(match self.left {
                0 => Step::Outside,
                _ if is_key => Step::Unnamed,
                left => Step::Index(self.count - left),
            });
        }
        let Some(left) = self.left.checked_sub(1) else { return false };
        self.left = left;
        true
    }

    fn end(&mut self) -> Result<(), Error> {
        self.from.leave();
        if self.is_bytes {
            return self.from.items.skip_bytes();
        }
        self.from.levels += 1;
        if self.left == 0 { Ok(()) } else { Err(Error::LengthMismatch(self.count - self.left)) }
    }

    fn next<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
        is_key: bool,
    ) -> Result<Option<T::Value>, Error> {
        if !self.advance(is_key) {
            return Ok(None);
        }
        match seed.deserialize(&mut *self.from) {
            Ok(value) => Ok(Some(value)),
            Err(error) => Err(error),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        self.next(seed, false)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next(seed, true)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.from)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

/// A variant of an enum: its name alone, or a map from its name to its data.
struct Variant<'a, 'de> {
    from: &'a mut Deserializer<'de>,
    has_data: bool,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        match seed.deserialize(&mut *self.from) {
            Ok(name) => Ok((name, self)),
            Err(error) => {
                // The name of an unknown variant is not a part of the path.
                self.from.leave();
                Err(error)
            }
        }
    }
}

impl Variant<'_, '_> {
    #[inline]
    fn require_data(&self, expected: &'static str) -> Result<(), Error> {
        match self.has_data {
            true => Ok(()),
            false => Err(de::Error::invalid_type(Unexpected::UnitVariant, &expected)),
        }
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_data { self.from.items.nil() } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        self.require_data("newtype variant")?;
        seed.deserialize(self.from)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.require_data("tuple variant")?;
        self.from.visit(Wanted::List, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.require_data("struct variant")?;
        self.from.visit(Wanted::List, visitor)
    }
}

#[cfg(test)]
mod tests;
