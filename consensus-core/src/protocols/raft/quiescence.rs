//! Groups at rest: the leader of an idle group announces this to its followers and stops its
//! heartbeats.
//!
//! Followers at rest have no election timer. They assume that the leader is alive while its node
//! answers. The host checks each node once for all groups. A group wakes on:
//! * a command, a read or another request at its leader;
//! * a message that is not an answer;
//! * a report that the leader's node does not answer;
//! * a report that a follower's node does not answer, since the leader must then check that it
//!   still has a majority.
//!
//! A replica that wakes without a reason asks the other replicas. This wakes the leader, and its
//! next heartbeats reset the election timers.
//!
//! Safety does not depend on rest. A follower at rest counts its leader as last seen when rest
//! began. The exception is a campaign of another replica while the leader's node answers: the
//! follower is then as loyal as if heartbeats had continued.
//!
//! Whether a replica is at rest, that is, without heartbeats and election timer, and what wakes it.
//! `quiescence.rs` describes how a group comes to rest.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use super::{
    Control, Raft,
    check_quorum::CheckQuorum,
    follower::Follower,
    leader::Leader,
    message::{Message, SnapshotResult},
    state::State,
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Input},
        quorum::Tally,
    },
    storage::snapshot::Report,
};

/// The leader's steps towards rest.
#[derive(Clone, Debug, Default)]
pub(super) struct Quiescence {
    /// How many heartbeats in a row were sent while the group was idle.
    idle: u8,
    /// The followers that are at rest.
    agreed: BTreeSet<NodeId>,
    /// Whether the leader was at rest at its last check.
    rested: bool,
}

/// After how many heartbeats of an idle group the leader proposes rest. This keeps groups awake
/// that are used now and then.
const IDLE_HEARTBEATS: u8 = 8;

impl Quiescence {
    pub(super) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { idle, agreed, rested } = self;
        (idle, agreed.iter().copied().map(name).collect::<BTreeSet<_>>(), rested).hash(out);
    }

    /// Notes that a heartbeat is being sent, which wakes followers at rest.
    pub(super) fn wake(&mut self) {
        self.agreed.clear();
    }

    /// Starts to count again, since the group is not idle.
    pub(super) fn note_activity(&mut self) {
        self.idle = 0;
        self.agreed.clear();
    }
}

impl Follower {
    /// Handles the leader's announcement that the group is idle.
    pub(super) fn on_rest(
        &mut self,
        state: &mut State,
        leader: NodeId,
        commit: Index,
        out: &mut Effects<Raft>,
    ) {
        let term = state.term();
        state.commit_to(commit.min(state.log.last_index()), |_| None, out);
        // If the leader's node does not answer, the message is an old one. A follower that has work
        // to do, or lacks entries, does not agree.
        let agrees = state.config.rests() && state.is_present(leader);
        let has_all = state.committed() >= commit && !state.is_lost();
        let takes_more = !state.storage_full() && !state.behind;
        let is_idle =
            self.reads.is_empty() && state.transfers_to().is_none() && state.log.is_cleaned_up();
        if !agrees || !has_all || !takes_more || !is_idle {
            state.reply_heartbeat(leader, 0, false, out);
            state.ask_for_snapshot_if_lost(leader, out);
            return;
        }
        state.quiesce();
        state.reply(leader, Message::RestReply { term, commit }, out);
    }
}

impl Leader {
    /// Tells whether the group is idle: everything is committed, all reachable followers have all
    /// entries, and they form a majority together with this leader.
    fn is_idle(&self, state: &State) -> bool {
        let last = state.log.last_index();
        let settled = state.committed() == last && state.stable() == last && last >= self.noop;
        // The reads of followers count too: only heartbeats repeat a round that was lost.
        let free = self.reads.is_idle() && !state.storage_full() && !state.behind;
        let stays = state.transfers_to().is_none()
            && !state.may_be_succeeded()
            && !self.has_preferred_follower(state)
            && self.changes.is_at_rest();
        settled && free && stays && state.log.is_cleaned_up() && self.all_present(state, last)
    }

    fn all_present(&self, state: &State, last: Index) -> bool {
        let mut tally = Tally::default();
        tally.count(state.id(), true);
        let mut present = self.progress.iter().filter(|(peer, _)| state.is_present(**peer));
        present.all(|(peer, progress)| {
            tally.count(*peer, true);
            progress.matched() == last && progress.snapshot_in_transfer().is_none()
        }) && state.membership().verdict(&tally) == crate::contract::quorum::Verdict::Won
    }

