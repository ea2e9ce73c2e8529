//! Merges, slot by slot, the votes that acceptors report in their promises.

use std::collections::BTreeMap;

use crate::{
    base::{bug_switch::Bugs, sorted::SortedMap},
    contract::{log::Index, membership::voters::NodeId},
    protocols::multi_paxos::{Ballot, Config, Value, Vote, mutant::Mutant},
};

/// A Promise without its ballot.
#[derive(Clone, Debug)]
pub(super) struct PromisePage {
    pub(super) first: Index,
    pub(super) votes: Vec<Vote>,
    pub(super) upto: Index,
    pub(super) last: Index,
    pub(super) base: Index,
}

/// The promises of one ballot.
#[derive(Clone, Debug)]
pub(super) struct Promises {
    promises: SortedMap<NodeId, AcceptorReport>,
    /// For each slot, the value of the latest ballot.
    votes: BTreeMap<Index, (Ballot, Value)>,
    /// Some acceptor has discarded slots up to here, so they are chosen.
    base: Index,
    /// The slot of the configuration to which these acceptors belong.
    era: Index,
    bugs: Bugs<Mutant>,
}

/// The reports of one acceptor.
#[derive(Clone, Copy, Debug)]
struct AcceptorReport {
    /// The first slot that it has not reported yet.
    next: Index,
    /// Whether it has no votes from there on.
    is_complete: bool,
    /// It has discarded slots up to here.
    base: Index,
}

/// The maximum number of slots without votes between slots with votes. Leaders have fewer slots in
/// flight, so a report with more is wrong.
const GAPS_MAX: u64 = 1 << 20;

impl Promises {
    /// Starts to collect votes from slot `first` on, from the acceptors of the configuration in
    /// slot `era`.
    pub(super) fn begin(config: &Config, era: Index, first: Index) -> Self {
        let report = AcceptorReport { next: first, is_complete: false, base: Index::ZERO };
        let promises = config.acceptors().map(|acceptor| (acceptor, report)).collect();
        Self { promises, votes: BTreeMap::new(), base: Index::ZERO, era, bugs: config.bugs() }
    }

    /// Adds one part of a promise. Returns whether the acceptor has reported more slots than
    /// before.
    pub(super) fn add(&mut self, from: NodeId, page: PromisePage) -> bool {
        let Some(report) = self.promises.get_mut(&from).filter(|report| !report.is_complete) else {
            return false;
        };
        // The slots between this part and the earlier ones are missing.
        if page.first > report.next {
            return false;
        }
        self.base = self.base.max(page.base);
        report.base = report.base.max(page.base);
        let has_new_slots = page.upto >= report.next;
        report.next = report.next.max(page.upto.next());
        report.is_complete = page.upto >= page.last;
        let is_news = has_new_slots || report.is_complete;
        for vote in page.votes {
            self.keep_if_latest(vote);
        }
        is_news
    }

    /// Keeps a vote if its ballot is the latest in its slot. Votes are merged by slot, since the
    /// parts of different acceptors may begin at different slots (MPX-P08).
    fn keep_if_latest(&mut self, Vote { slot, ballot, value }: Vote) {
        // Votes of earlier eras in slots after this era's configuration cannot be chosen. Later
        // eras have a configuration that this node does not know.
        if ballot.era != self.era {
            return;
        }
        let is_latest = self
            .votes
            .get(&slot)
            .is_none_or(|(known, _)| ballot > *known && !self.bugs.has(Mutant::EarliestVoteWins));
        if is_latest {
            self.votes.insert(slot, (ballot, value));
        }
    }

    /// Returns the acceptors with missing parts, each with its first missing slot.
    pub(super) fn missing(&self) -> impl Iterator<Item = (NodeId, Index)> {
        let missing = self.promises.iter().filter(|(_, report)| !report.is_complete);
        missing.map(|(acceptor, report)| (*acceptor, report.next))
    }

    /// Returns the acceptors that have reported everything, each with the slot after its last one.
    pub(super) fn done(&self) -> impl Iterator<Item = (NodeId, Index)> {
        let done = self.promises.iter().filter(|(_, report)| report.is_complete);
        done.map(|(acceptor, report)| (*acceptor, report.next))
    }

    /// Returns the first missing slot of an acceptor; `None` if nothing is missing.
    pub(super) fn missing_of(&self, acceptor: NodeId) -> Option<Index> {
        let report = self.promises.get(&acceptor).filter(|report| !report.is_complete)?;
        Some(report.next)
    }

    /// Returns how many acceptors have promised and reported all slots after `known`. An acceptor
    /// that has discarded slots after `known` does not count, since it reports nothing about them
    /// (MPX-P02).
    pub(super) fn count_complete(&self, known: Index) -> usize {
        let tells = |report: &&AcceptorReport| report.is_complete && report.base <= known;
        self.promises.values().filter(tells).count()
    }

    /// Returns the last slot that some acceptor has discarded.
    pub(super) fn base(&self) -> Index {
        self.base
    }

