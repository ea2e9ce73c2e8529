//! The node's journal: the actor that writes for all groups.
//!
//! All records are written on the journal's own thread. A role could save two switches of threads by
//! writing a small record itself. But if the disk then hung, the role's thread would hang too, and
//! its calls would miss their deadlines.
//!
//! # Removal of old files
//!
//! The journal removes its files from the oldest on. So a group with few requests could prevent the
//! removal of files that no other group needs. When more than eight complete files exist, the
//! groups that need the oldest one receive `MakeRoom`. Such a group takes a snapshot if entries
//! were committed since the last one. Otherwise it writes the records that it needs once more. A node
//! with regions keeps up to half the size of their snapshots, so that it writes at most two bytes of
//! snapshots for each byte that this frees.
//!
//! A request may have no effect: the group may not have started yet, its snapshot may fail or be
//! skipped, and an eventual group waits for several requests. So a group that still needs the oldest
//! file is asked again whenever the journal has grown by a file. If the node does not host the
//! group, its records move to a file of their own (`journal/parking.rs`).
//!
//! # Durability
//!
//! A node has one journal (`journal/mod.rs` of `consensus-core` describes the layout). A batch is
//! written and synced before the next one is started. So an invalid batch *before* a valid one is
//! corruption, and only the last batch can be torn. Segments are preallocated with zeros. Each one
//! is prepared while the previous one is written, in small pieces, so that no sync is delayed for
//! long (`journal/spare.rs`). Writes bypass the page cache (`journal/sequential.rs`). A group's
//! records are numbered without gaps. `Compact` releases records, and segments that no group needs
//! are removed. Their files are used again (`journal/released.rs`). When the disk is full, writes
//! are refused, reads continue, and writes are accepted again when there is space. Any other
//! failure of a write or a sync ends the process.

mod erasure;
mod files;
mod local_files;
mod parking;
mod records;
mod released;
mod sequential;
mod spare;
mod sync_time;
mod writer;

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, Message};
use consensus_core::{
    GroupId, Token,
    journal::{Disk, Journal, JournalError},
    sorted::{SortedMap, SortedSet},
};
pub(crate) use files::{FileDisk, disk_error, list_files};
pub(crate) use parking::{Parking, ParkingPlace};
pub(crate) use records::{DiskHealth, Records, STALLED_AFTER};
pub(crate) use released::{is_full, with_room};
use tokio::{sync::oneshot, time::Instant};
use writer::Writer;

use crate::{
    base::{abort::AbortOnPanic, sync::lock},
    config::constants::directory_id,
    surroundings::{DiskPath, Thread},
};

/// Receives notifications about a group's records in the journal.
pub(crate) trait Durability: Send + Sync {
    /// Every record up to `upto` is durable.
    fn persisted(&self, upto: Token);
    /// The disk is full (true), or has space again (false).
    fn storage_full(&self, full: bool);
    /// The journal cannot remove old files because the group needs records in them. The group must
    /// take a snapshot or write these records again.
    fn make_room(&self);
    /// Returns how many segments the group fills when it writes its records again.
    fn segments_kept(&self) -> usize {
        0
    }
}

/// Registers the receiver of notifications about a group's records.
pub(crate) struct Register {
    pub(crate) group: GroupId,
    /// `None` removes the receiver.
    pub(crate) durability: Option<Arc<dyn Durability>>,
}

/// Makes records durable, in order.
pub(crate) struct Append {
    pub(crate) group: GroupId,
    pub(crate) records: Vec<(Token, Vec<u8>)>,
}

/// Releases the records of a group before `before`.
pub(crate) struct Compact {
    pub(crate) group: GroupId,
    pub(crate) before: Token,
}

/// Releases all records of a group, and later ones when their room is needed.
pub(crate) struct Delete(pub(crate) GroupId);

/// Writes all waiting records. The answer is sent afterwards.
pub(crate) struct Flush;

