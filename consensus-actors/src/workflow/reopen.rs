//! Lets a failed run go on from the operations that have made it fail.

use super::{
    brood::Brood,
    commands::{Command, Receipt, Refusal, Reply},
    history::{Ending, Entry, LastOperations, Outcome, Stage, Task},
    limits::REPEATED_WORK_AGE_MAX,
    record::{Cancellation, Record, RunCx},
};

impl Entry {
    fn outcome(&self) -> Option<&Outcome> {
        self.finish.as_ref().map(|finish| &finish.outcome)
    }

    /// Returns whether another try could give the operation a result.
    fn has_failed(&self) -> bool {
        match self.outcome() {
            Some(Outcome::Rejected(_) | Outcome::Refused(_) | Outcome::GaveUp(_)) => true,
            Some(outcome) => Brood::of_outcome(outcome).is_some_and(|brood| brood.has_failure()),
            None => false,
        }
    }
}

impl Record {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.ending(), Some(Ending::Failed(_)))
    }

    /// Applies a command to a failed run. A retry must know of all that has happened since the failure.
    pub(super) fn apply_to_failed(&mut self, command: Command, cx: &mut dyn RunCx) -> Reply {
        let has_told_parent = self.parent.as_ref().is_some_and(|parent| !parent.ignores_ending);
        match command {
            Command::Retry { force: false } if has_told_parent => {
                return Err(Refusal::ParentHasEnding);
            }
            Command::Retry { force } => return self.reopen(force, cx),
            Command::Cancel {} => self.cancellation = Some(Cancellation::Requested),
            Command::Signal { name, value } => self.signals.add_if_room(name, value),
            _ => {}
        }
        Ok(Receipt::Ignored)
    }

    /// Opens the last operations again that have failed. If none has, the function has failed by its
    /// own decision, and is only replayed.
    pub(super) fn reopen(&mut self, force: bool, cx: &mut dyn RunCx) -> Reply {
        let entries = &self.history.entries;
        // Release 0.1.4 has not noted which operations were concurrent.
        let only_the_last =
            LastOperations { first: entries.len().saturating_sub(1), is_uncancellable: false };
        let noted = self.end.as_ref().and_then(|end| end.last_operations);
        let LastOperations { first, is_uncancellable } = noted.unwrap_or(only_the_last);
        let failed = Vec::from_iter((first..entries.len()).filter(|at| entries[*at].has_failed()));
        let has_gone_on = failed.is_empty() && entries.iter().any(Entry::has_failed);
        // Of a cancelled run, only the clean-up may go on.
        let is_cancelled = self.cancellation.is_some() && (failed.is_empty() || !is_uncancellable);
        if has_gone_on || is_cancelled {
            return Err(Refusal::WentOnAfterFailure);
        }
        let gave_up = |at: &usize| matches!(entries[*at].outcome(), Some(Outcome::GaveUp(_)));
        let earlier_ends = entries.iter().take(first).filter_map(|entry| entry.finish.as_ref());
        let began = earlier_ends.map(|finish| finish.at).max().unwrap_or(self.history.began_at);
        if failed.iter().any(gave_up) && cx.now().since(began) >= REPEATED_WORK_AGE_MAX && !force {
            return Err(Refusal::GaveUpLongAgo);
        }
        for position in failed {
            self.reopen_operation(position, is_uncancellable, force, cx);
        }
        self.end = None;
        self.hold_if_from_backup(cx);
        self.advance(cx);
        cx.set_timer(self.wakes_at());
        Ok(Receipt::Accepted)
    }

    fn reopen_operation(
        &mut self,
        position: usize,
        is_uncancellable: bool,
        force: bool,
        cx: &mut dyn RunCx,
    ) {
        let entry = &mut self.history.entries[position];
        let outcome = entry.finish.take().expect("it has failed").outcome;
        let mut stage = Stage::Ready;
        if let Some(mut brood) = Brood::of_outcome(&outcome) {
            brood.retry_failed(force, cx);
            self.brood = Some(Box::new(brood));
            stage = Stage::Waiting;
        } else if !matches!(outcome, Outcome::GaveUp(_)) {
            // It has had no effect, and its receiver would answer the same key with the same refusal.
            entry.reruns += 1;
        }
        let since = cx.now();
        self.tasks.push(Task {
            position: Some(position),
            since,
            is_uncancellable,
            stage,
            ..Task::default()
        });
    }
}
