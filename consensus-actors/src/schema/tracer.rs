//! Finds out how a type is encoded: it builds sample values of the type, and records which formats
//! `Deserialize` asks for.
//!
//! `Deserialize` asks for formats only while it reads a value, and reads one variant of an enum at
//! a time. So many values are built, until nothing new is learnt.

use std::any::type_name;

use serde::{
    Deserializer,
    de::{DeserializeOwned, Visitor},
};

use super::{
    format::{Format, Id},
    parts::{Elements, Entries, StructFields, Variant},
    type_traces::{Refusal, TypeTraces, Variants},
};

/// The greatest number of values that are built of a type in one pass. A state with a thousand
/// variants and fields needs a few thousand.
const ROOTS_MAX: usize = 100_000;
/// How deeply values may be nested. Recursive types end long before this.
const DEPTH_MAX: usize = 100;

/// Finds out the format of `T` and of all types within it.
pub(super) fn trace<T: DeserializeOwned>(traces: &mut TypeTraces) -> Format {
    let mut format = Format::Unknown;
    for is_probing in [false, true] {
        traces.begin_pass(is_probing);
        let mut rounds_without_news = 0;
        for _ in 0..ROOTS_MAX {
            let facts_before = traces.facts_learnt;
            traces.begin_root();
            let (_, sample_format) =
                build_value(traces, |traces| T::deserialize(Tracer::of(traces)));
            format.learn(sample_format);
            rounds_without_news =
                if traces.facts_learnt > facts_before { 0 } else { rounds_without_news + 1 };
            // In each struct, the fields that refuse all values take turns at being tried first. So
            // the loop ends only after several values without new facts.
            if rounds_without_news > (traces.refused_fields_max() + 1).pow(2) {
                break;
            }
        }
    }
    format
}

/// Builds a value. Returns it with the format that it asked for.
pub(super) fn build_value<T>(
    traces: &mut TypeTraces,
    make: impl FnOnce(&mut TypeTraces) -> Result<T, Refusal>,
) -> (Result<T, Refusal>, Format) {
    if traces.type_names.len() >= DEPTH_MAX {
        return (Err(Refusal::Refused), Format::Unknown);
    }
    let name = type_name::<T>();
    traces.last_format = Format::Unknown;
    traces.type_names.push(name);
    let built = make(traces);
    traces.type_names.pop();
    let sample_format = std::mem::take(&mut traces.last_format);
    (built.map_err(|refusal| traces.count_refusal(name, refusal)), sample_format)
}

/// A deserializer that gives a type the values that it asks for, and records their formats.
pub(super) struct Tracer<'a> {
    traces: &'a mut TypeTraces,
    /// Present for the key of a map entry. Set to true if the key is the name of a field.
    names_field: Option<&'a mut bool>,
}

impl<'a> Tracer<'a> {
    /// Creates the deserializer for a value.
    pub(super) fn of(traces: &'a mut TypeTraces) -> Self {
        Self { traces, names_field: None }
    }

    /// Creates the deserializer for the key of a map entry.
    pub(super) fn of_key(traces: &'a mut TypeTraces, names_field: &'a mut bool) -> Self {
        Self { traces, names_field: Some(names_field) }
    }
}

const NUMBERS: [u64; 12] = [1, 0, 2, 3, 5, 7, 10, 12, 23, 59, 100, 2_000];
const TEXTS: [&str; 24] = [
    "a",
    "",
    "1",
    "A",
    "key",
    "abcdefgh",
    "00000000-0000-0000-0000-000000000001",
    "2000-01-01",
    "2000-01-01T00:00:00Z",
    "2000-01-01T00:00:00",
    "00:00:00",
    "1s",
    "1.0",
    "1.0.0",
    "127.0.0.1",
    "::1",
    "127.0.0.1:1",
    "http://example.org/",
    "a@example.org",
    "en",
    "EUR",
    "#000000",
    "/",
    "0000000000000000000000000000000000000000000000000000000000000000",
];
const LENGTHS: [usize; 8] = [1, 16, 0, 4, 32, 20, 12, 64];

/// Returns one of `choices`: the first one at first, and others after it was refused.
fn choose_sample<T: Copy + Default>(choices: &[T], (attempt, built): (usize, usize)) -> T {
    // Some types compare their fields and refuse equal ones. So later attempts give each field
    // another value.
    let at = if attempt < choices.len() { attempt } else { attempt + built };
    choices.get(at % choices.len().max(1)).copied().unwrap_or_default()
}