/// Writes and syncs a small file, so that an idle journal learns whether its disk stalls.
struct Probe {
    file: DiskPath,
    done: oneshot::Sender<()>,
}

/// Writes the collected records. The actor sends this message to itself, so messages that already
/// wait are handled first.
struct Commit;

impl Message for Register {
    type Result = ();
}

impl Message for ParkingPlace {
    type Result = ();
}

impl Message for Append {
    type Result = ();
}

impl Message for Compact {
    type Result = ();
}

impl Message for Delete {
    type Result = ();
}

impl Message for Flush {
    type Result = ();
}

impl Message for Probe {
    type Result = ();
}

impl Message for Commit {
    type Result = ();
}

/// The maximum number of complete segments. With more, the groups that need the oldest one are
/// asked to make room.
const SEGMENTS_MAX: usize = 8;

/// A batch with the records of this many messages shows that the journal is busy. A single command
/// does not cause as many at once.
const BUSY_MESSAGES_MIN: usize = 3;

/// The journal then counts as busy for this many batches.
const BUSY_BATCHES: usize = 4;

/// The pause before the next attempt to write to a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The disk that a node's journal is on.
pub(crate) type NodeDisk = Box<dyn Disk + Send>;

/// Ends the node after an error that makes its journal unreliable. Nothing is written afterwards.
pub(crate) type OnFatalError = Box<dyn FnMut(&JournalError) + Send>;

/// What other threads read or set without waiting for the journal's thread.
#[derive(Default)]
pub(crate) struct SharedJournal {
    /// The number of durable batches since the creation of the journal.
    durable: Arc<AtomicU64>,
    is_full: AtomicBool,
    /// How many complete segments the regions may keep.
    segments_allowed: AtomicUsize,
    sync_durations: OnceLock<metrics::Histogram>,
    sync_time: Mutex<sync_time::SyncTime>,
    /// A copy of that estimate, which each call can read without a lock.
    sync_time_ms: AtomicU16,
    /// Since when records have been waiting without any batch becoming durable.
    waiting_since: Mutex<Option<Instant>>,
}

impl SharedJournal {
    fn note_waiting_records(&self) {
        lock(&self.waiting_since).get_or_insert_with(Instant::now);
    }
}

/// The actor that writes the journal, on a thread of its own. It writes all waiting records of all
/// groups with one write and one sync.
pub(crate) struct JournalActor {
    writer: Writer,
    shared: Arc<SharedJournal>,
    /// The thread that the actor was launched on.
    thread: Option<Thread>,
    groups: SortedMap<GroupId, Arc<dyn Durability>>,
    deleted: SortedSet<GroupId>,
    parking_place: Option<ParkingPlace>,
    /// The newest waiting record of each group.
    waiting: SortedMap<GroupId, Token>,
    /// The number of messages whose records wait.
    waiting_messages: usize,
    /// For how many more batches the journal counts as busy, so that it expects further records.
    busy_batches: usize,
    is_commit_scheduled: bool,
    /// The newest segment for which groups were asked to make room.
    segment_asked_for: Option<u64>,
    /// For each of those groups, how many segments the journal had at the last request.
    segments_at_request: SortedMap<GroupId, usize>,
    directory_asked_for: Option<u64>,
}

impl JournalActor {
    /// Creates the actor for a recovered journal.
    pub(crate) fn new(journal: Journal<NodeDisk>, on_fatal_error: OnFatalError) -> Self {
        let shared = Arc::default();
        Self {
            writer: Writer::new(journal, on_fatal_error, Arc::clone(&shared)),
            shared,
            thread: None,
            groups: SortedMap::new(),
            deleted: SortedSet::new(),
            parking_place: None,
            waiting: SortedMap::new(),
            waiting_messages: 0,
            busy_batches: 0,
            is_commit_scheduled: false,
            segment_asked_for: None,
            segments_at_request: SortedMap::new(),
            directory_asked_for: None,
        }
    }

