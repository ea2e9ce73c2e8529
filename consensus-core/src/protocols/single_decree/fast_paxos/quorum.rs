//! The sizes of quorums in fast and classic rounds, and how distinct acceptors are counted.

use std::collections::BTreeSet;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Kind, Number, config::Config, rules::ConfigError};
use crate::{
    base::bug_switch::mutant,
    contract::membership::voters::{Members, NodeId},
    protocols::single_decree::paxos,
};

/// The sizes of quorums for phase 1, for classic rounds and for fast rounds.
///
/// Any phase-1 quorum must share an acceptor with any classic quorum, and with the intersection of
/// any two fast quorums (3.1, the quorum requirement). For n acceptors this means: `prepare` +
/// `accept` > n, and `prepare` + 2 `fast` > 2 n. The paper also requires that any two quorums of
/// votes intersect, but that is not needed (H. Howard, A. Charapko, R. Mortier, "Fast Flexible
/// Paxos", 2021).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    classic: paxos::Quorums,
    fast: usize,
}

impl Quorums {
    /// Returns majorities for classic rounds, and the smallest valid quorum for fast ones, about
    /// three quarters.
    pub fn usual(acceptors: &Members) -> Self {
        let classic = paxos::Quorums::majorities(acceptors);
        Self { classic, fast: fewest(acceptors, classic) }
    }

    /// Returns the quorums `classic` for classic rounds, with the smallest fast quorum that they
    /// allow.
    ///
    /// # Errors
    /// [`ConfigError::Classic`].
    pub fn fewest(acceptors: &Members, classic: paxos::Quorums) -> Result<Self, ConfigError> {
        Self::new(acceptors, classic, fewest(acceptors, classic))
    }

    /// Returns the quorums `classic` for classic rounds, with `fast` acceptors for fast ones.
    ///
    /// # Errors
    /// [`ConfigError::Classic`], [`ConfigError::FastQuorumSize`] and
    /// [`ConfigError::FastQuorumsApart`].
    pub fn new(
        acceptors: &Members,
        classic: paxos::Quorums,
        fast: usize,
    ) -> Result<Self, ConfigError> {
        let classic = paxos::Quorums::new(acceptors, classic.prepare(), classic.accept())?;
        let all = acceptors.voters().len();
        let prepare = classic.prepare();
        if !(1..=all).contains(&fast) {
            return Err(ConfigError::FastQuorumSize { fast, acceptors: all });
        }
        if prepare + 2 * fast <= 2 * all {
            return Err(ConfigError::FastQuorumsApart { prepare, fast, acceptors: all });
        }
        Ok(Self { classic, fast })
    }

    /// Returns how many acceptors must promise.
    pub fn prepare(self) -> usize {
        self.classic.prepare()
    }

    /// Returns how many acceptors must vote for a proposal of this round.
    pub(super) fn needed(self, round: Number) -> usize {
        self.accept(round.kind)
    }

    /// Returns the quorums of classic rounds.
    pub fn classic(self) -> paxos::Quorums {
        self.classic
    }

    /// Returns how many acceptors must vote for a value in a round of this kind.
    pub fn accept(self, kind: Kind) -> usize {
        match kind {
            Kind::Fast => self.fast,
            Kind::Classic => self.classic.accept(),
        }
    }
}

fn fewest(acceptors: &Members, classic: paxos::Quorums) -> usize {
    (2 * acceptors.voters().len() - classic.prepare()) / 2 + 1
}

impl Config {
    /// Tells whether enough acceptors have promised.
    pub(super) fn has_promises(&self, promised: &BTreeSet<NodeId>) -> bool {
        self.has_quorum(self.quorums().prepare(), promised)
    }

    /// Tells whether enough acceptors have voted in a fast round to use their votes as promises for
    /// the classic one (3.2).
    pub(super) fn has_recovery(&self, voted: &BTreeSet<NodeId>) -> bool {
        self.has_quorum(self.quorums().prepare(), voted)
    }

    /// Tells whether enough acceptors have voted for a proposal, for its coordinator.
    pub(super) fn has_votes(&self, kind: Kind, voted: &BTreeSet<NodeId>) -> bool {
        self.has_quorum(self.quorums().accept(kind), voted)
    }

