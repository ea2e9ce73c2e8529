//! The sizes of quorums in a group whose nodes may be configured differently.
//!
//! Safety needs only that all proposers of a configuration agree on the size of phase 1. Any set of
//! acceptors that meets each quorum of that size may then choose a value, or confirm a read.
//!
//! Each voter reports one size, and never another. The group's size is the median of its voters'
//! reports, so a minority with a wrong setting has no effect. A proposer that lacks some reports
//! knows only bounds of the median. It campaigns with the upper bound, and expects that others
//! campaign with the lower one. Equal reports of a majority make the two bounds equal.
//!
//! Each slot belongs to one configuration, so the median may change together with the voters.

use serde::{Deserialize, Serialize};

use super::{MultiPaxos, PROPOSER, Role};
use crate::{
    base::sorted::SortedMap,
    contract::membership::{
        change::ChangeError,
        voters::{Members, NodeId},
    },
    protocols::{log_protocol::LogConfig, single_decree::paxos::Quorums},
};

/// A value of the setting `phase1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase1 {
    /// The setting has no value.
    Majority,
    /// So many voters, or all if there are fewer.
    Voters(usize),
}

impl Phase1 {
    /// Returns how many of these voters must promise.
    pub fn among(self, voters: &Members) -> usize {
        match self {
            Self::Majority => voters.majority(),
            Self::Voters(count) => count.min(voters.voters().len()).max(1),
        }
    }
}

/// All that a node knows about the sizes of its group's quorums.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumRule {
    /// The node's present setting, which may differ from its report.
    pub phase1: Phase1,
    phase2: Option<usize>,
    /// The size that each node has reported.
    pub reports: SortedMap<NodeId, Phase1>,
}

/// The sizes that are safe, whatever the missing reports are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SafeSizes {
    pub(super) own: Quorums,
    /// The fewest promises with which another proposer may lead.
    pub(super) rival_prepare: usize,
}

impl QuorumRule {
    /// Creates the rule of a node that has no reports yet, and makes `config` begin with it.
    pub fn begin(config: &mut LogConfig) -> Self {
        let phase1 = config.phase1.map_or(Phase1::Majority, Phase1::Voters);
        let rule = Self { phase1, phase2: config.phase2, reports: SortedMap::new() };
        config.quorum_rule = Some(rule.clone());
        rule
    }

    /// Returns the sizes that these voters use if the missing reports are like the known ones.
    /// Returns `None` if there are no voters.
    pub fn expected(&self, voters: &Members) -> Option<Quorums> {
        let reported = self.reported_sizes(voters);
        let usual = reported.get(reported.len() / 2).copied();
        let usual = usual.unwrap_or_else(|| self.phase1.among(voters));
        Some(self.sizes(voters, usual, usual)?.own)
    }

    /// Checks that this node's settings allow these voters, as a leader does before it changes to them.
    ///
    /// # Errors
    /// [`ChangeError::QuorumSizes`].
    pub fn check_settings(&self, voters: &Members) -> Result<(), ChangeError> {
        let prepare = match self.phase1 {
            Phase1::Majority => voters.majority(),
            Phase1::Voters(count) => count,
        };
        let accept = self.phase2.unwrap_or_else(|| voters.majority());
        match Quorums::new(voters, prepare, accept) {
            Ok(_) => Ok(()),
            Err(_) => {
                Err(ChangeError::QuorumSizes { voters: voters.voters().len(), prepare, accept })
            }
        }
    }

    /// Returns `None` if there are no voters.
    pub(super) fn safe(&self, voters: &Members) -> Option<SafeSizes> {
        self.sizes(voters, 1, voters.voters().len())
    }

    /// Returns the sizes that are safe if each missing report lies between the two given sizes.
    fn sizes(&self, voters: &Members, missing_min: usize, missing_max: usize) -> Option<SafeSizes> {
        let count = voters.voters().len();
        let lower = self.median(voters, missing_min)?;
        let upper = self.median(voters, missing_max)?;
        let accept = self.phase2.unwrap_or_else(|| voters.majority());
        let own = Quorums::new(voters, upper, accept.clamp(count + 1 - lower, count));
        Some(SafeSizes { own: own.expect("the sizes intersect"), rival_prepare: lower })
    }

    /// Returns the median if each missing report has the size `missing`.
    fn median(&self, voters: &Members, missing: usize) -> Option<usize> {
        let mut sizes = self.reported_sizes(voters);
        sizes.resize(voters.voters().len(), missing);
        sizes.sort_unstable();
        sizes.get(sizes.len() / 2).copied()
    }

    /// Returns the sizes that voters have reported, in ascending order.
    fn reported_sizes(&self, voters: &Members) -> Vec<usize> {
        let reports = voters.voters().filter_map(|voter| self.reports.get(&voter));
        let mut sizes: Vec<usize> = reports.map(|report| report.among(voters)).collect();
        sizes.sort_unstable();
        sizes
    }
}

/// Gives the proposer a rule with more reports. With `None`, it uses the configured sizes.
pub fn set_quorum_rule(process: &mut MultiPaxos, rule: Option<QuorumRule>) {
    if let Some(Role::Proposer(proposer)) = process.role_mut(PROPOSER) {
        proposer.set_quorum_rule(rule);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(count: usize) -> Members {
        (1..=count as u64).filter_map(NodeId::new).collect()
    }

    /// Returns the rule of a node that knows the reports whose bits are set in `known`.
    fn rule(sizes: &[usize], known: u32) -> QuorumRule {
        let mut reports = SortedMap::new();
        for (place, voter) in voters(sizes.len()).voters().enumerate() {
            if known & (1 << place) != 0 {
                reports.insert(voter, Phase1::Voters(sizes[place]));
            }
        }
        QuorumRule { phase1: Phase1::Majority, phase2: Some(1), reports }
    }

    // Goal: the election of any proposer meets the commits and the reads of any other.
    // Method: all reports of up to five voters, also invalid ones, and all subsets that are known.
    #[test]
    fn quorums_intersect_whatever_is_reported_and_known() {
        for count in 1..=5_usize {
            let base = count + 2;
            let digits = |number: usize| {
                Vec::from_iter((0..count as u32).map(|place| number / base.pow(place) % base))
            };
            for sizes in (0..base.pow(count as u32)).map(digits).filter(|sizes| sizes.is_sorted()) {
                let view = |known| rule(&sizes, known).safe(&voters(count)).expect("it has voters");
                let views = Vec::from_iter((0..1 << count).map(view));
                let prepare = views.iter().map(|view| view.own.prepare()).min().expect("a view");
                for view in views {
                    assert!(prepare + view.own.accept() > count, "{sizes:?}");
                    assert!(prepare >= view.rival_prepare, "{sizes:?}");
                }
            }
        }
    }

    // Goal: a majority that agrees gets its sizes, whether the others are wrong or silent.
    #[test]
    fn majority_decides() {
        for sizes in [&[4, 4, 4, 1, 1][..], &[4, 4, 4, 5, 5], &[3, 3, 3, 4], &[3, 3, 3, 1]] {
            for known in [0b111, 0b11111] {
                let own = rule(sizes, known).safe(&voters(sizes.len())).expect("it has voters").own;
                assert_eq!((own.prepare(), own.accept()), (sizes[0], 2), "{sizes:?}");
            }
        }
    }
}
