//! Whether a leader still has a majority that follows it (dissertation 6.2).

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
    time::Duration,
};

use crate::{
    base::time::Time,
    contract::membership::{Membership, voters::NodeId},
};

/// The followers that have answered the leader since its last check.
#[derive(Clone, Debug)]
pub(super) struct CheckQuorum {
    answered: BTreeSet<NodeId>,
    due: Time,
}

impl CheckQuorum {
    /// Starts to record answers. The first check is due after `period`.
    pub(super) fn begin(now: Time, period: Duration) -> Self {
        Self { answered: BTreeSet::new(), due: now + period }
    }

    /// Notes that a follower answered.
    pub(super) fn note_answer(&mut self, follower: NodeId) {
        self.answered.insert(follower);
    }

    /// Checks, if due, whether a majority under `membership` has answered since the last check.
    /// Returns false if not, and `grace` has passed too. The leader counts itself if it is a voter.
    pub(super) fn has_majority(
        &mut self,
        now: Time,
        period: Duration,
        grace: Duration,
        (leader, membership): (NodeId, &Membership),
    ) -> bool {
        if now < self.due {
            return true;
        }
        let has_majority =
            membership.reached_by_majority(|node| node == leader || self.answered.contains(&node));
        if has_majority {
            *self = Self::begin(now, period);
        }
        has_majority || now < self.due + grace
    }

    pub(super) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { answered, due: _ } = self;
        answered.iter().copied().map(name).collect::<BTreeSet<_>>().hash(out);
    }
}
