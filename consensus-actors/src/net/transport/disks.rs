//! What nodes report about their disks and processes, and what this node remembers of its peers'
//! reports ([`identity`](consensus_core::identity)).
//!
//! A greeting contains both as two more [features](super::features).
//!
//! A machine that is reset to a snapshot with its memory keeps its process, and passes that check.
//! So a node also tells a peer what it has [`Seen`] of it. If that is more than the peer has ever
//! reported to this node, the peer has gone back in time. A delayed message can only say less.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_core::{
    NodeId,
    identity::{Greeting, Impostor, Process, Record},
    sorted::SortedMap,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::Instant};

use crate::base::sync::lock;

/// How a greeting names the process, and how far its journal was when the process began.
const PROCESS: &str = "process=";
const JOURNAL: &str = "journal=";

/// The disks of this node and of its peers. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Disks(Arc<Inner>);

struct Inner {
    own: Greeting,
    peers: Mutex<SortedMap<NodeId, Known>>,
    /// Notifies that there is something new to be stored.
    changed: Notify,
}

/// What this node knows about the disk of a peer.
#[derive(Default)]
struct Known {
    record: Record,
    /// When the last report came from the process that greeted last.
    last_report: Option<Instant>,
    /// The most batches of its own journal that this process has reported to the peer.
    reported: u64,
}

/// How far the journal of a node was, by the last report that its peer has received.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Seen {
    process: u64,
    batches: u64,
}

impl Disks {
    /// Starts with this node's own greeting, and with the stored records of its peers.
    pub(crate) fn new(own: Greeting, kept: SortedMap<NodeId, Record>) -> Self {
        let known = |(node, record)| (node, Known { record, ..Known::default() });
        let peers = Mutex::new(kept.into_iter().map(known).collect());
        Self(Arc::new(Inner { own, peers, changed: Notify::new() }))
    }

    /// Returns the features that describe this node's process and disk.
    pub(super) fn own(&self) -> [String; 2] {
        let Greeting { process, began } = self.0.own;
        [format!("{PROCESS}{:016x}", process.0), format!("{JOURNAL}{began}")]
    }

    /// Tells whether these features are from this very process. Returns `None` if they do not name
    /// a process.
    pub(super) fn is_this(&self, named: &[String]) -> Option<bool> {
        read(named).map(|greeting| greeting.process == self.0.own.process)
    }

    /// Checks the process and the disk that a peer names among its features, if it does.
    ///
    /// `is_connected` tells whether there is a connection to the process that greeted before. If
    /// so, and if a report came from that process within `silence_max`, it counts as running.
    pub(super) fn check_greeting(
        &self,
        peer: NodeId,
        named: &[String],
        is_connected: bool,
        silence_max: Duration,
    ) -> Result<(), Impostor> {
        let Some(greeting) = read(named) else { return Ok(()) };
        let mut peers = lock(&self.0.peers);
        let known = peers.entry(peer).or_default();
        let is_recent = known.last_report.is_some_and(|last| last.elapsed() < silence_max);
        let before = known.record;
        known.record.greet(greeting, is_connected && is_recent)?;
        if known.record.process() != before.process() {
            known.last_report = None;
        }
        if known.record != before {
            self.0.changed.notify_one();
        }
        Ok(())
    }

    /// Returns the process of a peer whose greeting was accepted last.
    pub(super) fn process_of(&self, peer: NodeId) -> Option<Process> {
        lock(&self.0.peers).get(&peer)?.record.process()
    }

    /// Records how many batches of a peer's journal are durable, as the peer reports.
    pub(crate) fn record_report(&self, peer: NodeId, batches: u64) {
        let mut peers = lock(&self.0.peers);
        let known = peers.entry(peer).or_default();
        known.last_report = Some(Instant::now());
        if batches > known.record.batches() {
            known.record.hear(batches);
            self.0.changed.notify_one();
        }
    }

    /// Records that this node is about to report this many durable batches to a peer.
    pub(super) fn record_own_report(&self, peer: NodeId, batches: u64) {
        let mut peers = lock(&self.0.peers);
        let known = peers.entry(peer).or_default();
        known.reported = known.reported.max(batches);
    }

