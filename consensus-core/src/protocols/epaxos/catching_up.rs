//! How a replica fetches the commits that it has missed, or a snapshot if its peers dropped them.

use std::time::Duration;

use bytes::Bytes;

use super::{
    instance::{Batch, Id, Rank, Vector},
    message::{Body, Checkpoint},
    state::{Out, State},
};
use crate::{
    base::{patience::Patience, time::Time},
    contract::{log::Index, process::Effect},
    storage::snapshot::{Order, Saved, SnapshotId},
};

/// The most instances in the answer to one request, and the most bytes as a multiple of
/// `append_bytes_max`. They leave room on the link.
const FETCHED_INSTANCES_MAX: usize = 4_096;
const FETCHED_APPENDS_MAX: usize = 4;

/// After so many timeouts without a new part, another peer is asked for a snapshot.
const DOWNLOAD_TIMEOUTS: u32 = 4;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct CatchUp {
    /// What the peers had committed one heartbeat interval ago. Only this is fetched, since later
    /// commits may be on their way.
    goal: Vector,
    /// What the peers had committed at this node's last heartbeat.
    next_goal: Vector,
    /// The peer that was asked last.
    peer: Rank,
    /// What was committed here when that peer was asked.
    committed_before: Vector,
    /// Until when this node waits for the answer.
    waits_until: Time,
    /// Whether a request for commits is unanswered.
    is_asking: bool,
    /// Whether an unanswered request was repeated since this node fell behind.
    has_repeated: bool,
    patience: Patience,
    download: Option<Download>,
    lag: Lag,
}

/// Measures how long this node takes to get what its peers have committed.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Lag {
    /// What the peers had committed at `since`.
    goal: Vector,
    since: Time,
    /// Set when a goal takes longer than a timeout, until one is reached sooner.
    is_long: bool,
}

#[derive(Clone, Debug, Hash)]
struct Download {
    checkpoint: Checkpoint,
    id: SnapshotId,
    parts: u32,
    /// The first part that is not stored.
    stored: u32,
    /// When the download began, or last made progress.
    since: Time,
    /// The first part that was not requested.
    requested: u32,
}

/// A peer from which this node can catch up.
struct Source {
    peer: Rank,
    /// Whether commits would not do, since the peer has dropped some or this node has no state.
    needs_snapshot: bool,
}

impl State {
    /// Requests the commits or the parts of a snapshot that this node lacks, unless it still waits
    /// for an answer. It runs once in each heartbeat interval.
    pub(super) fn catch_up(&mut self, out: &mut Out) {
        let committed_by_peers = self.committed_by_peers();
        self.measure_lag(committed_by_peers);
        let download_limit = self.config.timeout() * DOWNLOAD_TIMEOUTS + self.extra_wait();
        let catch_up = &mut self.catch_up;
        // Only what the peers had one interval ago is fetched. Later commits may be on their way.
        catch_up.goal = catch_up.next_goal;
        catch_up.next_goal = committed_by_peers;
        // A download that makes no progress is given up.
        catch_up.download.take_if(|download| self.now >= download.since + download_limit);

        // An overloaded node would drop the commits that it fetches. One that has lost its state
        // needs a snapshot however many entries wait to be applied.
        let is_overloaded = self.is_full || (self.is_behind && !self.snapshots.is_lost);
        if self.now < catch_up.waits_until || is_overloaded {
            return;
        }
        match &mut catch_up.download {
            Some(download) => {
                // The parts that have not arrived in time are requested again.
                download.requested = download.stored;
                self.request_parts(out);
            }
            None => self.fetch(out),
        }
    }

    /// Returns how much longer than usual an answer may take, because the link is slow.
    fn extra_wait(&self) -> Duration {
        self.catch_up.patience.extra(self.config.log.heartbeat)
    }

    /// Notes whether this node needs more than a timeout to get what its peers have committed. Each
    /// time it reaches that goal, their present commits become the next one.
    ///
    /// While `is_long` is set, this node passes its calls to a peer, since they would wait here for
    /// the missing commits. It is cleared when a goal is reached in time, or nothing is missing.
    fn measure_lag(&mut self, committed_by_peers: Vector) {
        let lag = &mut self.catch_up.lag;
        let committed_here = self.instances.committed.prefix;
        let is_late = self.now >= lag.since + self.config.timeout();
        // A commit that only a silent peer has cannot be fetched.
        if committed_here.covers_all(lag.goal.intersection(committed_by_peers)) {
            let is_long = lag.is_long && is_late && !committed_here.covers_all(committed_by_peers);
            *lag = Lag { goal: committed_by_peers, since: self.now, is_long };
        } else {
            lag.is_long |= is_late;
        }
    }

    /// Tells whether this node is so far behind that its commands would wait for their turn.
    pub(super) fn is_catching_up(&self) -> bool {
        self.catch_up.download.is_some() || self.catch_up.lag.is_long
    }

