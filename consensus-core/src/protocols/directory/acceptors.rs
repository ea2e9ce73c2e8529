//! The numbered sets of acceptors of decisions and Paxos Commit. Set 0 has the founders.
//!
//! When the voters of the cluster change, the directory *closes* the set. Each acceptor then
//! *seals* itself: it stores that it never votes in this set again, and reports its votes. This is
//! phase 1 of a last ballot for all instances. Once enough acceptors have reported, the directory
//! decides each value that may be chosen, and each open transaction. The voters become the next
//! set, which begins empty and decides only other names.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Command, Mutant,
    votes::{self, Votes},
};
use crate::{
    base::{bug_switch::Bugs, msgpack::read_value},
    contract::membership::voters::{Members, NodeId},
    protocols::single_decree::fast_paxos::{Kind, Quorums},
    state::transaction::TransactionId,
};

/// The size of a part of a report. A single value may be as large as a whole command.
const PART_BYTES: usize = 256 << 10;

/// The present set of acceptors, and the results of all earlier sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptors {
    number: u64,
    /// Empty while no founder has enrolled.
    members: Members,
    is_closed: bool,
    /// The parts of the reports that are not complete.
    parts: Vec<ReportPart>,
    reports: Vec<(NodeId, Votes)>,
    values: BTreeMap<String, Bytes>,
    /// All other transactions that were open in earlier sets are aborted.
    committed: BTreeSet<TransactionId>,
}

/// A part of the encoded [`Votes`] of an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportPart {
    set: u64,
    node: NodeId,
    /// The hash of all parts. After a restart, a report lacks the votes that were not durable.
    digest: u64,
    number: u64,
    is_last: bool,
    bytes: Bytes,
}

impl Acceptors {
    /// Returns the number of the present set.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the acceptors of the present set; none if they are unknown.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Returns whether the present set is being replaced.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns the number of the first set in which a node may vote.
    pub fn first_open(&self) -> u64 {
        self.number + u64::from(self.is_closed)
    }

    /// Returns the acceptors of a closed set that have not reported.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> {
        let has_reported = |node: &NodeId| self.reports.iter().any(|(it, _)| it == node);
        self.members.voters().filter(move |node| self.is_closed && !has_reported(node))
    }

    /// Returns the values that closed sets have decided. The present set must not get these names.
    pub fn values(&self) -> &BTreeMap<String, Bytes> {
        &self.values
    }

    /// Returns the transactions of earlier sets that are committed.
    pub fn committed(&self) -> &BTreeSet<TransactionId> {
        &self.committed
    }

    /// Returns the commands with which a sealed acceptor of the present set reports, in order.
    pub fn report(&self, node: NodeId, votes: &Votes) -> Vec<Command> {
        let all = Bytes::from(rmp_serde::to_vec_named(votes).expect("votes are plain data"));
        let (set, digest) = (self.number, twox_hash::XxHash3_64::oneshot(&all));
        let count = all.len().div_ceil(PART_BYTES) as u64;
        let part = |(bytes, number)| {
            let (bytes, is_last) = (all.slice_ref(bytes), number + 1 == count);
            Command::Report(ReportPart { set, node, digest, number, is_last, bytes })
        };
        all.chunks(PART_BYTES).zip(0..).map(part).collect()
    }

    pub(super) fn set_founders(&mut self, founders: Members) {
        if self.members.is_empty() {
            self.members = founders;
        }
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn on_report(&mut self, part: ReportPart, next: &Members, bugs: Bugs<Mutant>) {
        let node = part.node;
        let is_of_this_set = part.set == self.number || bugs.has(Mutant::OldReportCounted);
        if !is_of_this_set || self.awaited().all(|it| it != node) {
            return;
        }
        let Some(votes) = self.assemble(part) else { return };
        for vote in votes.decisions.iter().filter(|vote| vote.rank.is_chosen()) {
            self.values.entry(vote.name.clone()).or_insert_with(|| vote.value.clone());
        }
        let is_fast = votes.is_fast;
        self.reports.push((node, votes));

        // Nodes with different protocols do not count each other's votes.
        let count = self.reports.iter().filter(|(_, votes)| votes.is_fast == is_fast).count();
        if count >= self.reports_needed(is_fast, bugs) {
            self.reports.retain(|(_, votes)| votes.is_fast == is_fast);
            self.replace(next, bugs);
        }
    }

    /// Stores a part, if it is the next one of its report. Returns the report once it is complete.
    fn assemble(&mut self, part: ReportPart) -> Option<Votes> {
        let ReportPart { node, digest, number, is_last, .. } = part;
        self.parts.retain(|it| it.node != node || it.digest == digest);
        if self.parts.iter().filter(|it| it.node == node).count() as u64 != number {
            return None;
        }
        self.parts.push(part);
        if !is_last {
            return None;
        }
        let parts = self.parts.extract_if(.., |it| it.node == node);
        read_value(&parts.map(|it| it.bytes).collect::<Vec<_>>().concat()).ok()
    }

    /// Returns the size of a set that meets each majority, and the overlap of two fast quorums.
    fn reports_needed(&self, is_fast: bool, bugs: Bugs<Mutant>) -> usize {
        let all = self.members.voters().len();
        let mut missed = all - self.members.majority();
        if is_fast && !bugs.has(Mutant::FastQuorumsIgnored) {
            missed = missed.max(2 * (all - Quorums::usual(&self.members).accept(Kind::Fast)));
        }
        missed + usize::from(!bugs.has(Mutant::TooFewSealed))
    }

    /// Decides all that the reports have, and begins the next set.
    pub(super) fn replace(&mut self, next: &Members, bugs: Bugs<Mutant>) {
        let (mut decisions, mut commits) = (Vec::new(), Vec::new());
        for (_, votes) in mem::take(&mut self.reports) {
            decisions.extend(votes.decisions);
            commits.extend(votes.commits);
        }
        if bugs.has(Mutant::OpenVotesDropped) {
            decisions.clear();
        }
        for (name, value) in votes::pick_values(decisions) {
            self.values.entry(name).or_insert(value);
        }
        self.committed.extend(votes::pick_committed(commits, bugs));
        (self.number, self.members, self.is_closed) = (self.number + 1, next.clone(), false);
        self.parts.clear();
    }
}
