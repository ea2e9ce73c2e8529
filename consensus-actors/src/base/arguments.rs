//! Conversion of arguments from JSON and URL texts, as tools write them, to the serde enums of
//! state machines, whose variants are tagged by name.

use std::collections::BTreeMap;

use serde::{
    Deserializer,
    de::{
        DeserializeOwned, DeserializeSeed, EnumAccess, IntoDeserializer, SeqAccess, VariantAccess,
        Visitor,
        value::{
            EnumAccessDeserializer, Error as Reason, MapDeserializer, SeqAccessDeserializer,
            SeqDeserializer,
        },
    },
    forward_to_deserialize_any,
};
use serde_json::value::RawValue;

use crate::base::{duration::IntoDuration, error::Result};

/// The name of an operation, and the key of the state that it is for, if the state is keyed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OperationName<'a> {
    pub(crate) name: &'a str,
    pub(crate) key: Option<&'a str>,
}

/// A JSON object whose values are not parsed yet.
pub(crate) type JsonArguments<'a> = BTreeMap<String, &'a RawValue>;

/// The arguments of a command or query, as a tool sends them.
#[derive(Clone, Debug)]
pub(crate) enum Arguments<'a> {
    Json(JsonArguments<'a>),
    /// Names and texts, as in a URL. Each text is read as the type that the operation expects.
    Text(Vec<(String, String)>),
}

impl Arguments<'_> {
    /// Builds a variant from the arguments.
    pub(crate) fn build<T: DeserializeOwned>(
        &self,
        OperationName { name, key }: OperationName<'_>,
    ) -> Result<T, String> {
        let variant = Variant { name, arguments: self.list()? };
        let built = match key {
            None => T::deserialize(EnumAccessDeserializer::new(variant)),
            Some(_) => {
                let items = KeyThenVariant { key, variant: Some(variant) };
                T::deserialize(SeqAccessDeserializer::new(items))
            }
        };
        built.map_err(|error| error.to_string())
    }

    fn list(&self) -> Result<Vec<(&str, Argument<'_>)>, String> {
        let named = |name, value| (name, Argument { name, value });
        Ok(match self {
            Self::Json(all) => all
                .iter()
                .map(|(name, json)| named(name.as_str(), RawArgument::Json(json.get())))
                .collect(),
            Self::Text(all) => {
                check_names(all.iter().map(|(name, _)| name.as_str()).collect())?;
                all.iter()
                    .map(|(name, text)| named(name.as_str(), RawArgument::Text(text)))
                    .collect()
            }
        })
    }
}

/// A single value, as a tool sends it.
#[derive(Clone, Copy)]
pub(crate) enum RawArgument<'a> {
    Json(&'a str),
    Text(&'a str),
}

/// Reads a single value by the rules for arguments. An error includes `name`.
pub(crate) fn read_argument<T: DeserializeOwned>(
    name: &str,
    value: RawArgument<'_>,
) -> Result<T, String> {
    T::deserialize(Argument { name, value }).map_err(|error| error.to_string())
}

/// Refuses an argument that is named twice.
pub(crate) fn check_names(mut names: Vec<&str>) -> Result<(), String> {
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("`{}` is named twice; give each argument once", pair[0])),
        None => Ok(()),
    }
}

/// An operation for the state of one key, as `consensus_core::ForKey` reads it.
struct KeyThenVariant<'a> {
    key: Option<&'a str>,
    variant: Option<Variant<'a>>,
}

impl<'de> SeqAccess<'de> for KeyThenVariant<'de> {
    type Error = Reason;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Reason> {
        if let Some(key) = self.key.take() {
            return seed.deserialize(key.into_deserializer()).map(Some);
        }
        let Some(variant) = self.variant.take() else { return Ok(None) };
        seed.deserialize(EnumAccessDeserializer::new(variant)).map(Some)
    }
}

/// An enum's variant by name, with its fields.
struct Variant<'a> {
    name: &'a str,
    arguments: Vec<(&'a str, Argument<'a>)>,
}

impl<'de> EnumAccess<'de> for Variant<'de> {
    type Error = Reason;
    type Variant = Fields<'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Fields<'de>), Reason> {
        let variant = seed.deserialize(self.name.into_deserializer())?;
        Ok((variant, Fields(self.arguments)))
    }
}

/// The fields of a variant.
struct Fields<'a>(Vec<(&'a str, Argument<'a>)>);

impl<'a> Fields<'a> {
    fn map(self) -> MapDeserializer<'a, std::vec::IntoIter<(&'a str, Argument<'a>)>, Reason> {
        MapDeserializer::new(self.0.into_iter())
    }
}