    /// Asks the next peer that has commits for this node, or else one that has a snapshot.
    ///
    /// If no peer is ahead any more, it forgets the longer waits that a slow link has caused.
    fn fetch(&mut self, out: &mut Out) {
        let Some(Source { peer, needs_snapshot }) = self.choose_source() else {
            // On a slow link, heartbeats are late too. Their absence does not end the catching up.
            let hears_a_peer = self.heartbeats().next().is_some();
            if hears_a_peer && !self.is_catching_up() {
                self.catch_up.patience = Patience::default();
                self.catch_up.is_asking = false;
                self.catch_up.has_repeated = false;
            }
            return;
        };
        let committed_here = self.instances.committed.prefix;
        // `catch_up` asks again after `waits_until`. `on_fetch_reply` uses `committed_before` and
        // `has_repeated` to tell a useful answer from the duplicate that a repeat has caused.
        self.catch_up = CatchUp {
            peer,
            committed_before: committed_here,
            waits_until: self.now + self.config.timeout() + self.extra_wait(),
            is_asking: !needs_snapshot,
            has_repeated: self.catch_up.has_repeated || self.catch_up.is_asking,
            download: None,
            ..self.catch_up
        };
        let request = if needs_snapshot {
            // A snapshot that replaces a lost state must not take this node back. Otherwise even an
            // older one helps, since it shows which of the missing instances are Nops.
            let index_min = if self.needs_present_snapshot() { self.index } else { Index::ZERO };
            Body::FindSnapshot(index_min)
        } else {
            Body::Fetch(committed_here, self.catch_up.goal)
        };
        self.send(peer, request, out);
    }

    /// Chooses a peer that is up and has something that this node lacks, or `None` if there is no
    /// such peer. It takes a snapshot to catch up from a peer that has dropped missing instances
    /// (those up to its `floor`), and from any peer if this node has lost its state.
    fn choose_source(&self) -> Option<Source> {
        // In a new epoch, other voters may lack a state too, while an outgoing member has one.
        if self.snapshots.is_lost
            && self.config.members().is_joint()
            && let Some(peer) = self.holders().min_by_key(|peer| *peer <= self.catch_up.peer)
        {
            return Some(Source { peer, needs_snapshot: true });
        }
        if self.needs_seal_of_peer()
            && let Some(peer) = self.sealed_peers().min_by_key(|peer| *peer <= self.catch_up.peer)
        {
            return Some(Source { peer, needs_snapshot: true });
        }
        let committed_here = self.instances.committed.prefix;
        let lacks_any = |instances| self.snapshots.is_lost || !committed_here.covers_all(instances);
        let peers_ahead = self.heartbeats().filter(|(_, heartbeat)| {
            lacks_any(heartbeat.committed.intersection(self.catch_up.goal))
        });
        let sources = peers_ahead
            .map(|(peer, heartbeat)| Source { peer, needs_snapshot: lacks_any(heartbeat.floor) });
        // Commits are preferred to a snapshot. Apart from that, the peers take turns by rank, so
        // that one which does not answer cannot hold this node up.
        sources.min_by_key(|source| {
            let has_had_turn = source.peer <= self.catch_up.peer;
            (source.needs_snapshot, has_had_turn, source.peer)
        })
    }

    /// Sends a peer as many of the commits between `after` and `upto` as fit one answer.
    ///
    /// Each commit is a message of its own. `FetchReply` marks the end, so that the peer can ask
    /// for more without waiting for a timeout.
    pub(super) fn on_fetch(&self, from: Rank, after: Vector, upto: Vector, out: &mut Out) {
        // Each owner gets an equal share, since the instances of one alone could not be executed.
        let share = |limit| limit / usize::from(self.config.count());
        let bytes_max = share(self.config.log.append_bytes_max.saturating_mul(FETCHED_APPENDS_MAX));
        let instances_max = share(FETCHED_INSTANCES_MAX);
        for end in after.ends() {
            let mut bytes = 0;
            for (id, slot) in self.instances.slots.range(end.later()).take(instances_max) {
                if !upto.covers(*id) || bytes > bytes_max {
                    break;
                }
                bytes += slot.batch.as_ref().map_or(0, Batch::bytes);
                self.send_commit(from, *id, out);
            }
        }
        self.send(from, Body::FetchReply, out);
    }

    /// Handles the end of an answer to `Fetch`, and asks for more if it has brought commits.
    pub(super) fn on_fetch_reply(&mut self, out: &mut Out) {
        let catch_up = &mut self.catch_up;
        if catch_up.download.is_some() {
            return;
        }
        let has_brought_commits = self.instances.committed.prefix != catch_up.committed_before;
        // A request was repeated and this answer brings nothing new, so the link is taken to be
        // slow, not lossy. Asking again would add to its load, so later requests wait longer.
        if catch_up.has_repeated && !has_brought_commits {
            catch_up.patience.on_late_answer();
            return;
        }
        catch_up.is_asking = false;
        catch_up.waits_until = self.now;
        if has_brought_commits {
            self.fetch(out);
        }
    }

