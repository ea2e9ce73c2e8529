//! Holds the runs of a restored cluster until an operator releases them.

use consensus_core::{
    WallTime,
    internal::{Trigger, TriggerKind},
};

use super::{
    commands::{Receipt, Refusal, Reply},
    history::{Stage, Task},
    limits::{CATCHING_UP_MAX, REPEATED_WORK_AGE_MAX},
    record::{Cancellation, Record, RunCx},
};

impl Record {
    /// Stops an unfinished run in a restored cluster. Its messages in the outbox become outdated.
    pub(super) fn hold(&mut self, restored_at: WallTime, had_former_rules: bool) {
        if !self.is_open() {
            return;
        }
        if !self.history.has_present_rules() && !had_former_rules {
            // The old cluster has changed the keys at the next restart, so this one must too.
            self.changes_keys_from.get_or_insert_default();
        }
        self.is_held = true;
        for task in &mut self.tasks {
            if matches!(task.stage, Stage::Sent(_)) {
                task.stage = Stage::Ready;
            }
        }
        let first_work = |task: &Task| {
            // Children may have ended at any time of the wait.
            if task.stage == Stage::Waiting && self.brood.is_none() {
                task.deadline.filter(|deadline| *deadline <= restored_at)
            } else {
                Some(task.since)
            }
        };
        if let Some(time) = self.tasks.iter().filter_map(first_work).min() {
            self.note_repeated_work(time);
        }
    }

    /// Holds a run that a message starts or retries, if that may come from the backup. The old cluster
    /// may then have carried the run out.
    pub(super) fn hold_if_from_backup(&mut self, cx: &dyn RunCx) {
        if let Some(Trigger { kind: TriggerKind::MessageBeforeResume(sent_at), .. }) = cx.trigger()
        {
            self.is_held = true;
            self.repeats_work_from = Some(sent_at);
        }
    }

    pub(super) fn note_repeated_work(&mut self, from: WallTime) {
        self.repeats_work_from = Some(self.repeats_work_from.unwrap_or(from).min(from));
    }

    pub(super) fn on_release(&mut self, force: bool, cx: &dyn RunCx) -> Reply {
        if !self.is_held {
            return Ok(Receipt::Unchanged);
        }
        let now = cx.now();
        let age_of_work = now.since(self.repeats_work_from.unwrap_or(now));
        if age_of_work >= REPEATED_WORK_AGE_MAX && !force {
            return Err(Refusal::KeysMayHaveExpired);
        }
        // Only an operator can know whether the old run has gone on, or has met this cancellation.
        let would_catch_up = self.cancellation == Some(Cancellation::AfterCatchingUp);
        if would_catch_up && !force && !cx.has_former_rules() {
            return Err(Refusal::CancelledWhileHeld);
        }
        self.is_held = false;
        self.repeats_work_from = None;
        if !self.history.has_present_rules() && !cx.has_former_rules() {
            // The backup has former rules, since `hold` would have set a time otherwise.
            self.changes_keys_from.get_or_insert(now + CATCHING_UP_MAX);
        }
        Ok(Receipt::Accepted)
    }
}
