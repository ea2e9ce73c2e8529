//! What nodes report about themselves, whatever groups they share: their clocks, and how far their
//! journals are.
//!
//! Each frame to a peer that knows reports has one.

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId, Time, WallTime,
    codec::{Decode, DecodeError, Encode, put_u64, take_u64},
    pbft::{Keyring, REPLICAS_MAX},
    replica::ClockReading,
    sorted::{self, SortedMap},
};

use super::{Disks, Kind, put_item};
use crate::{
    base::{clock::NodeClock, sync::lock},
    storage::journal::{DiskHealth, Records},
};

/// The disk of a peer that has not reported for this long helps no quorum.
const OUTDATED_AFTER: Duration = Duration::from_secs(2);

/// A node's report about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// The readings of its clocks.
    pub(crate) clocks: ClockReading,
    /// How many batches of its journal are durable.
    pub(crate) journal: u64,
    disk: DiskHealth,
    hearing: Hearing,
    sync_time_ms: u16,
}

/// Which peers a node in a cluster with keys hears. Other nodes report the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hearing {
    /// Whether they are too few for a quorum of PBFT. Earlier releases report only this.
    pub(crate) lacks_quorum: bool,
    /// One bit for each replica, in the order of the keyring. It is set if that replica is silent.
    silent: u16,
}

const _: () = assert!(REPLICAS_MAX <= u16::BITS as usize);

impl Hearing {
    pub(super) fn new(keyring: &Keyring, is_silent: impl Fn(NodeId) -> bool) -> Self {
        let mut silent = 0;
        for (place, replica) in keyring.replicas().enumerate() {
            silent |= u16::from(is_silent(replica)) << place;
        }
        let heard_count = keyring.replicas().len() - silent.count_ones() as usize;
        Self { lacks_quorum: heard_count < keyring.quorum(), silent }
    }

    pub(crate) fn hears(self, keyring: &Keyring, node: NodeId) -> bool {
        let place = keyring.replicas().position(|replica| replica == node);
        place.is_some_and(|place| self.silent & (1 << place) == 0)
    }
}

/// What the last report of a peer says about its health.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerHealth {
    /// How far its wall clock is ahead of this node's.
    pub(crate) clock_offset_ms: i64,
    pub(crate) disk: DiskHealth,
    pub(crate) hearing: Hearing,
}

impl Encode for Report {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.clocks.wall.0);
        put_u64(out, self.clocks.steady.0);
        put_u64(out, self.journal);
        let is_disk_slow = self.sync_time_ms > 0;
        if is_disk_slow || self.disk != DiskHealth::Writable || self.hearing != Hearing::default() {
            let disk = match self.disk {
                DiskHealth::Writable => 0,
                DiskHealth::Full => 1,
                // Earlier releases read every value but 1 as a writable disk.
                DiskHealth::Stalled => 2,
            };
            out.extend([disk, u8::from(self.hearing.lacks_quorum)]);
        }
        if is_disk_slow || self.hearing.silent != 0 {
            out.extend(self.hearing.silent.to_le_bytes());
        }
        if is_disk_slow {
            out.extend(self.sync_time_ms.to_le_bytes());
        }
    }
}

impl Decode for Report {
    /// Reads a report. Fields that a later build adds at the end are ignored.
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let wall = WallTime(take_u64(input)?);
        let steady = WallTime(take_u64(input)?);
        let journal = take_u64(input)?;
        // The report of a healthy node ends here.
        let disk = match input.first() {
            Some(1) => DiskHealth::Full,
            Some(2) => DiskHealth::Stalled,
            _ => DiskHealth::Writable,
        };
        let lacks_quorum = input.get(1) == Some(&1);
        let silent = match input[..] {
            [_, _, low, high, ..] => u16::from_le_bytes([low, high]),
            _ => 0,
        };
        let sync_time_ms = match input[..] {
            [_, _, _, _, low, high, ..] => u16::from_le_bytes([low, high]),
            _ => 0,
        };
        let hearing = Hearing { lacks_quorum, silent };
        Ok(Self { clocks: ClockReading { wall, steady }, journal, disk, hearing, sync_time_ms })
    }
}

/// The reports of this node and of its peers. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Reports(Arc<Inner>);

