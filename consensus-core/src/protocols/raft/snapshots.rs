//! When a replica takes a snapshot, how it compacts its log, and how it installs a snapshot of
//! another replica (7; dissertation 5).
//!
//! First the snapshot becomes durable. Then a record states that the log starts from it. Once that
//! record is durable, the records before it are deleted. In memory the end of the covered log
//! stays, for followers that are slightly behind. After a crash between two of these steps, the
//! host finds the snapshot and reports it again, and the remaining steps follow.
//!
//! Snapshots without a body, for witnesses (dissertation 11.7.2).
//!
//! A witness stores no commands, so it has no state to save. Of a snapshot it needs only a point of
//! the log: index, term and membership. The record that marks the start of the log contains this
//! point. A witness therefore compacts its log with that record alone, and has no snapshot files.
//! If a witness lacks compacted entries, the leader sends it such a point, as a manifest without
//! chunks. Of any other snapshot, too, the witness uses only the manifest.
//!
//! The membership at the point shows that no state belongs to it: it lists the replica as a
//! witness. So a witness compacts nothing before its role is committed, and a replica accepts a
//! snapshot without a body only if the membership in it lists the replica as a witness.

use bytes::Bytes;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    Raft,
    configurations::Configurations,
    log::TermAt,
    message::{ALL_PARTS, AppendResult, Message, SnapshotResult, Term},
    progress::Progress,
    record::Record,
    state::State,
};
use crate::{
    base::{bug_switch::mutant, codec::Decode, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Token},
        read::Read,
    },
    protocols::tail::{HasTail, Tail},
    storage::snapshot::{Cut, Manifest, Order, Report, Saved, SnapshotId, SnapshotSchedule},
};

/// The state of a replica's snapshots.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Snapshots {
    /// The last point of the log that a snapshot covers, according to the latest snapshot record.
    cut: Option<Cut>,
    /// The newest durable snapshot, which is sent to followers.
    sendable: Option<Saved>,
    /// The last index of the snapshot that is being taken.
    taking: Option<Index>,
    /// Once this record is durable, older snapshots are removed, except for the listed ones, which
    /// are in use.
    pruning: Option<(Token, Vec<SnapshotId>)>,
    schedule: SnapshotSchedule,
    /// Whether the snapshot that the log starts from is damaged. The replica then has no state.
    lost: bool,
}

impl Snapshots {
    /// Returns the last index that the log's snapshot covers.
    pub(super) fn covered(&self) -> Index {
        self.cut.as_ref().map_or(Index::ZERO, |cut| cut.index)
    }

    /// Returns the last point of the log that its snapshot covers.
    pub(super) fn cut(&self) -> Option<&Cut> {
        self.cut.as_ref()
    }

    /// Returns the newest durable snapshot.
    pub(super) fn sendable(&self) -> Option<&Saved> {
        self.sendable.as_ref()
    }

    /// Tells whether the replica has lost its state, since its snapshot is damaged.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    /// Notes that the replica has its state, or needs none.
    pub(super) fn clear_lost(&mut self) {
        self.lost = false;
    }

    /// Notes that a snapshot up to `at` is being taken. The next one is due that much later.
    pub(super) fn note_attempt(&mut self, at: Index) {
        self.schedule.on_started(at);
    }

    /// Notes that a snapshot of `cut` now covers the start of the log.
    pub(super) fn cover(&mut self, cut: Cut) {
        self.schedule.on_snapshot(cut.index);
        self.cut = Some(cut);
    }
}

impl HasTail for State {
    fn set_tail(&mut self, tail: Tail) {
        self.config.set_tail(tail);
    }

    fn drop_tail(&mut self, last: Index) {
        let last = last.min(self.snapshots.covered());
        if last > self.log.base() {
            self.compact_log(last);
        }
    }
}

impl State {
    /// Returns the last point of the log that its snapshot covers.
    pub fn snapshot(&self) -> Option<&Cut> {
        self.snapshots.cut()
    }

