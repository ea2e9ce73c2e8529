//! Which leaders move. Regions are balanced among themselves, and so are the other groups.
//!
//! A node may share no group with a node that leads two fewer. So the search follows chains, in
//! which each node between the two ends gets one group and gives one.

use std::{cmp::Reverse, collections::VecDeque, time::Duration};

use super::{
    Action, RecentTransfer, Round,
    places::{List, NodeAt, OfNode},
};
use crate::{
    base::sorted::{self, SortedMap},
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

/// A link of a chain: one node gives the leadership of a group to another.
#[derive(Clone, Copy)]
struct Link {
    from: NodeAt,
    to: NodeAt,
}

/// The leader of each group, with its report.
type Leaders<'a> = SortedMap<GroupId, (NodeId, &'a Led)>;

impl Round<'_> {
    /// Plans transfers, so that all nodes lead about the same number of groups.
    pub(super) fn balance_leaders(&mut self, leaders: &Leaders<'_>) {
        self.driver.transfers.retain(|_, transfer| self.now.since(transfer.ordered_at) < REST);
        for mut table in [self.table_of_regions(leaders), self.table_of_other_groups(leaders)] {
            for _ in 0..CHAINS_MAX {
                let Some(chain) = self.find_chain(&table) else { break };
                for link in chain {
                    self.transfer(&mut table, link);
                }
            }
        }
    }

    /// Returns how many regions each node leads, and which of them it can give away. `find_chain`
    /// searches this table for transfers. A region in a move or a hand-over counts, but keeps its
    /// leader.
    fn table_of_regions(&self, leaders: &Leaders<'_>) -> List<OfNode, Leading> {
        let mut table = self.nodes.alike();
        for row in self.rows.iter().filter(|row| !row.region.is_unused()) {
            let mut candidates = Vec::new();
            if row.is_steady() {
                candidates.extend(row.nodes.iter().filter(|&&place| self.nodes[place].hosts(row)));
            }
            let leader = leaders.get(&row.group).map(|(leader, _)| *leader);
            self.add_group(&mut table, row.group, leader, &candidates);
        }
        table
    }

    /// Returns how many groups that are no regions each node leads, and which it can give away.
    /// `find_chain` searches this table for transfers. A group keeps its leader if any node has
    /// turned balancing off, or sets a `priority` for the group.
    fn table_of_other_groups(&self, leaders: &Leaders<'_>) -> List<OfNode, Leading> {
        let mut table = self.nodes.alike();
        for (group, (leader, led)) in leaders {
            if self.map.has_had(*group) {
                continue;
            }
            let leader_must_stay = self
                .reports()
                .any(|report| report.keeps_leaders || report.prioritized.contains(group));
            let mut candidates = Vec::new();
            if !leader_must_stay {
                candidates.extend(led.voters.iter().filter_map(|voter| self.place(*voter)));
            }
            self.add_group(&mut table, *group, Some(*leader), &candidates);
        }
        table
    }

    /// Counts a group for its leader, and offers it to those `candidates` that can lead it. An
    /// offer is a possible transfer of leadership, which `find_chain` may use as a link.
    fn add_group(
        &self,
        table: &mut List<OfNode, Leading>,
        group: GroupId,
        leader: Option<NodeId>,
        candidates: &[NodeAt],
    ) {
        let recent = self.driver.transfers.get(&group);
        let leader = match recent {
            // The reports may not show the transfer yet.
            Some(transfer) if self.now.since(transfer.ordered_at) < PENDING => Some(transfer.to),
            Some(_) | None => leader,
        };
        let Some(from) = leader.and_then(|node| self.place(node)) else { return };
        table[from].count += 1;

        // A group is not offered again soon, since a failed transfer stops its writes for a while.
        if recent.is_some() {
            return;
        }
        for &to in candidates {
            let node = &self.nodes[to];
            let is_up_to_date = node.report.is_some_and(|report| !report.behind.contains(&group));
            if to != from && node.takes_more && is_up_to_date {
                table[from].offers.entry(to).or_default().push(group);
            }
        }
    }

    /// Returns the shortest chain from a node with many leaders to one with at least two fewer.
    /// With a difference of one, the two would only swap their counts. `None` means that no
    /// transfer improves the balance.
    fn find_chain(&self, table: &List<OfNode, Leading>) -> Option<Vec<Link>> {
        // A node that does not stay counts as the busiest, so that it gives all its groups away.
        let load = |at: NodeAt| if self.nodes[at].stays { table[at].count } else { usize::MAX };
        let mut busiest_first = Vec::from_iter(table.places());
        sorted::sort_by_key(&mut busiest_first, |place| Reverse(load(*place)));

        // The searches go breadth first. A node that one has reached is of no use to later ones.
        let mut reached_from = table.alike::<Option<NodeAt>>();
        for start in busiest_first {
            if reached_from[start].is_some() {
                continue;
            }
            reached_from[start] = Some(start);
            let mut queue = VecDeque::from([start]);
            while let Some(from) = queue.pop_front() {
                let least_busy = table[from].offers.keys().copied().min_by_key(|to| load(*to));
                if let Some(to) = least_busy
                    && load(to) + 2 <= load(start)
                {
                    return Some(chain_back(Link { from, to }, start, &reached_from));
                }
                for &to in table[from].offers.keys() {
                    if reached_from[to].is_none() {
                        reached_from[to] = Some(from);
                        queue.push_back(to);
                    }
                }
            }
        }
        None
    }

    /// Plans the transfer of one of the groups that `from` offers to `to`. It counts as done in
    /// `table`, for the next search. The driver remembers it, so that the next rounds leave the
    /// group alone.
    fn transfer(&mut self, table: &mut List<OfNode, Leading>, Link { from, to }: Link) {
        let Some(&group) = table[from].offers.get(&to).and_then(|groups| groups.last()) else {
            return;
        };
        // The group may be on offer to other nodes too.
        table[from].offers.retain(|_, groups| {
            groups.retain(|offered| *offered != group);
            !groups.is_empty()
        });
        table[from].count -= 1;
        table[to].count += 1;
        let successor = self.nodes[to].id;
        self.driver.transfers.insert(group, RecentTransfer { to: successor, ordered_at: self.now });
        self.actions.push(Action::Transfer(group, successor));
    }
}

/// Returns the links by which a search has come from `start` to `last`, beginning with `last`.
fn chain_back(last: Link, start: NodeAt, reached_from: &List<OfNode, Option<NodeAt>>) -> Vec<Link> {
    let mut chain = vec![last];
    let mut to = last.from;
    while to != start
        && let Some(from) = reached_from[to]
    {
        chain.push(Link { from, to });
        to = from;
    }
    chain
}
