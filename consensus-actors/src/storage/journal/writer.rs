//! The journal and its lock. The actor writes, or another thread does if the journal is idle.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use consensus_core::{
    GroupId, Token,
    journal::{Journal, JournalError},
};
use tokio::time::Instant;

use super::{NodeDisk, OnFatalError, Parking, ParkingPlace};
use crate::base::sync::lock;

/// A role's thread writes to the journal itself only if the last sync took less than this.
const FAST_SYNC_MAX: Duration = Duration::from_millis(1);

/// A batch with the records of this many messages shows that the journal is busy. A single command
/// does not cause as many at once.
const BUSY_MESSAGES_MIN: usize = 3;

/// The journal then counts as busy for this many batches.
const BUSY_BATCHES: usize = 4;

/// The journal, shared by its actor and the threads of roles.
pub(crate) struct SharedJournal {
    writer: Mutex<Writer>,
    /// The number of messages that are on their way to the actor, or whose records wait for the
    /// disk. These records must be written before newer ones.
    unsettled: AtomicUsize,
    /// The number of durable batches since the creation of the journal.
    durable: Arc<AtomicU64>,
    is_full: AtomicBool,
    /// For how many more batches of the actor the journal counts as busy.
    busy_batches: AtomicUsize,
    /// How many complete segments the regions may keep.
    pub(super) segments_allowed: AtomicUsize,
}

/// The journal, for the thread that holds the lock.
pub(crate) struct Writer {
    journal: Journal<NodeDisk>,
    pub(super) parking: Parking,
    on_fatal_error: OnFatalError,
    /// The duration of the last sync. `None` before the first sync.
    last_sync: Option<Duration>,
    pub(super) sync_durations: Option<metrics::Histogram>,
    durable: Arc<AtomicU64>,
}

impl SharedJournal {
    pub(super) fn new(journal: Journal<NodeDisk>, on_fatal_error: OnFatalError) -> Self {
        let durable = Arc::new(AtomicU64::new(journal.durable_batches()));
        let counted = Arc::clone(&durable);
        let writer = Writer {
            journal,
            parking: Parking::default(),
            on_fatal_error,
            last_sync: None,
            sync_durations: None,
            durable: counted,
        };
        let writer = Mutex::new(writer);
        Self {
            writer,
            unsettled: AtomicUsize::new(0),
            durable,
            is_full: AtomicBool::new(false),
            busy_batches: AtomicUsize::new(0),
            segments_allowed: AtomicUsize::new(0),
        }
    }

    /// Returns the counter of durable batches.
    pub(super) fn durable(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.durable)
    }

    /// Records whether the disk is full. Returns the previous value.
    pub(super) fn set_full(&self, is_full: bool) -> bool {
        self.is_full.swap(is_full, Ordering::AcqRel)
    }

    /// Returns whether the disk is full.
    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Waits for the lock and returns the writer.
    pub(super) fn writer(&self) -> MutexGuard<'_, Writer> {
        lock(&self.writer)
    }

    /// Returns whether recent syncs were shared, so that further records are likely to follow.
    pub(super) fn is_busy(&self) -> bool {
        self.busy_batches.load(Ordering::Relaxed) > 0
    }

    /// Returns the writer if the journal is not busy, no records wait, and the last sync was fast:
    /// no slower than waking another thread and being woken by it.
    pub(super) fn try_lock_idle(&self) -> Option<MutexGuard<'_, Writer>> {
        if self.unsettled.load(Ordering::Acquire) > 0 || self.is_busy() {
            return None;
        }
        let writer = self.writer.try_lock().ok()?;
        let is_fast = writer.last_sync.is_some_and(|last_sync| last_sync < FAST_SYNC_MAX);
        (is_fast && writer.journal.staged() == 0).then_some(writer)
    }

    /// Counts a message that is about to be sent to the actor.
    pub(super) fn add_unsettled(&self) {
        self.unsettled.fetch_add(1, Ordering::AcqRel);
    }

    /// Notes that the actor has made the records of several `messages` durable, in one batch.
    pub(super) fn on_batch(&self, messages: usize) {
        let busy_batches = if messages >= BUSY_MESSAGES_MIN {
            BUSY_BATCHES
        } else {
            self.busy_batches.load(Ordering::Relaxed).saturating_sub(1)
        };
        self.busy_batches.store(busy_batches, Ordering::Relaxed);
        self.unsettled.fetch_sub(messages, Ordering::AcqRel);
    }
}

impl Writer {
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
        let committed = self.journal.commit();
        let took = began.elapsed();
        self.last_sync = Some(took);
        if has_records && let Some(durations) = &self.sync_durations {
            durations.record(took);
        }
        self.durable.store(self.journal.durable_batches(), Ordering::Release);
        self.report_error(committed)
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

    fn report_error(&mut self, result: Result<(), JournalError>) -> Result<(), JournalError> {
        if let Err(error) = &result
            && !matches!(error, JournalError::Full)
        {
            (self.on_fatal_error)(error);
        }
        result
    }
}
