//! Knows which call of the user's code a replica runs, for its watchdog and for the next process.

use std::{
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use consensus_core::{
    Index, Time,
    internal::{Danger, Place, Tracker},
};
use twox_hash::XxHash3_64;

use super::{
    progress_file::{Progress, ProgressFile},
    slot::Slot,
};
#[cfg(test)]
use crate::testing::virtual_time::bad_calls::unwind_struck_turn;
use crate::{base::sync::lock, group::status::GroupStatus};

/// The bits of a packed place that have its position. The others have its index.
const POSITION_BITS: u32 = u16::BITS;

/// After so many processes have ended in a copy of its state, a replica makes no more.
const UNFINISHED_COPIES_MAX: u8 = 2;

/// What a replica runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Running {
    /// A call in the log.
    Call(Place),
    /// The query with this hash, or the call to an eventual group.
    Query(u64),
}

pub(crate) struct CallTracker {
    status: Arc<GroupStatus>,
    /// Whether the replica has handled mail, begun a call or read a row since its watchdog looked.
    pub(crate) has_progressed: Arc<AtomicBool>,
    /// Whether it waits for its file of rows. That time is not the call's.
    pub(crate) is_reading: Arc<AtomicBool>,
    /// The packed place in the log, or 0.
    place: AtomicU64,
    /// The hash of the query, or 0.
    query: AtomicU64,
    /// Whether the replica has not caught up since its start, and so notes each entry in its slot.
    is_careful: AtomicBool,
    progress: Mutex<Option<Progress>>,
}

impl CallTracker {
    pub(crate) fn new(status: Arc<GroupStatus>) -> Self {
        Self {
            status,
            has_progressed: Arc::default(),
            is_reading: Arc::default(),
            place: AtomicU64::new(0),
            query: AtomicU64::new(0),
            is_careful: AtomicBool::new(false),
            progress: Mutex::default(),
        }
    }

    pub(in crate::group) fn set_progress(&self, progress: Progress) {
        *lock(&self.progress) = Some(progress);
        self.is_careful.store(true, Relaxed);
    }

    /// Frees the slot of a replica that is deleted.
    pub(in crate::group) fn free_slot(&self) {
        if let Some(progress) = lock(&self.progress).take() {
            progress.free();
        }
    }

    /// Runs `step`, which applies the entries up to `last` at most, and returns the applied index.
    /// That is recorded before any result of these entries can leave the replica.
    #[inline]
    pub(in crate::group) fn record(&self, last: Index, step: impl FnOnce() -> Index) {
        let file = self.file_if_suspect_is_within(last);
        let _alone = file.as_ref().map(|file| lock(&file.suspects));
        let applied = step();
        self.update_slot(|slot| slot.finish(applied));
    }

    fn file_if_suspect_is_within(&self, last: Index) -> Option<Arc<ProgressFile>> {
        if !self.is_careful.load(Relaxed) {
            return None;
        }
        let progress = lock(&self.progress);
        let progress = progress.as_ref()?;
        (progress.slot().suspect? <= last).then(|| Arc::clone(&progress.file))
    }

    /// Runs `copy`, which clones the whole state. A state that is nested too deeply overflows the
    /// stack there, and no call of the log could be failed for that.
    pub(in crate::group) fn record_copy<T>(&self, copy: impl FnOnce() -> T) -> T {
        self.update_slot(|slot| slot.unfinished_copies = slot.unfinished_copies.saturating_add(1));
        let copied = copy();
        self.update_slot(|slot| slot.unfinished_copies = 0);
        copied
    }

    /// Returns whether copies of the state have ended the last processes.
    pub(in crate::group) fn are_copies_deadly(&self) -> bool {
        let progress = lock(&self.progress);
        progress.as_ref().is_some_and(|own| own.slot().unfinished_copies >= UNFINISHED_COPIES_MAX)
    }

