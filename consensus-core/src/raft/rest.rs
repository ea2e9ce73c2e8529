//! Whether a replica is at rest, that is, without heartbeats and election timer, and what wakes it.
//! `quiescence.rs` describes how a group comes to rest.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use super::{Control, Raft, message::Message, snapshot_result::SnapshotResult, state::State};
use crate::{members::NodeId, process::Input, snapshot::Report, time::Time};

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
    pub(super) fn is_present(&self, node: NodeId) -> bool {
        !self.rest.silent.contains(&node)
    }

    /// Puts this replica at rest. It gets no more ticks, so work that waits for them is finished
    /// here.
    pub(super) fn quiesce(&mut self) {
        self.rest.is_on = true;
        self.log.clean_up();
    }

    /// Wakes this replica if it is at rest.
    pub(super) fn wake(&mut self, now: Time) {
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
