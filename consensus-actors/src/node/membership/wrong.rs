//! The deliberately wrong code of the known bugs in changes of members.

use std::sync::Arc;

use consensus_core::pbft::{KeyHistory, Keyring};

use crate::base::known_bugs::KnownBug;

/// Returns `None` unless the bug is put back.
pub(super) fn abandoned_keyring<'a>(
    history: &'a KeyHistory,
    present: &Keyring,
) -> Option<&'a Arc<Keyring>> {
    history.after(present.epoch()).filter(|_| KnownBug::AbandonedEpochBlocks.is_back())
}
