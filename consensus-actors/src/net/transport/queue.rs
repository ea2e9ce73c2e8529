//! The queue of all items for one peer, from all groups. They go into one frame, and the link is
//! notified once.
//!
//! The groups of a node share its journal (one write and one fdatasync for all waiting records),
//! its links and its clock. Their items for a peer are collected in one queue
//! (`transport/queue.rs`). The first item notifies the link. All items that are in the queue when
//! the link handles this go into one frame. So the heartbeats of one tick take one frame for each
//! peer.
//!
//! The contact between two nodes is also tracked once for all groups
//! (`transport/failure_detector.rs`). A peer is present while there is a connection to it and
//! frames come from it, at least empty ones. When this changes, each group is informed: a leader
//! probes a peer that is silent, and contacts a peer that is back at once.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Mutex,
};

use twox_hash::XxHash3_64;

use super::{Item, Kind, fragments::split_item};
use crate::{
    base::{known_bugs::KnownBug, sync::lock},
    config::constants::FRAME_BYTES_MAX,
    surroundings::Limits,
};

/// How many bytes may wait for a peer. Further items are dropped, as a network would drop them, and
/// the protocols send them again.
pub(super) const WAITING_BYTES_MAX: usize = 64 << 20;

/// The room in a frame for the node's own report.
const REPORT_BYTES: usize = 64;

/// The greatest number of bytes of items in a frame.
pub(super) const ITEMS_BYTES_MAX: usize = FRAME_BYTES_MAX - REPORT_BYTES;

/// The items for a peer, in order.
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    /// The greatest number of bytes of items in a frame.
    room: usize,
    /// Behind so many waiting bytes, the link counts as slow.
    backlog: usize,
}

#[derive(Default)]
struct Waiting {
    /// The items, each with its hash if that is in `hashes`.
    items: VecDeque<(Item, Option<u64>)>,
    /// The hashes of the messages that were added behind a backlog, and still wait.
    hashes: BTreeSet<u64>,
    bytes: usize,
    /// Whether there is a connection. Without one, items are dropped.
    is_open: bool,
    /// Whether the peer takes an item that is longer than a frame, in fragments.
    takes_long_items: bool,
    /// Whether the link was notified and has not handled that yet.
    is_link_notified: bool,
}

impl Waiting {
    /// Adds an item. Behind more than `backlog` bytes, a message is dropped if an equal one waits.
    ///
    /// Protocols repeat what is not answered in time. On a slow link, the repeats would delay all
    /// answers further, until the link carries nothing else.
    fn add(&mut self, item: Item, backlog: usize) {
        let size = item.size();
        if self.bytes + size > WAITING_BYTES_MAX {
            return tracing::debug!(size, "an item is dropped: no room");
        }
        let is_message = matches!(item.kind, Kind::Message | Kind::ReplicaMessage);
        let is_checked = is_message && self.bytes > backlog && !KnownBug::RepeatsQueued.is_back();
        let hash = is_checked.then(|| XxHash3_64::oneshot_with_seed(item.group.0, &item.bytes));
        if hash.is_none_or(|hash| self.hashes.insert(hash)) {
            self.bytes += size;
            self.items.push_back((item, hash));
        }
    }

    /// Writes an item that was taken from the queue into a frame.
    fn send(&mut self, item: &Item, hash: Option<u64>, frame: &mut Vec<u8>) {
        item.encode(frame);
        self.bytes -= item.size();
        if let Some(hash) = hash {
            self.hashes.remove(&hash);
        }
    }
}

