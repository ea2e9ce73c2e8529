//! Tells a reply that is an error from one that is not.

use std::fmt;

use serde::{Serialize, Serializer, ser::Impossible};

use crate::state::fields::refuse;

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

    refuse!();
    refuse!(serialize_struct(&'static str, usize) -> SerializeStruct);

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
