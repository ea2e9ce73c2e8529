//! The handle through which a group's records reach the disk.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use actix::Addr;
use consensus_core::{GroupId, Token, codec::Encode};
use tokio::{sync::oneshot, time::sleep};

use super::{
    Append, Compact, Durability, Flush, JournalActor, ParkingPlace, Probe, Register, SharedJournal,
};
use crate::{base::sync::lock, surroundings::DiskPath};

/// A disk stalls if records wait for longer than this. A disk that is only busy stays far below it.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(3);

/// Whether a node can store records, and so count for a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskHealth {
    #[default]
    Writable,
    Full,
    Stalled,
}

/// The destination of a group's records.
#[derive(Clone)]
pub(crate) enum Records {
    /// The node's journal.
    Durable { journal: Addr<JournalActor>, shared: Arc<SharedJournal> },
    /// None: the records are lost when the process ends.
    Volatile,
}

impl Records {
    pub(crate) fn record_syncs_in(&self, durations: Option<metrics::Histogram>) {
        if let Self::Durable { shared, .. } = self
            && let Some(durations) = durations
        {
            shared.sync_durations.get_or_init(|| durations);
        }
    }

    /// Registers the receiver of notifications about a group's records.
    pub(crate) fn register(&self, group: GroupId, durability: Arc<dyn Durability>) {
        if let Self::Durable { journal, .. } = self {
            journal.do_send(Register { group, durability: Some(durability) });
        }
    }

    /// Removes that receiver. The journal keeps the group's records.
    pub(crate) fn unregister(&self, group: GroupId) {
        if let Self::Durable { journal, .. } = self {
            journal.do_send(Register { group, durability: None });
        }
    }

    /// Makes records durable, in order. If the node stores no records, they count as durable at
    /// once, and this returns the last token.
    pub(crate) fn append(&self, group: GroupId, records: &[(Token, impl Encode)]) -> Option<Token> {
        let upto = records.last().map(|(token, _)| *token)?;
        let Self::Durable { journal, shared } = self else { return Some(upto) };
        let records = records.iter().map(|(token, record)| (*token, record.encoded())).collect();
        shared.note_waiting_records();
        journal.do_send(Append { group, records });
        None
    }

    /// Lets the journal move the records of groups that the node does not host to this place.
    pub(crate) fn set_parking_place(&self, place: ParkingPlace) {
        if let Self::Durable { journal, .. } = self {
            journal.do_send(place);
        }
    }

    /// Returns whether the disk is full.
    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            Self::Durable { shared, .. } => shared.is_full.load(Ordering::Acquire),
            Self::Volatile => false,
        }
    }

    /// Returns how long a sync takes at present, or zero if the disk is quick.
    #[inline]
    pub(crate) fn sync_time_ms(&self) -> u16 {
        let Self::Durable { shared, .. } = self else { return 0 };
        let milliseconds = shared.sync_time_ms.load(Ordering::Relaxed);
        let is_slow = milliseconds > 0 && !lock(&shared.sync_time).is_outdated();
        if is_slow { milliseconds } else { 0 }
    }

    pub(crate) fn disk_health(&self) -> DiskHealth {
        let Self::Durable { shared, .. } = self else { return DiskHealth::Writable };
        if self.is_disk_full() {
            return DiskHealth::Full;
        }
        let waiting_since = *lock(&shared.waiting_since);
        let is_stalled = waiting_since.is_some_and(|since| since.elapsed() >= STALLED_AFTER);
        if is_stalled { DiskHealth::Stalled } else { DiskHealth::Writable }
    }

    /// Writes to the data directory, and waits until that succeeds or the disk counts as stalled.
    pub(crate) async fn probe_disk(&self, data: &DiskPath) {
        let Self::Durable { journal, shared } = self else { return };
        if self.disk_health() != DiskHealth::Writable {
            return;
        }
        let (done, has_succeeded) = oneshot::channel();
        shared.note_waiting_records();
        journal.do_send(Probe { file: data.join("probe"), done });
        tokio::select! {
            biased;
            Ok(()) = has_succeeded => {}
            () = sleep(STALLED_AFTER) => {}
        }
    }

    /// Waits until all waiting records are written.
    pub(crate) async fn flush(&self) {
        if let Self::Durable { journal, .. } = self {
            journal.send(Flush).await.ok();
        }
    }

    /// Lets the journal keep so many complete segments before it asks groups to make room.
    pub(crate) fn allow_segments(&self, count: usize) {
        if let Self::Durable { shared, .. } = self {
            shared.segments_allowed.store(count, Ordering::Relaxed);
        }
    }

    /// Releases all records of a deleted replica, also those that its roles still write.
    pub(crate) fn delete(&self, group: GroupId) {
        if let Self::Durable { journal, .. } = self {
            journal.do_send(super::Delete(group));
        }
    }

    /// Releases the records of a group before `before`.
    pub(crate) fn compact(&self, group: GroupId, before: Token) {
        if let Self::Durable { journal, .. } = self {
            journal.do_send(Compact { group, before });
        }
    }
}
