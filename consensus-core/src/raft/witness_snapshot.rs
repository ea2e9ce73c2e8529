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

use super::{
    Raft,
    log::TermAt,
    message::{Message, Term},
    mutant::Mutant,
    progress::Progress,
    snapshot_result::{ALL_PARTS, SnapshotResult},
    state::State,
};
use crate::{
    codec::Decode,
    error::SubmitError,
    log::Index,
    members::NodeId,
    process::{Effect, Effects},
    read::Read,
    snapshot::{Cut, Manifest, SnapshotId},
};

impl State {
    /// Compacts all committed entries, as a witness does.
    pub(super) fn compact_as_witness(&mut self, out: &mut Effects<Raft>) {
        let too_early = self.has_bug(Mutant::WitnessLetsGoEarly);
        let upto = if too_early { self.log.last_index() } else { self.committed };
        let Some(cut) = self.cut_at(upto) else { return };
        let is_marked =
            cut.membership.is_witness(self.id()) || self.has_bug(Mutant::PointNotMarked);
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
        let (membership, id) = (self.membership(), self.id());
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
        (snapshot, part): (SnapshotId, u32),
        bytes: &Bytes,
        out: &mut Effects<Raft>,
    ) -> bool {
        if part > 0 {
            return false;
        }
        let manifest = Manifest::decode_all(bytes.clone()).ok();
        let group = self.config.group();
        let is_named = |it: &Manifest| it.group == group && it.id() == snapshot;
        let Some(manifest) = manifest.filter(is_named) else { return false };
        let is_marked = manifest.cut.membership.is_witness(self.id());
        let accepts_anyway = !manifest.has_body() && self.has_bug(Mutant::BodyWithheld);
        if !is_marked && !accepts_anyway {
            // A replica that stores commands cannot continue without a state.
            return !manifest.has_body();
        }
        let (index, term) = (manifest.cut.index, Term(manifest.cut.term));
        if index > self.snapshots.covered() {
            let holds = self.log.term_at(index) == TermAt::Known(term);
            self.persist_log_start(manifest.cut.clone(), !holds, out);
            match holds {
                true => self.compact_log(index),
                false => self.start_log(&manifest.cut, term),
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
