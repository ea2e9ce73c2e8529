//! The messages that a leader sends on its own to its followers (5.3): entries and heartbeats.

use super::{
    Raft, Term,
    leader::Leader,
    log::TermAt,
    message::{Entry, Message},
    progress::Progress,
    state::State,
};
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    storage::snapshot::Order,
};

impl Leader {
    /// Returns the last index at which a follower's log is known to agree.
    pub(super) fn matched(&self, follower: NodeId) -> Index {
        self.progress.get(&follower).map_or(Index::ZERO, Progress::matched)
    }

    /// Starts to replicate to members that a new configuration added.
    pub(super) fn add_progress(&mut self, state: &State, out: &mut Effects<Raft>) {
        let last = state.log.last_index();
        for peer in state.peers() {
            let progress = self.progress.entry(peer).or_insert_with(|| Progress::new(last));
            replicate(state, peer, progress, out);
        }
    }

    /// Stops replicating to nodes that are no longer members.
    pub(super) fn remove_progress(&mut self, state: &mut State) {
        let (_, membership) = state.configurations.latest();
        state.lease.retain_members(|peer| membership.is_member(peer));
        self.progress.retain(|peer, _| state.membership().is_member(*peer));
    }

    pub(super) fn replicate_all(&mut self, state: &State, out: &mut Effects<Raft>) {
        for (peer, progress) in &mut self.progress {
            replicate(state, *peer, progress, out);
        }
    }

    /// Sends newly committed entries to the learners.
    pub(super) fn replicate_to_learners(&mut self, state: &State, out: &mut Effects<Raft>) {
        for learner in state.membership().learners() {
            if let Some(progress) = self.progress.get_mut(&learner) {
                replicate(state, learner, progress, out);
            }
        }
    }

    /// Handles a report that a peer can no longer be reached, or can be reached again.
    pub(super) fn on_reach(
        &mut self,
        state: &State,
        peer: NodeId,
        reached: bool,
        out: &mut Effects<Raft>,
    ) {
        let Some(progress) = self.progress.get_mut(&peer) else { return };
        if reached {
            progress.on_alive();
            replicate(state, peer, progress, out);
        } else {
            progress.on_silent();
        }
    }

    pub(crate) fn broadcast_heartbeat(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Raft>,
    ) {
        self.start_lease_round(state, now);
        self.heartbeat_due = now + state.config.heartbeat();
        self.quiescence.wake();
        for (peer, progress) in &self.progress {
            let message = self.heartbeat(state, progress);
            out.push(Effect::Send { to: state.config.peer(*peer), message, after: None });
        }
    }

    /// Sends a follower the commit index, if that has risen since it was last sent in this way.
    pub(super) fn announce_commit(
        &mut self,
        state: &State,
        follower: NodeId,
        out: &mut Effects<Raft>,
    ) {
        let progress = self.progress.get_mut(&follower);
        let has_risen =
            progress.is_some_and(|progress| progress.note_announcement(state.committed()));
        if has_risen && let Some(progress) = self.progress.get(&follower) {
            let message = self.heartbeat(state, progress);
            out.push(Effect::Send { to: state.config.peer(follower), message, after: None });
        }
    }

    /// Tells the followers that have the whole log that it is committed. It waits for a tick, because
    /// a further command often comes first, and its Append carries the commit index.
    pub(super) fn announce_last_commit(&mut self, state: &State, out: &mut Effects<Raft>) {
        let last = state.log.last_index();
        if !state.config.announces_commits() || self.commit_at_tick < last {
            return;
        }
        for follower in state.peers() {
            if self.matched(follower) == last {
                self.announce_commit(state, follower, out);
            }
        }
    }

    /// Makes the heartbeat for a follower with this progress.
    pub(super) fn heartbeat(&self, state: &State, progress: &Progress) -> Message {
        let commit = state.committed().min(progress.matched());
        Message::Heartbeat { term: state.term(), commit, round: self.reads.round() }
    }
}

