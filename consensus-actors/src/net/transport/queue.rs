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

use std::{collections::VecDeque, sync::Mutex};

use super::{Item, Kind};
use crate::{base::sync::lock, config::constants::FRAME_BYTES_MAX};

/// How many bytes may wait for a peer. Further items are dropped, as a network would drop them, and
/// the protocols send them again.
pub(super) const WAITING_BYTES_MAX: usize = 64 << 20;

/// The greatest number of bytes of items in a frame. The rest is room for the node's own report.
pub(super) const ITEMS_BYTES_MAX: usize = FRAME_BYTES_MAX - 64;

/// The items for a peer, in order.
#[derive(Default)]
pub(crate) struct Queue(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    items: VecDeque<Item>,
    bytes: usize,
    /// Whether there is a connection. Without one, items are dropped.
    is_open: bool,
    /// Whether the link was notified and has not handled that yet.
    is_link_notified: bool,
}

impl Queue {
    /// Adds as many items as there is room for. Returns true if the link must be notified.
    pub(crate) fn push(&self, items: Vec<Item>) -> bool {
        let mut waiting = lock(&self.0);
        if !waiting.is_open {
            return false;
        }
        for item in items {
            let size = item.size();
            if size > ITEMS_BYTES_MAX {
                tracing::error!(
                    group = ?item.group, size, limit = ITEMS_BYTES_MAX,
                    "a message is too large to be sent, and is dropped; update all nodes, and if \
                     that does not help, please report it"
                );
                continue;
            }
            if waiting.bytes + size > WAITING_BYTES_MAX {
                tracing::debug!(size, "an item is dropped: no room");
                continue;
            }
            waiting.bytes += size;
            waiting.items.push_back(item);
        }
        !std::mem::replace(&mut waiting.is_link_notified, true)
    }

    /// Moves as many waiting items to `frame` as fit.
    pub(super) fn fill(&self, frame: &mut Vec<u8>) {
        let mut waiting = lock(&self.0);
        waiting.is_link_notified = false;
        let mut room = ITEMS_BYTES_MAX;
        while let Some(item) = waiting.items.front()
            && item.size() <= room
        {
            let size = item.size();
            room -= size;
            item.encode(frame);
            waiting.bytes -= size;
            waiting.items.pop_front();
        }
    }

    /// Moves as many items of one kind to `frame` as fit. The others stay in the queue.
    pub(super) fn fill_with(&self, kind: Kind, frame: &mut Vec<u8>) {
        let mut waiting = lock(&self.0);
        waiting.is_link_notified = false;
        let mut room = ITEMS_BYTES_MAX;
        for item in std::mem::take(&mut waiting.items) {
            let size = item.size();
            if item.kind == kind && size <= room {
                room -= size;
                item.encode(frame);
                waiting.bytes -= size;
            } else {
                waiting.items.push_back(item);
            }
        }
    }

    /// Tells whether items wait, of one kind if `kind` is given. The next item notifies the link
    /// again.
    pub(super) fn has_waiting(&self, kind: Option<Kind>) -> bool {
        let mut waiting = lock(&self.0);
        waiting.is_link_notified = false;
        waiting.items.iter().any(|item| kind.is_none_or(|kind| item.kind == kind))
    }

    /// Tells whether the queue is empty.
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        lock(&self.0).items.is_empty()
    }

    /// Accepts items from now on, since there is a connection.
    pub(super) fn open(&self) {
        lock(&self.0).is_open = true;
    }

    /// Drops all items, which may be outdated when the peer is back, and accepts no more.
    pub(super) fn close(&self) {
        *lock(&self.0) = Waiting::default();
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
        let queue = Queue::default();
        queue.open();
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
        let queue = Queue::default();
        queue.open();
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

    // Goal: the queue of a peer is limited, and items that do not fit are dropped. Without a
    // connection, no items are kept.
    #[test]
    fn waiting_bytes_are_bounded() {
        let queue = Queue::default();
        assert!(!queue.push(vec![item(1, 1)]));
        queue.open();
        for _ in 0..100 {
            queue.push(vec![item(1, 1 << 20)]);
        }
        let (mut frames, mut bytes) = (0, 0);
        while !queue.is_empty() {
            let mut frame = Vec::new();
            queue.fill(&mut frame);
            assert!(frame.len() <= FRAME_BYTES_MAX);
            (frames, bytes) = (frames + 1, bytes + frame.len());
        }
        assert!(bytes <= WAITING_BYTES_MAX && bytes > WAITING_BYTES_MAX - (2 << 20), "{bytes}");
        assert_eq!(frames, 21, "three items of a mebibyte and their heads fill a frame");
        queue.push(vec![item(1, 1)]);
        queue.close();
        assert!(queue.is_empty());
    }
}