    /// Tells whether this node's journal was empty when its process started.
    pub(super) fn has_begun_empty(&self) -> bool {
        self.0.own.began == 0
    }

    /// Returns what this node has seen of a peer's journal.
    pub(super) fn seen_of(&self, peer: NodeId) -> Option<Seen> {
        let record = lock(&self.0.peers).get(&peer)?.record;
        Some(Seen { process: record.process()?.0, batches: record.batches() })
    }

    /// Tells whether a peer has a report of this process that the process does not remember.
    pub(super) fn has_forgotten(&self, peer: NodeId, seen: Seen) -> bool {
        let Greeting { process, began } = self.0.own;
        let reported = lock(&self.0.peers).get(&peer).map_or(0, |known| known.reported);
        seen.process == process.0 && seen.batches > reported.max(began)
    }

    /// Waits until [`Disks::records`] may have changed. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Returns the records of the peers.
    pub(crate) fn records(&self) -> SortedMap<NodeId, Record> {
        lock(&self.0.peers).iter().map(|(node, known)| (*node, known.record)).collect()
    }
}

fn read(named: &[String]) -> Option<Greeting> {
    let find = |name: &str| named.iter().find_map(|named| named.strip_prefix(name));
    let process = Process(u64::from_str_radix(find(PROCESS)?, 16).ok()?);
    Some(Greeting { process, began: find(JOURNAL)?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME_LIMIT: Duration = Duration::from_secs(1);

    fn disks(process: u64, began: u64) -> Disks {
        Disks::new(Greeting { process: Process(process), began }, SortedMap::new())
    }

    // Goal: a peer's process and disk are checked by the features that it names. A node of the
    // first release names none and is not checked, and its record is kept.
    #[test]
    fn disks_are_checked_by_named_features() {
        let peer = NodeId::new(2).expect("positive");
        let here = disks(1, 0);
        let greet = |process, began| {
            here.check_greeting(peer, &disks(process, began).own(), false, TIME_LIMIT)
        };
        assert_eq!(greet(7, 100), Ok(()));
        here.record_report(peer, 120);
        let named = ["reports".to_owned()];
        assert_eq!(here.check_greeting(peer, &named, true, TIME_LIMIT), Ok(()));
        assert_eq!(greet(8, 119), Err(Impostor::OldDisk { had: 120, has: 119 }));
        assert_eq!(greet(8, 130), Ok(()));
        assert_eq!(here.records()[&peer], Record::kept(Some(Process(8)), 130));
    }

    // Goal: a process notices only a report that it has never made. What a peer has seen earlier, or
    // has seen of another process, proves nothing.
    #[test]
    fn only_an_unknown_report_is_forgotten() {
        let peer = NodeId::new(2).expect("positive");
        let here = disks(7, 100);
        let has_forgotten = |process, batches| here.has_forgotten(peer, Seen { process, batches });
        assert!(!has_forgotten(7, 100) && has_forgotten(7, 101));
        here.record_own_report(peer, 120);
        assert!(!has_forgotten(7, 110) && !has_forgotten(7, 120) && has_forgotten(7, 121));
        assert!(!has_forgotten(8, 121));
    }

    // Goal: a process counts as running while it is connected and has sent a report lately. So a
    // killed process does not count, and one whose machine lost power does not after a while.
    #[tokio::test(start_paused = true)]
    async fn silent_process_counts_as_ended() {
        let peer = NodeId::new(2).expect("positive");
        let here = disks(1, 0);
        let greet = |process, is_connected| {
            here.check_greeting(peer, &disks(process, 5).own(), is_connected, TIME_LIMIT)
        };
        assert_eq!(greet(7, false), Ok(()));
        here.record_report(peer, 5);
        assert_eq!(greet(8, true), Err(Impostor::Copy));
        assert_eq!(greet(7, true), Ok(()));
        tokio::time::advance(TIME_LIMIT).await;
        assert_eq!(greet(8, true), Ok(()));
        here.record_report(peer, 5);
        assert_eq!(greet(9, false), Ok(()));
    }
}
