//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::borrow::Cow;

use super::{
    Mutant, Rejection, Replica,
    sessions::{RequestCheck, Sessions},
    voter_clocks::ClockReading,
};
use crate::{
    base::{bug_switch::Bugs, time::WallTime},
    state::reply::Reply,
};

/// Passes over the next entry, which cannot be read, instead of stopping.
pub(super) fn skip_entry<S: ?Sized>(replica: &mut Replica<S>) -> Option<Reply> {
    if !replica.bugs.has(Mutant::UnreadableSkipped) {
        return None;
    }
    replica.applied = replica.applied.next();
    Some(Err(Rejection::Malformed))
}

pub(super) fn sessions_not_saved(bugs: Bugs<Mutant>, sessions: &Sessions) -> Cow<'_, Sessions> {
    if bugs.has(Mutant::SessionsNotSaved) {
        Cow::Owned(Sessions::default())
    } else {
        Cow::Borrowed(sessions)
    }
}

pub(super) fn own_clock_stamped(bugs: Bugs<Mutant>, own: &ClockReading) -> Option<WallTime> {
    bugs.has(Mutant::OwnClockStamped).then_some(own.wall)
}

pub(super) fn executed_again(bugs: Bugs<Mutant>, check: RequestCheck) -> RequestCheck {
    let is_repeated = matches!(check, RequestCheck::Repeated(_));
    if is_repeated && bugs.has(Mutant::RepeatedRequestExecuted) {
        RequestCheck::Fresh
    } else {
        check
    }
}
