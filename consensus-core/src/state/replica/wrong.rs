//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::borrow::Cow;

use super::{
    Mutant, Read, Rejection, Replica, RequestId,
    envelope::BodyRef,
    keys::Keys,
    sessions::{RequestCheck, Session, Sessions},
    voter_clocks::ClockReading,
};
use crate::{
    base::{bug_switch::Bugs, node_mutant::Mutant as NodeMutant, time::WallTime},
    contract::log::Decided,
    state::{any_state::AnyState, reply::Reply, spans::Mutant as HandOverMutant},
};

pub(super) fn batch_passes_lock(bugs: Bugs<Mutant>) -> bool {
    bugs.has(Mutant::BatchPassesLock)
}

pub(super) fn time_before_barrier(bugs: Bugs<Mutant>, now: &mut WallTime, unsettled: WallTime) {
    if bugs.has(Mutant::TimeBeforeBarrier) {
        *now = unsettled.max(*now);
    }
}

pub(super) fn acknowledged_early(
    bugs: Bugs<Mutant>,
    session_low: RequestId,
    request_low: RequestId,
) -> RequestId {
    if bugs.has(Mutant::AcknowledgedBeforeBarrier) { request_low } else { session_low }
}

pub(super) fn request_shared_by_keys(bugs: Bugs<Mutant>, key_hash: u64) -> u64 {
    if bugs.has(Mutant::RequestSharedByKeys) { 0 } else { key_hash }
}

/// Treats a sink's reply as applied although it was refused, or its key is locked.
pub(super) fn reply_lost<R>(
    bugs: Bugs<NodeMutant>,
    outcome: Result<Option<R>, Rejection>,
) -> Result<Option<R>, Rejection> {
    let bug =
        if outcome.is_ok() { NodeMutant::RefusedReplyLost } else { NodeMutant::LockedReplyLost };
    if bugs.has(bug) { Ok(None) } else { outcome }
}

/// Treats a message as applied although it was refused, or its key is locked.
pub(super) fn message_lost<R>(
    bugs: Bugs<Mutant>,
    outcome: Result<Option<R>, Rejection>,
) -> Result<Option<R>, Rejection> {
    let bug = if outcome.is_ok() { Mutant::RefusedMessageLost } else { Mutant::DeliveryPassesLock };
    if bugs.has(bug) { Ok(None) } else { outcome }
}

pub(super) fn key_goes_with_reply(keys: &mut Keys) -> bool {
    if !keys.bugs.has(Mutant::KeyGoesWithReply) {
        return false;
    }
    keys.remove_oldest();
    true
}

/// Passes over the next entry, which cannot be read, instead of stopping.
pub(super) fn skip_entry<S: ?Sized>(replica: &mut Replica<S>) -> Option<Reply> {
    if !replica.bugs.has(Mutant::UnreadableSkipped) {
        return None;
    }
    replica.applied = replica.applied.next();
    Some(Err(Rejection::Malformed))
}

/// Takes an entry's stamp although it is old, or lets branches expire.
pub(super) fn on_new_time<S: ?Sized>(replica: &mut Replica<S>, stamp: WallTime) {
    if replica.bugs.has(Mutant::TimeGoesBack) {
        replica.now = stamp;
    }
    replica.transactions.abort_expired_branches(replica.now);
}

/// Returns the command, if it is to be executed without a look at its session.
pub(super) fn sessions_not_replicated<'a>(
    bugs: Bugs<Mutant>,
    decided: &Decided,
    body: &BodyRef<'a>,
) -> Option<&'a [u8]> {
    let BodyRef::InSession { command, .. } = body else { return None };
    let is_from_other_node = decided.ticket.is_none();
    (is_from_other_node && bugs.has(Mutant::SessionsNotReplicated)).then_some(command)
}

/// Executes the command that [`sessions_not_replicated`] has returned.
pub(super) fn execute<S: AnyState + ?Sized>(
    replica: &mut Replica<S>,
    read: Read,
    command: &[u8],
) -> Reply {
    replica.execute(read, command)
}

pub(super) fn forgets_reply<S: ?Sized>(replica: &Replica<S>, reply: &Reply) -> bool {
    let forgets_panic = replica.bugs.has(Mutant::PanicForgotten);
    let forgets_move = replica.hand_over_bugs.has(HandOverMutant::MovedNotStored);
    (forgets_panic && *reply == Err(Rejection::Panicked))
        || (forgets_move && *reply == Err(Rejection::Moved))
}

pub(super) fn own_version_used<S: ?Sized>(replica: &Replica<S>, version: u32) -> u32 {
    if replica.bugs.has(Mutant::OwnVersionUsed) { replica.program.version() } else { version }
}

pub(super) fn keys_not_saved(bugs: Bugs<Mutant>, keys: &Keys) -> Cow<'_, Keys> {
    if bugs.has(Mutant::KeysNotSaved) { Cow::Owned(Keys::default()) } else { Cow::Borrowed(keys) }
}

pub(super) fn sessions_not_saved(bugs: Bugs<Mutant>, sessions: &Sessions) -> Cow<'_, Sessions> {
    if bugs.has(Mutant::SessionsNotSaved) {
        Cow::Owned(Sessions::default())
    } else {
        Cow::Borrowed(sessions)
    }
}

pub(super) fn unknown_session_executed(sessions: &Sessions) -> Option<RequestCheck> {
    sessions.bugs.has(Mutant::UnknownSessionExecuted).then_some(RequestCheck::Fresh)
}

pub(super) fn expired_session_revived(bugs: Bugs<Mutant>, session: &mut Session, now: WallTime) {
    if bugs.has(Mutant::ExpiredSessionRevived) && session.has_expired(now) {
        *session = Session::new(now);
    }
}

pub(super) fn unanswered_reply_dropped(bugs: Bugs<Mutant>, session: &mut Session) {
    if bugs.has(Mutant::UnansweredReplyDropped)
        && let Some(unanswered) = session.replies.front_mut()
    {
        *unanswered = None;
    }
}

/// Treats a request that the session has had as a new one.
pub(super) fn executed_again(bugs: Bugs<Mutant>, check: RequestCheck) -> RequestCheck {
    let bug = match check {
        RequestCheck::Refused(Rejection::AlreadyAnswered) => Mutant::AcknowledgedRequestExecuted,
        RequestCheck::Repeated(_) | RequestCheck::Refused(Rejection::RequestReused) => {
            Mutant::RepeatedRequestExecuted
        }
        RequestCheck::Fresh | RequestCheck::Refused(_) => return check,
    };
    if bugs.has(bug) { RequestCheck::Fresh } else { check }
}

pub(super) fn own_clock_stamped(bugs: Bugs<Mutant>, own: &ClockReading) -> Option<WallTime> {
    bugs.has(Mutant::OwnClockStamped).then_some(own.wall)
}
