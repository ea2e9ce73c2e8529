//! Synchronization and broadcast: the leader gives each follower its history, and then proposes.

use std::hash::{Hash, Hasher};

use super::{Message, State, Zab, Zxid};
use crate::{
    base::{
        sorted::{SortedMap, SortedSet},
        time::Time,
    },
    contract::{
        error::SubmitError,
        log::Index,
        membership::{change::ChangeError, voters::NodeId},
        process::{Effect, Effects, Input},
        role::advance,
    },
    protocols::raft::{self, Control, Raft, Term},
};

#[derive(Clone, Debug)]
pub(super) struct Broadcast {
    pub(super) replication: raft::Leader,
    /// The followers that have acknowledged the epoch.
    connected: SortedSet<NodeId>,
    /// For each follower that has joined after discovery: where its history then ended.
    joined_with: SortedMap<NodeId, Zxid>,
}

impl Broadcast {
    /// Starts the Raft leader that replicates the log after discovery. The empty entry that it
    /// appends first is Zab's NEWLEADER, whose commit shows that a quorum has the history.
    ///
    /// `histories` has the last zxid of each follower that has acknowledged the epoch. Each gets
    /// the entries after the prefix that it shares with this node. Other nodes must acknowledge
    /// first.
    pub(super) fn begin(
        state: &mut State,
        now: Time,
        histories: &SortedMap<NodeId, Zxid>,
        out: &mut Effects<Zab>,
    ) -> Self {
        let starts = histories
            .iter()
            .map(|(node, last)| (*node, common_prefix(state, *node, *last)))
            .collect();
        let replication = raft::Leader::begin(&mut state.log, now, &starts, &mut state.effects);
        let connected = histories.keys().copied().collect();
        let mut broadcast = Self { replication, connected, joined_with: SortedMap::new() };
        broadcast.flush(state, now, out);
        broadcast
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        self.connected.hash(out);
        self.joined_with.hash(out);
        self.replication.fingerprint(&|node| node, out);
    }

    /// Asks a member that does not follow this node to accept the epoch.
    ///
    /// `has_quorum` makes it follow whatever it has voted, and its answer leads to `on_ack_epoch`.
    /// A leader at rest sends no heartbeats, so it is woken to bring the member up to date.
    pub(super) fn invite(
        &mut self,
        state: &mut State,
        now: Time,
        node: NodeId,
        out: &mut Effects<Zab>,
    ) {
        let is_member = self.replication.progress().any(|(peer, _)| peer == node);
        if is_member {
            state.log.wake(now);
            state.send(node, Message::NewEpoch { epoch: state.epoch(), has_quorum: true }, out);
        }
    }

    /// Connects a follower that acknowledges the epoch after discovery. From here on it gets the
    /// history, and each later proposal after it (ZAB-P06).
    pub(super) fn on_ack_epoch(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        last: Zxid,
        out: &mut Effects<Zab>,
    ) {
        self.connected.insert(from);
        state.log.wake(now);
        // Replication resumes after the last entry that both histories may share.
        let index = common_prefix(state, from, last);
        // On a slow link, heartbeats wait behind entries or the parts of a snapshot. The follower
        // then looks for a leader again and again, and must not get the same data each time. If
        // that data was lost, the answer to a heartbeat shows it.
        let is_repeat = self.joined_with.insert(from, last) == Some(last);
        let is_receiving_snapshot = self.replication.sends_snapshot_beyond(from, index);
        // NEWLEADER alone is as short as a heartbeat, and its repeat brings the commit index sooner.
        let new_leader = self.replication.noop();
        let lacks_commands = index.next() < new_leader || state.last().counter > new_leader;
        let is_data_under_way = (is_repeat && lacks_commands) || is_receiving_snapshot;
        if !is_data_under_way {
            self.replication.resume_after(&state.log, from, index, &mut state.effects);
        }
        self.flush(state, now, out);
    }

    /// Passes an input to the Raft leader, except for what Raft allows and Zab does not: commands
    /// before synchronization has ended, and witnesses. Returns whether this node still leads. If
    /// not, the caller begins an election of Zab in place of the role that Raft has chosen.
    #[inline]
    pub(super) fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Raft>,
        out: &mut Effects<Zab>,
    ) -> bool {
        let mut leads = true;
        match input {
            // This node takes no commands until a quorum has its history.
            Input::Submit(submissions) if state.route().is_none() => {
                state.log.refuse(submissions, &mut state.effects)
            }
            // The node with the latest history must be able to lead, and a witness cannot.
            Input::Control(Control::Change { ticket, change }) if change.makes_witness() => {
                out.push(Effect::Answer {
                    ticket,
                    error: SubmitError::Change(ChangeError::NoWitnesses),
                });
            }
            input => {
                let next_role =
                    advance(&mut self.replication, &mut state.log, now, input, &mut state.effects);
                leads = next_role.is_none();
            }
        }
        self.flush(state, now, out);
        leads
    }

    /// Begins to serve once a quorum has the history, and passes on the effects of the log.
    ///
    /// The log's messages go out as `Sync` before that point, and as `Broadcast` after it. The
    /// change tells a follower that it can route calls to this node.
    #[inline]
    fn flush(&mut self, state: &mut State, now: Time, out: &mut Effects<Zab>) {
        if state.route().is_none() && self.may_serve(state) {
            state.set_route(Some(state.id()), out);
            // This stands for UPTODATE, after which the followers send their calls here.
            self.replication.broadcast_heartbeat(&mut state.log, now, &mut state.effects);
        }
        let is_established = state.route().is_some();
        let wrap = |to, message: raft::Message| {
            if !self.connected.contains(&to) {
                // That node must acknowledge the epoch before it gets anything from the log.
                Message::NewEpoch { epoch: message.term().0, has_quorum: true }
            } else if is_established {
                Message::Broadcast(message)
            } else {
                Message::Sync(message)
            }
        };
        state.flush_with(wrap, out);
    }

    /// Tells whether this node still leads, and has committed NEWLEADER. A leader proposes only
    /// after it has delivered all of the earlier epochs.
    fn may_serve(&self, state: &State) -> bool {
        let is_synchronized = state.log.committed() >= self.replication.noop();
        state.log.leader().is_some() && is_synchronized
    }
}

/// Returns up to where a follower with the zxid `last` keeps its history. If the leader has no
/// entry of that epoch, this may be too far. The follower then refuses, and names an earlier zxid
/// (ZAB-P10).
fn common_prefix(state: &State, follower: NodeId, last: Zxid) -> Index {
    let log = state.log.log();
    let index = log.may_agree(last.counter, Term(last.epoch));
    // The method is only logged. The Raft leader works out what to send from the index.
    let method = if index < log.base() {
        "snapshot"
    } else if index < last.counter {
        "truncation"
    } else {
        "diff"
    };
    tracing::debug!(%follower, %last, %index, method, "synchronizes a follower");
    index
}
