//! Counting votes and acknowledgements of distinct members.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use crate::contract::membership::{
    Membership,
    voters::{Members, NodeId},
};

/// The result of a vote so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A majority granted.
    Won,
    /// So many members refused that no majority can grant any more.
    Lost,
    /// Neither is certain yet.
    Pending,
}

/// The votes of distinct nodes. A duplicate counts once. The membership decides whose votes count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    granted: BTreeSet<NodeId>,
    refused: BTreeSet<NodeId>,
}

impl Tally {
    /// Counts the vote of `from`. Only its first vote counts.
    pub fn count(&mut self, from: NodeId, granted: bool) {
        if self.has(from) {
            return;
        }
        if granted {
            self.granted.insert(from);
        } else {
            self.refused.insert(from);
        }
    }

    /// Returns whether `node` has voted.
    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.granted.contains(&node) || self.refused.contains(&node)
    }

    /// Hashes the votes into `out`, with the nodes renamed by `name`.
    pub(crate) fn fingerprint(&self, name: &impl Fn(NodeId) -> NodeId, out: &mut impl Hasher) {
        let Self { granted, refused } = self;
        for votes in [granted, refused] {
            votes.iter().copied().map(name).collect::<BTreeSet<_>>().hash(out);
        }
    }
}

/// The quorums of a membership: a majority of its voters, or of both halves if it is joint
/// (dissertation 4.3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quorum<'a> {
    halves: [&'a Members; 2],
}

impl<'a> Quorum<'a> {
    pub(crate) fn of(membership: &'a Membership) -> Self {
        Self { halves: [membership.voters(), membership.outgoing()] }
    }

    /// Ignores the old half of a joint configuration, as a known bug does.
    #[cfg(feature = "mutants")]
    pub(crate) fn new_half(self) -> Self {
        let [voters, _] = self.halves;
        Self { halves: [voters, voters] }
    }

    /// Returns the halves that have voters. An empty half has no influence.
    fn halves(&self) -> impl Iterator<Item = &'a Members> {
        self.halves.into_iter().filter(|half| !half.is_empty())
    }

    /// Returns the result of a vote: won if it is won in both halves, lost if it is lost in either,
    /// or if there are no voters.
    pub(crate) fn verdict(&self, tally: &Tally) -> Verdict {
        let verdicts = self.halves().map(|half| {
            let needed = half.majority();
            let granted = tally.granted.iter().filter(|node| half.is_voter(**node)).count();
            let refused = tally.refused.iter().filter(|node| half.is_voter(**node)).count();
            if granted >= needed {
                Verdict::Won
            } else if half.voters().len() - refused < needed {
                Verdict::Lost
            } else {
                Verdict::Pending
            }
        });
        let worst = verdicts.max_by_key(|verdict| match verdict {
            Verdict::Won => 0,
            Verdict::Pending => 1,
            Verdict::Lost => 2,
        });
        worst.unwrap_or(Verdict::Lost)
    }

    /// Returns the largest value that enough voters of each half have reached, or the default if
    /// there are no voters. `reached` returns the value of a node.
    ///
    /// In each half that is the element at position n - majority(n) in ascending order.
    pub(crate) fn reached<T: Ord + Copy + Default>(
        &self,
        mut reached: impl FnMut(NodeId) -> T,
    ) -> T {
        let by_half = self.halves().map(|half| {
            // This runs for each answer of a follower. Usual groups need no allocation.
            let mut few = [T::default(); 9];
            let mut many = Vec::new();
            let count = half.voters().len();
            let values = few.get_mut(..count).unwrap_or_else(|| {
                many.resize(count, T::default());
                &mut many
            });
            for (value, node) in values.iter_mut().zip(half.voters()) {
                *value = reached(node);
            }
            values.sort_unstable();
            values.get(values.len() - half.majority()).copied().unwrap_or_default()
        });
        by_half.min().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    fn members(count: u64) -> Membership {
        Members::new((1..=count).map(node)).expect("tests have members").into()
    }

    // Goal: any two sets that win a tally share a member (protocols of majorities rely on nothing
    // else).
    // Method: every pair of subsets of up to seven members.
    #[test]
    fn any_two_winning_sets_intersect() {
        for count in 1..=7 {
            let members = members(count);
            let wins = |set: u32| {
                let mut tally = Tally::default();
                for bit in (0..count).filter(|bit| set >> bit & 1 == 1) {
                    tally.count(node(bit + 1), true);
                }
                members.verdict(&tally) == Verdict::Won
            };
            for left in 0..1_u32 << count {
                for right in 0..1_u32 << count {
                    assert!(
                        !(wins(left) && wins(right) && left & right == 0),
                        "{left:b} {right:b}"
                    );
                }
            }
        }
    }

    // Goal: QS-P01, a vote that arrives twice counts once; QS-P02, the vote of a node that is not a
    // member does not count.
    #[test]
    fn duplicate_and_non_member_votes_do_not_count() {
        let members = members(5);
        let mut tally = Tally::default();
        for _ in 0..3 {
            tally.count(node(2), true);
        }
        tally.count(node(8), true);
        tally.count(node(9), true);
        assert_eq!(members.verdict(&tally), Verdict::Pending);
    }

    // Goal: QS-P03, two of four voters are not a majority, nor is one of two.
    #[test]
    fn half_is_no_majority() {
        let up_to = |count: u64| move |node: NodeId| if node.number() <= count { 7_u64 } else { 0 };
        assert_eq!(members(4).reached_by_majority(up_to(2)), 0);
        assert_eq!(members(2).reached_by_majority(up_to(1)), 0);
        assert_eq!(members(1).reached_by_majority(up_to(1)), 7);
    }

    // Goal: R8, what a majority has reached is the most that one has, in whatever order it is told.
    // Method: all ways in which five voters may have reached one of four values, against counting.
    #[test]
    fn value_reached_by_majority_is_the_highest() {
        let members = members(5);
        for way in 0..4_u64.pow(5) {
            let value = |node: NodeId| way / 4_u64.pow(node.number() as u32 - 1) % 4;
            let voters = || (1..=5).map(node);
            let has_majority =
                |least: &u64| voters().filter(|voter| value(*voter) >= *least).count() > 2;
            let most = (0..4).rev().find(has_majority);
            assert_eq!(Some(members.reached_by_majority(value)), most, "{way}");
        }
    }

    // Goal: a vote is lost as soon as the members that have not refused are fewer than a majority.
    #[test]
    fn vote_is_lost_when_no_majority_is_left() {
        let members = members(3);
        let mut tally = Tally::default();
        tally.count(node(2), false);
        assert_eq!(members.verdict(&tally), Verdict::Pending);
        tally.count(node(3), false);
        assert_eq!(members.verdict(&tally), Verdict::Lost);
    }
}
