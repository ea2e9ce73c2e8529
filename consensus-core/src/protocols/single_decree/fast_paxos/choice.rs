//! The rule by which a coordinator picks a value: it finds out from promises or votes which value
//! may be chosen already (2.2.2, 3.1).

use bytes::Bytes;

use super::{
    config::Config,
    mutant::Mutant,
    round::{Kind, Proposal},
};
use crate::{base::sorted::SortedMap, contract::membership::voters::NodeId};

/// What a coordinator may propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// Any value, or the value "any" that opens the fast round, since no acceptor has voted.
    Anything,
    /// Any value, since none is or can become chosen. This one has the most votes.
    Free(Bytes),
    /// Only this value, since it may be chosen.
    Bound(Bytes),
}

impl Config {
    /// Picks a value from the last votes of a quorum. The acceptors in it must not have voted
    /// between those votes and the round that the value is for.
    ///
    /// A value of a fast round may be chosen if the acceptors that voted for it, together with all
    /// that have not answered, form a fast quorum. The sizes of the quorums ensure that this holds
    /// for at most one value.
    pub(super) fn choice(&self, answers: &SortedMap<NodeId, Option<Proposal>>) -> Choice {
        let votes = || answers.values().flatten();
        let Some(last) = votes().map(|vote| vote.round).max() else { return Choice::Anything };
        let mut counts: SortedMap<&Bytes, usize> = SortedMap::new();
        for vote in votes().filter(|vote| vote.round == last) {
            *counts.entry(&vote.value).or_default() += 1;
        }

        let most = counts.iter().max_by_key(|(_, count)| **count);
        let most = most.map(|(value, _)| (*value).clone()).unwrap_or_default();
        // In a classic round, all votes are for the coordinator's value.
        if last.kind == Kind::Classic || self.has_bug(Mutant::FastVoteBinds) {
            return Choice::Bound(first(counts.into_keys()).unwrap_or(most));
        }
        let needed = self.choosable_from(answers.len());
        let mut choosable = counts.into_iter().filter(|(_, count)| *count >= needed);
        let bound = first(choosable.by_ref().map(|(value, _)| value));
        assert!(choosable.next().is_none(), "at most one value of a fast round may be chosen");
        bound.map_or(Choice::Free(most), Choice::Bound)
    }

    /// Returns how many votes a value of a fast round must have to be possibly chosen, if `answers`
    /// acceptors have answered. The number grows with `answers`.
    fn choosable_from(&self, answers: usize) -> usize {
        let all = self.acceptors().voters().len();
        (answers + self.quorums().accept(Kind::Fast)).saturating_sub(all).max(1)
    }

    /// Tells whether these votes show that no value of the fast round can be chosen any more: a
    /// collision (3.2).
    pub(super) fn is_collision(&self, votes: &SortedMap<NodeId, Bytes>) -> bool {
        let left = self.acceptors().voters().len().saturating_sub(votes.len());
        let needed = self.quorums().accept(Kind::Fast);
        let mut counts: SortedMap<&Bytes, usize> = SortedMap::new();
        for value in votes.values() {
            *counts.entry(value).or_default() += 1;
        }
        counts.values().all(|count| count + left < needed)
    }
}

fn first<'a>(mut values: impl Iterator<Item = &'a Bytes>) -> Option<Bytes> {
    values.next().cloned()
}

#[cfg(test)]
mod tests {
    use super::{super::round::Round, *};
    use crate::{
        contract::{membership::voters::Members, process::GroupId},
        protocols::single_decree::{paxos, paxos::Ballot},
    };

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    fn configs(count: u64) -> impl Iterator<Item = Config> {
        let acceptors = Members::new((1..=count).map(node)).expect("tests have members");
        (1..=count as usize).map(move |prepare| {
            let accept = count as usize + 1 - prepare;
            let classic = paxos::Quorums::new(&acceptors, prepare, accept).expect("they meet");
            let quorums = super::super::Quorums::fewest(&acceptors, classic).expect("they meet");
            let builder = Config::builder(node(1), GroupId(1), acceptors.clone());
            builder.quorums(quorums).build().expect("the values fit")
        })
    }

    /// Returns all ways in which `count` acceptors vote for one of two values, or have not voted.
    fn splits(count: u64) -> impl Iterator<Item = SortedMap<NodeId, Option<Proposal>>> {
        let ballot = Ballot { round: paxos::Round(1), node: node(1) };
        let vote = move |digit: usize| {
            let value = *[None, Some(&b"v"[..]), Some(b"w")].get(digit)?;
            let value = Bytes::from_static(value?);
            Some(Proposal { round: Round::fast(ballot), value })
        };
        (0..3_usize.pow(count as u32)).map(move |code| {
            let digit = |place: u64| code / 3_usize.pow(place as u32) % 3;
            (0..count).map(|place| (node(place + 1), vote(digit(place)))).collect()
        })
    }

    // Goal: FPX-P04, a coordinator is bound to a value exactly if the acceptors that have not
    // answered could make it chosen, for any number of answers. No two values bind, which an
    // assertion checks.
    //
    // Method: all splits of votes, all sizes of quorums, and all possible numbers of answers, for
    // up to seven acceptors.
    #[test]
    fn value_that_may_be_chosen_is_proposed() {
        for count in 1..=7 {
            for config in configs(count) {
                for answers in config.quorums().prepare() as u64..=count {
                    let missing = count - answers;
                    for votes in splits(answers) {
                        check_choice(&config, missing, &votes);
                    }
                }
            }
        }
    }

    fn check_choice(config: &Config, missing: u64, votes: &SortedMap<NodeId, Option<Proposal>>) {
        let count = |value: &[u8]| {
            votes.values().flatten().filter(|vote| vote.value == value).count() + missing as usize
        };
        let needed = config.quorums().accept(Kind::Fast);
        let expected = [&b"v"[..], b"w"].into_iter().find(|value| count(value) >= needed);
        let has_votes = votes.values().any(Option::is_some);
        let expected = if has_votes { expected } else { None };
        let bound = match config.choice(votes) {
            Choice::Bound(value) => Some(value),
            Choice::Free(_) | Choice::Anything => None,
        };
        assert_eq!(bound.as_deref(), expected, "{votes:?} and {missing} more");
    }

    // Goal: a collision is detected as soon as the missing votes cannot decide the round, and no
    // sooner. A crashed acceptor is not waited for (FPX-P05).
    #[test]
    fn collisions_are_certain_without_all_votes() {
        let config = |count| {
            let acceptors = Members::new((1..=count).map(node)).expect("tests have members");
            Config::builder(node(1), GroupId(1), acceptors).build().expect("valid")
        };
        let votes = |values: &'static [&'static [u8]]| -> SortedMap<NodeId, Bytes> {
            (1..).map(node).zip(values.iter().map(|value| Bytes::from_static(value))).collect()
        };
        assert!(config(3).is_collision(&votes(&[b"v", b"w"])));
        assert!(!config(3).is_collision(&votes(&[b"v", b"v"])));
        assert!(!config(4).is_collision(&votes(&[b"v", b"w"])));
        assert!(config(4).is_collision(&votes(&[b"v", b"w", b"v", b"w"])));
        assert!(!config(5).is_collision(&votes(&[b"v", b"w", b"v"])));
        assert!(config(5).is_collision(&votes(&[b"v", b"w", b"v", b"w"])));
        assert!(config(5).is_collision(&votes(&[b"v", b"w", b"x"])));
    }
}
