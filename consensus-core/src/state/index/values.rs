//! Encodes the values of indexes as texts that have the same order as the values.
//!
//! No encoded value is the beginning of another one of its type. So a tuple is just its parts one
//! after the other, and a key can follow a value without changing the order. No encoded value has a
//! zero byte.
//!
//! Lookups and their cursors carry encoded values between nodes, so this encoding must not change.

use std::fmt;

use serde::{
    Serialize,
    ser::{self, Impossible},
};

use super::Amount;

/// An index keeps only so many bytes of an encoded value, which bounds the length of a cursor.
/// Lookups with shorter values give the same keys as if nothing were cut off.
pub const VALUE_BYTES_MAX: usize = 32 << 10;

/// A page of a total has up to 1,000 values in two encodings, and must fit into a reply.
const TOTAL_VALUE_BYTES_MAX: usize = 1_000;

/// Ends a value. In an entry, the key follows.
pub(super) const VALUE_END: char = '\0';

/// Ends a text. It is lower than all that a text can contain, so "a" comes before "ab".
const TEXT_END: char = '\u{1}';

/// Within a text, the characters 0, 1 and 2 are written as the character 2 and a digit.
const ESCAPE: char = '\u{2}';

/// Comes before the content of an `Option`, and before each item of a list.
const PRESENT: char = '1';

/// Stands for `None`, and ends a list.
const ABSENT: char = '0';

/// The mark with which the number zero begins. Numbers with more digits have higher marks, and
/// negative numbers have lower ones.
const ZERO_MARK: u8 = b'P';

/// The reason why a value cannot be part of an index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unordered(String);

impl ser::Error for Unordered {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self(reason.to_string())
    }
}

/// Encodes a value, or the first parts of a tuple.
///
/// # Errors
/// [`Unordered`] if the value contains a map, leaves out a field, or cannot be serialized.
pub fn encode<V: Serialize + ?Sized>(value: &V) -> Result<String, Unordered> {
    let mut encoded = String::new();
    value.serialize(&mut Encoder(&mut encoded))?;
    Ok(encoded)
}

/// Turns an encoded value that ends with a text into a prefix, which longer texts match too.
pub fn without_text_end(encoded: &str) -> &str {
    encoded.strip_suffix(TEXT_END).unwrap_or(encoded)
}

/// The values that one state has in one index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    /// The encoded values, each followed by [`VALUE_END`].
    encoded: String,
    /// In a total: the values in MessagePack, from which callers can decode them.
    plain: Vec<u8>,
    /// In a total: the amount of each value, and where the value ends in `plain`.
    amounts: Vec<(i128, usize)>,
    /// Why the values are not known, if that is so.
    pub(super) failure: Option<String>,
}

impl Values {
    /// Adds a value.
    pub fn add<V: Serialize>(&mut self, value: &V) {
        let start = self.encoded.len();
        let written = value.serialize(&mut Encoder(&mut self.encoded));
        self.end_value(start, written);
    }

    /// Adds a value of a total, with its amount.
    pub fn add_amount<V: Serialize>(&mut self, value: &V, amount: &impl Amount) {
        self.add(value);
        let written = rmp_serde::encode::write_named(&mut self.plain, value);
        self.end_amount(amount.widened(), written.is_ok());
    }

    fn end_amount(&mut self, amount: i128, is_written: bool) {
        let plain_start = self.amounts.last().map_or(0, |(_, end)| *end);
        let encoded = self.encoded.rsplit_terminator(VALUE_END).next().unwrap_or_default();
        if !is_written {
            self.fail("its value cannot be encoded".to_owned());
        } else if encoded.len().max(self.plain.len() - plain_start) > TOTAL_VALUE_BYTES_MAX {
            self.fail(format!("its value has over {TOTAL_VALUE_BYTES_MAX} bytes"));
        }
        self.amounts.push((amount, self.plain.len()));
    }

    /// Returns each value of a total in both encodings, with its amount. After a failure there are
    /// none.
    pub(super) fn amounts(&self) -> impl Iterator<Item = (&str, &[u8], i128)> {
        let amounts = if self.failure.is_some() { &[] } else { self.amounts.as_slice() };
        let mut start = 0;
        self.encoded.split_inclusive(VALUE_END).zip(amounts).map(move |(value, (amount, end))| {
            let plain = self.plain.get(std::mem::replace(&mut start, *end)..*end);
            (value, plain.unwrap_or_default(), *amount)
        })
    }

    fn end_value(&mut self, start: usize, written: Result<(), Unordered>) {
        if let Err(Unordered(reason)) = written {
            self.fail(reason);
        }
        let end = self.encoded.ceil_char_boundary(start + VALUE_BYTES_MAX);
        self.encoded.truncate(end);
        self.encoded.push(VALUE_END);
    }

    pub(crate) fn fail(&mut self, reason: String) {
        self.failure = Some(reason);
    }

    pub(super) fn clear(&mut self) {
        self.encoded.clear();
        self.plain.clear();
        self.amounts.clear();
        self.failure = None;
    }

    /// Returns the values in order, each once and with its [`VALUE_END`]. After a failure there are
    /// none.
    pub(super) fn sorted(&self) -> Vec<&str> {
        if self.failure.is_some() {
            return Vec::new();
        }
        let mut values = Vec::from_iter(self.encoded.split_inclusive(VALUE_END));
        values.sort_unstable();
        values.dedup();
        values
    }
}

struct Encoder<'a>(&'a mut String);

