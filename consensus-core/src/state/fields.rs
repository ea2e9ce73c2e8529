//! Functions that use the encoding of a value to learn something about it.

use std::{
    fmt::Display,
    io::{self, Write},
};

use serde::ser::{self, Impossible, Serialize, SerializeStruct, Serializer};

use crate::base::msgpack::{Nils, write_unbuffered};

/// Returns whether a value has the same encoding as the default of its type.
///
/// An optional argument is left out of a command's encoding while it has its default. Commands of
/// `#[replicated]` do so, and a command that is written by hand can do it like this:
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// enum Command {
///     Add {
///         by: i64,
///         #[serde(default, skip_serializing_if = "consensus_core::is_default")]
///         note: Option<String>,
///     },
/// }
/// ```
pub fn is_default<T: Default + Serialize>(value: &T) -> bool {
    // `Some(None)` has the same encoding as `None`, but is not the default.
    let mut default = Vec::new();
    if write_unbuffered(&mut default, &T::default(), Nils::Refused).is_err() {
        return false;
    }
    let mut left = Expected(&default);
    write_unbuffered(&mut left, value, Nils::Refused).is_ok() && left.0.is_empty()
}

/// Accepts the expected bytes, and refuses others.
struct Expected<'a>(&'a [u8]);

impl Write for Expected<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.strip_prefix(bytes).ok_or(io::ErrorKind::InvalidData)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the names of a struct's fields in its encoding, including those that are sometimes left
/// out. Empty if the value is not encoded as a struct.
///
/// The values of the fields are ignored.
pub fn encoded_fields(value: &impl Serialize) -> Vec<&'static str> {
    value.serialize(Names { names: Vec::new(), unknown: None }).unwrap_or_default()
}

/// Returns the fields of a struct that are not `known`, each with its encoded value.
pub(crate) fn unknown_fields(value: &impl Serialize, known: &[String]) -> Vec<Field> {
    let mut found = Vec::new();
    let unknown = Some(UnknownFields { known, found: &mut found });
    value.serialize(Names { names: Vec::new(), unknown }).ok();
    found
}

/// The name of a field, and its encoded value.
type Field = (&'static str, Vec<u8>);

/// Collects the names of a struct's fields, and on request some of their values.
struct Names<'a> {
    names: Vec<&'static str>,
    unknown: Option<UnknownFields<'a>>,
}

struct UnknownFields<'a> {
    known: &'a [String],
    found: &'a mut Vec<Field>,
}

/// The value is not a struct.
#[derive(Debug, Default, thiserror::Error)]
#[error("the value is not a struct")]
struct NoStruct;

impl ser::Error for NoStruct {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

impl SerializeStruct for Names<'_> {
    type Ok = Vec<&'static str>;
    type Error = NoStruct;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), NoStruct> {
        self.names.push(name);
        if let Some(UnknownFields { known, found }) = &mut self.unknown
            && !known.iter().any(|known| known == name)
        {
            let mut encoded = Vec::new();
            write_unbuffered(&mut encoded, &value, Nils::Ignored).ok();
            found.push((name, encoded));
        }
        Ok(())
    }

    fn skip_field(&mut self, name: &'static str) -> Result<(), NoStruct> {
        self.names.push(name);
        Ok(())
    }

    fn end(self) -> Result<Self::Ok, NoStruct> {
        Ok(self.names)
    }
}

/// Implements methods of a `Serializer` that only return an error. Without a list, these are the
/// methods for all values but `Some`, newtypes and structs.
macro_rules! refuse {
    () => {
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
            serialize_tuple_variant(&'static str, u32, &'static str, usize)
                -> SerializeTupleVariant,
            serialize_map(Option<usize>) -> SerializeMap,
            serialize_struct_variant(&'static str, u32, &'static str, usize)
                -> SerializeStructVariant,
        );
    };
    ($($method:ident($($kind:ty),*) -> $accepted:ident),+ $(,)?) => {
        $(fn $method(self, $(_: $kind),*) -> Result<Self::$accepted, Self::Error> {
            Err(Default::default())
        })+
    };
}
pub(super) use refuse;

impl Serializer for Names<'_> {
    type Ok = Vec<&'static str>;
    type Error = NoStruct;
    type SerializeSeq = Impossible<Self::Ok, NoStruct>;
    type SerializeTuple = Impossible<Self::Ok, NoStruct>;
    type SerializeTupleStruct = Impossible<Self::Ok, NoStruct>;
    type SerializeTupleVariant = Impossible<Self::Ok, NoStruct>;
    type SerializeMap = Impossible<Self::Ok, NoStruct>;
    type SerializeStruct = Self;
    type SerializeStructVariant = Impossible<Self::Ok, NoStruct>;

    refuse!();

    fn serialize_some<T: Serialize + ?Sized>(self, _: &T) -> Result<Self::Ok, NoStruct> {
        Err(NoStruct)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: &T,
    ) -> Result<Self::Ok, NoStruct> {
        Err(NoStruct)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<Self::Ok, NoStruct> {
        Err(NoStruct)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, NoStruct> {
        Ok(self)
    }

    fn is_human_readable(&self) -> bool {
        // The log's encoding is binary.
        false
    }
}
