//! Writes to the journal, and ends the node if that fails.

use std::sync::{Arc, atomic::Ordering};

use consensus_core::{
    GroupId, Token,
    journal::{Journal, JournalError},
};
use tokio::time::Instant;

use super::{NodeDisk, OnFatalError, Parking, ParkingPlace, SharedJournal};
use crate::base::sync::lock;

/// The journal, as its actor uses it.
pub(super) struct Writer {
    journal: Journal<NodeDisk>,
    pub(super) parking: Parking,
    on_fatal_error: OnFatalError,
    shared: Arc<SharedJournal>,
}

impl Writer {
    pub(super) fn new(
        journal: Journal<NodeDisk>,
        on_fatal_error: OnFatalError,
        shared: Arc<SharedJournal>,
    ) -> Self {
        shared.durable.store(journal.durable_batches(), Ordering::Release);
        Self { journal, parking: Parking::default(), on_fatal_error, shared }
    }

    /// Stages records of a group, in order.
    ///
    /// # Errors
    /// Those of [`Journal::append`]. The node then ends.
    pub(super) fn stage(
        &mut self,
        group: GroupId,
        records: &[(Token, Vec<u8>)],
    ) -> Result<(), JournalError> {
        self.parking.exclude(group);
        for (token, record) in records {
            let staged = self.journal.append(group, self.parking.in_journal(group, *token), record);
            self.report_error(staged)?;
        }
        Ok(())
    }

    /// Takes the next step to move the records of a group out of the journal, unless the group has
    /// been hosted since the start of the node.
    ///
    /// # Errors
    /// Those of [`Journal::append`]. The node then ends.
    pub(super) fn park(
        &mut self,
        group: GroupId,
        place: &ParkingPlace,
    ) -> Result<(), JournalError> {
        let Some((token, marker)) = self.parking.advance(group, place) else { return Ok(()) };
        let staged = self.journal.append(group, token, &marker);
        // The release takes effect once the next commit has made the marker durable.
        let released = staged.and_then(|()| self.journal.release(group, token));
        self.report_error(released)
    }

    /// Makes the staged records durable.
    ///
    /// # Errors
    /// Those of [`Journal::commit`]. The node then ends, unless the disk is full.
    pub(super) fn commit(&mut self) -> Result<(), JournalError> {
        let began = Instant::now();
        let has_records = self.journal.staged() > 0;
        let bytes = self.journal.staged_bytes();
        let committed = self.journal.commit();
        let ended = Instant::now();
        if has_records && let Some(durations) = self.shared.sync_durations.get() {
            durations.record(ended - began);
        }
        self.shared.durable.store(self.journal.durable_batches(), Ordering::Release);
        self.report_error(committed)?;
        let waiting_since = lock(&self.shared.waiting_since).take();
        if has_records {
            // A thread that is kept from running delays the records as a slow disk does.
            let mut sync_time = lock(&self.shared.sync_time);
            sync_time.note(waiting_since.unwrap_or(began), ended, bytes);
            self.shared.sync_time_ms.store(sync_time.milliseconds(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Commits the staged records, and has all later ones go to a new segment. Returns its number.
    ///
    /// # Errors
    /// Those of [`Self::commit`].
    pub(super) fn seal(&mut self) -> Result<u64, JournalError> {
        self.commit()?;
        let sealed = self.journal.seal();
        self.report_error(sealed)
    }

    /// Releases the records of a group before `before`.
    ///
    /// # Errors
    /// Those of [`Journal::release`]. The node then ends.
    pub(super) fn release(&mut self, group: GroupId, before: Token) -> Result<(), JournalError> {
        self.parking.exclude(group);
        let released = self.journal.release(group, self.parking.in_journal(group, before));
        self.report_error(released)
    }

    /// Returns the oldest complete segment and the groups that need it, if there are more than
    /// `segments_max` complete segments.
    pub(super) fn holders(&self, segments_max: usize) -> Option<(u64, Vec<GroupId>)> {
        self.journal.holders(segments_max)
    }

    /// Returns the number of segments.
    pub(super) fn segments(&self) -> usize {
        self.journal.stats().segments
    }

    fn report_error<T>(&mut self, result: Result<T, JournalError>) -> Result<T, JournalError> {
        if let Err(error) = &result
            && !matches!(error, JournalError::Full)
        {
            (self.on_fatal_error)(error);
        }
        result
    }
}