    /// Tells whether the replica has lost its state, since its snapshot is damaged, and waits for a
    /// snapshot of another replica.
    pub fn is_lost(&self) -> bool {
        self.snapshots.is_lost()
    }

    /// Adopts the term of a snapshot if it is later than the replica's own. Returns whether it was.
    ///
    /// Snapshots and records become durable separately, so a crash may lose the record of the
    /// snapshot's term and keep the snapshot. The snapshot covers committed entries, so its term
    /// did exist. Any vote or answer that this replica gave in that term was never sent, since its
    /// record would have followed the lost one.
    pub(super) fn adopt_snapshot_term(
        &mut self,
        report: &Report,
        now: Time,
        out: &mut Effects<Raft>,
    ) -> bool {
        let (Report::Saved(saved) | Report::Stored { whole: Some(saved), .. }) = report else {
            return false;
        };
        let term = Term(saved.cut.term);
        let is_later = term > self.term;
        if is_later {
            self.adopt_term(term, now, out);
        }
        is_later
    }

    /// Handles a report of the host about snapshots.
    pub(super) fn on_report(&mut self, report: Report, out: &mut Effects<Raft>) {
        match report {
            Report::Saved(saved) => self.adopt(&saved, &[], out),
            Report::Failed => self.snapshots.taking = None,
            Report::Lost => {
                self.snapshots.lost = true;
                self.snapshots.sendable = None;
            }
            Report::Stored { from, snapshot, next, whole } => {
                self.on_snapshot_stored(from, snapshot, next, whole.as_ref(), out);
            }
            // The part was for a peer of this replica's earlier term as leader.
            Report::Fetched { .. } => {}
        }
    }

    /// Counts newly committed `bytes`, and has a snapshot taken if one is due.
    pub(super) fn take_snapshot_if_due(&mut self, bytes: usize, out: &mut Effects<Raft>) {
        let thresholds = self.config.snapshot_thresholds();
        let Snapshots { schedule, sendable, .. } = &mut self.snapshots;
        if schedule.advance(bytes, self.committed, thresholds, sendable.as_ref()) {
            self.take_snapshot(out);
        }
    }

    /// Has a snapshot taken on request, or reports that there is nothing to take.
    pub(super) fn take_requested_snapshot(&mut self, out: &mut Effects<Raft>) {
        self.take_snapshot(out);
        if self.snapshots.taking.is_none() {
            out.push(Effect::Snapshot(Order::Decline));
        }
    }

    /// Has a snapshot of all committed entries taken, unless one is being taken already. A witness
    /// has no state to save, and compacts its log without a snapshot.
    pub(super) fn take_snapshot(&mut self, out: &mut Effects<Raft>) {
        if self.is_witness() {
            return self.compact_as_witness(out);
        }
        let TermAt::Known(term) = self.log.term_at(self.committed) else { return };
        if self.snapshots.taking.is_some() || self.committed == Index::ZERO || self.is_lost() {
            return;
        }
        let membership = self.membership_at(self.committed).clone();
        // A joining replica does not know the membership until it has the entry that adds it.
        if membership.is_empty() {
            return;
        }
        self.snapshots.taking = Some(self.committed);
        self.snapshots.note_attempt(self.committed);
        let cut = Cut { index: self.committed, term: term.0, membership };
        out.push(Effect::Snapshot(Order::Take(cut)));
    }

    /// Rewrites what the log needs into newer records, so that the journal can delete the older
    /// ones. Otherwise a group with few commands would keep the journal from freeing the space of
    /// other groups.
    pub(super) fn make_room(&mut self, out: &mut Effects<Raft>) {
        if self.committed > self.snapshots.covered() {
            return self.take_snapshot(out);
        }
        match self.snapshots.cut().cloned() {
            Some(cut) => self.persist_log_start(cut, false, out),
            None => {
                self.persist_vote(out);
            }
        }
    }