    /// Tells whether this node needs a peer's snapshot even of the index that it has reached
    /// itself.
    fn needs_present_snapshot(&self) -> bool {
        self.snapshots.is_lost || self.needs_seal_of_peer()
    }

    /// Tells whether a peer's snapshot is ahead of this node, or replaces one that it lacks.
    fn can_use(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.index > self.index
            || (checkpoint.index == self.index && self.needs_present_snapshot())
    }

    /// Begins to download the snapshot that a peer offers, unless a download is running.
    ///
    /// A snapshot that is not ahead of this node is not worth loading, but still closes gaps. This
    /// node has executed all its commands, so any instances in it that are missing here are Nops.
    pub(super) fn on_find_snapshot_reply(
        &mut self,
        from: Rank,
        checkpoint: Checkpoint,
        id: SnapshotId,
        parts: u32,
        out: &mut Out,
    ) {
        if !self.can_use(&checkpoint) {
            self.commit_nops(checkpoint.executed.prefix, out);
        } else if self.catch_up.download.is_none() {
            // The file may reach the disk and never be used. Pruning has to allow for that.
            self.snapshots.latest_file = self.snapshots.latest_file.max(id.index);
            self.catch_up.peer = from;
            self.catch_up.download =
                Some(Download { checkpoint, id, parts, stored: 0, since: self.now, requested: 0 });
            self.request_parts(out);
        }
    }

    /// Commits the instances of a peer's snapshot that are not executed here as Nops. They can be
    /// nothing else, since this node has executed all commands of that snapshot.
    fn commit_nops(&mut self, in_snapshot: Vector, out: &mut Out) {
        for Id { owner, counter: last_executed } in self.executed.prefix.ends() {
            let counters = last_executed + 1..=in_snapshot.end(owner).counter;
            for counter in counters.take(FETCHED_INSTANCES_MAX) {
                let id = Id { owner, counter };
                if !self.executed.contains(id) {
                    self.on_commit(id, None, None, out);
                }
            }
        }
    }

    /// Requests further parts of the download, so that at most `snapshot_window` are outstanding.
    fn request_parts(&mut self, out: &mut Out) {
        let Some(download) = &mut self.catch_up.download else { return };
        let snapshot = download.id;
        let first = download.requested.max(download.stored);
        let window_end = download.stored.saturating_add(self.config.log.snapshot_window);
        let end = window_end.min(download.parts);
        download.requested = end;
        // If no part is stored by then, `catch_up` requests the outstanding ones again.
        self.catch_up.waits_until = self.now + self.config.timeout() + self.extra_wait();
        for part in first..end {
            self.send(self.catch_up.peer, Body::FetchPart(snapshot, part), out);
        }
    }

    /// Has the host store a part of the snapshot that this node downloads.
    ///
    /// A part that is already stored, or whose download has ended, shows that this node stopped
    /// waiting too early on a slow link. It then waits longer before it repeats a request.
    pub(super) fn on_fetch_part_reply(
        &mut self,
        from: Rank,
        snapshot: SnapshotId,
        part: u32,
        bytes: Bytes,
        out: &mut Out,
    ) {
        let download = self.catch_up.download.as_ref().filter(|download| download.id == snapshot);
        let is_late = download.is_none_or(|download| part < download.stored);
        if is_late {
            self.catch_up.patience.on_late_answer();
        }
        if let Some(from) = self.config.node(from)
            && download.is_some()
        {
            out.push(Effect::Snapshot(Order::Store { from, snapshot, part, bytes }));
        }
    }

    /// Continues a download after the host has stored the parts before `next`. Once the file is
    /// `whole`, the replica restores it, unless it has got that far in the meantime.
    pub(super) fn on_stored(
        &mut self,
        snapshot: SnapshotId,
        next: u32,
        whole: Option<Saved>,
        out: &mut Out,
    ) {
        let Some(mut download) = self.catch_up.download.take_if(|download| download.id == snapshot)
        else {
            return;
        };
        let Some(saved) = whole else {
            // Only progress postpones giving up the download, and makes room for more requests.
            let has_grown = next > download.stored;
            download.stored = next;
            if has_grown {
                download.since = self.now;
            }
            self.catch_up.download = Some(download);
            if has_grown {
                self.request_parts(out);
            }
            return;
        };
        // The next `catch_up` may at once fetch the commits that follow the snapshot.
        self.catch_up.waits_until = self.now;
        if self.can_use(&download.checkpoint) {
            out.push(Effect::Snapshot(Order::Restore(snapshot)));
            self.snapshots.is_lost = false;
            // Restarts and execution now begin at the snapshot. Own commands in it will never be
            // executed here, so their callers are told that the outcome is unknown.
            self.adopt(download.checkpoint, saved, out);
            self.reset_executor();
            self.end_proposals_in_snapshot(out);
            if self.has_reached_stop() {
                self.on_stop_executed(out);
            }
        }
    }
}
