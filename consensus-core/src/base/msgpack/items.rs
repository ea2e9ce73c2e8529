//! Splits MessagePack into items. This code is not generic, so it is compiled once.

use std::io::{self, Read};

use rmp_serde::decode::Error;

/// A single value, or the header of a list or a map.
pub(super) enum Item<'de, 'a> {
    Nil,
    Bool(bool),
    U8(u8),
    U16(u16),
    U32(u32),
    U64(u64),
    I8(i8),
    I16(i16),
    I32(i32),
    I64(i64),
    F32(f32),
    F64(f64),
    /// A text in the input slice.
    Text(&'de str),
    /// A text that was copied from a stream.
    CopiedText(&'a str),
    /// Bytes in the input slice.
    Bytes(&'de [u8]),
    /// Bytes that were copied from a stream.
    CopiedBytes(&'a [u8]),
    /// A text that is not UTF-8.
    InvalidText(Data<'de, 'a>),
    /// A list of this many values.
    List(u32),
    /// This many bytes, which follow as numbers.
    ByteList(u32),
    /// A map of this many entries.
    Map(u32),
    /// An extension, which follows as a list of its type and its bytes.
    Extension,
}

/// The bytes of a text or of binary data.
#[derive(Clone, Copy)]
pub(super) enum Data<'de, 'a> {
    Borrowed(&'de [u8]),
    Copied(&'a [u8]),
}

impl<'de: 'a, 'a> Data<'de, 'a> {
    pub(super) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Copied(bytes) => bytes,
        }
    }

    fn into_bytes(self) -> Item<'de, 'a> {
        match self {
            Self::Borrowed(bytes) => Item::Bytes(bytes),
            Self::Copied(bytes) => Item::CopiedBytes(bytes),
        }
    }
}

/// What the type that is read asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Any,
    /// A number or a boolean.
    Number,
    /// A list, a tuple or a struct. Binary data counts as a list of numbers.
    List,
}

/// Where the next item comes from.
#[derive(Clone, Copy)]
enum Next {
    Input,
    /// Its marker has been read.
    Marker(u8),
    /// It is one of this many bytes of a [`Item::ByteList`].
    Bytes(u32),
    /// It is the header of an extension with this many bytes.
    Extension(u32),
    ExtensionType(u32),
    ExtensionBytes(u32),
}

const NIL: u8 = 0xc0;
const EMPTY_LIST: u8 = 0x90;
const U8: u8 = 0xcc;

/// The items of a slice or of a stream. Nothing is read ahead of the value that is asked for.
pub(super) struct Items<'de> {
    /// The rest of the slice; empty for a stream.
    rest: &'de [u8],
    stream: Option<&'de mut dyn Read>,
    /// The last text or binary data of the stream.
    copied: Vec<u8>,
    next: Next,
}

impl<'de> Items<'de> {
    #[inline]
    pub(super) fn new(rest: &'de [u8], stream: Option<&'de mut dyn Read>) -> Self {
        Self { rest, stream, copied: Vec::new(), next: Next::Input }
    }

