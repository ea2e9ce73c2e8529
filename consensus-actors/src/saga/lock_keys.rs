//! The keys that a saga locks while it is under way.

use serde::{Deserialize, Serialize};

use crate::base::error::{Error, Result};

/// The maximum number of keys of a saga.
const KEYS_MAX: usize = 16;
/// The maximum length of a key.
const KEY_BYTES_MAX: usize = 256;

/// The keys that a saga holds from its beginning until it has ended in any way. During this time,
/// no other saga of the same group that names one of these keys is under way. This is a semantic
/// lock: it hides the intermediate state of a saga only from sagas that name the same keys.
///
/// All keys are taken at once, so sagas do not wait for each other in a circle. Sagas get keys in
/// the order in which they were started. Lists show a waiting saga together with the saga that it
/// waits for. A waiting saga can be cancelled. Its deadline counts from when it begins.
///
/// ```
/// use consensus_actors::saga::LockKeys;
///
/// let holds = LockKeys::waiting(["account-7", "account-9"]);
/// # let _ = holds;
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockKeys {
    keys: Vec<String>,
    refuses: bool,
}

impl LockKeys {
    /// Returns no keys: the saga blocks no other saga.
    pub fn nothing() -> Self {
        Self::default()
    }

    /// Returns keys for a saga that waits before it begins, while other sagas hold one of them.
    /// There may be up to 16 keys of up to 256 bytes.
    pub fn waiting<K: Into<String>>(keys: impl IntoIterator<Item = K>) -> Self {
        Self { keys: keys.into_iter().map(Into::into).collect(), refuses: false }
    }

    /// Returns keys for a saga that is refused with [`Code::KeyHeld`](crate::Code::KeyHeld) if
    /// another saga holds one of them or waits for it.
    pub fn or_refused<K: Into<String>>(keys: impl IntoIterator<Item = K>) -> Self {
        Self { refuses: true, ..Self::waiting(keys) }
    }

    pub(super) fn into_keys(self) -> Vec<String> {
        self.keys
    }

    pub(super) fn refuses(&self) -> bool {
        self.refuses
    }

    /// Checks the number and the length of the keys.
    pub(super) fn check(&self) -> Result {
        let long = self.keys.iter().any(|key| key.len() > KEY_BYTES_MAX);
        if self.keys.len() <= KEYS_MAX && !long {
            return Ok(());
        }
        let message = format!(
            "a saga holds up to {KEYS_MAX} keys of up to {KEY_BYTES_MAX} bytes; name fewer, or \
             shorter ones"
        );
        Err(Error::invalid(message))
    }
}
