//! Leader stickiness ("loyalty"): for how long an acceptor refuses other ballots after a message
//! from a leader.
//!
//! Leases depend on it (rule 9 of the leader's reads). It also keeps a node that was cut off for a
//! while from disturbing the leader when it returns.

use crate::{
    base::time::Time,
    protocols::multi_paxos::{ballot::Ballot, config::Config},
};

/// The leader from which an acceptor has received a message last, and when.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaderStickiness {
    heard: Option<(Ballot, Time)>,
}

impl LeaderStickiness {
    /// Starts after a restart. What the previous run promised to which leader is unknown, except
    /// for the last ballot. So the acceptor assumes that it has just received a message from that
    /// ballot's leader (MPX-P06).
    pub(super) fn begin(promised: Option<Ballot>, now: Time) -> Self {
        Self { heard: promised.map(|ballot| (ballot, now)) }
    }

    /// Notes a message from the leader of a ballot.
    pub(super) fn note_leader(&mut self, ballot: Ballot, now: Time) {
        self.heard = Some((ballot, now));
    }

    /// Returns whether to refuse a ballot. That is so if a message from another node's leader came
    /// within the shortest election timeout. The exception is a campaign that this leader or a
    /// later one has requested: `transfer` is that leader's ballot.
    pub(super) fn refuses(
        &self,
        config: &Config,
        ballot: Ballot,
        transfer: Option<Ballot>,
        now: Time,
    ) -> bool {
        let Some((heard, at)) = self.heard else { return false };
        let is_ordered = transfer.is_some_and(|told| told >= heard);
        heard.node != ballot.node && !is_ordered && now < at + config.election_timeout()
    }
}