impl State {
    /// Returns the last index that may be sent to `peer`.
    ///
    /// Learners are sent committed entries only. Otherwise a learner could be the only node with
    /// the last entries of a lost leader. Its log would be longer than all others, so it would
    /// refuse its vote to every candidate. A candidate whose log already makes the learner a voter
    /// may need that vote. The learner itself could not campaign, since in its own log it is not a
    /// voter yet.
    fn last_sendable_index(&self, peer: NodeId) -> Index {
        if self.membership().is_learner(peer) { self.committed() } else { self.log.last_index() }
    }
}

/// Sends `peer` the entries that it lacks, as far as its window allows.
pub(super) fn replicate(
    state: &State,
    peer: NodeId,
    progress: &mut Progress,
    out: &mut Effects<Raft>,
) {
    let window = state.config.window();
    // Most answers of a follower leave nothing to send.
    if !progress.may_send(state.log.last_index(), window)
        && progress.snapshot_in_transfer().is_none()
    {
        return;
    }
    let last = state.last_sendable_index(peer);
    let strips = state.strips_commands_for(peer);
    let membership = state.membership();
    // This learner is to become a witness, but that is not committed yet. It gets no commands,
    // since it would not keep them.
    if membership.is_learner(peer) && membership.is_witness(peer) && !strips {
        return;
    }
    let needs_no_body = strips;
    // The follower has become a witness during the transfer, and no longer needs the snapshot's
    // body.
    let has_body = progress.bodyless_manifest().is_none();
    if needs_no_body && progress.snapshot_in_transfer().is_some() && has_body {
        state.begin_bodyless_snapshot(progress);
    }
    while progress.may_send(last, window) {
        let prev_index = progress.next().previous();
        let TermAt::Known(prev_term) = state.log.term_at(prev_index) else {
            // The next entry was compacted: send a snapshot instead (7).
            if needs_no_body {
                state.begin_bodyless_snapshot(progress);
            } else if let Some(saved) = state.snapshots.sendable() {
                progress.begin_snapshot(saved, false);
            }
            break;
        };
        let bytes_max = state.config.append_bytes_max().min(progress.append_bytes_max());
        let batch = state.log.batch(progress.next(), bytes_max);
        let batch = batch.get(..last.0.saturating_sub(prev_index.0) as usize).unwrap_or(batch);
        let entries: Vec<Entry> =
            if strips { batch.iter().map(Entry::stripped).collect() } else { batch.to_vec() };
        let sent = Index(prev_index.0 + entries.len() as u64);
        progress.on_sent(sent, entries.iter().map(|entry| entry.payload.size()).sum());
        send_append(state, peer, prev_index, prev_term, entries, out);
    }
    while let Some((snapshot, part)) = progress.next_part(state.config.snapshot_window()) {
        let Some(bytes) = progress.bodyless_manifest().cloned() else {
            out.push(Effect::Snapshot(Order::Fetch { to: peer, snapshot, part }));
            continue;
        };
        let message = Message::InstallSnapshot { term: state.term(), snapshot, part, bytes };
        out.push(Effect::Send { to: state.config.peer(peer), message, after: None });
    }
}

/// Sends an empty Append behind those that are overdue. If one was lost, the follower refuses it.
pub(super) fn ask_about_overdue(
    state: &State,
    peer: NodeId,
    progress: &mut Progress,
    round: u64,
    out: &mut Effects<Raft>,
) {
    let Some(prev_index) = progress.doubted_index(round) else { return };
    let TermAt::Known(prev_term) = state.log.term_at(prev_index) else { return };
    progress.on_doubt_sent();
    send_append(state, peer, prev_index, prev_term, Vec::new(), out);
}

fn send_append(
    state: &State,
    peer: NodeId,
    prev_index: Index,
    prev_term: Term,
    entries: Vec<Entry>,
    out: &mut Effects<Raft>,
) {
    let commit = state.committed();
    let message = Message::Append { term: state.term(), prev_index, prev_term, entries, commit };
    out.push(Effect::Send { to: state.config.peer(peer), message, after: None });
}
