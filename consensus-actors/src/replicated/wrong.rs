//! The deliberately wrong code of the known bugs in scans.

use std::time::Duration;

use consensus_core::{ReadLevel, client::Ask};

use crate::base::known_bugs::KnownBug;

/// Changes nothing unless the bug is put back.
pub(super) fn accepts_stale_answer(mut ask: Ask) -> Ask {
    if KnownBug::PartsConfirmThemselves.is_back()
        && let Ask::Query { level, .. } = &mut ask
    {
        *level = ReadLevel::Stale { max_lag: Duration::from_secs(60) };
    }
    ask
}