    /// Sets what the start of the node has found out about parked records.
    pub(crate) fn with_parking(mut self, parking: Parking) -> Self {
        self.writer.parking = parking;
        self
    }

    /// Returns the counter of durable batches. It counts from the creation of the journal, not from
    /// this start.
    pub(crate) fn durable(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.shared.durable)
    }

    /// Starts the actor on a thread. Returns the handle that sends records to it.
    pub(crate) fn launch(mut self, thread: &Thread) -> Records {
        self.thread = Some(thread.clone());
        let shared = Arc::clone(&self.shared);
        let journal = thread.start_actor(self);
        Records::Durable { journal, shared }
    }

    /// Starts the actor on this thread. Returns the handle that sends records to it.
    #[cfg(test)]
    pub(crate) fn launch_here(self) -> Records {
        let shared = Arc::clone(&self.shared);
        Records::Durable { journal: self.start(), shared }
    }

    fn commit(&mut self, ctx: &mut Context<Self>) {
        // The last batch has reset the time, although these records may have been on their way then.
        self.shared.note_waiting_records();
        match self.writer.commit() {
            Ok(()) => {
                let is_busy = std::mem::take(&mut self.waiting_messages) >= BUSY_MESSAGES_MIN;
                self.busy_batches =
                    if is_busy { BUSY_BATCHES } else { self.busy_batches.saturating_sub(1) };
                self.make_room();
                self.report_full(false);
                for (group, upto) in std::mem::take(&mut self.waiting) {
                    if let Some(durability) = self.groups.get(&group) {
                        durability.persisted(upto);
                    }
                }
            }
            Err(JournalError::Full) => {
                self.report_full(true);
                self.is_commit_scheduled = true;
                ctx.notify_later(Commit, FULL_RETRY);
            }
            // The fatal error was reported. If the process does not end, as in tests, the actor
            // stops and accepts no more records.
            Err(_) => ctx.terminate(),
        }
    }

    /// If there are too many complete segments, asks the groups that need the oldest one to make
    /// room.
    fn make_room(&mut self) {
        let allowed = SEGMENTS_MAX.max(self.shared.segments_allowed.load(Ordering::Relaxed));
        let Some((segment, holders)) = self.writer.holders(allowed) else { return };
        if self.segment_asked_for != Some(segment) {
            // Otherwise such a group would be asked again as soon as it has written its records.
            let kept: usize = self.groups.values().map(|group| group.segments_kept()).sum();
            if self.writer.holders(allowed + 2 * kept).is_none() {
                return;
            }
            self.segment_asked_for = Some(segment);
            self.segments_at_request.clear();
        }
        let segments = self.writer.segments();
        for group in holders {
            if self.is_request_due(group, segments) {
                self.request_room(group, segments);
            }
        }
    }

    /// Returns whether to ask a group that needs the oldest of so many segments.
    fn is_request_due(&self, group: GroupId, segments: usize) -> bool {
        let Some(segments_then) = self.segments_at_request.get(&group) else { return true };
        // The records with which the group answers a request must not cause the next one.
        let kept = self.groups.get(&group).map_or(0, |holder| holder.segments_kept());
        segments > segments_then + 2 * kept
    }

    fn request_room(&mut self, group: GroupId, segments: usize) {
        let is_first_request = self.segments_at_request.insert(group, segments).is_none();
        match self.groups.get(&group) {
            Some(holder) => holder.make_room(),
            None if self.deleted.contains(&group) => {
                _ = self.writer.release(group, Token(u64::MAX))
            }
            // The node may be starting, and host the group in a moment.
            None if is_first_request => {}
            None => self.park(group),
        }
    }

    fn park(&mut self, group: GroupId) {
        if let Some(place) = &self.parking_place {
            self.writer.park(group, place).ok();
        }
    }

    /// Asks the directory to make room as soon as it alone needs the oldest segment. It is nearly
    /// always idle, so every node would otherwise keep the maximum number of segments.
    fn move_directory(&mut self) {
        let Some((segment, holders)) = self.writer.holders(0) else { return };
        if holders == [directory_id()]
            && self.directory_asked_for.replace(segment) != Some(segment)
            && let Some(directory) = self.groups.get(&directory_id())
        {
            directory.make_room();
        }
    }

    fn report_full(&mut self, full: bool) {
        if self.shared.is_full.swap(full, Ordering::AcqRel) == full {
            return;
        }
        if full {
            tracing::error!("the disk is full: writes are refused until space is free");
        } else {
            tracing::info!("the disk has free space again");
        }
        for group in self.groups.values() {
            group.storage_full(full);
        }
    }
}

