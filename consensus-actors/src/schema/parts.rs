//! The parts of sample values: elements, entries, fields and variants.

use serde::de::{
    DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
    value::StrDeserializer,
};

use super::{
    format::{Format, Id},
    tracer::{Tracer, build_value},
    type_traces::{Refusal, TypeTraces},
};

/// The elements of a list or a tuple.
pub(super) struct Elements<'a> {
    pub(super) traces: &'a mut TypeTraces,
    pub(super) left: usize,
    /// The formats of the elements that were read.
    pub(super) formats: &'a mut Vec<Format>,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Refusal;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Refusal> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        let (built, format) =
            build_value(self.traces, |traces| seed.deserialize(Tracer::of(traces)));
        self.formats.push(format);
        built.map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// The entry of a map, if it has one.
pub(super) struct Entries<'a> {
    pub(super) traces: &'a mut TypeTraces,
    pub(super) is_left: bool,
    /// The formats of the key and the value.
    pub(super) formats: &'a mut (Format, Format),
    /// Set if the key is the name of a field.
    pub(super) names_field: &'a mut bool,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Refusal;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Refusal> {
        if !std::mem::take(&mut self.is_left) {
            return Ok(None);
        }
        let names_field = &mut *self.names_field;
        let make = |traces: &mut TypeTraces| seed.deserialize(Tracer::of_key(traces, names_field));
        let (built, format) = build_value(self.traces, make);
        self.formats.0 = format;
        built.map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Refusal> {
        let (built, format) =
            build_value(self.traces, |traces| seed.deserialize(Tracer::of(traces)));
        self.formats.1 = format;
        built
    }
}

/// The fields that a struct or a variant is given, by name.
pub(super) struct StructFields<'a> {
    traces: &'a mut TypeTraces,
    id: Id,
    names: std::vec::IntoIter<&'static str>,
    /// The field that was given last.
    last: &'a mut Option<&'static str>,
}

impl<'a> StructFields<'a> {
    /// Builds the struct or variant with `visit`. `listed` are the names that serde accepts.
    pub(super) fn visit<T>(
        traces: &'a mut TypeTraces,
        id: Id,
        listed: &[&'static str],
        visit: impl FnOnce(StructFields<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let fields = traces.structs.entry(id).or_default();
        if fields.listed.is_empty() {
            fields.listed = listed.to_vec();
        }
        let (names, is_probe) = traces.choose_fields(id);
        let facts_before = traces.facts_learnt;
        let outer = traces.tag.take();
        let mut last = None;
        traces.stack.push(id);
        let names = names.into_iter();
        let built = visit(StructFields { traces: &mut *traces, id, names, last: &mut last });
        traces.stack.pop();
        traces.last_format = Format::Type(id);
        let built = traces.record_fields(id, is_probe, last, built);
        match std::mem::replace(&mut traces.tag, outer) {
            Some((tag, name)) => traces.record_variant(tag, name, facts_before, built),
            None => built,
        }
    }
}

impl<'de> MapAccess<'de> for StructFields<'_> {
    type Error = Refusal;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Refusal> {
        let Some(name) = self.names.next() else { return Ok(None) };
        *self.last = Some(name);
        let name: StrDeserializer<'_, Refusal> = name.into_deserializer();
        seed.deserialize(name).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Refusal> {
        let (built, format) =
            build_value(self.traces, |traces| seed.deserialize(Tracer::of(traces)));
        if let (Some(last), Some(fields)) = (*self.last, self.traces.structs.get_mut(&self.id)) {
            fields.formats.entry(last).or_default().learn(format);
        }
        built
    }
}

/// A variant of an enum.
pub(super) struct Variant<'a> {
    pub(super) traces: &'a mut TypeTraces,
    pub(super) id: Id,
    pub(super) name: &'static str,
}

impl Variant<'_> {
    fn learn(&mut self, format: Format) {
        if let Some(variants) = self.traces.enums.get_mut(&self.id) {
            variants.formats.entry(self.name).or_default().learn(format);
        }
    }
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Refusal;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Refusal> {
        let name: StrDeserializer<'_, Refusal> = self.name.into_deserializer();
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Refusal;

    fn unit_variant(mut self) -> Result<(), Refusal> {
        self.traces.unit_variants.insert((self.id.name, self.name));
        self.learn(Format::Plain("nothing"));
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        mut self,
        seed: T,
    ) -> Result<T::Value, Refusal> {
        let (built, format) =
            build_value(self.traces, |traces| seed.deserialize(Tracer::of(traces)));
        self.learn(format);
        built
    }

    fn tuple_variant<V: Visitor<'de>>(
        mut self,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let mut formats = Vec::new();
        let built =
            visitor.visit_seq(Elements { traces: &mut *self.traces, left, formats: &mut formats });
        formats.resize(left, Format::Unknown);
        self.learn(Format::Tuple(formats));
        built
    }

    fn struct_variant<V: Visitor<'de>>(
        mut self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let id = Id { variant: Some(self.name), ..self.id };
        let built =
            StructFields::visit(&mut *self.traces, id, fields, |access| visitor.visit_map(access));
        self.learn(Format::Type(id));
        built
    }
}
