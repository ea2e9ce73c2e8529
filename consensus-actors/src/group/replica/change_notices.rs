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
    /// The node that was last asked for a notice.
    asked: Option<NodeId>,
    /// When to ask that node again. A new leader is asked at once.
    ask_again_at: Time,
}

impl ReplicaHost {
    /// Takes a peer's request for a notice ([`Kind::Watch`]), or a notice for this node.
    pub(crate) fn on_change_notice(&mut self, from: NodeId, kind: Kind, index: Index) {
        if kind == Kind::Watch {
            self.notices.waiting.insert(from, index);
        } else {
            self.notices.known = index;
            self.notices.ask_again_at = self.context.clock.now() + SPACING;
            self.context.group_status.feed.poll_now();
        }
    }

    /// Asks the leader for a notice when it has applied more than this node knows of.
    pub(super) fn ask_for_notice(&mut self, now: Time) {
        let Some(leader) = self.server.leader() else { return };
        let is_new_leader = self.notices.asked != Some(leader);
        if is_new_leader || now >= self.notices.ask_again_at {
            self.notices.asked = Some(leader);
            self.notices.ask_again_at = now + REPEAT_AFTER;
            self.post(leader, Kind::Watch, self.notices.known.0.to_le_bytes().into());
        }
    }

    /// Sends a notice to each waiting peer that is behind. The others go on waiting.
    pub(super) fn send_notices(&mut self) {
        let applied = self.replica().applied();
        for (peer, known) in std::mem::take(&mut self.notices.waiting) {
            if applied > known {
                self.post(peer, Kind::Applied, applied.0.to_le_bytes().into());
            } else {
                self.notices.waiting.insert(peer, known);
            }
        }
    }
}