    /// Returns the values to propose from the slot after `known` on: for each slot the value of the
    /// latest ballot, or a no-op where no value can have been chosen (MPX-P03). Nothing follows a
    /// configuration. `None` if the gaps are too large to be real.
    ///
    /// Votes in slots after a configuration are from earlier ballots of this era than the one that
    /// proposed the configuration. The proposer of that ballot either got a quorum of promises
    /// without such votes, or left them out in the same way. So none of these values can be chosen,
    /// now or later.
    pub(super) fn values_after(&self, known: Index) -> Option<Vec<Value>> {
        let mut values = Vec::new();
        let mut at = known;
        let mut gaps = 0_u64;
        for (slot, (ballot, value)) in self.votes.range(known.next()..) {
            let gap = slot.0 - at.0 - 1;
            gaps = gaps.saturating_add(gap);
            if gaps > GAPS_MAX {
                return None;
            }
            values.extend((0..gap).map(|_| Value::NoOp));
            at = *slot;
            match value {
                Value::NoOp | Value::Command(_) => values.push(value.clone()),
                Value::Membership(_) if self.is_void(*slot, *ballot) => values.push(Value::NoOp),
                Value::Membership(_) => {
                    values.push(value.clone());
                    break;
                }
            }
        }
        Some(values)
    }

    /// Returns whether a configuration cannot have been chosen, because a later ballot of the same
    /// era has proposed values after it. Either the quorum of that ballot did not report the
    /// configuration, or it was void already ("Stoppable Paxos", 4). If it were proposed again,
    /// other acceptors might have to decide slots that already have a chosen value.
    fn is_void(&self, slot: Index, ballot: Ballot) -> bool {
        let mut later_votes = self.votes.range(slot.next()..);
        later_votes.any(|(_, (later, _))| *later > ballot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        contract::{membership::voters::Members, process::GroupId},
        protocols::single_decree::paxos::Round,
    };

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    fn promises(first: u64) -> Promises {
        let members = Members::new((1..=3).map(node)).expect("there are three");
        let config = Config::builder(node(1), GroupId(1), members).build().expect("it is valid");
        Promises::begin(&config, Index::ZERO, Index(first))
    }

    fn vote(slot: u64, round: u64) -> Vote {
        let ballot = Ballot { era: Index::ZERO, round: Round(round), node: node(1) };
        let value = Value::Command(format!("{slot}@{round}").into());
        Vote { slot: Index(slot), ballot, value }
    }

    fn page(first: u64, votes: Vec<Vote>, upto: u64, last: u64) -> PromisePage {
        let first = Index(first);
        let upto = Index(upto);
        let last = Index(last);
        PromisePage { first, votes, upto, last, base: Index::ZERO }
    }

    fn texts(promises: &Promises, known: u64) -> Vec<String> {
        let values = promises.values_after(Index(known)).expect("the gaps are few");
        let text = |value: Value| match value {
            Value::NoOp => "-".to_owned(),
            Value::Command(command) => String::from_utf8_lossy(&command).into_owned(),
            Value::Membership(membership) => membership.describe(),
        };
        values.into_iter().map(text).collect()
    }

    // Goal: for each slot the latest ballot counts, gaps are filled, and known slots are left out.
    // The first slots of the parts and their order do not matter (MPX-P03, MPX-P08).
    #[test]
    fn votes_are_merged_by_slot() {
        let parts = [
            (1, page(3, vec![vote(3, 1), vote(5, 1), vote(7, 4)], 7, 7)),
            (2, page(3, vec![vote(5, 2), vote(8, 2)], 8, 8)),
            (3, page(3, vec![], 2, 2)),
        ];
        for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
            let mut promises = promises(3);
            for place in order {
                let (from, part) = &parts[place];
                assert!(promises.add(node(*from), part.clone()));
            }
            assert_eq!(promises.count_complete(Index(99)), 3);
            assert_eq!(texts(&promises, 2), ["3@1", "-", "5@2", "-", "7@4", "8@2"]);
            assert_eq!(texts(&promises, 5), ["-", "7@4", "8@2"]);
            assert_eq!(texts(&promises, 8), Vec::<String>::new());
        }
    }

    // Goal: an acceptor counts once all parts of its promise have arrived in order.
    #[test]
    fn parts_count_in_their_order() {
        let mut promises = promises(1);
        assert!(!promises.add(node(1), page(3, vec![vote(3, 1)], 3, 3)), "the first is missing");
        assert_eq!(promises.count_complete(Index(99)), 0);
        assert!(promises.add(node(1), page(1, vec![vote(1, 1)], 2, 3)));
        assert_eq!(promises.missing_of(node(1)), Some(Index(3)));
        assert!(!promises.add(node(1), page(1, vec![vote(1, 1)], 2, 3)), "it is the same again");
        assert!(promises.add(node(1), page(3, vec![vote(3, 1)], 3, 3)));
        assert_eq!((promises.count_complete(Index(99)), promises.missing_of(node(1))), (1, None));
        assert!(!promises.add(node(9), page(1, vec![vote(9, 9)], 9, 9)), "it is no acceptor");
        assert_eq!(texts(&promises, 0), ["1@1", "-", "3@1"]);
    }

    // Goal: a vote in an impossibly high slot does not make a leader propose an endless number of
    // no-ops.
    #[test]
    fn gaps_are_bounded() {
        let mut promises = promises(1);
        promises.add(node(1), page(1, vec![vote(1, 1), vote(u64::MAX - 1, 1)], u64::MAX - 1, 2));
        assert_eq!(promises.values_after(Index::ZERO), None);
    }
}
