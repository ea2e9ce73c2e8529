//! The value by which a function shows how far it has got.

use bytes::Bytes;
use consensus_core::{WallTime, msgpack::read_value};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::{json, value::RawValue};

use super::{flow::Flow, limits::encode_value};
use crate::{
    base::{error::Result, json::to_value},
    group::calls::encoding::decode,
};

/// What a run has last passed to [`Flow::show`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shown<T> {
    /// The value.
    pub value: T,
    /// When the run has stored it.
    pub at: WallTime,
}

/// The same as a run stores it, and as its query answers.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EncodedProgress {
    pub(super) value: Bytes,
    pub(super) at: WallTime,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Shown<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let EncodedProgress { value, at } = EncodedProgress::deserialize(input)?;
        Ok(Self { value: read_value(&value).map_err(serde::de::Error::custom)?, at })
    }
}

pub(super) fn progress_to_json(answer: &[u8]) -> Result<Box<RawValue>> {
    let shown = match decode(answer)? {
        Some(EncodedProgress { value, at }) => json!({ "value": to_value(&value)?, "at": at }),
        None => json!(null),
    };
    Ok(serde_json::value::to_raw_value(&shown).expect("a value is JSON"))
}

impl Flow {
    /// Sets what [`progress`](super::RunClient::progress) returns, from the moment at which the function
    /// reaches its next operation or its end. It is no operation, so you can add it without a new version.
    pub fn show<T: Serialize + DeserializeOwned>(&mut self, progress: &T) {
        self.replay.say(|said| {
            said.progress = Some(encode_value(progress)?);
            Ok(())
        });
    }
}
