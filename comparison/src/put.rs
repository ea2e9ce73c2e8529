//! The command of the measured state machine, and the map that it changes.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::load::{KEY_BYTES, VALUE_BYTES, key};

/// Puts a value under a key. Contains the bytes of the key, which are [`KEY_BYTES`], followed by
/// those of the value, unless it is from [`Put::in_session`]. Clones share the bytes.
#[derive(Clone)]
pub struct Put(pub Arc<[u8]>);

/// The replicated state.
#[derive(Debug, Default)]
pub struct Map {
    map: BTreeMap<String, Vec<u8>>,
    /// The last request of each client, by the client's number.
    sessions: Vec<Option<u64>>,
}

/// The first byte of a put with a session. No key begins with it.
const IN_SESSION: u8 = 0;

/// A command as this project encodes it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    Put { key: String, value: String },
}

impl Put {
    /// Returns a put that is encoded with its field names, and that replicas apply only once.
    pub fn in_session(client: u64, operation: u64) -> Self {
        let command = Command::Put { key: key(operation), value: "v".repeat(VALUE_BYTES) };
        let mut bytes = Vec::with_capacity(128);
        bytes.push(IN_SESSION);
        bytes.extend(client.to_le_bytes());
        bytes.extend(operation.to_le_bytes());
        rmp_serde::encode::write_named(&mut bytes, &command).expect("texts can be encoded");
        Self(bytes.into())
    }

    /// Returns the put for an operation's number.
    pub fn of(operation: u64) -> Self {
        let mut bytes = [b'v'; KEY_BYTES + VALUE_BYTES];
        bytes[..KEY_BYTES].copy_from_slice(key(operation).as_bytes());
        Self(Arc::from(bytes))
    }
}

impl Serialize for Put {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Put {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.into()))
    }
}

// The libraries require `Debug` and `Display` for commands. The measured code does not use it.
impl fmt::Debug for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "put of {} bytes", self.0.len())
    }
}

impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Map {
    /// Applies a put. It copies the key and the value, like a state machine that owns its commands.
    ///
    /// # Panics
    /// If the put was not created by [`Put::of`] or [`Put::in_session`].
    pub fn apply(&mut self, put: &Put) {
        if let Some(request) = put.0.strip_prefix(&[IN_SESSION]) {
            return self.apply_once(request).expect("the put is well formed");
        }
        let (key, value) = put.0.split_at(KEY_BYTES);
        let key = str::from_utf8(key).expect("keys are digits");
        self.map.insert(key.to_owned(), value.to_owned());
    }

    fn apply_once(&mut self, request: &[u8]) -> Option<()> {
        let (client, rest) = request.split_first_chunk()?;
        let (number, command) = rest.split_first_chunk()?;
        let (client, number) = (u64::from_le_bytes(*client) as usize, u64::from_le_bytes(*number));
        self.sessions.resize(self.sessions.len().max(client + 1), None);
        if self.sessions[client] < Some(number) {
            self.sessions[client] = Some(number);
            let Command::Put { key, value } = rmp_serde::from_slice(command).ok()?;
            self.map.insert(key, value.into_bytes());
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_request_is_applied_once() {
        let mut map = Map::default();
        map.apply(&Put::in_session(3, 0));
        assert_eq!(map.map.remove(&key(0)), Some(vec![b'v'; VALUE_BYTES]));
        map.apply(&Put::in_session(3, 0));
        assert!(map.map.is_empty());
    }
}
