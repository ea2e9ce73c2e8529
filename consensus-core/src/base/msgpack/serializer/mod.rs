//! The serializer. It writes what `rmp_serde` writes with field names, and knows the path of each
//! value.

mod compound;

use std::{
    fmt::{self, Display},
    io::Write,
};

use serde::{Serialize, Serializer as _};

use super::{
    error::{EncodeError, PathPart, Reason},
    nils::Nils,
};

type Written = Result<(), EncodeError>;

/// Writes `value`, which may have up to `depth` levels. Returns `nils` with what was recorded.
#[inline]
pub(super) fn encode<W: Write>(
    out: W,
    value: &(impl Serialize + ?Sized),
    depth: u16,
    nils: Nils,
) -> Result<Nils, EncodeError> {
    let mut output = Output { inner: rmp_serde::Serializer::new(out), nils };
    match value.serialize(Encoder { out: &mut output, depth, in_some: false }) {
        Ok(()) => Ok(output.nils),
        Err(error) => Err(error.with_depth_limit(depth)),
    }
}

/// The output of the serializer.
struct Output<W: Write> {
    inner: rmp_serde::Serializer<W>,
    nils: Nils,
}

impl<W: Write> Output<W> {
    /// Begins an array.
    #[inline]
    fn array(&mut self, length: usize) -> Written {
        check_length(length)?;
        self.inner.serialize_seq(Some(length))?;
        Ok(())
    }

    /// Begins a map.
    #[inline]
    fn map(&mut self, length: usize) -> Written {
        check_length(length)?;
        self.inner.serialize_map(Some(length))?;
        Ok(())
    }

    /// Begins an enum with data.
    #[inline]
    fn variant(&mut self, variant: &'static str) -> Written {
        self.map(1)?;
        Ok(self.inner.serialize_str(variant)?)
    }
}

/// Checks that a length can be written. A longer one would be truncated without an error.
#[inline]
fn check_length(length: usize) -> Written {
    match u32::try_from(length) {
        Ok(_) => Ok(()),
        Err(_) => Err(EncodeError::new(Reason::TooLong)),
    }
}

/// Adds a field or a variant to the path of an error. A closure would be compiled for each type.
#[inline]
fn within_name(written: Written, name: &'static str) -> Written {
    written.map_err(|error| error.within(PathPart::Name(name)))
}

/// Adds the place in a list to the path of an error.
#[inline]
fn within_item(written: Written, place: usize) -> Written {
    written.map_err(|error| error.within(PathPart::Item(place)))
}

/// Serializes one value.
struct Encoder<'a, W: Write> {
    out: &'a mut Output<W>,
    /// How many levels the value may have.
    depth: u16,
    /// Whether the value is directly inside a `Some`.
    in_some: bool,
}

impl<W: Write> Encoder<'_, W> {
    /// Returns how many levels the parts of this value may have.
    #[inline]
    fn deeper(&self, levels: u16) -> Result<u16, EncodeError> {
        match self.depth.checked_sub(levels) {
            Some(depth) => Ok(depth),
            None => Err(EncodeError::new(Reason::TooDeep { limit: self.depth })),
        }
    }
}

/// Forwards values without parts.
macro_rules! single {
    ($($method:ident: $kind:ty),+ $(,)?) => {
        $(
            #[inline]
            fn $method(self, value: $kind) -> Written {
                Ok(self.out.inner.$method(value)?)
            }
        )+
    };
}

impl<'a, W: Write> serde::Serializer for Encoder<'a, W> {
    type Ok = ();
    type Error = EncodeError;
    type SerializeSeq = Items<'a, W>;
    type SerializeTuple = Items<'a, W>;
    type SerializeTupleStruct = Items<'a, W>;
    type SerializeTupleVariant = Variant<Items<'a, W>>;
    type SerializeMap = Entries<'a, W>;
    type SerializeStruct = Fields<'a, W>;
    type SerializeStructVariant = Variant<Fields<'a, W>>;