impl Queue {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            waiting: Mutex::default(),
            room: limits.frame_bytes - REPORT_BYTES,
            backlog: limits.command_bytes / 2,
        }
    }

    /// Adds as many items as there is room for. Returns true if the link must be notified.
    pub(crate) fn push(&self, items: Vec<Item>) -> bool {
        let mut waiting = lock(&self.waiting);
        if !waiting.is_open {
            return false;
        }
        for item in items {
            if item.size() <= self.room {
                waiting.add(item, self.backlog);
                continue;
            }
            let may_split = waiting.takes_long_items && !KnownBug::LongItemsDropped.is_back();
            match may_split.then(|| split_item(&item, self.room)).flatten() {
                Some(fragments) => {
                    for fragment in fragments {
                        waiting.add(fragment, self.backlog);
                    }
                }
                None => tracing::error!(
                    group = ?item.group, size = item.size(),
                    "a message is too large to be sent, and is dropped; update all nodes, and if \
                     that does not help, please report it"
                ),
            }
        }
        !std::mem::replace(&mut waiting.is_link_notified, true)
    }

    /// Moves as many waiting items to `frame` as fit.
    pub(super) fn fill(&self, frame: &mut Vec<u8>) {
        let mut waiting = lock(&self.waiting);
        waiting.is_link_notified = false;
        let mut room = self.room;
        while let Some((item, hash)) = waiting.items.pop_front_if(|(item, _)| item.size() <= room) {
            room -= item.size();
            waiting.send(&item, hash, frame);
        }
    }

    /// Moves as many items of one kind to `frame` as fit. The others stay in the queue.
    pub(super) fn fill_with(&self, kind: Kind, frame: &mut Vec<u8>) {
        let mut waiting = lock(&self.waiting);
        waiting.is_link_notified = false;
        let mut room = self.room;
        for (item, hash) in std::mem::take(&mut waiting.items) {
            let size = item.size();
            if item.kind == kind && size <= room {
                room -= size;
                waiting.send(&item, hash, frame);
            } else {
                waiting.items.push_back((item, hash));
            }
        }
    }

    /// Tells whether items wait, of one kind if `kind` is given. The next item notifies the link
    /// again.
    pub(super) fn has_waiting(&self, kind: Option<Kind>) -> bool {
        let mut waiting = lock(&self.waiting);
        waiting.is_link_notified = false;
        waiting.items.iter().any(|(item, _)| kind.is_none_or(|kind| item.kind == kind))
    }

    /// Tells whether the queue is empty.
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        lock(&self.waiting).items.is_empty()
    }

    /// Accepts items from now on, since there is a connection.
    pub(super) fn open(&self, takes_long_items: bool) {
        let mut waiting = lock(&self.waiting);
        waiting.is_open = true;
        waiting.takes_long_items = takes_long_items;
    }

    /// Drops all items, which may be outdated when the peer is back, and accepts no more.
    pub(super) fn close(&self) {
        *lock(&self.waiting) = Waiting::default();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consensus_core::GroupId;

    use super::*;

    fn item(group: u64, length: usize) -> Item {
        Item { group: GroupId(group), kind: Kind::Message, bytes: Bytes::from(vec![7; length]) }
    }

    // Goal: the items of a thousand groups for one peer go into one frame, and the link is notified
    // once.
    #[test]
    fn groups_share_a_frame() {
        let queue = Queue::new(&Limits::REAL);
        queue.open(false);
        let notifications = (0..1_000).filter(|group| queue.push(vec![item(*group, 25)])).count();
        assert_eq!(notifications, 1);
        let mut frame = Vec::new();
        queue.fill(&mut frame);
        assert!(queue.is_empty());
        assert_eq!(frame.len(), 1_000 * (13 + 25));
        assert!(queue.push(vec![item(1, 25)]), "it has looked, and is told of what comes now");
    }

    // Goal: while only one kind of items may be sent, the others wait. They are sent in order
    // afterwards.
    #[test]
    fn other_kinds_wait() {
        let queue = Queue::new(&Limits::REAL);
        queue.open(false);
        let early = Item { kind: Kind::Release, ..item(2, 5) };
        assert!(queue.push(vec![item(1, 25), early, item(3, 25)]));
        assert!(queue.has_waiting(Some(Kind::Release)));
        let mut frame = Vec::new();
        queue.fill_with(Kind::Release, &mut frame);
        assert_eq!(frame.len(), 13 + 5);
        assert!(!queue.has_waiting(Some(Kind::Release)) && queue.has_waiting(None));
        assert!(queue.push(vec![item(4, 25)]), "the link has looked, and is told again");
        frame.clear();
        queue.fill(&mut frame);
        assert_eq!((frame.len(), queue.is_empty()), (3 * (13 + 25), true));
    }

    // Goal: behind a backlog, a repeated message waits only once. It can be sent again afterwards.
    #[test]
    fn repeats_do_not_pile_up() {
        let queue = Queue::new(&Limits::REAL);
        queue.open(false);
        for _ in 0..2 {
            queue.push(vec![item(1, 1 << 20), item(2, 25), item(3, 25), item(2, 25)]);
            let mut frame = Vec::new();
            queue.fill(&mut frame);
            assert_eq!(frame.len(), 3 * 13 + (1 << 20) + 2 * 25);
        }
    }

    // Goal: the queue of a peer is limited, and items that do not fit are dropped. Without a
    // connection, no items are kept.
    #[test]
    fn waiting_bytes_are_bounded() {
        let queue = Queue::new(&Limits::REAL);
        assert!(!queue.push(vec![item(1, 1)]));
        queue.open(false);
        for group in 0..100 {
            queue.push(vec![item(group, 1 << 20)]);
        }
        let mut frames = 0;
        let mut bytes = 0;
        while !queue.is_empty() {
            let mut frame = Vec::new();
            queue.fill(&mut frame);
            assert!(frame.len() <= FRAME_BYTES_MAX);
            frames += 1;
            bytes += frame.len();
        }
        assert!(bytes <= WAITING_BYTES_MAX && bytes > WAITING_BYTES_MAX - (2 << 20), "{bytes}");
        assert_eq!(frames, 21, "three items of a mebibyte and their heads fill a frame");
        queue.push(vec![item(1, 1)]);
        queue.close();
        assert!(queue.is_empty());
    }
}
