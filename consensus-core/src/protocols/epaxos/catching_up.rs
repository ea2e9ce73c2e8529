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
    /// What the peers had committed at the last two heartbeats. Later commits may be on their way.
    goals: [Vector; 2],
    /// The peer that was asked last, what was committed here then, and until when it may answer.
    peer: Rank,
    before: Vector,
    until: Time,
    /// Whether a request for commits is unanswered, and whether one was ever repeated for that reason.
    is_asking: bool,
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
    /// The first part that is not stored, since when, and the first that was not requested.
    stored: u32,
    since: Time,
    requested: u32,
}

impl State {
    pub(super) fn catch_up(&mut self, out: &mut Out) {
        let latest =
            self.heartbeats().fold(Vector::default(), |all, (_, it)| all.union(it.committed));
        self.measure_lag(latest);
        let download_limit = self.config.timeout() * DOWNLOAD_TIMEOUTS + self.extra_wait();
        let own = &mut self.catch_up;
        own.goals = [own.goals[1], latest];
        own.download.take_if(|download| self.now >= download.since + download_limit);
        if self.now < own.until || self.is_full || self.is_behind && !self.snapshots.is_lost {
            return;
        }
        match &mut own.download {
            Some(download) => {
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

    fn measure_lag(&mut self, latest: Vector) {
        let lag = &mut self.catch_up.lag;
        let own = self.instances.committed.prefix;
        let is_late = self.now >= lag.since + self.config.timeout();
        // A commit that only a silent peer has cannot be fetched.
        if own.covers_all(lag.goal.intersection(latest)) {
            let is_long = lag.is_long && is_late && !own.covers_all(latest);
            *lag = Lag { goal: latest, since: self.now, is_long };
        } else {
            lag.is_long |= is_late;
        }
    }

    /// Tells whether this node is so far behind that its commands would wait for their turn.
    pub(super) fn is_catching_up(&self) -> bool {
        self.catch_up.download.is_some() || self.catch_up.lag.is_long
    }

    /// Asks the next peer that has commits for this node, or else one that has a snapshot.
    fn fetch(&mut self, out: &mut Out) {
        let (own, goal, is_lost) =
            (self.instances.committed.prefix, self.catch_up.goals[0], self.snapshots.is_lost);
        let ahead = self
            .heartbeats()
            .filter(|(_, it)| is_lost || !own.covers_all(it.committed.intersection(goal)));
        let choices = ahead.map(|(node, it)| {
            (is_lost || !own.covers_all(it.floor), node <= self.catch_up.peer, node)
        });
        let Some((needs_snapshot, _, peer)) = choices.min() else {
            // On a slow link, heartbeats are late too. Their absence does not end the catching up.
            if self.heartbeats().next().is_some() && !self.is_catching_up() {
                self.catch_up.patience = Patience::default();
                self.catch_up.is_asking = false;
                self.catch_up.has_repeated = false;
            }
            return;
        };
        self.catch_up = CatchUp {
            peer,
            before: own,
            until: self.now + self.config.timeout() + self.extra_wait(),
            is_asking: !needs_snapshot,
            has_repeated: self.catch_up.has_repeated || self.catch_up.is_asking,
            download: None,
            ..self.catch_up
        };
        let request = match needs_snapshot {
            true => Body::FindSnapshot(if is_lost { self.index } else { Index::ZERO }),
            false => Body::Fetch(own, goal),
        };
        self.send(peer, request, out);
    }

    pub(super) fn on_fetch(&self, from: Rank, after: Vector, upto: Vector, out: &mut Out) {
        // The instances of one owner alone could not be executed.
        let share = |limit| limit / usize::from(self.config.count());
        let bytes_max = share(self.config.log.append_bytes_max.saturating_mul(FETCHED_APPENDS_MAX));
        for end in after.ends() {
            let mut bytes = 0;
            for (id, slot) in
                self.instances.slots.range(end.later()).take(share(FETCHED_INSTANCES_MAX))
            {
                if !upto.covers(*id) || bytes > bytes_max {
                    break;
                }
                bytes += slot.batch.as_ref().map_or(0, Batch::bytes);
                self.send_commit(from, *id, out);
            }
        }
        self.send(from, Body::FetchReply, out);
    }

    pub(super) fn on_fetch_reply(&mut self, out: &mut Out) {
        let own = &mut self.catch_up;
        if own.download.is_some() {
            return;
        }
        let has_brought_commits = self.instances.committed.prefix != own.before;
        // A new request for each answer to a repeat would keep the link as full as it is.
        if own.has_repeated && !has_brought_commits {
            return own.patience.on_late_answer();
        }
        own.is_asking = false;
        own.until = self.now;
        if has_brought_commits {
            self.fetch(out);
        }
    }

    fn can_use(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.index > self.index || checkpoint.index == self.index && self.snapshots.is_lost
    }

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
            self.snapshots.latest_file = self.snapshots.latest_file.max(id.index);
            self.catch_up.peer = from;
            self.catch_up.download =
                Some(Download { checkpoint, id, parts, stored: 0, since: self.now, requested: 0 });
            self.request_parts(out);
        }
    }

    /// This node has executed all commands of a snapshot. So the instances that it lacks are Nops.
    fn commit_nops(&mut self, covered: Vector, out: &mut Out) {
        for Id { owner, counter } in self.executed.prefix.ends() {
            for counter in (counter + 1..=covered.end(owner).counter).take(FETCHED_INSTANCES_MAX) {
                if !self.executed.contains(Id { owner, counter }) {
                    self.on_commit(Id { owner, counter }, None, None, out);
                }
            }
        }
    }

    fn request_parts(&mut self, out: &mut Out) {
        let Some(it) = &mut self.catch_up.download else { return };
        let end = it.parts.min(it.stored.saturating_add(self.config.log.snapshot_window));
        let (id, first) = (it.id, std::mem::replace(&mut it.requested, end).max(it.stored));
        self.catch_up.until = self.now + self.config.timeout() + self.extra_wait();
        (first..end).for_each(|part| self.send(self.catch_up.peer, Body::FetchPart(id, part), out));
    }

    pub(super) fn on_fetch_part_reply(
        &mut self,
        from: Rank,
        snapshot: SnapshotId,
        part: u32,
        bytes: Bytes,
        out: &mut Out,
    ) {
        let download = self.catch_up.download.as_ref().filter(|download| download.id == snapshot);
        if download.is_none_or(|download| part < download.stored) {
            self.catch_up.patience.on_late_answer();
        }
        if let Some(from) = self.config.node(from)
            && download.is_some()
        {
            out.push(Effect::Snapshot(Order::Store { from, snapshot, part, bytes }));
        }
    }

    pub(super) fn on_stored(
        &mut self,
        snapshot: SnapshotId,
        next: u32,
        whole: Option<Saved>,
        out: &mut Out,
    ) {
        let Some(mut download) = self.catch_up.download.take_if(|it| it.id == snapshot) else {
            return;
        };
        let Some(saved) = whole else {
            let has_grown = next > std::mem::replace(&mut download.stored, next);
            download.since = if has_grown { self.now } else { download.since };
            self.catch_up.download = Some(download);
            if has_grown {
                self.request_parts(out);
            }
            return;
        };
        self.catch_up.until = self.now;
        if self.can_use(&download.checkpoint) {
            out.push(Effect::Snapshot(Order::Restore(snapshot)));
            self.snapshots.is_lost = false;
            self.adopt(download.checkpoint, saved, out);
            self.execute_from_snapshot();
            self.end_proposals_in_snapshot(out);
        }
    }
}
