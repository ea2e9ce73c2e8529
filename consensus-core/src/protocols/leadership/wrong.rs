//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::freshness::{ReadBug, ReadState};
use crate::contract::{log::Index, read::ReadLevel};

pub(super) fn lag_ignored<S: ReadState + ?Sized>(state: &S) -> bool {
    state.has_read_bug(ReadBug::LagIgnored)
}

pub(super) fn index_not_awaited<S: ReadState + ?Sized>(
    state: &S,
    level: ReadLevel,
    at: Index,
) -> Index {
    let has_token = matches!(level, ReadLevel::After { .. });
    let skips_wait = has_token && state.has_read_bug(ReadBug::TokenIgnored);
    if skips_wait { Index::ZERO } else { at }
}