    /// Tells whether enough acceptors have voted for a proposal, for a learner.
    pub(super) fn has_chosen(&self, round: Number, voted: &BTreeSet<NodeId>) -> bool {
        let kind = round.kind;
        mutant! { let kind = wrong::fast_quorum_like_classic(self, kind) }
        self.has_quorum(self.quorums().accept(kind), voted)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Round, *};
    use crate::contract::process::GroupId;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    fn members(count: u64) -> Members {
        Members::new((1..=count).map(node)).expect("tests have members")
    }

    fn subset(bits: u32) -> BTreeSet<NodeId> {
        (0..32).filter(|bit| bits >> bit & 1 == 1).map(|bit| node(bit + 1)).collect()
    }

    // Goal: any phase-1 quorum shares an acceptor with any classic quorum, and with the
    // intersection of any two fast quorums. Other sizes are refused, and the smallest valid fast
    // quorum is accepted.
    //
    // Method: all sizes, and all subsets, of up to five acceptors.
    #[test]
    fn quorums_intersect_as_they_must() {
        for count in 1..=5_u64 {
            let acceptors = members(count);
            let all = count as usize;
            let subsets = 0..1_u32 << count;
            let classic = (1..=all).flat_map(|p| (1..=all).map(move |a| (p, a)));
            let classic = classic.filter_map(|(p, a)| paxos::Quorums::new(&acceptors, p, a).ok());
            for (classic, fast) in
                classic.flat_map(|quorums| (0..=all + 1).map(move |f| (quorums, f)))
            {
                let Ok(quorums) = Quorums::new(&acceptors, classic, fast) else {
                    let apart = classic.prepare() + 2 * fast <= 2 * all;
                    assert!(apart || !(1..=all).contains(&fast));
                    continue;
                };
                assert!(fast >= fewest(&acceptors, classic));
                let builder = Config::builder(node(1), GroupId(1), acceptors.clone());
                let config = builder.quorums(quorums).build().expect("the values fit");
                let fast =
                    subsets.clone().filter(|mask| config.has_votes(Kind::Fast, &subset(*mask)));
                let fast: Vec<u32> = fast.collect();
                for promised in subsets.clone().filter(|mask| config.has_promises(&subset(*mask))) {
                    for apart in subsets.clone().filter(|right| promised & right == 0) {
                        assert!(!config.has_votes(Kind::Classic, &subset(apart)));
                    }
                    for (left, right) in fast.iter().flat_map(|l| fast.iter().map(move |r| (l, r)))
                    {
                        assert!(promised & left & right != 0, "{promised:b} {left:b} {right:b}");
                    }
                }
            }
        }
    }

    // Goal: the default sizes satisfy the paper's inequality. Three quarters rounded down would
    // not.
    #[test]
    fn fast_quorums_of_one_to_ten() {
        let usual = (1..=10).map(|count| Quorums::usual(&members(count)));
        let sizes: Vec<_> =
            usual.map(|quorums| (quorums.prepare(), quorums.accept(Kind::Fast))).collect();
        let classic = [1, 2, 2, 3, 3, 4, 4, 5, 5, 6];
        let fast = [1, 2, 3, 3, 4, 5, 6, 6, 7, 8];
        assert_eq!(sizes, classic.into_iter().zip(fast).collect::<Vec<_>>());
        for (count, fast) in (1..).zip(fast) {
            let acceptors = members(count);
            let classic = paxos::Quorums::majorities(&acceptors);
            assert!(Quorums::new(&acceptors, classic, fast - 1).is_err());
        }
    }

    // Goal: QS-P02, nodes that are not acceptors do not count, however many they are.
    #[test]
    fn non_members_do_not_count() {
        let config = Config::builder(node(1), GroupId(1), members(3)).build().expect("valid");
        let one_and_strangers = BTreeSet::from([node(1), node(7), node(8), node(9)]);
        assert!(!config.has_promises(&one_and_strangers));
        assert!(!config.has_recovery(&one_and_strangers));
        for kind in [Kind::Fast, Kind::Classic] {
            assert!(!config.has_votes(kind, &one_and_strangers));
            assert!(!config.has_chosen(Round { ballot: config.first(), kind }, &one_and_strangers));
            assert!(config.has_chosen(Round { ballot: config.first(), kind }, &subset(0b111)));
        }
    }
}