    /// Announces that the group is idle, if it has been for a while. Returns false if a heartbeat
    /// must be sent instead.
    pub(super) fn announce_rest(&mut self, state: &State, out: &mut Effects<Raft>) -> bool {
        if !state.config.rests() || !self.is_idle(state) {
            self.quiescence.note_activity();
            return false;
        }
        if self.quiescence.idle < IDLE_HEARTBEATS {
            self.quiescence.idle += 1;
            return false;
        }
        let term = state.term();
        let commit = state.committed();
        for (peer, progress) in &self.progress {
            // An unreachable follower that lacks entries may commit only those that it is known to
            // have.
            let message = if progress.matched() == commit {
                Message::Rest { term, commit }
            } else {
                self.heartbeat(state, progress)
            };
            out.push(Effect::Send { to: state.config.peer(*peer), message, after: None });
        }
        true
    }

    /// Notes that a follower is at rest. Once all reachable followers are, the leader is, too.
    pub(super) fn on_rest_reply(&mut self, state: &mut State, from: NodeId, commit: Index) {
        if self.quiescence.idle < IDLE_HEARTBEATS || commit != state.log.last_index() {
            return;
        }
        self.quiescence.agreed.insert(from);
        let mut present = self.progress.keys().filter(|peer| state.is_present(**peer));
        let agreed = present.all(|peer| self.quiescence.agreed.contains(peer));
        if agreed && self.is_idle(state) {
            state.quiesce();
            self.quiescence.rested = true;
        }
    }

    /// Resets the counters if the leader was woken. The check for a majority starts again, and
    /// followers whose nodes answered all the time count as seen throughout.
    pub(super) fn wake(&mut self, state: &State, now: Time) {
        if !self.quiescence.rested || state.is_at_rest() {
            return;
        }
        self.quiescence = Quiescence::default();
        self.check_quorum = CheckQuorum::begin(now, state.config.election_timeout());
        self.refresh_last_answers(state, now);
    }
}

/// Whether a replica is at rest, and which nodes do not answer.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest {
    pub(super) is_on: bool,
    /// Nodes that do not answer.
    silent: BTreeSet<NodeId>,
}

impl Rest {
    pub(super) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { is_on, silent } = self;
        (is_on, silent.iter().copied().map(name).collect::<BTreeSet<_>>()).hash(out);
    }
}

impl State {
    /// Tells whether the group is at rest, as far as this replica knows. Such a replica only waits
    /// to be woken.
    pub fn is_at_rest(&self) -> bool {
        self.rest.is_on
    }

    fn note_presence(&mut self, input: &Input<Raft>) {
        match input {
            Input::Control(Control::Silent(node)) => {
                self.rest.silent.insert(*node);
            }
            Input::Control(Control::Alive(node)) => {
                self.rest.silent.remove(node);
            }
            _ => {}
        }
    }

    /// Tells whether a node answers, according to the host.
    pub(crate) fn is_present(&self, node: NodeId) -> bool {
        !self.rest.silent.contains(&node)
    }

    /// Puts this replica at rest. It gets no more ticks, so work that waits for them is finished
    /// here.
    pub(super) fn quiesce(&mut self) {
        self.rest.is_on = true;
        self.log.clean_up();
    }

    /// Wakes this replica if it is at rest.
    pub(crate) fn wake(&mut self, now: Time) {
        if std::mem::take(&mut self.rest.is_on) {
            self.reset_election_timer(now);
        }
    }

    /// Notes which nodes answer, and wakes this replica if it is at rest and the input concerns the
    /// group.
    pub(super) fn wake_on(&mut self, now: Time, input: &Input<Raft>) {
        self.note_presence(input);
        if !self.rest.is_on {
            return;
        }
        let leads = self.leader() == Some(self.id());
        match input {
            Input::Tick | Input::Persisted { .. } => {}
            // A replica that lost its state must request a snapshot.
            Input::Snapshot(report) => {
                if matches!(report, Report::Lost) {
                    self.wake(now);
                }
            }
            Input::Control(Control::Silent(node)) if self.leader() == Some(*node) => {
                self.rest.is_on = false;
                // The host reports a node after about one timeout without answers.
                self.shorten_election_timer(now);
            }
            // Reports about nodes concern only the leader.
            Input::Control(
                Control::Silent(_)
                | Control::Alive(_)
                | Control::StorageFull(_)
                | Control::Behind(_),
            ) => self.rest.is_on &= !leads,
            // A follower may be able to answer reads alone.
            Input::Control(Control::Read(_)) => self.rest.is_on &= !leads,
            Input::Submit(_) | Input::Control(_) => self.wake(now),
            Input::Receive { from, message } => {
                let wants = matches!(
                    message,
                    Message::SnapshotReply { result: SnapshotResult::Wanted { .. }, .. }
                );
                if message.is_reply() && !wants || !self.is_admissible(*from, message) {
                    return;
                }
                self.rest.is_on = false;
                if self.leader() == Some(*from) {
                    self.reset_election_timer(now);
                } else if !leads {
                    // The leader's node answers, so the leader counts as alive until now.
                    self.on_leader_message(now);
                }
            }
        }
    }
}