    /// Handles a snapshot for peers that is damaged or missing, by having another one taken.
    pub(super) fn on_snapshot_missing(&mut self, snapshot: SnapshotId, out: &mut Effects<Raft>) {
        let is_newest = |saved: &Saved| saved.id == snapshot;
        if self.snapshots.sendable.as_ref().is_some_and(is_newest) {
            self.snapshots.sendable = None;
        }
        if self.snapshots.sendable.is_none() {
            self.take_snapshot(out);
        }
    }

    /// Makes a durable snapshot the start of the log. The replica took it itself or received it.
    /// The snapshots in `used` are being sent to followers.
    ///
    /// A snapshot covers committed entries only, so this is valid in any term and role.
    pub(super) fn adopt(&mut self, saved: &Saved, used: &[SnapshotId], out: &mut Effects<Raft>) {
        let Cut { index, term, .. } = saved.cut;
        let covered = self.snapshots.covered();
        let committed = self.committed;
        if self.snapshots.taking.is_some_and(|taking| taking <= index) {
            self.snapshots.taking = None;
        }
        let holds = self.log.term_at(index) == TermAt::Known(Term(term));
        // Committed entries never change, so a snapshot that contradicts them is wrong (S7).
        let leads = self.leader == Some(self.id());
        if index < covered || !holds && (leads || index <= committed) {
            if index >= self.log.base() && !holds {
                tracing::error!(%index, term, "a snapshot contradicts the log and is ignored");
            }
            return;
        }
        self.snapshots.sendable = Some(saved.clone());
        if index > covered {
            let replaces = !holds;
            self.persist_log_start(saved.cut.clone(), replaces, out);
            if replaces {
                self.replace_log(saved, out);
            }
        }
        if self.is_lost() && index >= committed {
            self.snapshots.lost = false;
            self.committed = index;
            out.push(Effect::Snapshot(Order::Restore(saved.id)));
        } else if index > self.committed {
            self.commit_to(index, |_| None, out);
        }
        self.compact_covered(used);
        // Until the record is durable, a restart looks for the previous snapshot. After that, a
        // restart needs this one until the next snapshot's record is durable, however many
        // snapshots are taken in between.
        let mut used = used.to_vec();
        used.push(saved.id);
        self.snapshots.pruning = Some((self.persisting, used));
    }

    /// Has older snapshots removed once no durable record needs them.
    pub(super) fn prune_snapshots(&mut self, durable: Token, out: &mut Effects<Raft>) {
        let due = self.snapshots.pruning.take_if(|(token, _)| *token <= durable);
        if let Some((_, used)) = due {
            out.push(Effect::Snapshot(Order::Prune { used }));
        }
    }

    /// Replaces the log by a snapshot, since the log ends before it or has another entry at its
    /// end.
    fn replace_log(&mut self, saved: &Saved, out: &mut Effects<Raft>) {
        let Cut { index, term, .. } = saved.cut;
        mutant! { let tail = wrong::conflicting_tail_kept(self, index) }
        self.start_log(&saved.cut, Term(term));
        mutant! { wrong::put_tail_back(self, tail) }
        self.committed = index;
        self.snapshots.lost = false;
        // A witness has no state to restore.
        if !self.is_witness() {
            out.push(Effect::Snapshot(Order::Restore(saved.id)));
        }
    }

    /// Persists that a snapshot of `cut` covers the start of the log. Also persists the vote again,
    /// so that its old record does not keep older records alive.
    pub(super) fn persist_log_start(&mut self, cut: Cut, replaces: bool, out: &mut Effects<Raft>) {
        let index = cut.index;
        let record = Record::Snapshot { cut: cut.clone(), replaces };
        let token = self.persist(record, out);
        self.snapshots.cover(cut);
        let last = if replaces { index } else { self.log.last_index() };
        if replaces {
            // Until the record is durable, the log on disk is known to agree only up to the commit
            // index.
            let agreed = self.committed;
            self.stable = self.stable.min(agreed);
            for (_, last) in &mut self.unsynced {
                *last = (*last).min(agreed);
            }
            self.unsynced.push_back((token, index));
            self.retained.clear();
        }
        self.retained.cover(token, index, last);
        self.persist_vote(out);
    }

