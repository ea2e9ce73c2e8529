//! The schema that a group has recorded: how its program encodes states, commands and replies.
//!
//! The core only stores the text. The host writes it, and judges the changes of a release.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// So many earlier schemas of one version of the program remain acceptable.
const EARLIER_MAX: usize = 16;

/// What a host knows about the types of a program.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// Returns the program's schema.
    pub schema: fn() -> Bytes,
    /// Compares the program with a recorded schema. An error lists the changes that are not safe.
    pub judge: fn(&[u8]) -> Result<Additions, String>,
    /// Returns the fields of a state that may differ between replicas; `None` if all of it may.
    pub trusted_fields: fn() -> Option<Vec<String>>,
}

impl Description {
    pub(crate) fn schema_hash(&self) -> u64 {
        hash(&(self.schema)())
    }
}

/// What a program has added to the recorded schema. Results are compared without it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Additions {
    /// The new fields.
    pub fields: Vec<AddedField>,
    /// Whether the state may have further new fields, in types that cannot be traced.
    pub may_have_more: bool,
}

/// A new field of a struct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedField {
    /// Its encoded name.
    pub name: String,
    /// The names of all fields of the struct. They tell its encoding from that of a map.
    pub siblings: Vec<String>,
}

/// The schema in a group's log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recorded {
    pub(crate) text: Bytes,
    /// The group's version of the program when it was recorded.
    version: u32,
    /// The hashes of the earlier schemas of that version. Their releases lack no field, so the way
    /// back to them stays open.
    earlier: Vec<u64>,
}

impl Recorded {
    /// Returns the record that replaces `previous`.
    pub(crate) fn after(previous: Option<Self>, text: &[u8], version: u32) -> Self {
        let mut earlier = Vec::new();
        if let Some(previous) = previous.filter(|previous| previous.version == version) {
            earlier.push(hash(&previous.text));
            earlier.extend(previous.earlier.into_iter().take(EARLIER_MAX - 1));
        }
        // The copy does not keep the whole entry in memory.
        Self { text: Bytes::copy_from_slice(text), version, earlier }
    }

    /// Checks that a program may use the group's data.
    pub(crate) fn admit(&self, program: &Description) -> Result<Additions, String> {
        let own = (program.schema)();
        if own == self.text || self.earlier.contains(&hash(&own)) {
            return Ok(Additions::default());
        }
        (program.judge)(&self.text)
    }
}

fn hash(text: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(text)
}
