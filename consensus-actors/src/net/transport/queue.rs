//! The queue of all items for one peer, from all groups. They go into one frame, and the link is
//! notified once.
//!
//! The groups of a node share its journal (one write and one fdatasync for all waiting records),
//! its links and its clock. Their items for a peer are collected in one queue
//! (`transport/queue.rs`). The first item notifies the link. All items that are in the queue when
//! the link handles this go into one frame. So the heartbeats of one tick take one frame for each
//! peer.
//!
//! A link that carries less than arrives gets short frames instead, and the groups take turns in
//! them (`fair_queue.rs`).
//!
//! The contact between two nodes is also tracked once for all groups
//! (`transport/failure_detector.rs`). A peer is present while there is a connection to it and
//! frames come from it, at least empty ones. When this changes, each group is informed: a leader
//! probes a peer that is silent, and contacts a peer that is back at once.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Mutex,
    time::Duration,
};

use twox_hash::XxHash3_64;

use super::{
    Item, Kind,
    fair_queue::{FairQueue, Flow, WaitingItem},
    fragments::split_item,
};
use crate::{base::sync::lock, surroundings::Limits};

/// How many bytes may wait for a peer. Further items are dropped, as a network would drop them, and
/// the protocols send them again.
pub(super) const WAITING_BYTES_MAX: usize = 64 << 20;

/// The room in a frame for the node's own report.
const REPORT_BYTES: usize = 64;

/// Writing a frame should take no longer than this, because no later item can pass it.
const FRAME_TIME: Duration = Duration::from_millis(25);

/// The least room in the frames of a slow link.
const SHORT_FRAME_BYTES_MIN: usize = 2 << 10;

/// The items for a peer. Those of one [`Flow`] keep their order.
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    /// The greatest number of bytes of items in a frame.
    room: usize,
    /// Behind so many waiting bytes, the link counts as slow.
    backlog: usize,
}

#[derive(Default)]
struct Waiting {
    /// The items that have come since the last frame.
    items: VecDeque<WaitingItem>,
    /// The items for which earlier frames had no room.
    left_over: FairQueue,
    /// How many bytes the next frame should have at most. A longer item gets a frame of its own.
    frame_target: usize,
    /// The hashes of the messages that were added behind a backlog, and still wait.
    hashes: BTreeSet<u64>,
    bytes: usize,
    /// Whether there is a connection. Without one, items are dropped.
    is_open: bool,
    /// Whether the link was notified and has not handled that yet.
    is_link_notified: bool,
}

impl Waiting {
    /// Adds an item. Behind a backlog, a message is dropped if an equal one waits.
    ///
    /// Protocols repeat what is not answered in time. On a slow link, the repeats would delay all
    /// answers further, until the link carries nothing else.
    fn add(&mut self, item: Item, flow: Flow, backlog: usize) {
        let size = item.size();
        if self.bytes + size > WAITING_BYTES_MAX {
            return tracing::debug!(size, "an item is dropped: no room");
        }
        let is_message = matches!(item.kind, Kind::Message | Kind::ReplicaMessage);
        let has_backlog = self.bytes > backlog.min(self.frame_target);
        let is_checked = is_message && has_backlog;
        let hash = is_checked.then(|| XxHash3_64::oneshot_with_seed(item.group.0, &item.bytes));
        if hash.is_none_or(|hash| self.hashes.insert(hash)) {
            self.bytes += size;
            self.items.push_back(WaitingItem { item, flow, hash });
        }
    }

