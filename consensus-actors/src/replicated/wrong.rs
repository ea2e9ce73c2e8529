//! The deliberately wrong code of the known bugs in scans.

use std::time::Duration;

use consensus_core::{ReadLevel, client::Ask};

use crate::base::known_bugs::KnownBug;

/// Does nothing unless the bug is put back.
pub(super) fn maybe_accept_stale_answer(ask: &mut Ask) {
    if KnownBug::PartsConfirmThemselves.is_back()
        && let Ask::Query { level, .. } = ask
    {
        *level = ReadLevel::Stale { max_lag: Duration::from_secs(60) };
    }
}
