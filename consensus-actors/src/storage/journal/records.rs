//! The handle through which a group's records reach the disk.

use std::sync::Arc;

use actix::Addr;
use consensus_core::{GroupId, Token, codec::Encode};

use super::{
    Append, Compact, Durability, Flush, JournalActor, ParkingPlace, Register, writer::SharedJournal,
};

/// The maximum number of bytes that a role's thread writes to the journal itself. With more records
/// the thread is busy, and should continue its work while the journal's thread writes.
const DIRECT_WRITE_BYTES_MAX: usize = 2 << 10;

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
        if let Self::Durable { shared, .. } = self {
            shared.writer().sync_durations = durations;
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

    /// Makes records durable, in order. Returns the last token if they already are durable, or if
    /// the node stores no records.
    ///
    /// If a message waits for the records (`awaited`), they are few, and the journal is idle, this
    /// thread writes them at once. Waking the journal's thread and being woken by it would take as
    /// long as the write itself on a fast disk.
    pub(crate) fn append(
        &self,
        group: GroupId,
        records: &[(Token, impl Encode)],
        awaited: bool,
    ) -> Option<Token> {
        let Self::Durable { journal, shared } = self else {
            return records.last().map(|(token, _)| *token);
        };
        let upto = records.last().map(|(token, _)| *token)?;
        let encoded = records.iter().map(|(token, record)| (*token, record.encoded()));
        let mut records: Vec<_> = encoded.collect();
        let bytes: usize = records.iter().map(|(_, record)| record.len()).sum();
        if awaited
            && bytes <= DIRECT_WRITE_BYTES_MAX
            && let Some(mut writer) = shared.try_lock_idle()
        {
            writer.stage(group, &records).ok()?;
            if writer.commit().is_ok() {
                return Some(upto);
            }
            // The records are staged. If the disk is full, the actor waits for space.
            records.clear();
        }
        shared.add_unsettled();
        journal.do_send(Append { group, records, upto });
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
            Self::Durable { shared, .. } => shared.is_full(),
            Self::Volatile => false,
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
            shared.segments_allowed.store(count, std::sync::atomic::Ordering::Relaxed);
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
