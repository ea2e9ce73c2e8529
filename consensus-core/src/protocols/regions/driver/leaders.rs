//! Which leaders move. Regions are balanced among themselves, and so are the other groups.
//!
//! A node may share no group with a node that leads two fewer. So the search follows chains, in
//! which each node between the two ends gets one group and gives one.

use std::{cmp::Reverse, collections::VecDeque, time::Duration};

use super::{
    Action, Round,
    places::{List, NodeAt, OfNode},
};
use crate::{
    base::sorted::SortedMap,
    contract::{membership::voters::NodeId, process::GroupId},
    protocols::regions::Led,
};

/// For so long a transfer counts as done although no report shows it.
const PENDING: Duration = Duration::from_secs(2);

/// For so long after a transfer, a group gets no other. A failed one stops its writes for a while.
const REST: Duration = Duration::from_secs(10);

/// The maximum number of chains in a round.
const CHAINS_MAX: usize = 32;

/// What a node leads.
#[derive(Clone, Default)]
struct Leading {
    count: usize,
    /// The groups that it can give to the node at each place.
    offers: SortedMap<NodeAt, Vec<GroupId>>,
}

impl Round<'_> {
    pub(super) fn balance_leaders(&mut self, leaders: &SortedMap<GroupId, (NodeId, &Led)>) {
        self.driver.transfers.retain(|_, (_, at)| self.now.since(*at) < REST);
        let mut regions = self.nodes.alike();
        let mut others = self.nodes.alike();
        for row in self.rows.iter().filter(|it| it.weight() > 0) {
            let candidates = &Vec::from_iter(
                row.nodes
                    .iter()
                    .copied()
                    .filter(|it| row.is_steady() && self.nodes[*it].hosts(row)),
            );
            self.count(&mut regions, row.group, leaders.get(&row.group).map(|it| it.0), candidates);
        }
        for (group, (leader, led)) in leaders
            .iter()
            .filter(|(it, _)| !self.map.regions.contains_key(it) && !self.map.deleted.contains(it))
        {
            let is_free = self
                .nodes
                .iter()
                .filter_map(|it| it.report)
                .all(|it| !it.keeps_leaders && !it.prioritized.contains(group));
            let candidates = Vec::from_iter(
                led.voters.iter().filter_map(|it| self.place(*it)).filter(|_| is_free),
            );
            self.count(&mut others, *group, Some(*leader), &candidates);
        }
        for mut table in [regions, others] {
            for _ in 0..CHAINS_MAX {
                let Some(chain) = self.find_chain(&table) else { break };
                chain.into_iter().for_each(|(from, to)| self.transfer(&mut table, from, to));
            }
        }
    }

    fn count(
        &self,
        table: &mut List<OfNode, Leading>,
        group: GroupId,
        leader: Option<NodeId>,
        candidates: &[NodeAt],
    ) {
        let recent = self.driver.transfers.get(&group);
        let pending = recent.filter(|(_, at)| self.now.since(*at) < PENDING).map(|(to, _)| *to);
        let Some(from) = pending.or(leader).and_then(|it| self.place(it)) else { return };
        table[from].count += 1;
        for to in candidates.iter().copied().filter(|to| *to != from && recent.is_none()) {
            let node = &self.nodes[to];
            if node.takes && node.report.is_some_and(|it| !it.behind.contains(&group)) {
                table[from].offers.entry(to).or_default().push(group);
            }
        }
    }

    /// Returns the shortest chain from a node with many leaders to one with at least two fewer.
    fn find_chain(&self, table: &List<OfNode, Leading>) -> Option<Vec<(NodeAt, NodeAt)>> {
        let load = |at: NodeAt| if self.nodes[at].stays { table[at].count } else { usize::MAX };
        let mut starts = Vec::from_iter(table.places());
        starts.sort_by_key(|it| Reverse(load(*it)));
        // A node that one search has reached is of no use to the later ones.
        let mut previous = table.alike::<Option<NodeAt>>();
        for start in starts {
            let mut queue =
                VecDeque::from_iter(previous[start].replace(start).is_none().then_some(start));
            while let Some(from) = queue.pop_front() {
                if let Some(end) = table[from].offers.keys().copied().min_by_key(|it| load(*it))
                    && load(end) + 2 <= load(start)
                {
                    let back = |(from, _): &(NodeAt, NodeAt)| {
                        Some((previous[*from].filter(|_| *from != start)?, *from))
                    };
                    return Some(std::iter::successors(Some((from, end)), back).collect());
                }
                for to in table[from].offers.keys() {
                    if previous[*to].is_none() {
                        previous[*to] = Some(from);
                        queue.push_back(*to);
                    }
                }
            }
        }
        None
    }

    fn transfer(&mut self, table: &mut List<OfNode, Leading>, from: NodeAt, to: NodeAt) {
        let Some(group) = table[from].offers.get(&to).and_then(|it| it.last().copied()) else {
            return;
        };
        table[from].offers.retain(|_, groups| {
            groups.retain(|it| *it != group);
            !groups.is_empty()
        });
        table[from].count -= 1;
        table[to].count += 1;
        self.driver.transfers.insert(group, (self.nodes[to].id, self.now));
        self.actions.push(Action::Transfer(group, self.nodes[to].id));
    }
}
