//! An operator's pause of a run.

use consensus_core::WallTime;

use super::{
    commands::Receipt,
    history::{Attempts, Kind, Stage},
    limits::REPEATED_WORK_AGE_MAX,
    record::{Record, set_stuck},
};

impl Record {
    /// Tickets that were sent stay valid, so that the result of a running attempt counts.
    pub(super) fn on_pause(&mut self) -> Receipt {
        let was_paused = std::mem::replace(&mut self.is_paused, true);
        if was_paused { Receipt::Unchanged } else { Receipt::Accepted }
    }

    pub(super) fn on_resume(&mut self, now: WallTime) -> Receipt {
        if !std::mem::take(&mut self.is_paused) {
            return Receipt::Unchanged;
        }
        self.park_old_steps(now);
        Receipt::Accepted
    }

    /// Stops the steps that an earlier attempt may have carried out so long ago that their receivers
    /// have forgotten the key.
    fn park_old_steps(&mut self, now: WallTime) {
        for task in &mut self.tasks {
            let kind = task.position.map(|at| self.history.entries[at].operation.kind);
            let Attempts { failures, interruptions, supplied_result, .. } = &task.attempts;
            let would_repeat = (*failures > 0 || *interruptions > 0) && supplied_result.is_none();
            let is_old = now.since(task.since) >= REPEATED_WORK_AGE_MAX;
            if kind == Some(Kind::Step) && would_repeat && is_old {
                let error = "the step may have taken effect over 18 hours ago, so its idempotency key \
                             may have expired; check its receiver, and then use `workflow retry --force` \
                             or `workflow skip`";
                set_stuck(task, error.to_owned(), Stage::Parked { needs_force: true });
            }
        }
    }
}