macro_rules! integers {
    ($($ask:ident $visit:ident $kind:ident),* $(,)?) => {
        $(fn $ask<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
            self.traces.last_format = Format::Plain(stringify!($kind));
            let number = choose_sample(&NUMBERS, self.traces.count_attempt());
            visitor.$visit($kind::try_from(number).unwrap_or($kind::MAX))
        })*
    };
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Refusal;

    integers!(
        deserialize_i8 visit_i8 i8,
        deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64,
        deserialize_i128 visit_i128 i128,
        deserialize_u8 visit_u8 u8,
        deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
        deserialize_u128 visit_u128 u128,
    );

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("f32");
        visitor.visit_f32(choose_sample(&NUMBERS, self.traces.count_attempt()) as f32)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("f64");
        visitor.visit_f64(choose_sample(&NUMBERS, self.traces.count_attempt()) as f64)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("bool");
        visitor.visit_bool(choose_sample(&[true, false], self.traces.count_attempt()))
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("char");
        visitor.visit_char(choose_sample(&['a', '1', 'A', ' ', '-'], self.traces.count_attempt()))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("text");
        visitor.visit_str(choose_sample(&TEXTS, self.traces.count_attempt()))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("bytes");
        visitor.visit_byte_buf(vec![0; choose_sample(&LENGTHS, self.traces.count_attempt())])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Plain("nothing");
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        let traces = self.traces;
        let name = type_name::<V::Value>();
        let facts_before = traces.facts_learnt;
        let mut contents = Format::Unknown;
        let built = if traces.is_left_empty(name) {
            visitor.visit_none()
        } else {
            traces.type_names.push(name);
            let built = visitor.visit_some(Tracer::of(traces));
            traces.type_names.pop();
            contents = std::mem::take(&mut traces.last_format);
            built
        };
        let (contents, built) = traces.record_contents(name, facts_before, contents, built);
        traces.last_format = Format::Option(Box::new(contents));
        built
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let traces = self.traces;
        let id = Id { name: type_name::<V::Value>(), variant: None };
        let is_within_itself = traces.stack.contains(&id);
        traces.stack.push(id);
        let built = visitor.visit_newtype_struct(Tracer::of(traces));
        traces.stack.pop();
        // A newtype struct is encoded as its content. It needs a name only if it contains itself.
        if is_within_itself {
            traces.aliases.entry(id).or_default();
            traces.last_format = Format::Type(id);
        } else if let Some(alias) = traces.aliases.get_mut(&id) {
            alias.learn(std::mem::replace(&mut traces.last_format, Format::Type(id)));
        }
        built
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        let traces = self.traces;
        let name = type_name::<V::Value>();
        let facts_before = traces.facts_learnt;
        let mut formats = Vec::new();
        let left = if traces.is_left_empty(name) {
            0
        } else {
            choose_sample(&[1, 2, 0, 3], traces.count_attempt())
        };
        let built =
            visitor.visit_seq(Elements { traces: &mut *traces, left, formats: &mut formats });
        let contents = formats.into_iter().fold(Format::Unknown, Format::and);
        let (contents, built) = traces.record_contents(name, facts_before, contents, built);
        traces.last_format = Format::List(Box::new(contents));
        built
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let traces = self.traces;
        let mut formats = Vec::new();
        let built =
            visitor.visit_seq(Elements { traces: &mut *traces, left, formats: &mut formats });
        formats.resize(left, Format::Unknown);
        traces.last_format = Format::Tuple(formats);
        built
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        self.deserialize_tuple(left, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        let traces = self.traces;
        let name = type_name::<V::Value>();
        let id = Id { name, variant: None };
        if traces.structs.contains_key(&id) {
            return StructFields::visit(traces, id, &[], |access| visitor.visit_map(access));
        }
        let facts_before = traces.facts_learnt;
        let is_left = !traces.is_left_empty(name);
        let mut formats = (Format::Unknown, Format::Unknown);
        let mut names_field = false;
        let built = visitor.visit_map(Entries {
            traces: &mut *traces,
            is_left,
            formats: &mut formats,
            names_field: &mut names_field,
        });
        if names_field {
            // This is a struct with a flattened field. Next time it is given fields.
            traces.structs.entry(id).or_default().has_flattened = true;
            traces.facts_learnt += 1;
            return Err(Refusal::Retry);
        }
        let contents = match formats {
            (Format::Unknown, _) => Format::Unknown,
            (key, value) => Format::Map(Box::new(key), Box::new(value)),
        };
        let (contents, built) = traces.record_contents(name, facts_before, contents, built);
        traces.last_format = contents;
        built
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let id = Id { name: type_name::<V::Value>(), variant: None };
        StructFields::visit(self.traces, id, fields, |access| visitor.visit_map(access))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let traces = self.traces;
        let id = Id { name: type_name::<V::Value>(), variant: None };
        let facts_before = traces.facts_learnt;
        let is_within_itself = traces.stack.contains(&id);
        let known = traces.enums.entry(id).or_insert_with(|| Variants::new(variants));
        // An enum without variants has no values.
        let name = known.choose_variant(is_within_itself).ok_or(Refusal::RefusesAll)?;
        traces.stack.push(id);
        let built = visitor.visit_enum(Variant { traces: &mut *traces, id, name });
        traces.stack.pop();
        traces.last_format = Format::Type(id);
        if id.is_tag() && built.is_ok() {
            // The content of the variant is in another field, which has not been read yet.
            traces.tag = Some((id, name));
            return built;
        }
        traces.record_variant(id, name, facts_before, built)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.traces.last_format = Format::Untraced;
        match self.traces.count_attempt() {
            (0, _) => visitor.visit_unit(),
            (attempt, built) => match (attempt + built) % 4 {
                0 => visitor.visit_bool(true),
                1 => visitor.visit_u64(1),
                2 => visitor.visit_str("a"),
                _ => visitor.visit_unit(),
            },
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_unit()
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        match self.names_field {
            Some(names_field) => {
                *names_field = true;
                Err(Refusal::Retry)
            }
            None => self.deserialize_any(visitor),
        }
    }

    fn is_human_readable(&self) -> bool {
        self.traces.is_human_readable
    }
}
