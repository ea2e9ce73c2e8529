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
        let has_reported =
            |node: &NodeId| self.reports.iter().any(|(reporter, _)| reporter == node);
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

    /// Returns the commands with which a sealed acceptor of the present set reports, in order. The
    /// votes are cut into parts, since together they may be too large for one command.
    pub fn report(&self, node: NodeId, votes: &Votes) -> Vec<Command> {
        let encoded = Bytes::from(rmp_serde::to_vec_named(votes).expect("votes are plain data"));
        // Not a checksum: it tells these parts from those of another report before a restart.
        let digest = twox_hash::XxHash3_64::oneshot(&encoded);
        let part_count = encoded.len().div_ceil(PART_BYTES) as u64;
        let to_command = |(chunk, number)| {
            Command::Report(ReportPart {
                set: self.number,
                node,
                digest,
                number,
                is_last: number + 1 == part_count,
                bytes: encoded.slice_ref(chunk),
            })
        };
        encoded.chunks(PART_BYTES).zip(0..).map(to_command).collect()
    }

    pub(super) fn set_founders(&mut self, founders: Members) {
        if self.members.is_empty() {
            self.members = founders;
        }
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Takes a part of a report. Once enough reports are complete, `next` becomes the present set.
    pub(super) fn on_report(&mut self, part: ReportPart, next: &Members, bugs: Bugs<Mutant>) {
        let node = part.node;
        let is_of_this_set = part.set == self.number;
        let is_awaited = self.awaited().any(|awaited| awaited == node);
        if !is_of_this_set || !is_awaited {
            return;
        }
        let Some(votes) = self.assemble(part) else { return };
        // A value that is known to be chosen is final, so it need not wait for further reports.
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
    /// A part that is repeated or out of order is ignored. That loses nothing, since an acceptor
    /// sends its whole report again for as long as it is awaited.
    fn assemble(&mut self, part: ReportPart) -> Option<Votes> {
        let ReportPart { node, digest, number, is_last, .. } = part;
        // A node that has restarted may send a different report, which replaces its earlier one.
        self.parts.retain(|stored| stored.node != node || stored.digest == digest);
        let next_number = self.parts.iter().filter(|stored| stored.node == node).count() as u64;
        if number != next_number {
            return None;
        }
        self.parts.push(part);
        if !is_last {
            return None;
        }
        let parts = self.parts.extract_if(.., |stored| stored.node == node);
        let chunks: Vec<Bytes> = parts.map(|stored| stored.bytes).collect();
        read_value(&chunks.concat()).ok()
    }

    /// Returns how many acceptors must report, so that one of them is in each majority. With Fast
    /// Paxos, one must also be in the overlap of any two fast quorums. With that many sealed, the
    /// old set can choose nothing new, and the reports show each value that it may have chosen.
    fn reports_needed(&self, is_fast: bool, bugs: Bugs<Mutant>) -> usize {
        let acceptors = self.members.voters().len();
        // So many acceptors can be outside a majority, or outside such an overlap.
        let mut outside = acceptors - self.members.majority();
        if is_fast && !bugs.has(Mutant::FastQuorumsIgnored) {
            let fast_quorum = Quorums::usual(&self.members).accept(Kind::Fast);
            outside = outside.max(2 * (acceptors - fast_quorum));
        }
        outside + 1
    }

    /// Ends the present set, and makes `next` the acceptors of a new one. Each value that the
    /// reports show as possibly chosen, and each possibly committed transaction, becomes final.
    /// From then on, nodes look these results up here instead of asking the old acceptors.
    pub(super) fn replace(&mut self, next: &Members, bugs: Bugs<Mutant>) {
        let mut decisions = Vec::new();
        let mut commits = Vec::new();
        for (_, votes) in mem::take(&mut self.reports) {
            if !bugs.has(Mutant::OpenVotesDropped) {
                decisions.extend(votes.decisions);
            }
            commits.extend(votes.commits);
        }
        for (name, value) in votes::pick_values(decisions) {
            self.values.entry(name).or_insert(value);
        }
        self.committed.extend(votes::pick_committed(commits, bugs));

        self.number += 1;
        self.members = next.clone();
        self.is_closed = false;
        self.parts.clear();
    }
}
