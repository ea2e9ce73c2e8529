//! Describes an index for the lock file and for tools, and reads its values from text.

use consensus_core::index::{Definition, encode};
use serde::{Serialize, de::DeserializeOwned};

use super::{format::Format, tracer::trace, type_traces::TypeTraces};
use crate::base::{
    arguments::{RawArgument, read_argument},
    json::ToJson,
};

/// What `#[index]` or `#[total]` knows about its method.
#[derive(Clone, Copy)]
pub struct IndexType {
    /// Its name and version.
    pub definition: Definition,
    /// The doc comment of its method.
    pub doc: &'static str,
    /// The type of its values, as written in the source.
    pub value_type: &'static str,
    /// A hash of the code of its method.
    pub body: u64,
    /// Whether only the program itself may use it.
    pub is_program_only: bool,
    /// Converts a value of a total.
    pub to_json: ToJson,
    /// The parts of a value that is a tuple. Any other value is a single part.
    pub parts: &'static [ValuePart],
}

/// The type of an index's values, or of one part of a tuple.
#[derive(Clone, Copy)]
pub struct ValuePart {
    trace: fn(&mut TypeTraces) -> Format,
    /// Takes the name of a parameter and its content, and returns the encoded value.
    encode: fn(&str, RawArgument<'_>) -> Result<String, String>,
}

impl ValuePart {
    /// Describes `T`.
    pub const fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            trace: trace::<T>,
            encode: |name, raw| {
                encode(&read_argument::<T>(name, raw)?).map_err(|error| error.to_string())
            },
        }
    }
}

/// A value, or the first parts of a tuple, from a parameter.
pub(crate) struct ParsedValue {
    pub(crate) encoded: String,
    pub(crate) has_all_parts: bool,
}

impl IndexType {
    /// Reads the parameter `name`. A tuple is a JSON array, which may lack the last parts.
    pub(crate) fn parse(&self, name: &str, text: &str) -> Result<ParsedValue, String> {
        if let [only] = self.parts {
            let encoded = (only.encode)(name, RawArgument::Text(text))?;
            return Ok(ParsedValue { encoded, has_all_parts: true });
        }
        let items: Vec<&serde_json::value::RawValue> =
            serde_json::from_str(text).unwrap_or_default();
        if items.is_empty() || items.len() > self.parts.len() {
            return Err(format!("`{name}` is not a JSON array of 1 to {} items", self.parts.len()));
        }
        let mut encoded = String::new();
        for (part, item) in self.parts.iter().zip(&items) {
            encoded += &(part.encode)(name, RawArgument::Json(item.get()))?;
        }
        Ok(ParsedValue { encoded, has_all_parts: items.len() == self.parts.len() })
    }

    pub(super) fn trace(&self, traces: &mut TypeTraces) -> Format {
        match self.parts {
            [only] => (only.trace)(traces),
            parts => Format::Tuple(parts.iter().map(|part| (part.trace)(traces)).collect()),
        }
    }
}