impl<'de> VariantAccess<'de> for Fields<'de> {
    type Error = Reason;

    fn unit_variant(self) -> Result<(), Reason> {
        match self.0.first() {
            None => Ok(()),
            Some((name, _)) => Err(serde::de::Error::custom(format!("unknown field `{name}`"))),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Reason> {
        seed.deserialize(self.map())
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Reason> {
        self.map().deserialize_any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Reason> {
        self.map().deserialize_any(visitor)
    }
}

/// An argument and its name. Error messages about the argument include the name.
struct Argument<'a> {
    name: &'a str,
    value: RawArgument<'a>,
}

impl<'de> IntoDeserializer<'de, Reason> for Argument<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl RawArgument<'_> {
    /// Reads a duration that is written as in settings; `None` for any other form.
    fn duration(&self) -> Option<Result<std::time::Duration>> {
        let text: String = match self {
            Self::Json(json) => serde_json::from_str(json).ok()?,
            Self::Text(text) => (*text).to_owned(),
        };
        (!text.trim_start().starts_with(['{', '['])).then(|| text.as_str().into_duration())
    }
}

type JsonParser<'a> = serde_json::Deserializer<serde_json::de::StrRead<'a>>;

/// Describes an error in the JSON of one argument. Its position there says little to a user, so the
/// path of the wrong value replaces it.
fn json_reason(json: &str, error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string();
    let reason = text.trim_end_matches(&position);
    let earlier_lines = json.split_inclusive('\n').take(error.line().saturating_sub(1));
    let offset = earlier_lines.map(str::len).sum::<usize>() + error.column();
    match path_at(json, offset).trim_start_matches('.') {
        "" => reason.to_owned(),
        path => format!("at `{path}`: {reason}"),
    }
}

/// Returns the path of the innermost value that has a byte offset, or ends there: `.items[2].cents`.
fn path_at(json: &str, offset: usize) -> String {
    let fields = serde_json::from_str::<JsonArguments<'_>>(json).unwrap_or_default();
    let fields = fields.into_iter().map(|(name, value)| (format!(".{name}"), value));
    let items = serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default();
    let items = items.into_iter().enumerate().map(|(place, value)| (format!("[{place}]"), value));
    let path_within = |(step, value): (String, &RawValue)| {
        let start = value.get().as_ptr().addr() - json.as_ptr().addr();
        let inner_offset = offset.checked_sub(start).filter(|inner| *inner <= value.get().len())?;
        Some(step + &path_at(value.get(), inner_offset))
    };
    fields.chain(items).find_map(path_within).unwrap_or_default()
}

/// Returns an error that names the argument.
fn argument_error(name: &str, reason: &str) -> Reason {
    serde::de::Error::custom(format!("argument `{name}`: {reason}"))
}

macro_rules! named {
    ($($method:ident($($arg:ident: $kind:ty),*);)*) => {
        $(fn $method<V: Visitor<'de>>(
            self,
            $($arg: $kind,)*
            visitor: V,
        ) -> Result<V::Value, Reason> {
            let read = match self.value {
                RawArgument::Json(value) => {
                    JsonParser::from_str(value).$method($($arg,)* visitor).map_err(|error| json_reason(value, &error))
                }
                RawArgument::Text(text) => {
                    Text(text).$method($($arg,)* visitor).map_err(|error| error.to_string())
                }
            };
            read.map_err(|reason| argument_error(self.name, &reason))
        })*
    };
}

