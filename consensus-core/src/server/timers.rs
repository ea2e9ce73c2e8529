//! When the leader proposes the entries that fire timers.

use std::time::Duration;

use crate::{
    base::time::{Time, WallTime},
    client::CallId,
    state::{
        effects::{ENTRY_LIMIT, EffectCommand},
        replica::AnyReplica,
    },
};

/// How long a new leader fires nothing, so that calls that have waited for it can renew timers.
const AFTER_ELECTION: Duration = Duration::from_millis(500);

/// The time between two entries, unless the first was full. Timers within it share an entry.
const SPACING: Duration = Duration::from_millis(10);

/// The pause after an entry that has fired nothing.
const RETRY: Duration = Duration::from_millis(250);

/// The longest time between two looks at the clocks, which may jump.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// While the log is ahead of the clocks, a change of leader loses at most this share of the time
/// until the next timer, within these limits.
const UNLOGGED_SHARE: u32 = 32;
const UNLOGGED_MIN: Duration = Duration::from_millis(250);
const UNLOGGED_MAX: Duration = Duration::from_secs(30);

/// Without a leader, any node fires a timer that it has seen due for this time.
const NEGLECTED_MAX: Duration = Duration::from_millis(1_500);

#[derive(Default)]
pub(super) struct Timers {
    /// The entry in flight. There is only one, so that callers get turns.
    firing: Option<CallId>,
    /// The entry that waits in the queue for a lock. Without it, one transaction after the other
    /// could keep a timer from firing.
    waiting: Option<CallId>,
    not_before: Time,
    is_new_leader_until: Time,
    /// The time of the first due timer that another node should fire, and since when it is seen due.
    neglected: Option<(WallTime, Time)>,
}

impl Timers {
    pub(super) fn on_election(&mut self, now: Time) {
        self.is_new_leader_until = now + AFTER_ELECTION;
    }

    /// Writes the time `wall` into the log, if much of it is `unlogged`.
    ///
    /// While the log is ahead of the clocks, a new process counts on from the log's last entry. In
    /// a quiet group, restarts would then keep a timer from ever becoming due. An entry that fires
    /// nothing carries the time, and every release can apply it.
    pub(super) fn log_passed_time(
        &mut self,
        now: Time,
        wall: WallTime,
        unlogged: Duration,
        replica: &AnyReplica,
        propose: &mut dyn FnMut(EffectCommand) -> Option<CallId>,
    ) {
        if unlogged < UNLOGGED_MIN || self.firing.is_some() || now < self.not_before {
            return;
        }
        let Some(first) = replica.effects().next_timer() else { return };
        let left = first.time().since(wall);
        let tolerated = (left / UNLOGGED_SHARE).min(UNLOGGED_MAX);
        if !left.is_zero() && unlogged >= tolerated {
            self.firing = propose(EffectCommand::Fire { behind: None });
        }
    }

    /// Proposes to fire the timers that are due at the time `wall`. Returns when to look again.
    pub(super) fn drive(
        &mut self,
        now: Time,
        wall: WallTime,
        replica: &AnyReplica,
        propose: &mut dyn FnMut(EffectCommand) -> Option<CallId>,
    ) -> Option<Time> {
        let first = replica.effects().next_timer()?;
        if self.firing.is_some() || replica.effects().is_suspended() || replica.is_outbox_full() {
            return None;
        }
        let sleep = first.time().since(wall).min(SLEEP_MAX);
        let due = (now + sleep).max(self.not_before).max(self.is_new_leader_until);
        if due > now {
            return Some(due);
        }
        // One entry fires the due timers that are not locked. Another waits for the first lock.
        for (timer, is_locked) in replica.due_timers(wall) {
            if !is_locked {
                self.firing = propose(EffectCommand::Fire { behind: None });
                break;
            }
            if self.waiting.is_none() {
                self.waiting =
                    propose(EffectCommand::Fire { behind: Some(timer.key_text().into_owned()) });
            }
        }
        self.not_before = now + SPACING;
        Some(self.not_before)
    }

    /// Proposes to fire the due timers if the first of them has not changed for long. A timer fires
    /// once, however many nodes propose that.
    pub(super) fn stand_in(
        &mut self,
        now: Time,
        wall: WallTime,
        replica: &AnyReplica,
        propose: &mut dyn FnMut(EffectCommand) -> Option<CallId>,
    ) {
        let may_fire = self.firing.is_none() && !replica.is_outbox_full();
        let first_due = replica.due_timers(wall).find(|(_, is_locked)| !is_locked);
        let Some((timer, _)) = first_due.filter(|_| may_fire) else {
            return self.forget_neglected();
        };
        self.neglected.take_if(|(due_at, _)| *due_at != timer.time());
        let (_, seen_since) = *self.neglected.get_or_insert_with(|| (timer.time(), now));
        if now.since(seen_since) >= NEGLECTED_MAX {
            self.firing = propose(EffectCommand::Fire { behind: None });
        }
    }

    /// Begins that wait anew. After an outage, renewals of timers thus still come first.
    pub(super) fn forget_neglected(&mut self) {
        self.neglected = None;
    }

    /// Notes the end of a call of the server, with its reply.
    pub(super) fn on_finished(&mut self, now: Time, call: CallId, reply: Option<u64>) {
        if self.waiting == Some(call) {
            self.waiting = None;
        }
        if self.firing != Some(call) {
            return;
        }
        self.firing = None;
        let fired = reply.unwrap_or(0) as usize;
        if fired == 0 {
            self.not_before = now + RETRY;
        } else if fired > ENTRY_LIMIT.items / 2 {
            // The entry may have been full, so more timers may be due.
            self.not_before = now;
        }
    }
}
