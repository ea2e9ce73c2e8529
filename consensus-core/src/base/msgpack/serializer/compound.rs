//! Lists, maps, structs and variants with data, an item at a time.

use std::io::Write;

use serde::{
    Serialize,
    ser::{
        SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
        SerializeTupleStruct, SerializeTupleVariant,
    },
};

use super::{
    super::error::{EncodeError, PathPart},
    Entries, Fields, Items, Key, Variant, Written, within_item, within_name,
};

impl<W: Write> SerializeSeq for Items<'_, W> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.item(value)
    }

    #[inline]
    fn end(self) -> Written {
        self.finish()
    }
}

impl<W: Write> SerializeTuple for Items<'_, W> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.item(value)
    }

    #[inline]
    fn end(self) -> Written {
        self.finish()
    }
}

impl<W: Write> SerializeTupleStruct for Items<'_, W> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.item(value)
    }

    #[inline]
    fn end(self) -> Written {
        self.finish()
    }
}

impl<W: Write> SerializeTupleVariant for Variant<Items<'_, W>> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        let variant = self.variant;
        within_name(self.data.item(value), variant)
    }

    #[inline]
    fn end(self) -> Written {
        self.data.finish()
    }
}

impl<W: Write> SerializeMap for Entries<'_, W> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        self.0.item(key)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        let place = self.0.count.saturating_sub(1);
        within_item(self.0.write(value), place)
    }

    #[inline]
    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Written {
        let written = self.0.write(key).and_then(|()| self.0.write(value));
        written.map_err(|error| error.within(PathPart::Key(Key(key).to_string())))
    }

    #[inline]
    fn end(self) -> Written {
        match self.0.unsized_part {
            None => Ok(()),
            // The count includes the keys.
            Some(part) => part.finish(self.0.out, |out, count| out.map(count / 2)),
        }
    }
}

impl<W: Write> SerializeStruct for Fields<'_, W> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
        self.field(name, value)
    }

    #[inline]
    fn end(self) -> Written {
        Ok(())
    }
}

impl<W: Write> SerializeStructVariant for Variant<Fields<'_, W>> {
    type Ok = ();
    type Error = EncodeError;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
        let variant = self.variant;
        within_name(self.data.field(name, value), variant)
    }

    #[inline]
    fn end(self) -> Written {
        Ok(())
    }
}
