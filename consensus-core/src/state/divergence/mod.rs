//! Finds a replica whose state differs from that of the others.
//!
//! Replicas compute digests at the same indexes, and send them to each other. Nothing is written
//! to the log, and a lost digest only delays the check.

mod digest;

use serde::{Deserialize, Serialize};

pub use self::digest::StateDigest;
use crate::{
    base::sorted::SortedMap,
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
    },
};

/// How many reports of each member are kept.
const REPORTS_MAX: usize = 4;

/// The digest of a replica's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The last applied index.
    pub index: u64,
    /// A hash of the program's version and the state's type. Only equal ones are compared.
    pub schema: u64,
    /// The digest.
    pub digest: StateDigest,
}

impl Report {
    fn is_comparable_with(&self, other: &Self) -> bool {
        self.schema == other.schema && self.digest.skipped == other.digest.skipped
    }
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The replica agrees with a majority.
    Agrees,
    /// Replicas differ in these fields, and no majority agrees so far.
    Disputed(Vec<String>),
    /// A majority of the voters agrees on other values of these fields.
    Diverged(Vec<String>),
}

/// The latest reports of a group's members.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    by_node: SortedMap<NodeId, SortedMap<u64, Report>>,
}

impl Reports {
    /// Keeps a member's report.
    pub fn record(&mut self, node: NodeId, report: Report) {
        let reports = self.by_node.entry(node).or_default();
        reports.insert(report.index, report);
        if reports.len() > REPORTS_MAX {
            reports.pop_first();
        }
    }

    /// Returns the latest report of a member.
    pub(crate) fn latest(&self, node: NodeId) -> Option<&Report> {
        self.by_node.get(&node)?.values().next_back()
    }

    /// Returns whether two members have reported different states of one schema at `index`.
    pub(crate) fn differ(&self, first: NodeId, second: NodeId, index: Index) -> bool {
        self.at(first, index).zip(self.at(second, index)).is_some_and(|(first, second)| {
            first.is_comparable_with(second) && first.digest != second.digest
        })
    }

    /// Returns whether all voters that have a state have reported it at `index`.
    pub(crate) fn are_complete(&self, index: Index, membership: &Membership) -> bool {
        let has_reported = |voter| membership.is_witness(voter) || self.at(voter, index).is_some();
        membership.voters().voters().all(has_reported)
    }

    fn at(&self, node: NodeId, index: Index) -> Option<&Report> {
        self.by_node.get(&node)?.get(&index.0)
    }

    /// Compares the state of `node` at `index` with the others. `None` if too few have reported.
    pub(crate) fn verdict(
        &self,
        node: NodeId,
        index: Index,
        membership: &Membership,
    ) -> Option<Verdict> {
        let report = |node| self.at(node, index);
        let own = report(node)?;
        let voters = || membership.voters().voters();
        let comparable =
            || voters().filter_map(report).filter(|report| report.is_comparable_with(own));
        let needed = voters().count() / 2 + 1;
        let differences = |other: &Report| own.digest.differences(&other.digest);
        let votes_for =
            |candidate: &Report| comparable().filter(|report| *report == candidate).count();
        match comparable().find(|report| votes_for(report) >= needed) {
            Some(agreed) if agreed.digest == own.digest => Some(Verdict::Agrees),
            Some(agreed) => Some(Verdict::Diverged(differences(agreed))),
            None => comparable()
                .find(|report| report.digest != own.digest)
                .map(differences)
                .map(Verdict::Disputed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::membership::voters::Members;

    // Goal: a correct replica never stops, and an outvoted one does.
    // Method: every mix of no report, two values and another schema on five voters.
    #[test]
    fn only_an_outvoted_replica_diverges() {
        let nodes = [1, 2, 3, 4, 5].map(|id| NodeId::new(id).unwrap());
        let membership = Members::new(nodes).unwrap().into();
        for mix in 0..4_u64.pow(5) {
            let value = |node: &NodeId| mix >> (2 * (node.number() - 1)) & 3;
            let mut reports = Reports::default();
            for node in nodes.iter().filter(|node| value(node) > 0) {
                let digest = StateDigest::of(&value(node)).unwrap();
                reports.record(*node, Report { index: 7, schema: value(node) / 3, digest });
            }
            for node in &nodes {
                let against = nodes.iter().filter(|other| value(node) * value(other) == 2).count();
                let verdict = reports.verdict(*node, Index(7), &membership);
                assert_eq!(matches!(verdict, Some(Verdict::Diverged(_))), against >= 3, "{mix}");
            }
        }
    }

    // Goal: a release that puts a field under `trust` does not stop its first node.
    #[test]
    fn digests_of_other_fields_are_not_compared() {
        #[derive(Serialize)]
        struct State {
            cache: u8,
        }
        let nodes = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
        let mut reports = Reports::default();
        for (node, skipped) in nodes.into_iter().zip([&["cache"][..], &[], &[]]) {
            let digest = StateDigest::without(&State { cache: 1 }, skipped).unwrap();
            reports.record(node, Report { index: 7, schema: 0, digest });
        }
        assert_eq!(reports.verdict(nodes[0], Index(7), &Members::new(nodes).unwrap().into()), None);
    }
}