    /// Compacts the log in memory up to the snapshot. The last covered entries stay, for followers
    /// that are slightly behind or are receiving an older snapshot.
    fn compact_covered(&mut self, used: &[SnapshotId]) {
        let covered = self.snapshots.covered();
        let entries = self.config.tail_entries();
        let bytes = self.config.tail_bytes();
        let tail = self.log.tail(covered, entries, bytes);
        let oldest_used = used.iter().map(|id| id.index).min().filter(|oldest| *oldest < tail);
        let longer_tail = oldest_used.map(|oldest| {
            self.log.tail(
                covered,
                covered.0 - oldest.0.min(covered.0),
                self.config.catch_up_bytes(),
            )
        });
        self.compact_log(longer_tail.map_or(tail, |longer| longer.min(tail)));
    }

    /// Starts the log after `cut`, with `term` as the term there and with the configuration of
    /// `cut`.
    pub(super) fn start_log(&mut self, cut: &Cut, term: Term) {
        self.log.reset(cut.index, term);
        self.configurations = Configurations::new(cut.index, cut.membership.clone());
    }

    /// Compacts the log in memory up to `index`.
    pub(super) fn compact_log(&mut self, index: Index) {
        self.log.compact(index);
        self.configurations.compact(index);
    }

    /// Handles a part of a snapshot. If the log already holds the covered entries, the answer is
    /// that no part is needed.
    pub(super) fn on_install_snapshot(
        &mut self,
        leader: NodeId,
        snapshot: SnapshotId,
        part: u32,
        bytes: Bytes,
        out: &mut Effects<Raft>,
    ) {
        let SnapshotId { index, term, .. } = snapshot;
        if self.is_lost() && index < self.required_index() {
            return self.ask_for_snapshot_if_lost(leader, out);
        }
        if !self.is_lost() {
            if index > self.committed && self.log.matches(index, Term(term)) {
                self.commit_to(index, |_| None, out);
            }
            if index <= self.committed {
                // The answer to the last part may have been lost.
                let result = SnapshotResult::Stored { snapshot, next: ALL_PARTS };
                self.reply(leader, Message::SnapshotReply { term: self.term, result }, out);
                return self.acknowledge(leader, self.committed, out);
            }
        }
        if self.install_as_witness(leader, snapshot, part, &bytes, out) {
            return;
        }
        out.push(Effect::Snapshot(Order::Store { from: leader, snapshot, part, bytes }));
    }

    /// Reports the progress of a received snapshot to the sender, and installs the snapshot once it
    /// is complete.
    pub(super) fn on_snapshot_stored(
        &mut self,
        from: NodeId,
        snapshot: SnapshotId,
        next: u32,
        whole: Option<&Saved>,
        out: &mut Effects<Raft>,
    ) {
        if let Some(saved) = whole {
            self.adopt(saved, &[], out);
        }
        let result = SnapshotResult::Stored { snapshot, next };
        self.reply(from, Message::SnapshotReply { term: self.term, result }, out);
        if whole.is_some() && snapshot.index <= self.committed {
            self.acknowledge(from, self.committed, out);
        }
    }

    /// Requests a snapshot if the replica's own is damaged.
    pub(super) fn ask_for_snapshot_if_lost(&self, leader: NodeId, out: &mut Effects<Raft>) {
        if self.is_lost() {
            let result = SnapshotResult::Wanted { index: self.required_index() };
            self.reply(leader, Message::SnapshotReply { term: self.term, result }, out);
        }
    }

    /// Returns the lowest index that a snapshot must cover to replace a lost state. It must include
    /// all entries that were committed before the loss was noticed, since they are not committed
    /// again.
    fn required_index(&self) -> Index {
        self.snapshots.covered().max(self.committed)
    }