    /// Writes an item that was taken from the queue into a frame.
    fn send(&mut self, WaitingItem { item, hash, .. }: WaitingItem, frame: &mut Vec<u8>) {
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
            let flow = Flow::of(&item);
            if item.size() <= self.room {
                waiting.add(item, flow, self.backlog);
                continue;
            }
            match split_item(&item, self.room) {
                Some(fragments) => {
                    for fragment in fragments {
                        waiting.add(fragment, flow, self.backlog);
                    }
                }
                None => tracing::error!(
                    group = ?item.group, size = item.size(),
                    "a message is too large to be sent, and is dropped; please report it"
                ),
            }
        }
        !std::mem::replace(&mut waiting.is_link_notified, true)
    }

    /// Moves as many waiting items to `frame` as fit.
    pub(super) fn fill(&self, frame: &mut Vec<u8>) {
        let mut waiting = lock(&self.waiting);
        waiting.is_link_notified = false;
        let do_all_fit = waiting.bytes <= waiting.frame_target && waiting.left_over.is_empty();
        while let Some(next) = waiting.items.pop_front() {
            if do_all_fit {
                waiting.send(next, frame);
            } else {
                waiting.left_over.push(next);
            }
        }
        let frame_end = frame.len() + waiting.frame_target;
        // The first item may exceed the target, or a long one would never be sent.
        let mut room = self.room;
        while let Some(next) = waiting.left_over.pop(room) {
            waiting.send(next, frame);
            room = frame_end.saturating_sub(frame.len());
        }
    }

    /// Adapts the length of frames to the time that the last one has waited for the connection.
    pub(super) fn note_written(&self, bytes: usize, took: Duration) {
        let mut waiting = lock(&self.waiting);
        let fitting = if took > FRAME_TIME {
            (bytes as u128 * FRAME_TIME.as_micros() / took.as_micros()) as usize
        } else {
            waiting.frame_target + bytes / 2
        };
        waiting.frame_target = fitting.max(SHORT_FRAME_BYTES_MIN).min(self.room);
    }

    /// Moves as many items of one kind to `frame` as fit. The others stay in the queue, and so
    /// does all that [`Self::fill`] has left over.
    pub(super) fn fill_with(&self, kind: Kind, frame: &mut Vec<u8>) {
        let mut waiting = lock(&self.waiting);
        waiting.is_link_notified = false;
        let mut room = self.room;
        for next in std::mem::take(&mut waiting.items) {
            let size = next.item.size();
            if next.item.kind == kind && size <= room {
                room -= size;
                waiting.send(next, frame);
            } else {
                waiting.items.push_back(next);
            }
        }
    }

    /// Tells whether items wait, of one kind if `kind` is given. The next item notifies the link
    /// again.
    pub(super) fn has_waiting(&self, kind: Option<Kind>) -> bool {
        let mut waiting = lock(&self.waiting);
        waiting.is_link_notified = false;
        match kind {
            Some(kind) => waiting.items.iter().any(|next| next.item.kind == kind),
            None => waiting.bytes > 0,
        }
    }

    /// Tells whether the queue is empty.
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        lock(&self.waiting).bytes == 0
    }

    /// Accepts items from now on, since there is a connection.
    pub(super) fn open(&self) {
        let mut waiting = lock(&self.waiting);
        waiting.is_open = true;
        waiting.frame_target = self.room;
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
    use crate::config::constants::FRAME_BYTES_MAX;

    fn item(group: u64, length: usize) -> Item {
        Item { group: GroupId(group), kind: Kind::Message, bytes: Bytes::from(vec![7; length]) }
    }

    // Goal: the items of a thousand groups for one peer go into one frame, and the link is notified
    // once.
    #[test]
    fn groups_share_a_frame() {
        let queue = Queue::new(&Limits::REAL);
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
        let queue = Queue::new(&Limits::REAL);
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

    // Goal: behind a backlog, a repeated message waits only once. It can be sent again afterwards.
    #[test]
    fn repeats_do_not_pile_up() {
        let queue = Queue::new(&Limits::REAL);
        queue.open();
        for _ in 0..2 {
            queue.push(vec![item(1, 1 << 20), item(2, 25), item(3, 25), item(2, 25)]);
            let mut frame = Vec::new();
            queue.fill(&mut frame);
            assert_eq!(frame.len(), 3 * 13 + (1 << 20) + 2 * 25, "a repeat waits too");
        }
    }

    // Goal: on a slow link, other groups and calls pass the backlog of a group, and frames become
    // long again when the link is fast.
    #[test]
    fn flows_take_turns_on_a_slow_link() {
        let queue = Queue::new(&Limits::REAL);
        queue.open();
        queue.note_written(100_000, Duration::from_secs(1));
        queue.push((10_000..11_000).map(|length| item(1, length)).collect());
        queue.push(vec![item(2, 25), Item { kind: Kind::Response, ..item(1, 30) }]);
        let mut lengths = Vec::new();
        while !queue.is_empty() {
            let mut frame = Vec::new();
            queue.fill(&mut frame);
            queue.note_written(frame.len(), Duration::ZERO);
            lengths.push(frame.len());
        }
        assert_eq!(lengths[..3], [2 * 13 + 25 + 30, 13 + 10_000, 13 + 10_001]);
        assert!(lengths.len() < 25, "{lengths:?}");
    }

    // Goal: the fragments of two items do not mix, and no item passes a fragment of its own flow.
    #[test]
    fn fragments_keep_their_order() {
        let fragment = |group, length| Item { kind: Kind::Fragment, ..item(group, length) };
        let mut queue = FairQueue::default();
        for item in [fragment(1, 100), fragment(1, 101), fragment(2, 50), item(2, 1), item(3, 2)] {
            queue.push(WaitingItem { flow: Flow::of(&item), item, hash: None });
        }
        let lengths = std::iter::from_fn(|| Some(queue.pop(usize::MAX)?.item.bytes.len()));
        assert_eq!(Vec::from_iter(lengths), [2, 100, 101, 50, 1]);
    }

    // Goal: the queue of a peer is limited, and items that do not fit are dropped. Without a
    // connection, no items are kept.
    #[test]
    fn waiting_bytes_are_bounded() {
        let queue = Queue::new(&Limits::REAL);
        assert!(!queue.push(vec![item(1, 1)]));
        queue.open();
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