    #[inline]
    fn update_slot(&self, change: impl FnOnce(&mut Slot)) {
        if let Some(progress) = &mut *lock(&self.progress) {
            progress.update(change);
        }
    }

    /// Notes that the replica has applied all that was committed before this process began.
    pub(in crate::group) fn on_caught_up(&self, applied: Index) {
        self.is_careful.store(false, Relaxed);
        self.update_slot(|slot| slot.finished = slot.finished.max(Some(applied)));
    }

    pub(in crate::group) fn withdraw_promise(&self) {
        self.update_slot(|slot| slot.hold.iter_mut().for_each(|hold| hold.is_promise = false));
    }

    /// Returns whether the replica has moved since the last time that this was asked.
    pub(in crate::group) fn take_progress(&self) -> bool {
        self.has_progressed.swap(false, Relaxed)
    }

    pub(in crate::group) fn is_in_call(&self) -> bool {
        self.running().is_some()
    }

    /// Returns the hash of a query that was first due at `asked_at`, if it may run.
    #[inline]
    pub(in crate::group) fn check_query(
        &self,
        query: &[u8],
        asked_at: Time,
    ) -> Result<u64, Danger> {
        let hash = XxHash3_64::oneshot(query).max(1);
        self.status.notices.check(hash, asked_at).map(|()| hash)
    }

    /// Returns what the replica runs of the user's code, unless it does other work.
    pub(super) fn running(&self) -> Option<Running> {
        if self.is_reading.load(Relaxed) {
            return None;
        }
        let query = self.query.load(Relaxed);
        if query != 0 {
            return Some(Running::Query(query));
        }
        let packed = self.place.load(Relaxed);
        let place = Place { index: Index(packed >> POSITION_BITS), position: packed as u16 };
        (place.position > 0).then_some(Running::Call(place))
    }

    /// Makes the next process hold before a call that takes too long. Returns false if the call
    /// must not be given up, because it has ended meanwhile or in an earlier process. It may block.
    pub(super) fn blame(&self, running: Running) -> bool {
        let mut progress = lock(&self.progress);
        if self.running() != Some(running) {
            return false;
        }
        let Running::Call(place) = running else { return true };
        // Without a slot, the next process would only run the call again.
        let Some(progress) = &mut *progress else { return false };
        if progress.slot().has_finished(place.index) {
            return false;
        }
        progress.update(|slot| {
            slot.running = Some(place);
            slot.suspect = Some(place.index);
        });
        true
    }

    /// Notes an entry in the slot, and a call if its entry is the suspect.
    #[cold]
    fn note_in_slot(&self, place: Place) {
        if let Some(progress) = &mut *lock(&self.progress)
            && (place.position == 0 || progress.slot().suspect == Some(place.index))
        {
            // A wait for the disk must not count as the time of the previous call.
            self.place.store(0, Relaxed);
            progress.update(|slot| slot.running = Some(place));
        }
    }
}

impl Tracker for CallTracker {
    fn enter(&self, place: Place) {
        #[cfg(test)]
        unwind_struck_turn();
        if self.is_careful.load(Relaxed) {
            self.note_in_slot(place);
        }
        self.has_progressed.store(true, Relaxed);
        self.place.store(place.index.0 << POSITION_BITS | u64::from(place.position), Relaxed);
    }

    fn enter_query(&self, query: &[u8], asked_at: Time) -> Result<(), Danger> {
        let hash = self.check_query(query, asked_at)?;
        // If the query ends the process, the entry before it must not be blamed.
        if self.is_careful.load(Relaxed) {
            self.update_slot(|slot| slot.running = None);
        }
        self.has_progressed.store(true, Relaxed);
        self.query.store(hash, Relaxed);
        Ok(())
    }

    fn leave(&self) {
        #[cfg(test)]
        unwind_struck_turn();
        self.place.store(0, Relaxed);
        self.query.store(0, Relaxed);
    }
}

impl fmt::Debug for CallTracker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CallTracker").field(&self.running()).finish()
    }
}