    single! {
        serialize_bool: bool,
        serialize_i8: i8,
        serialize_i16: i16,
        serialize_i32: i32,
        serialize_i64: i64,
        serialize_i128: i128,
        serialize_u8: u8,
        serialize_u16: u16,
        serialize_u32: u32,
        serialize_u64: u64,
        serialize_u128: u128,
        serialize_f32: f32,
        serialize_f64: f64,
        serialize_char: char,
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Written {
        check_length(text.len())?;
        Ok(self.out.inner.serialize_str(text)?)
    }

    #[inline]
    fn serialize_bytes(self, bytes: &[u8]) -> Written {
        check_length(bytes.len())?;
        Ok(self.out.inner.serialize_bytes(bytes)?)
    }

    #[inline]
    fn serialize_none(self) -> Written {
        self.out.nils.on_nil(self.in_some, || Reason::SomeNone)?;
        Ok(self.out.inner.serialize_none()?)
    }

    #[inline]
    fn serialize_unit(self) -> Written {
        self.out.nils.on_nil(self.in_some, || Reason::SomeUnit)?;
        Ok(self.out.inner.serialize_unit()?)
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        // A `Some` inside another is not in the encoding, but takes stack.
        let depth = self.deeper(u16::from(self.in_some))?;
        value.serialize(Encoder { depth, in_some: true, ..self })
    }

    #[inline]
    fn serialize_unit_struct(self, name: &'static str) -> Written {
        Ok(self.out.inner.serialize_unit_struct(name)?)
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Written {
        Ok(self.out.inner.serialize_str(variant)?)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Written {
        if name == rmp_serde::MSGPACK_EXT_STRUCT_NAME {
            return Ok(self.out.inner.serialize_newtype_struct(name, value)?);
        }
        value.serialize(self)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Written {
        let depth = self.deeper(1)?;
        self.out.variant(variant)?;
        let written = value.serialize(Encoder { out: self.out, depth, in_some: false });
        within_name(written, variant)
    }

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Result<Items<'a, W>, EncodeError> {
        let depth = self.deeper(1)?;
        let unsized_part = match length {
            Some(length) => self.out.array(length).map(|()| None)?,
            None => Some(Box::default()),
        };
        Ok(Items { out: self.out, depth, count: 0, unsized_part })
    }

    #[inline]
    fn serialize_tuple(self, length: usize) -> Result<Items<'a, W>, EncodeError> {
        self.serialize_seq(Some(length))
    }

    #[inline]
    fn serialize_tuple_struct(
        self,
        _: &'static str,
        length: usize,
    ) -> Result<Items<'a, W>, EncodeError> {
        self.serialize_seq(Some(length))
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Variant<Items<'a, W>>, EncodeError> {
        let depth = self.deeper(1)?;
        self.out.variant(variant)?;
        let data = Encoder { depth, ..self }.serialize_seq(Some(length))?;
        Ok(Variant { variant, data })
    }

    #[inline]
    fn serialize_map(self, length: Option<usize>) -> Result<Entries<'a, W>, EncodeError> {
        let depth = self.deeper(1)?;
        let unsized_part = match length {
            Some(length) => self.out.map(length).map(|()| None)?,
            None => Some(Box::default()),
        };
        Ok(Entries(Items { out: self.out, depth, count: 0, unsized_part }))
    }

    #[inline]
    fn serialize_struct(
        self,
        _: &'static str,
        length: usize,
    ) -> Result<Fields<'a, W>, EncodeError> {
        let depth = self.deeper(1)?;
        self.out.map(length)?;
        Ok(Fields { out: self.out, depth })
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Variant<Fields<'a, W>>, EncodeError> {
        let depth = self.deeper(1)?;
        self.out.variant(variant)?;
        let data = Encoder { depth, ..self }.serialize_struct(name, length)?;
        Ok(Variant { variant, data })
    }
}

/// Items whose number is not known before they are written.
#[derive(Default)]
struct Unsized {
    bytes: Vec<u8>,
    count: usize,
}

impl Unsized {
    /// Writes an item. It uses the writer type of commands, so that its code is not compiled again.
    fn write<T: Serialize + ?Sized>(&mut self, value: &T, depth: u16, nils: &mut Nils) -> Written {
        self.count += 1;
        let inner = rmp_serde::Serializer::new(&mut self.bytes);
        let mut out = Output { inner, nils: std::mem::take(nils) };
        let written = value.serialize(Encoder { out: &mut out, depth, in_some: false });
        *nils = out.nils;
        written
    }

    /// Writes the items to `out`, after the header that `begin` writes for their number.
    fn finish<W: Write>(
        self,
        out: &mut Output<W>,
        begin: impl FnOnce(&mut Output<W>, usize) -> Written,
    ) -> Written {
        begin(out, self.count)?;
        out.inner.get_mut().write_all(&self.bytes).map_err(serde::ser::Error::custom)
    }
}

/// The items of a list or a tuple.
struct Items<'a, W: Write> {
    out: &'a mut Output<W>,
    depth: u16,
    /// How many were written.
    count: usize,
    unsized_part: Option<Box<Unsized>>,
}

impl<W: Write> Items<'_, W> {
    /// Writes the next value, without a part of a path.
    #[inline]
    fn write<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        let depth = self.depth;
        match &mut self.unsized_part {
            None => value.serialize(Encoder { out: &mut *self.out, depth, in_some: false }),
            Some(part) => part.write(value, depth, &mut self.out.nils),
        }
    }

    #[inline]
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        let place = self.count;
        self.count += 1;
        within_item(self.write(value), place)
    }

    #[inline]
    fn finish(self) -> Written {
        match self.unsized_part {
            None => Ok(()),
            Some(part) => part.finish(self.out, Output::array),
        }
    }
}

/// The entries of a map.
struct Entries<'a, W: Write>(Items<'a, W>);

/// The fields of a struct.
struct Fields<'a, W: Write> {
    out: &'a mut Output<W>,
    depth: u16,
}

impl<W: Write> Fields<'_, W> {
    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
        self.out.inner.serialize_str(name)?;
        let written =
            value.serialize(Encoder { out: &mut *self.out, depth: self.depth, in_some: false });
        within_name(written, name)
    }
}

/// The data of an enum's variant.
struct Variant<D> {
    variant: &'static str,
    data: D,
}

/// A key, as it is shown in a path. A key that is not a text, a number or the like is shown as `?`.
struct Key<'a, K: ?Sized>(&'a K);

impl<K: Serialize + ?Sized> Display for Key<'_, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.serialize(&mut *f).or_else(|_| f.write_str("?"))
    }
}
