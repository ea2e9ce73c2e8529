//! Lets the flows on a slow link take turns, so that one with much data delays no other.
//!
//! This is self-clocked fair queueing (Golestani, 1994). Its clock counts the bytes that a flow
//! with a backlog has sent. Each item is due when its flow would have sent it by that clock.

use std::collections::BTreeMap;

use consensus_core::GroupId;

use super::{Item, Kind};

/// Items that keep their order: the calls of a group and their answers, or all its other items.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Flow {
    group: GroupId,
    has_calls: bool,
}

impl Flow {
    pub(super) fn of(item: &Item) -> Self {
        let has_calls = matches!(item.kind, Kind::Request | Kind::Response | Kind::Trace);
        Self { group: item.group, has_calls }
    }
}

pub(super) struct WaitingItem {
    pub(super) item: Item,
    /// A fragment has the flow of its whole item.
    pub(super) flow: Flow,
    /// Identifies a message whose copies are dropped while it waits.
    pub(super) hash: Option<u64>,
}

#[derive(Default)]
pub(super) struct FairQueue {
    items: BTreeMap<(u64, Flow), WaitingItem>,
    clock: u64,
    /// When the last item of each flow is due.
    flow_ends: BTreeMap<Flow, u64>,
    /// When the last fragment is due. A peer joins the fragments of one item at a time.
    fragments_end: u64,
}

impl FairQueue {
    pub(super) fn push(&mut self, waiting: WaitingItem) {
        let size = waiting.item.size() as u64;
        let flow_end = self.flow_ends.entry(waiting.flow).or_insert(self.clock);
        *flow_end += size;
        if waiting.item.kind == Kind::Fragment {
            self.fragments_end = (self.fragments_end + size).max(*flow_end);
            *flow_end = self.fragments_end;
        }
        self.items.insert((*flow_end, waiting.flow), waiting);
    }

    /// Removes the item that is due first, unless it is larger than `room`.
    pub(super) fn pop(&mut self, room: usize) -> Option<WaitingItem> {
        let first = self.items.first_entry().filter(|first| first.get().item.size() <= room)?;
        let ((due, flow), waiting) = first.remove_entry();
        self.clock = due;
        if self.flow_ends.get(&flow) == Some(&due) {
            self.flow_ends.remove(&flow);
        }
        Some(waiting)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}
