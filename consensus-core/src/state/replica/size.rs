//! Estimates the size of a family's group from a sample of its states.

use serde::{Deserialize, Serialize};

use super::AnyReplica;
use crate::{
    base::msgpack::Nils,
    state::{state_machine::Key, transaction::Parts},
};

/// The sample is spread over at most so many keys, since reaching a key takes time too.
const KEYS_MAX: usize = 1 << 17;

/// The sample ends after so many states, or so many bytes.
const SAMPLES_MAX: usize = 256;
const SAMPLE_BYTES_MAX: u64 = 4 << 20;

/// The size of a group of a family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Size {
    /// The number of states.
    pub keys: u64,
    /// The encoded length of states, timers and messages. Data that expires is left out.
    pub bytes: u64,
}

impl AnyReplica {
    /// Returns the size of a group of a family.
    pub fn size(&self) -> Size {
        let (keys, mut samples, mut bytes) = (self.machine.key_count(), 0, 0);
        let stride = keys.clamp(1, KEYS_MAX).div_ceil(SAMPLES_MAX);
        for key in self.machine.keys_from("").take(KEYS_MAX).step_by(stride) {
            (samples, bytes) = (samples + 1, bytes + self.state_bytes(key));
            if bytes >= SAMPLE_BYTES_MAX {
                break;
            }
        }
        let effects = self.effects.timers().bytes() + self.effects.outbox().bytes();
        Size { keys: keys as u64, bytes: bytes * keys as u64 / samples.max(1) + effects as u64 }
    }

    fn state_bytes(&self, key: &str) -> u64 {
        let mut bytes = Vec::new();
        self.machine
            .copy(Some(&Parts::of_key(Some(Key::new(key)))))
            .write_to(&mut bytes, Nils::Ignored)
            .ok();
        bytes.len() as u64
    }
}
