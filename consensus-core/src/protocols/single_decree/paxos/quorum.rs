//! The sizes of quorums, and how distinct acceptors are counted.

use std::collections::BTreeSet;

use super::{Number, config::Config, rules::ConfigError};
use crate::contract::membership::voters::{Members, NodeId};

/// The sizes of quorums for the two phases of a ballot. Any phase-1 quorum shares an acceptor with
/// any phase-2 quorum.
///
/// Majorities have this property (2.2). So do other sizes whose sum is larger than the number of
/// acceptors, and no more is needed (H. Howard, D. Malkhi, A. Spiegelman, "Flexible Paxos", 2016).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    prepare: usize,
    accept: usize,
}

impl Quorums {
    /// Returns majorities for both phases.
    pub fn majorities(acceptors: &Members) -> Self {
        let majority = acceptors.majority();
        Self { prepare: majority, accept: majority }
    }

    /// Returns quorums of `prepare` acceptors for phase 1 and `accept` acceptors for phase 2.
    ///
    /// # Errors
    /// [`ConfigError::QuorumSize`] and [`ConfigError::QuorumsApart`].
    pub fn new(acceptors: &Members, prepare: usize, accept: usize) -> Result<Self, ConfigError> {
        let all = acceptors.voters().len();
        for quorum in [prepare, accept] {
            if !(1..=all).contains(&quorum) {
                return Err(ConfigError::QuorumSize { quorum, acceptors: all });
            }
        }
        if prepare + accept <= all {
            return Err(ConfigError::QuorumsApart { prepare, accept, acceptors: all });
        }
        Ok(Self { prepare, accept })
    }

    /// Returns how many acceptors must promise.
    pub fn prepare(self) -> usize {
        self.prepare
    }

    /// Returns how many acceptors must accept.
    pub fn accept(self) -> usize {
        self.accept
    }

    /// Returns how many acceptors must accept a proposal of this number.
    pub(super) fn needed(self, _: Number) -> usize {
        self.accept
    }
}

impl Config {
    /// Tells whether enough acceptors have promised.
    pub(super) fn has_promises(&self, promised: &BTreeSet<NodeId>) -> bool {
        self.has_quorum(self.quorums().prepare, promised)
    }

    /// Tells whether enough acceptors have accepted a proposal, for its proposer.
    pub(super) fn has_accepted(&self, accepted: &BTreeSet<NodeId>) -> bool {
        self.has_quorum(self.quorums().accept, accepted)
    }

    /// Tells whether enough acceptors have accepted a proposal, for a learner.
    pub(super) fn has_chosen(&self, _: Number, accepted: &BTreeSet<NodeId>) -> bool {
        self.has_quorum(self.quorums().accept, accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Round, *};
    use crate::contract::process::GroupId;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    const NODE: NodeId = NodeId::new(1).expect("positive");

    /// An arbitrary ballot, since all ballots need the same number of acceptors.
    const FIRST: Number = Number { round: Round(1), node: NODE };

    fn members(count: u64) -> Members {
        Members::new((1..=count).map(node)).expect("tests have members")
    }

    fn subset(bits: u32) -> BTreeSet<NodeId> {
        (0..32).filter(|bit| bits >> bit & 1 == 1).map(|bit| node(bit + 1)).collect()
    }

    // Goal: any phase-1 quorum shares an acceptor with any phase-2 quorum. Other sizes are refused.
    //
    // Method: all sizes, and all pairs of subsets, of up to six acceptors.
    #[test]
    fn quorums_of_the_two_phases_intersect() {
        for count in 1..=6_u64 {
            let acceptors = members(count);
            let all = count as usize;
            let subsets = 0..1_u32 << count;
            for (prepare, accept) in (0..=all + 1).flat_map(|p| (0..=all + 1).map(move |a| (p, a)))
            {
                let Ok(quorums) = Quorums::new(&acceptors, prepare, accept) else {
                    let apart = prepare + accept <= all;
                    assert!(apart || [prepare, accept].iter().any(|size| *size < 1 || *size > all));
                    continue;
                };
                let builder = Config::builder(node(1), GroupId(1), acceptors.clone());
                let config = builder.quorums(quorums).build().expect("the values fit");
                for left in subsets.clone().filter(|left| config.has_promises(&subset(*left))) {
                    let apart = subsets.clone().filter(|right| left & right == 0);
                    for right in apart {
                        assert!(!config.has_accepted(&subset(right)), "{left:b} {right:b}");
                        assert!(!config.has_chosen(FIRST, &subset(right)), "{left:b} {right:b}");
                    }
                }
            }
        }
    }

    // Goal: QS-P03, T14, T15: majorities have the right size, also for even numbers of acceptors.
    #[test]
    fn majorities_of_one_to_nine() {
        let majorities = (1..=9).map(|count| Quorums::majorities(&members(count)));
        let sizes: Vec<_> =
            majorities.map(|quorums| (quorums.prepare(), quorums.accept())).collect();
        let expected = [1, 2, 2, 3, 3, 4, 4, 5, 5];
        assert_eq!(sizes, expected.map(|size| (size, size)));
    }

    // Goal: QS-P02, nodes that are not acceptors do not count, however many they are.
    #[test]
    fn non_members_do_not_count() {
        let config = Config::builder(node(1), GroupId(1), members(3)).build().expect("valid");
        let one_and_strangers = BTreeSet::from([node(1), node(7), node(8), node(9)]);
        assert!(!config.has_promises(&one_and_strangers));
        assert!(!config.has_accepted(&one_and_strangers));
        assert!(!config.has_chosen(FIRST, &one_and_strangers));
        assert!(config.has_chosen(FIRST, &subset(0b101)));
    }
}