impl<'de> Deserializer<'de> for Argument<'de> {
    type Error = Reason;

    named! {
        deserialize_any(); deserialize_bool();
        deserialize_i8(); deserialize_i16(); deserialize_i32(); deserialize_i64();
        deserialize_i128();
        deserialize_u8(); deserialize_u16(); deserialize_u32(); deserialize_u64();
        deserialize_u128();
        deserialize_f32(); deserialize_f64(); deserialize_char();
        deserialize_str(); deserialize_string(); deserialize_bytes(); deserialize_byte_buf();
        deserialize_unit(); deserialize_unit_struct(name: &'static str);
        deserialize_newtype_struct(name: &'static str); deserialize_seq();
        deserialize_tuple(length: usize);
        deserialize_tuple_struct(name: &'static str, length: usize);
        deserialize_map();
        deserialize_enum(name: &'static str, variants: &'static [&'static str]);
        deserialize_identifier(); deserialize_ignored_any();
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reason> {
        match &self.value {
            RawArgument::Json("null") | RawArgument::Text("null") => visitor.visit_none(),
            RawArgument::Json(_) | RawArgument::Text(_) => visitor.visit_some(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Reason> {
        let wants_duration = (name, fields) == DURATION;
        let duration = if wants_duration { self.value.duration() } else { None };
        let read = match (duration, self.value) {
            (Some(duration), _) => {
                duration.map_err(|error| error.message().to_owned()).and_then(|duration| {
                    let parts = [duration.as_secs(), duration.subsec_nanos().into()];
                    let parts: SeqDeserializer<_, Reason> = SeqDeserializer::new(parts.into_iter());
                    parts.deserialize_any(visitor).map_err(|error| error.to_string())
                })
            }
            (None, RawArgument::Json(value)) => JsonParser::from_str(value)
                .deserialize_struct(name, fields, visitor)
                .map_err(|error| json_reason(value, &error)),
            (None, RawArgument::Text(text)) => Text(text)
                .deserialize_struct(name, fields, visitor)
                .map_err(|error| error.to_string()),
        };
        read.map_err(|reason| argument_error(self.name, &reason))
    }
}

/// The names that serde uses for a [`Duration`](std::time::Duration) and its fields. An argument of
/// this type can also be written as in settings: `5s`.
const DURATION: (&str, &[&str]) = ("Duration", &["secs", "nanos"]);

/// A text that is parsed as the type of its field: as a number for a number, as JSON for a list or
/// a map.
struct Text<'a>(&'a str);

impl<'a> Text<'a> {
    fn json(&self) -> Result<JsonParser<'a>, Reason> {
        let text = self.0.trim_start_matches('\u{feff}');
        super::json::check(text.as_bytes()).map_err(serde::de::Error::custom)?;
        Ok(JsonParser::from_str(text))
    }
}

macro_rules! parsed {
    ($($method:ident => $visit:ident, $kind:ty;)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reason> {
            match self.0.parse::<$kind>() {
                Ok(value) => visitor.$visit(value),
                Err(_) => visitor.visit_str(self.0),
            }
        })*
    };
}

macro_rules! by_json {
    ($($method:ident($($extra:ty),*);)*) => {
        $(fn $method<V: Visitor<'de>>(self, $(_: $extra,)* visitor: V) -> Result<V::Value, Reason> {
            self.json()?.deserialize_any(visitor).map_err(serde::de::Error::custom)
        })*
    };
}

impl<'de> Deserializer<'de> for Text<'de> {
    type Error = Reason;

    parsed! {
        deserialize_bool => visit_bool, bool;
        deserialize_i8 => visit_i8, i8;
        deserialize_i16 => visit_i16, i16;
        deserialize_i32 => visit_i32, i32;
        deserialize_i64 => visit_i64, i64;
        deserialize_i128 => visit_i128, i128;
        deserialize_u8 => visit_u8, u8;
        deserialize_u16 => visit_u16, u16;
        deserialize_u32 => visit_u32, u32;
        deserialize_u64 => visit_u64, u64;
        deserialize_u128 => visit_u128, u128;
        deserialize_f32 => visit_f32, f32;
        deserialize_f64 => visit_f64, f64;
    }

    by_json! {
        deserialize_unit();
        deserialize_unit_struct(&'static str);
        deserialize_seq();
        deserialize_tuple(usize);
        deserialize_tuple_struct(&'static str, usize);
        deserialize_map();
        deserialize_struct(&'static str, &'static [&'static str]);
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reason> {
        if self.0 == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Reason> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Reason> {
        if variants.contains(&self.0) {
            return visitor.visit_enum(self.0.into_deserializer());
        }
        let mut json = self.json()?;
        json.deserialize_enum(name, variants, visitor).map_err(serde::de::Error::custom)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reason> {
        visitor.visit_str(self.0)
    }

    forward_to_deserialize_any! { char str string bytes byte_buf identifier ignored_any }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde::Deserialize;

    use super::*;
    use serde_json::Value;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Command {
        Add { by: i64 },
        Put { key: String, value: Option<String>, tags: Vec<u8> },
        Clear,
        Nested(Inner),
        Wait { at_most: Duration, then: Option<Duration> },
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Inner {
        flag: bool,
    }

    fn from_text<T: DeserializeOwned>(
        name: OperationName<'_>,
        all: Vec<(String, String)>,
    ) -> Result<T, String> {
        Arguments::Text(all).build(name)
    }

    fn from_json<T: DeserializeOwned>(
        name: OperationName<'_>,
        all: serde_json::Map<String, Value>,
    ) -> Result<T, String> {
        Arguments::Json(serde_json::from_str(&Value::Object(all).to_string()).unwrap()).build(name)
    }

    fn plain(name: &str) -> OperationName<'_> {
        OperationName { name, key: None }
    }

    fn text(name: &str, pairs: &[(&str, &str)]) -> Result<Command, String> {
        let pairs = pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        from_text(plain(name), pairs.collect())
    }

    // Goal: a text is parsed as the type of its field; digits stay a string if the field is a
    // string.
    #[test]
    fn text_is_parsed_as_the_type_of_its_field() {
        assert_eq!(text("add", &[("by", "-7")]), Ok(Command::Add { by: -7 }));
        let put = Command::Put { key: "1".into(), value: Some("2".into()), tags: vec![3, 4] };
        assert_eq!(text("put", &[("key", "1"), ("value", "2"), ("tags", "[3,4]")]), Ok(put));
        assert_eq!(text("clear", &[]), Ok(Command::Clear));
        assert_eq!(text("nested", &[("flag", "true")]), Ok(Command::Nested(Inner { flag: true })));
    }

    // Goal: a text that does not match the type is refused with the reason.
    #[test]
    fn invalid_text_is_refused() {
        assert!(text("add", &[("by", "seven")]).unwrap_err().contains("expected i64"));
        assert!(text("add", &[("by", "1"), ("by", "2")]).unwrap_err().contains("named twice"));
        assert!(text("add", &[]).unwrap_err().contains("missing field `by`"));
        assert!(text("clear", &[("by", "1")]).unwrap_err().contains("unknown field `by`"));
        assert!(text("nested", &[("flog", "true")]).unwrap_err().contains("unknown field `flog`"));
    }

    // Goal: JSON is converted to variants with fields and without.
    #[test]
    fn json_is_converted_to_variants() {
        let json = |name, body: Value| {
            from_json(plain(name), body.as_object().cloned().unwrap_or_default())
        };
        assert_eq!(json("add", serde_json::json!({"by": 1})), Ok(Command::Add { by: 1 }));
        assert_eq!(json("clear", serde_json::json!({})), Ok(Command::Clear));
        let wrong: Result<Command, String> = json("add", serde_json::json!({"by": "x"}));
        assert!(wrong.unwrap_err().starts_with("argument `by`: invalid type"));
    }

    // Goal: an operation for a keyed state is read with its key, from texts and from JSON.
    #[test]
    fn operation_is_read_with_its_key() {
        let name = OperationName { name: "add", key: Some("alice") };
        let add = Ok(consensus_core::ForKey("alice".to_owned(), Command::Add { by: 1 }));
        assert_eq!(from_text(name, vec![("by".to_owned(), "1".to_owned())]), add);
        let body = serde_json::Map::from_iter([("by".to_owned(), 1.into())]);
        assert_eq!(from_json(name, body), add);
        let missing: Result<consensus_core::ForKey<Command>, _> = from_text(name, Vec::new());
        assert!(missing.unwrap_err().contains("missing field `by`"));
    }

    // Goal: a duration can be written as in settings and as serde encodes it, in texts and in JSON.
    #[test]
    fn duration_is_written_as_in_settings() {
        let wait = |ms, then: Option<u64>| {
            let at_most = Duration::from_millis(ms);
            let then = then.map(Duration::from_secs);
            Ok(Command::Wait { at_most, then })
        };
        let whole = r#"{"secs":5,"nanos":250000000}"#;
        for (at_most, then, expected) in [
            ("5s", "2m", wait(5_000, Some(120))),
            ("250ms", "null", wait(250, None)),
            (whole, "1s", wait(5_250, Some(1))),
            ("[5,0]", "[1,0]", wait(5_000, Some(1))),
        ] {
            assert_eq!(text("wait", &[("at_most", at_most), ("then", then)]), expected);
            let json = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| text.into());
            let body = [("at_most", json(at_most)), ("then", json(then))];
            let body = body.map(|(name, value)| (name.to_owned(), value));
            assert_eq!(from_json(plain("wait"), body.into_iter().collect()), expected);
        }
        let wrong = text("wait", &[("at_most", "5 parsecs")]).unwrap_err();
        assert!(wrong.starts_with("argument `at_most`: \"5 parsecs\" is not"), "{wrong}");
    }

    // Goal: the error for a nested argument names the wrong value, whatever is wrong with it.
    #[test]
    fn nested_error_has_its_path() {
        #[derive(Debug, serde::Deserialize)]
        #[expect(dead_code)]
        struct Order {
            cents: u8,
            parts: Vec<Self>,
        }
        for (json, expected) in [
            (r#"{"cents":300,"parts":[]}"#, "at `cents`: invalid value"),
            (r#"{"cents":[1],"parts":[]}"#, "at `cents`: invalid type"),
            (
                "{\"cents\":1,\n\"parts\":[{\"cents\":1,\"parts\":[]},\n{\"cents\":\"é\"}]}",
                "at `parts[1].cents`",
            ),
            (r#"{"cents":1,"parts":[{"cents":1}]}"#, "at `parts[0]`: missing field `parts`"),
            (r#"{"cents":1}"#, "argument `input`: missing field `parts`"),
        ] {
            let error = read_argument::<Order>("input", RawArgument::Json(json)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
