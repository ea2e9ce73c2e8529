//! Operations and replies as readable text: `add {"by":3}` and `4`.

use consensus_core::msgpack::read_value;
use serde_json::Value;

use crate::base::json::Json;

/// The greatest length of a text in characters, so that it fits on a screen.
const CHARACTERS_MAX: usize = 80;

/// Describes an encoded command or query.
pub(crate) fn operation(bytes: &[u8]) -> String {
    let text = match read(bytes) {
        None => return unreadable(bytes),
        Some(Value::String(name)) => name,
        Some(Value::Object(map)) if map.len() == 1 => {
            map.iter().map(|(name, arguments)| format!("{name} {arguments}")).collect()
        }
        Some(other) => other.to_string(),
    };
    shortened(text)
}

/// Describes an encoded reply.
pub(crate) fn reply(bytes: &[u8]) -> String {
    read(bytes).map_or_else(|| unreadable(bytes), |value| shortened(value.to_string()))
}

fn read(bytes: &[u8]) -> Option<Value> {
    read_value(bytes).map(|Json(value)| value).ok()
}

fn unreadable(bytes: &[u8]) -> String {
    format!("{} bytes", bytes.len())
}

fn shortened(text: String) -> String {
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}..", text.get(..end).unwrap_or_default()),
        None => text,
    }
}
