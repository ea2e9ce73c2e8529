//! Tells a reply that is an error from one that is not.

use std::fmt;

use serde::{Serialize, Serializer, ser::Impossible};

/// Returns whether a reply is encoded like the `Err` of a `Result`, and so becomes a dead letter.
/// That holds for a variant `Err` of any enum, also in an `Option` or a struct with one unnamed field.
#[inline]
pub(crate) fn is_error<R: Serialize>(reply: &R) -> bool {
    reply.serialize(OnlyErrors { of_enum: None }).is_ok()
}

/// Does the same, but only for the enum `Result`.
#[inline]
pub fn is_error_of_result<R: Serialize>(reply: &R) -> bool {
    reply.serialize(OnlyErrors { of_enum: Some("Result") }).is_ok()
}

/// A serializer that accepts a variant `Err`, and refuses all other values.
struct OnlyErrors {
    of_enum: Option<&'static str>,
}

macro_rules! refuse {
    ($($method:ident($($kind:ty),*) -> $accepted:ident),* $(,)?) => {
        $(fn $method(self, $(_: $kind),*) -> Result<Self::$accepted, fmt::Error> {
            Err(fmt::Error)
        })*
    };
}

impl Serializer for OnlyErrors {
    type Ok = ();
    type Error = fmt::Error;
    type SerializeSeq = Impossible<(), fmt::Error>;
    type SerializeTuple = Impossible<(), fmt::Error>;
    type SerializeTupleStruct = Impossible<(), fmt::Error>;
    type SerializeTupleVariant = Impossible<(), fmt::Error>;
    type SerializeMap = Impossible<(), fmt::Error>;
    type SerializeStruct = Impossible<(), fmt::Error>;
    type SerializeStructVariant = Impossible<(), fmt::Error>;

    refuse!(
        serialize_bool(bool) -> Ok,
        serialize_i8(i8) -> Ok,
        serialize_i16(i16) -> Ok,
        serialize_i32(i32) -> Ok,
        serialize_i64(i64) -> Ok,
        serialize_u8(u8) -> Ok,
        serialize_u16(u16) -> Ok,
        serialize_u32(u32) -> Ok,
        serialize_u64(u64) -> Ok,
        serialize_f32(f32) -> Ok,
        serialize_f64(f64) -> Ok,
        serialize_char(char) -> Ok,
        serialize_str(&str) -> Ok,
        serialize_bytes(&[u8]) -> Ok,
        serialize_none() -> Ok,
        serialize_unit() -> Ok,
        serialize_unit_struct(&'static str) -> Ok,
        serialize_unit_variant(&'static str, u32, &'static str) -> Ok,
        serialize_seq(Option<usize>) -> SerializeSeq,
        serialize_tuple(usize) -> SerializeTuple,
        serialize_tuple_struct(&'static str, usize) -> SerializeTupleStruct,
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> SerializeTupleVariant,
        serialize_map(Option<usize>) -> SerializeMap,
        serialize_struct(&'static str, usize) -> SerializeStruct,
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> SerializeStructVariant,
    );

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> fmt::Result {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> fmt::Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: &T,
    ) -> fmt::Result {
        let is_wanted_enum = self.of_enum.is_none_or(|wanted| wanted == name);
        if is_wanted_enum && variant == "Err" { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::reply::is_encoded_error;

    #[derive(Serialize)]
    struct Wrapped(Result<u8, u8>);

    #[derive(Serialize)]
    enum Own {
        Done(Result<u8, u8>),
        Err(u8),
    }

    #[track_caller]
    fn check(reply: impl Serialize, is_expected: bool) {
        assert_eq!(is_error(&reply), is_expected);
        assert_eq!(is_encoded_error(&rmp_serde::to_vec_named(&reply).unwrap()), is_expected);
    }

    // Goal: a wrapped error is undone, since it becomes a dead letter. Otherwise the retry of the
    // letter would apply its command twice.
    #[test]
    fn errors_are_told_as_their_encodings_are() {
        let ok = Ok::<u8, u8>(1);
        let error = Err::<u8, u8>(1);
        check(error, true);
        check(Some(error), true);
        check(Wrapped(error), true);
        check(Own::Err(1), true);
        check(ok, false);
        check(Some(ok), false);
        check(None::<u8>, false);
        check(Own::Done(error), false);
        check([error], false);
    }
}