    pub(super) fn acknowledge(&self, leader: NodeId, index: Index, out: &mut Effects<Raft>) {
        let result = AppendResult::Matched(index);
        self.reply(leader, Message::AppendReply { term: self.term, result }, out);
    }
}

impl State {
    /// Compacts all committed entries, as a witness does.
    pub(super) fn compact_as_witness(&mut self, out: &mut Effects<Raft>) {
        let upto = self.committed;
        let Some(cut) = self.cut_at(upto) else { return };
        let is_marked = cut.membership.is_witness(self.id());
        if upto > self.snapshots.covered() && is_marked && !self.is_lost() {
            self.snapshots.note_attempt(upto);
            self.persist_log_start(cut, false, out);
            // A witness never sends entries to other nodes, so it keeps none.
            self.compact_log(upto);
        }
    }

    /// Tells whether this replica cannot serve reads: it is a witness, or is about to become one. A
    /// node that does not know yet that it is a member may also be one.
    pub(super) fn has_no_state(&self) -> bool {
        let membership = self.membership();
        let id = self.id();
        self.is_witness() || membership.is_witness(id) || !membership.is_member(id)
    }

    /// Refuses reads, since there is no state. The client is sent to the leader.
    pub(super) fn refuse_reads(&self, reads: &[Read], out: &mut Effects<Raft>) {
        let leader = self.leader();
        for Read { ticket, .. } in reads {
            let error = SubmitError::NoState { leader };
            out.push(Effect::Answer { ticket: *ticket, error });
        }
    }

    /// Returns the point of the log at `index`, unless that was compacted.
    fn cut_at(&self, index: Index) -> Option<Cut> {
        let TermAt::Known(term) = self.log.term_at(index) else { return None };
        let membership = self.membership_at(index).clone();
        (index > Index::ZERO).then_some(Cut { index, term: term.0, membership })
    }

    /// Starts to send a witness the point of the log at the commit index.
    ///
    /// The membership at that point lists it as a witness. Otherwise it would be sent a full
    /// snapshot.
    pub(super) fn begin_bodyless_snapshot(&self, progress: &mut Progress) {
        if let Some(cut) = self.cut_at(self.committed) {
            progress.begin_bodyless_snapshot(&Manifest::without_body(self.config.group(), cut));
        }
    }

    /// Handles a part of a snapshot as a witness does, which needs only the manifest. Returns false
    /// if the part must be stored, like all other parts.
    pub(super) fn install_as_witness(
        &mut self,
        leader: NodeId,
        snapshot: SnapshotId,
        part: u32,
        bytes: &Bytes,
        out: &mut Effects<Raft>,
    ) -> bool {
        if part > 0 {
            return false;
        }
        let manifest = Manifest::decode_all(bytes.clone()).ok();
        let group = self.config.group();
        let is_named = |manifest: &Manifest| manifest.group == group && manifest.id() == snapshot;
        let Some(manifest) = manifest.filter(is_named) else { return false };
        if !manifest.cut.membership.is_witness(self.id()) {
            // A replica that stores commands cannot continue without a state.
            return !manifest.has_body();
        }
        let index = manifest.cut.index;
        let term = Term(manifest.cut.term);
        if index > self.snapshots.covered() {
            let holds = self.log.term_at(index) == TermAt::Known(term);
            self.persist_log_start(manifest.cut.clone(), !holds, out);
            if holds {
                self.compact_log(index);
            } else {
                self.start_log(&manifest.cut, term);
            }
        }
        self.snapshots.clear_lost();
        self.committed = self.committed.max(index);
        let result = SnapshotResult::Stored { snapshot, next: ALL_PARTS };
        self.reply(leader, Message::SnapshotReply { term: self.term, result }, out);
        self.acknowledge(leader, self.committed, out);
        true
    }
}
