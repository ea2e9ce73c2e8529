//! Which changes a replica has for all keys. A session token that they cover needs no waiting.
//!
//! A writer numbers its changes across all keys, but records arrive in any order. So the highest
//! number that a replica has seen says nothing about the lower ones. A replica is *complete* up to
//! a dot if it has merged all changes of that writer up to it. It learns this from four sources:
//!
//! * It has its own changes. After a restart, it has those that its journal still has.
//! * A peer's batch names the range of dots that it brings. Ranges count while they leave no gap.
//! * After a pull, the replica has all that the peer had.
//! * It has the stable dots, and all of the seed of a restored cluster.
//!
//! These dots enter the contexts of records (`sessions.rs`), and a merge takes an item for
//! deleted if the other record's context covers it but that record lacks it. So a replica that
//! claims too much destroys data.

use std::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{host::Effect, journal::Fact, replica::Replica};
use crate::state::dot::{Context, Dot, Writer};
use crate::state::replica::Versions;

/// The maximum number of ranges behind gaps. Dropping one only makes sessions wait longer.
const RANGES_MAX: usize = 256;

/// The changes that a replica has merged, whatever their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Completeness {
    /// It has every change that this covers.
    pub(super) dots: Context,
    /// It also has these ranges, which are sorted and do not touch each other. A pull closes the
    /// gaps before them, but is outdated when it ends. Without them, a replica under load would
    /// never catch up.
    behind_gaps: Vec<DotRange>,
}

/// The changes of a writer after the number `after`, up to and including `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DotRange {
    writer: Writer,
    pub(super) after: u64,
    last: u64,
}

/// What a process states about its completeness, to a peer or in its journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(super) process: Writer,
    pub(super) complete: Completeness,
}

impl From<Context> for Completeness {
    fn from(dots: Context) -> Self {
        Self { dots, behind_gaps: Vec::new() }
    }
}

impl Completeness {
    /// Moves the ranges that no longer lie behind a gap into `dots`, and joins the others.
    fn close_gaps(&mut self) {
        let mut ranges = mem::take(&mut self.behind_gaps);
        ranges.sort_unstable();
        for range in ranges {
            let touches = |previous: &&mut DotRange| {
                previous.writer == range.writer && range.after <= previous.last
            };
            if range.after <= self.dots.vector.get(&range.writer) {
                self.dots.vector.raise(range.writer, range.last);
            } else if let Some(previous) = self.behind_gaps.last_mut().filter(touches) {
                previous.last = previous.last.max(range.last);
            } else if self.behind_gaps.len() < RANGES_MAX {
                self.behind_gaps.push(range);
            }
        }
    }
}

impl Replica {
    /// Returns this process's writer, once all replicas can read messages that name it.
    pub(super) fn named_process(&self) -> Option<Writer> {
        (Versions::of_framework(self.progress.framework).reports_completeness())
            .then_some(self.last.writer)
    }

    pub(super) fn claim(&self) -> Option<Claim> {
        Some(Claim { process: self.named_process()?, complete: self.complete.clone() })
    }

    /// Returns the range of this replica's changes since its previous batch.
    pub(super) fn take_unshared_dots(&mut self) -> Option<DotRange> {
        let writer = self.last.writer;
        let last = self.complete.dots.vector.get(&writer);
        let after = mem::replace(&mut self.writes.last_shared, last);
        self.named_process().map(|_| DotRange { writer, after, last })
    }

    /// Counts the range of a batch whose records have all been merged.
    ///
    /// The range follows them into the journal. After a power loss, its writer may not come back.
    pub(super) fn add_complete_range(&mut self, range: DotRange, out: &mut Vec<Effect>) {
        if range.last <= self.complete.dots.vector.get(&range.writer) {
            return;
        }
        self.complete.behind_gaps.push(range);
        self.complete.close_gaps();
        if self.named_process().is_some() && self.journal.has_room() {
            self.journal.persist(Fact::Range(range), out);
        }
    }

    /// Counts further changes that this replica has.
    pub(super) fn add_complete(&mut self, more: Completeness) {
        let rounds = &self.progress.rounds;
        let Completeness { dots, behind_gaps } = &mut self.complete;
        dots.merge(&more.dots);
        // This replica does not know yet which writers a later round has closed.
        dots.folded = dots.folded.min(rounds.number);
        dots.fold(dots.folded, &rounds.closed);
        behind_gaps.extend(more.behind_gaps);
        behind_gaps.retain(|range| {
            !dots.covers(Dot { writer: range.writer, number: range.last }, &rounds.closed)
        });
        self.complete.close_gaps();
        self.reads.has_merged = true;
    }

    /// Merges a seed, and counts its dots if all of it was merged. A change that it lacks is lost.
    pub(super) fn merge_seed(&mut self, seed: &[(Bytes, Bytes)], out: &mut Vec<Effect>) {
        let mut dots = Context::default();
        let mut are_merged = true;
        for (key, bytes) in seed {
            let Some(record) = self.decode_mergeable(bytes) else {
                are_merged = false;
                continue;
            };
            dots.merge(&record.context);
            self.merge_regardless_of_room(key, record, out);
        }
        if are_merged {
            self.add_complete(dots.into());
        }
    }

    /// Restores the completeness once the journal has been replayed. `ranges` follow its last
    /// claim.
    pub(super) fn recover_completeness(&mut self, ranges: Vec<DotRange>, out: &mut Vec<Effect>) {
        self.complete.dots = self.progress.stable.clone();
        let Some(Claim { process, mut complete }) = self.progress.claim.clone() else { return };
        complete.behind_gaps.extend(ranges);
        // The previous process has journaled its own changes in their order.
        complete.dots.vector.raise(process, self.seen.get(&process));
        self.add_complete(complete);
        // From now on, later changes of that process may come from peers, in any order. So the
        // journal must name the new process before it takes any record.
        self.persist_progress(out);
    }

    /// Counts the claim of a peer from which a pull has ended. If that adds anything, it is
    /// journaled after the records of the pull.
    pub(super) fn add_pulled_claim(&mut self, claim: Claim, out: &mut Vec<Effect>) {
        let before = self.complete.clone();
        self.add_complete(claim.complete);
        if self.complete != before && self.journal.has_room() {
            self.persist_progress(out);
        }
    }
}