struct Inner {
    clock: NodeClock,
    journal: Arc<AtomicU64>,
    disks: Disks,
    records: OnceLock<Records>,
    peers: Mutex<SortedMap<NodeId, (Report, Time)>>,
    sync_time_of_peers_ms: AtomicU16,
}

impl Reports {
    /// Starts with this node's clocks, the count of its journal's durable batches, and the stored
    /// records of its peers' journals.
    pub(crate) fn new(clock: NodeClock, journal: Arc<AtomicU64>, disks: Disks) -> Self {
        Self(Arc::new(Inner {
            clock,
            journal,
            disks,
            records: OnceLock::new(),
            peers: Mutex::default(),
            sync_time_of_peers_ms: AtomicU16::new(0),
        }))
    }

    /// Returns what is known of the disks of this node and its peers.
    pub(crate) fn disks(&self) -> &Disks {
        &self.0.disks
    }

    /// Reports from now on whether the disk of this journal is full or stalls.
    pub(crate) fn watch_journal(&self, records: Records) {
        self.0.records.set(records).ok();
    }

    /// Returns the health of each peer that has reported.
    pub(crate) fn health(&self) -> SortedMap<NodeId, PeerHealth> {
        let now = self.0.clock.now();
        let wall = self.0.clock.wall();
        let health = |(peer, (report, at)): (NodeId, (Report, Time))| {
            let own = wall.0.saturating_sub(now.since(at).as_millis() as u64);
            let clock_offset_ms = report.clocks.wall.0.wrapping_sub(own).cast_signed();
            let Report { disk, hearing, .. } = report;
            (peer, PeerHealth { clock_offset_ms, disk, hearing })
        };
        self.peers().into_iter().map(health).collect()
    }

    /// Returns how long a call should expect a sync to take, or zero if the disks are quick.
    #[inline]
    pub(crate) fn sync_time_ms(&self) -> u16 {
        self.own_sync_time_ms().max(self.0.sync_time_of_peers_ms.load(Ordering::Relaxed))
    }

    #[inline]
    fn own_sync_time_ms(&self) -> u16 {
        self.0.records.get().map_or(0, Records::sync_time_ms)
    }

    /// Returns the current report of this node.
    pub(crate) fn own(&self) -> Report {
        // Items that are already in a frame depend only on batches that are durable by now.
        let journal = self.0.journal.load(Ordering::Acquire);
        let disk = self.0.records.get().map(Records::disk_health).unwrap_or_default();
        Report {
            clocks: self.0.clock.reading(self.0.clock.now()),
            journal,
            disk,
            hearing: Hearing::default(),
            sync_time_ms: self.own_sync_time_ms(),
        }
    }

    /// Appends this node's report to a frame for `peer`.
    pub(super) fn append_to(&self, frame: &mut Vec<u8>, peer: NodeId, hearing: Hearing) {
        let report = Report { hearing, ..self.own() };
        self.0.disks.record_own_report(peer, report.journal);
        put_item(frame, NO_GROUP, Kind::Report, &report);
    }

    /// Records the report of a peer.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a valid report.
    pub(super) fn record(&self, peer: NodeId, mut report: Bytes) -> Result<(), DecodeError> {
        let report = Report::decode(&mut report)?;
        self.0.disks.record_report(peer, report.journal);
        let now = self.0.clock.now();
        let mut peers = lock(&self.0.peers);
        peers.insert(peer, (report, now));
        let sync_time_of_peers = &self.0.sync_time_of_peers_ms;
        if report.sync_time_ms > 0 || sync_time_of_peers.load(Ordering::Relaxed) > 0 {
            let recent = peers.values().filter(|(_, at)| now.since(*at) < OUTDATED_AFTER);
            let mut times = Vec::from_iter(recent.map(|(report, _)| report.sync_time_ms));
            sorted::sort(&mut times);
            // A quorum can do without the slowest peer, unless it is the only one.
            sync_time_of_peers.store(times[times.len().saturating_sub(2)], Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the last report of each peer, and when it came.
    pub(crate) fn peers(&self) -> SortedMap<NodeId, (Report, Time)> {
        lock(&self.0.peers).clone()
    }
}

/// The group id in the item of a report, which belongs to no group.
const NO_GROUP: GroupId = GroupId(0);