    /// Reads the next item.
    pub(super) fn item(&mut self, wanted: Wanted) -> Result<Item<'de, '_>, Error> {
        let marker = match self.next {
            Next::Input | Next::Marker(_) | Next::Bytes(_) => self.marker()?,
            Next::Extension(length) => {
                self.next = Next::ExtensionType(length);
                return Ok(Item::List(2));
            }
            Next::ExtensionType(length) => {
                self.next = Next::ExtensionBytes(length);
                return Ok(Item::I8(i8::from_be_bytes(self.array()?)));
            }
            Next::ExtensionBytes(length) => {
                self.next = Next::Input;
                return Ok(self.data(length)?.into_bytes());
            }
        };
        Ok(match marker {
            0x00..=0x7f => Item::U8(marker),
            0xe0..=0xff => Item::I8(marker.cast_signed()),
            NIL => Item::Nil,
            0xc2 | 0xc3 => Item::Bool(marker == 0xc3),
            0xca => Item::F32(f32::from_be_bytes(self.array()?)),
            0xcb => Item::F64(f64::from_be_bytes(self.array()?)),
            U8 => Item::U8(u8::from_be_bytes(self.array()?)),
            0xcd => Item::U16(u16::from_be_bytes(self.array()?)),
            0xce => Item::U32(u32::from_be_bytes(self.array()?)),
            0xcf => Item::U64(u64::from_be_bytes(self.array()?)),
            0xd0 => Item::I8(i8::from_be_bytes(self.array()?)),
            0xd1 => Item::I16(i16::from_be_bytes(self.array()?)),
            0xd2 => Item::I32(i32::from_be_bytes(self.array()?)),
            0xd3 => Item::I64(i64::from_be_bytes(self.array()?)),
            _ if wanted == Wanted::Number => return Err(mismatch(marker)),
            0x80..=0x8f | 0xde | 0xdf => Item::Map(self.length(marker)?),
            0x90..=0x9f | 0xdc | 0xdd => Item::List(self.length(marker)?),
            0xa0..=0xbf | 0xd9..=0xdb => {
                let length = self.length(marker)?;
                let data = self.data(length)?;
                match data {
                    Data::Borrowed(bytes) => str::from_utf8(bytes).map(Item::Text),
                    Data::Copied(bytes) => str::from_utf8(bytes).map(Item::CopiedText),
                }
                .unwrap_or(Item::InvalidText(data))
            }
            0xc4..=0xc6 => {
                let length = self.length(marker)?;
                if wanted != Wanted::List {
                    return Ok(self.data(length)?.into_bytes());
                }
                self.expect_bytes(length);
                Item::ByteList(length)
            }
            0xc7..=0xc9 | 0xd4..=0xd8 => {
                self.next = Next::Extension(self.length(marker)?);
                Item::Extension
            }
            0xc1 => return Err(mismatch(marker)),
        })
    }

    /// Reads a number of 128 bits, which is written as a smaller number or as 16 bytes.
    pub(super) fn wide_number(&mut self) -> Result<i128, Error> {
        if !matches!(self.next, Next::Bytes(_)) {
            let marker = self.marker()?;
            match marker {
                0xc4 if self.length(marker)? == 16 => return self.array().map(i128::from_be_bytes),
                0xc4 | 0x90..=0x9f => return Err(Error::LengthMismatch(16)),
                0x00..=0x7f | 0xcc..=0xd3 | 0xe0..=0xff => self.next = Next::Marker(marker),
                _ => return Err(mismatch(marker)),
            }
        }
        Ok(match self.item(Wanted::Number)? {
            Item::U8(number) => number.into(),
            Item::U16(number) => number.into(),
            Item::U32(number) => number.into(),
            Item::U64(number) => number.into(),
            Item::I8(number) => number.into(),
            Item::I16(number) => number.into(),
            Item::I32(number) => number.into(),
            Item::I64(number) => number.into(),
            _ => return Err(Error::OutOfRange),
        })
    }

    /// Reads the next item if it is nil, and tells whether it was.
    pub(super) fn take_nil(&mut self) -> Result<bool, Error> {
        Ok(self.take_marker(|marker| marker == NIL)?.is_some())
    }

    /// Reads the next item if it is a form of a struct without fields, and tells whether it was.
    pub(super) fn take_unit(&mut self) -> Result<bool, Error> {
        Ok(self.take_marker(|marker| marker == NIL || marker == EMPTY_LIST)?.is_some())
    }

    /// Reads nil.
    pub(super) fn nil(&mut self) -> Result<(), Error> {
        match self.marker()? {
            NIL => Ok(()),
            marker => Err(mismatch(marker)),
        }
    }

    /// Tells whether a variant with data follows, which is a map of one entry. Reads its header.
    pub(super) fn take_variant(&mut self) -> Result<bool, Error> {
        let is_map = |marker| matches!(marker, 0x80..=0x8f | 0xde | 0xdf);
        let Some(marker) = self.take_marker(is_map)? else { return Ok(false) };
        match self.length(marker)? {
            1 => Ok(true),
            length => Err(Error::LengthMismatch(length)),
        }
    }