impl Encoder<'_> {
    /// Writes a mark for the sign and the number of digits, and then the hexadecimal digits. So the
    /// encoding is the same for all types of integers. `bits` are in two's complement.
    fn write_integer(&mut self, bits: u128, is_negative: bool) {
        let sign_bits = if is_negative { bits.leading_ones() } else { bits.leading_zeros() };
        let digit_count = (u128::BITS - sign_bits).div_ceil(4) as u8;
        let mark = if is_negative { ZERO_MARK - 1 - digit_count } else { ZERO_MARK + digit_count };
        self.0.push(char::from(mark));
        for place in (0..digit_count).rev() {
            self.write_digit((bits >> (4 * place)) as u8);
        }
    }

    /// Writes the lowest four bits as one of the 16 characters from `0` on.
    fn write_digit(&mut self, bits: u8) {
        self.0.push(char::from(b'0' + (bits & 0xf)));
    }
}

/// Implements the methods for types that convert to a wider type without loss.
macro_rules! widened {
    ($wide_method:ident: $($method:ident($narrow:ty)),+) => {
        $(fn $method(self, value: $narrow) -> Result<(), Unordered> {
            self.$wide_method(value.into())
        })+
    };
}

impl ser::Serializer for &mut Encoder<'_> {
    type Ok = ();
    type Error = Unordered;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Impossible<(), Unordered>;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    widened!(serialize_i128: serialize_i8(i8), serialize_i16(i16));
    widened!(serialize_i128: serialize_i32(i32), serialize_i64(i64));
    widened!(serialize_u128: serialize_u8(u8), serialize_u16(u16));
    widened!(serialize_u128: serialize_u32(u32), serialize_u64(u64));
    widened!(serialize_u128: serialize_bool(bool), serialize_char(char));
    widened!(serialize_f64: serialize_f32(f32));

    fn is_human_readable(&self) -> bool {
        // Addresses and similar types then serialize as numbers, which have the expected order.
        false
    }

    fn serialize_i128(self, value: i128) -> Result<(), Unordered> {
        self.write_integer(value.cast_unsigned(), value < 0);
        Ok(())
    }

    fn serialize_u128(self, value: u128) -> Result<(), Unordered> {
        self.write_integer(value, false);
        Ok(())
    }

    fn serialize_f64(self, value: f64) -> Result<(), Unordered> {
        // The bits of NaN differ between processors, so all NaNs become one value above infinity.
        if value.is_nan() {
            return self.serialize_i64(i64::MAX);
        }
        // The bits of positive floats have the order of their values. Both zeros become 0.
        let magnitude = value.abs().to_bits().cast_signed();
        self.serialize_i64(if value.is_sign_negative() { -magnitude } else { magnitude })
    }

    fn serialize_str(self, text: &str) -> Result<(), Unordered> {
        self.0.reserve(text.len());
        for character in text.chars() {
            if character <= ESCAPE {
                self.0.push(ESCAPE);
                self.write_digit(character as u8);
            } else {
                self.0.push(character);
            }
        }
        self.0.push(TEXT_END);
        Ok(())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Unordered> {
        for byte in bytes {
            self.write_digit(byte >> 4);
            self.write_digit(*byte);
        }
        self.0.push(TEXT_END);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Unordered> {
        self.0.push(ABSENT);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Unordered> {
        self.0.push(PRESENT);
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Unordered> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &str) -> Result<(), Unordered> {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &str, variant: u32, _: &str) -> Result<(), Unordered> {
        self.serialize_u32(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &str,
        value: &T,
    ) -> Result<(), Unordered> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        variant: u32,
        _: &str,
        value: &T,
    ) -> Result<(), Unordered> {
        self.serialize_u32(variant)?;
        value.serialize(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Unordered> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Unordered> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Unordered> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        variant: u32,
        _: &str,
        _: usize,
    ) -> Result<Self, Unordered> {
        self.serialize_u32(variant)?;
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, Unordered> {
        Err(Unordered("the value contains a map, which has no order".to_owned()))
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, Unordered> {
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        variant: u32,
        _: &str,
        _: usize,
    ) -> Result<Self, Unordered> {
        self.serialize_u32(variant)?;
        Ok(self)
    }
}

impl ser::SerializeSeq for &mut Encoder<'_> {
    type Ok = ();
    type Error = Unordered;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Unordered> {
        self.0.push(PRESENT);
        item.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Unordered> {
        self.0.push(ABSENT);
        Ok(())
    }
}

/// Implements serde's traits for tuples and structs, whose parts just follow each other. The methods
/// for structs also take the name of a field, and the parentheses give the type of that argument.
macro_rules! concatenated {
    ($($compound:ident::$method:ident($($name:ty)?),)+) => {
        $(impl ser::$compound for &mut Encoder<'_> {
            type Ok = ();
            type Error = Unordered;

            fn $method<T: Serialize + ?Sized>(
                &mut self,
                $(_: $name,)?
                part: &T,
            ) -> Result<(), Unordered> {
                part.serialize(&mut **self)
            }

            $(fn skip_field(&mut self, name: $name) -> Result<(), Unordered> {
                Err(Unordered(format!("the value leaves out `{name}`, so it has no order")))
            })?

            fn end(self) -> Result<(), Unordered> {
                Ok(())
            }
        })+
    };
}

concatenated! {
    SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(),
    SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(&'static str),
    SerializeStructVariant::serialize_field(&'static str),
}