impl Actor for JournalActor {
    type Context = Context<Self>;
}

impl Handler<Register> for JournalActor {
    type Result = ();

    fn handle(&mut self, register: Register, _: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        self.writer.parking.exclude(register.group);
        match register.durability {
            Some(durability) => self.groups.insert(register.group, durability),
            None => self.groups.remove(&register.group),
        };
    }
}

impl Handler<ParkingPlace> for JournalActor {
    type Result = ();

    fn handle(&mut self, place: ParkingPlace, _: &mut Self::Context) {
        self.parking_place = Some(place);
    }
}

impl Handler<Append> for JournalActor {
    type Result = ();

    fn handle(&mut self, append: Append, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        let staged = self.writer.stage(append.group, &append.records);
        if staged.is_err() {
            return ctx.terminate();
        }
        self.waiting_messages += 1;
        if let Some((last, _)) = append.records.last() {
            self.waiting.insert(append.group, *last);
        }
        if !self.is_commit_scheduled {
            self.is_commit_scheduled = true;
            ctx.notify(Commit);
            // If all cores are in use, this thread has probably displaced one that is about to send
            // more records. Those can share the sync. With a free core, this returns at once.
            if let Some(thread) = &self.thread
                && self.busy_batches > 0
            {
                thread.give_way();
            }
        }
    }
}

impl Handler<Compact> for JournalActor {
    type Result = ();

    fn handle(&mut self, compact: Compact, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        let released = self.writer.release(compact.group, compact.before);
        match released {
            Ok(()) => {
                self.make_room();
                self.move_directory();
            }
            Err(_) => ctx.terminate(),
        }
    }
}

impl Handler<Delete> for JournalActor {
    type Result = ();

    fn handle(&mut self, Delete(group): Delete, ctx: &mut Self::Context) {
        self.groups.remove(&group);
        self.deleted.insert(group);
        self.handle(Compact { group, before: Token(u64::MAX) }, ctx);
    }
}

impl Handler<Flush> for JournalActor {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        if self.is_commit_scheduled {
            self.commit(ctx);
        }
    }
}

impl Handler<Probe> for JournalActor {
    type Result = ();

    fn handle(&mut self, Probe { file, done }: Probe, _: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        self.shared.note_waiting_records();
        // The journal needs neither a further descriptor nor free space to go on.
        let is_broken = match file.open_or_create() {
            Ok(opened) => {
                let written = opened.write_at(0, &[0]).and_then(|()| opened.sync());
                written.is_err_and(|error| !is_full(&error))
            }
            Err(error) => error.kind() == std::io::ErrorKind::ReadOnlyFilesystem,
        };
        // A broken disk counts as stalled until the journal itself has written to it.
        if !is_broken {
            *lock(&self.shared.waiting_since) = None;
            done.send(()).ok();
        }
    }
}

impl Handler<Commit> for JournalActor {
    type Result = ();

    fn handle(&mut self, _: Commit, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        self.is_commit_scheduled = false;
        self.commit(ctx);
    }
}

#[cfg(test)]
mod tests;
