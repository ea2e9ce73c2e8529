//! Tells a node that has streams of a region, but no replica, when the region has changed. Its
//! streams then ask the leader.

use std::time::Duration;

use consensus_core::{Index, NodeId, Time, sorted::SortedMap};

use super::ReplicaHost;
use crate::net::transport::Kind;

/// When a request is repeated, since it or its answer may be lost.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// The least time between a notice and the next request.
const SPACING: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct ChangeNotices {
    /// The peers that wait for a notice, each with the index that it knows.
    pub(super) waiting: SortedMap<NodeId, Index>,
    /// The index of the last notice to this node.
    known: Index,
    /// The node that was asked last, and when to ask it again.
    asked: (Option<NodeId>, Time),
}

impl ReplicaHost {
    pub(crate) fn on_change_notice(&mut self, from: NodeId, kind: Kind, index: Index) {
        if kind == Kind::Watch {
            self.notices.waiting.insert(from, index);
        } else {
            (self.notices.known, self.notices.asked.1) =
                (index, self.context.clock.now() + SPACING);
            self.context.group_status.feed.poll_now();
        }
    }

    pub(super) fn ask_for_notice(&mut self, now: Time) {
        let (asked, again_at) = self.notices.asked;
        if let Some(leader) =
            self.server.leader().filter(|it| asked != Some(*it) || now >= again_at)
        {
            self.notices.asked = (Some(leader), now + REPEAT_AFTER);
            self.post(leader, Kind::Watch, self.notices.known.0.to_le_bytes().into());
        }
    }

    pub(super) fn send_notices(&mut self) {
        let applied = self.replica().applied();
        for (peer, known) in std::mem::take(&mut self.notices.waiting) {
            match applied > known {
                true => self.post(peer, Kind::Applied, applied.0.to_le_bytes().into()),
                false => _ = self.notices.waiting.insert(peer, known),
            }
        }
    }
}