    /// Prepares for the content of the newtype struct `name`.
    pub(super) fn begin_newtype(&mut self, name: &str) -> Result<(), Error> {
        self.refuse_byte()?;
        if name == rmp_serde::MSGPACK_EXT_STRUCT_NAME {
            let marker = self.marker()?;
            if !matches!(marker, 0xc7..=0xc9 | 0xd4..=0xd8) {
                return Err(mismatch(marker));
            }
            self.next = Next::Extension(self.length(marker)?);
        }
        Ok(())
    }

    /// Skips what is left of a [`Item::ByteList`].
    pub(super) fn skip_bytes(&mut self) -> Result<(), Error> {
        if let Next::Bytes(left) = self.next {
            self.next = Next::Input;
            self.data(left)?;
        }
        Ok(())
    }

    fn expect_bytes(&mut self, count: u32) {
        self.next = if count == 0 { Next::Input } else { Next::Bytes(count) };
    }

    /// A byte of a [`Item::ByteList`] can only be read as a plain number.
    fn refuse_byte(&self) -> Result<(), Error> {
        if matches!(self.next, Next::Bytes(_)) { Err(mismatch(U8)) } else { Ok(()) }
    }

    /// Returns the next marker if it `is_wanted`. Otherwise it stays the next one.
    #[inline]
    fn take_marker(&mut self, is_wanted: fn(u8) -> bool) -> Result<Option<u8>, Error> {
        self.refuse_byte()?;
        let marker = self.marker()?;
        if is_wanted(marker) {
            return Ok(Some(marker));
        }
        self.next = Next::Marker(marker);
        Ok(None)
    }

    #[inline]
    fn marker(&mut self) -> Result<u8, Error> {
        match self.next {
            Next::Input => match self.rest.split_first() {
                Some((marker, rest)) => {
                    self.rest = rest;
                    Ok(*marker)
                }
                None => {
                    let mut marker = [0];
                    self.fill(&mut marker).map_err(Error::InvalidMarkerRead)?;
                    Ok(u8::from_be_bytes(marker))
                }
            },
            Next::Marker(marker) => {
                self.next = Next::Input;
                Ok(marker)
            }
            Next::Bytes(left) => {
                self.expect_bytes(left - 1);
                Ok(U8)
            }
            Next::Extension(_) | Next::ExtensionType(_) | Next::ExtensionBytes(_) => {
                Err(mismatch(0xc9))
            }
        }
    }

    /// Returns the length that is part of `marker`, or that follows it.
    #[inline]
    fn length(&mut self, marker: u8) -> Result<u32, Error> {
        Ok(match marker {
            0x80..=0x9f => u32::from(marker & 0x0f),
            0xa0..=0xbf => u32::from(marker & 0x1f),
            0xd4..=0xd8 => 1 << (marker - 0xd4),
            0xc4 | 0xc7 | 0xd9 => u8::from_be_bytes(self.array()?).into(),
            0xc5 | 0xc8 | 0xda | 0xdc | 0xde => u16::from_be_bytes(self.array()?).into(),
            _ => u32::from_be_bytes(self.array()?),
        })
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        if let Some((bytes, rest)) = self.rest.split_first_chunk() {
            self.rest = rest;
            return Ok(*bytes);
        }
        let mut bytes = [0; N];
        self.fill(&mut bytes).map_err(Error::InvalidDataRead)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        match &mut self.stream {
            Some(stream) => stream.read_exact(bytes),
            None => self.rest.read_exact(bytes),
        }
    }

    #[inline]
    fn data(&mut self, length: u32) -> Result<Data<'de, '_>, Error> {
        match self.rest.split_at_checked(length as usize) {
            Some((bytes, rest)) if self.stream.is_none() => {
                self.rest = rest;
                Ok(Data::Borrowed(bytes))
            }
            Some(_) | None => self.copy(length).map(Data::Copied).map_err(Error::InvalidDataRead),
        }
    }

    fn copy(&mut self, length: u32) -> io::Result<&[u8]> {
        self.copied.clear();
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::UnexpectedEof)?;
        // The buffer grows with the bytes that arrive, since a damaged length may be huge.
        let count = stream.take(length.into()).read_to_end(&mut self.copied)?;
        if count != length as usize {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(&self.copied)
    }
}

#[cold]
fn mismatch(marker: u8) -> Error {
    Error::TypeMismatch(marker.into())
}
