//! The election timer (5.2), and why voters stick to a live leader (dissertation 4.2.3).

use super::{
    message::{Message, Term},
    state::State,
};
use crate::{base::time::Time, protocols::leadership::ElectionTimer};

/// Proof that the election timer ran out.
#[derive(Clone, Debug)]
pub(super) struct TimedOut(());

/// The times that decide when a replica gives up its leader.
#[derive(Clone, Debug)]
pub(super) struct Timer {
    election: ElectionTimer,
    /// When the last message of a leader arrived. Not persisted.
    last_leader_message: Option<Time>,
}

impl Timer {
    /// Makes an expired timer.
    pub(super) fn new(seed: u64, now: Time) -> Self {
        Self { election: ElectionTimer::new(seed, now), last_leader_message: None }
    }
}

impl State {
    /// Draws a new timeout, from T to 2T for a replica of the default priority (5.2).
    pub(super) fn reset_election_timer(&mut self, now: Time) {
        let (shortest, spread) = self.config.election_timeouts();
        self.timer.election.reset(now + shortest, spread);
    }

    /// Draws a new timeout that is shorter by T, since the replica has already waited for T.
    pub(super) fn shorten_election_timer(&mut self, now: Time) {
        let (shortest, spread) = self.config.election_timeouts();
        let waited = self.config.election_timeout();
        self.timer.election.reset(now + shortest.saturating_sub(waited), spread);
    }

    /// Notes a message of the current term's leader.
    pub(crate) fn on_leader_message(&mut self, now: Time) {
        self.timer.last_leader_message = Some(now);
        self.reset_election_timer(now);
    }

    /// Tells whether this replica refuses other candidates: it leads, or has received a message of
    /// a leader within the shortest election timeout (dissertation 4.2.3). It refuses them
    /// even if it knows that this leader has stepped down, since a lease may depend on it.
    pub(super) fn refuses_other_candidates(&self, now: Time) -> bool {
        let leads = self.leader() == Some(self.id());
        self.config.check_quorum() && (leads || self.heard_leader_recently(now))
    }

    /// Tells whether a message of a leader arrived within the shortest election timeout.
    pub(crate) fn heard_leader_recently(&self, now: Time) -> bool {
        self.timer.last_leader_message.is_some_and(|at| now < at + self.config.election_timeout())
    }

    /// Assumes after a restart that a leader was alive until the previous process ended: that
    /// process may have promised to refuse other candidates (RAFT-P20).
    pub(super) fn assume_live_leader(&mut self, now: Time) {
        // A replica that was a candidate in the current term has followed no other leader in it. If
        // it is also the only voter, it need not wait.
        let alone = self.membership().is_alone(self.id());
        let own = Some(self.id());
        let has_promised = self.term() > Term::default() && !(alone && self.voted_for() == own);
        if has_promised {
            self.timer.last_leader_message = Some(now);
        }
    }

    /// Tells whether this replica ignores a campaign because its leader is alive. Exempt is a
    /// candidate that the leader told to campaign, if its log is up to date (dissertation 4.2.3).
    pub(super) fn ignores_campaign(&self, campaign: &Message, now: Time) -> bool {
        let Message::Vote { last_index, last_term, transfer, .. } = campaign else { return false };
        let electable = self.is_up_to_date(*last_index, *last_term);
        let entitled = *transfer && electable;
        !entitled && self.refuses_other_candidates(now)
    }

    /// Tells whether the election timer ran out.
    pub(crate) fn has_election_timed_out(&self, now: Time) -> bool {
        self.timer.election.has_run_out(now)
    }

    /// Proves that the election timer ran out, if it did and the replica may campaign. A replica
    /// that is unfit to lead does not campaign.
    pub(super) fn timed_out(&self, now: Time) -> Option<TimedOut> {
        let campaigns = self.has_election_timed_out(now)
            && self.may_campaign()
            && self.effective_priority().is_some();
        // While the leader is alive, the replica may not vote for itself either. The timer may have
        // been shortened.
        let bound = self.config.check_quorum() && self.heard_leader_recently(now);
        (campaigns && !bound).then_some(TimedOut(()))
    }
}
