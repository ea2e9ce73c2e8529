//! Which replicas move: first for repairs, then for drains, zones, full nodes, and even bytes.

use std::{cmp::Reverse, time::Duration};

use super::{
    Action, Round, Row,
    places::{NodeAt, RowAt},
};
use crate::{
    base::{node_mutant::Mutant as NodeMutant, sorted::SortedMap},
    contract::membership::voters::NodeId,
    protocols::regions::{Command, Move, Mutant, Reason},
};

/// The number of running moves from which on no replica is removed without a copy.
const MOVES_MAX: usize = 64;

/// Nodes are even if they differ by at most the mean divided by this.
const TOLERANCE: u64 = 20;

/// What a region needs.
#[derive(Clone, Copy)]
struct Need {
    reason: Reason,
    from: Option<NodeId>,
    /// Whether it needs a new replica.
    adds: bool,
}

impl Round<'_> {
    /// Plans repairs, drains and moves to other zones. Returns false if some wait for a copy.
    pub(super) fn mend_replicas(&mut self) -> bool {
        let mut counts = SortedMap::<&str, usize>::new();
        for (name, family) in
            self.nodes.iter().filter_map(|it| it.report).flat_map(|it| &it.families)
        {
            let count = counts.entry(name).or_default();
            *count = family.replicas.max(*count);
        }
        let staying = self.nodes.iter().filter(|it| it.stays).count().max(1);
        let needs = Vec::from_iter(
            self.rows
                .places()
                .zip(self.rows.iter())
                .filter_map(|(at, row)| {
                    Some((
                        at,
                        row.leader.and_then(|_| counts.get(&*row.region.family))?.min(&staying),
                    ))
                })
                .filter_map(|(at, count)| {
                    Some((at, *count, self.need(&self.rows[at], *count)?.reason))
                }),
        );
        let mut is_mended = true;
        for reason in [Reason::Repair, Reason::Drain, Reason::Zones] {
            for (at, count, _) in needs.iter().filter(|it| it.2 == reason) {
                // Earlier moves of this round have changed the weights.
                is_mended &=
                    self.need(&self.rows[*at], *count).is_none_or(|need| self.mend(*at, need));
            }
        }
        is_mended
    }

    fn need(&self, row: &Row<'_>, count: usize) -> Option<Need> {
        let has = row.region.replicas.len();
        let removed = (row.nodes.len() < has)
            .then(|| row.region.wanted().find(|it| self.place(it.node).is_none()))
            .flatten();
        if removed.is_some() || has < count {
            return Some(Need {
                reason: Reason::Repair,
                from: removed.map(|it| it.node),
                adds: has <= count,
            });
        }
        let nodes = row.nodes.iter().map(|it| &self.nodes[*it]);
        let worst = nodes.clone().max_by_key(|it| {
            (
                it.is_dead_for(row),
                !it.stays,
                self.in_zone(row, it.zone, None),
                !it.hosts(row),
                it.weight,
            )
        })?;
        // A node that is down may return, so the others keep their data.
        let may_leave = !worst.hosts(row) || nodes.filter(|it| it.hosts(row)).count() > count;
        let reason = if worst.is_dead_for(row) || has > count && may_leave {
            Reason::Repair
        } else if !worst.stays {
            Reason::Drain
        } else if has == count && self.in_zone(row, worst.zone, None) > 1 {
            Reason::Zones
        } else {
            return None;
        };
        Some(Need { reason, from: Some(worst.id), adds: has == count })
    }

    /// Returns false if the move must wait for another.
    fn mend(&mut self, at: RowAt, Need { reason, from, adds }: Need) -> bool {
        let row = &self.rows[at];
        if !adds {
            let up = row
                .nodes
                .iter()
                .map(|it| &self.nodes[*it])
                .filter(|it| it.hosts(row) && Some(it.id) != from);
            let has_room = self.moves < MOVES_MAX;
            if has_room && up.count() * 2 >= row.region.replicas.len() {
                self.begin(at, from, None, reason);
            }
            return has_room;
        }
        let Some((leader, _)) = row.leader else { return true };
        let crowd = |place: NodeAt| self.in_zone(row, self.nodes[place].zone, from);
        let release = |place: NodeAt| self.nodes[place].report.map(|it| it.release);
        // The target's zone must have fewer replicas than this.
        let limit = match (reason, from.and_then(|node| self.place(node))) {
            (Reason::Zones, Some(source)) => crowd(source),
            (Reason::Balance, Some(source)) => crowd(source) + 1,
            _ => usize::MAX,
        };
        let slots = self.driver.limits.copies_max;
        let best = self
            .nodes
            .places()
            .filter(|it| crowd(*it) < limit && !row.nodes.contains(it) && self.fits(row, *it))
            .min_by_key(|it| {
                (
                    crowd(*it),
                    release(*it) != release(leader),
                    !self.may_copy(*it, slots),
                    self.nodes[*it].weight,
                )
            });
        let Some(to) = best else { return true };
        let may_copy = self.may_copy(to, slots) && self.may_copy(leader, slots);
        if may_copy {
            self.begin(at, from, Some(to), reason);
        }
        may_copy
    }

    /// Moves replicas off the nodes that have grown beyond their capacity, the largest first. This
    /// is as urgent as a repair, so it may use all copies of a node.
    pub(super) fn relieve_full_nodes(&mut self) {
        if self.driver.node_bugs.has(NodeMutant::FullNodeKept) {
            return;
        }
        for place in self.nodes.places() {
            let node = &self.nodes[place];
            // A node that stops reports no capacity, and keeps its replicas.
            let capacity = node.report.map_or(0, |report| report.capacity);
            if capacity == 0 || node.bytes <= capacity {
                continue;
            }
            let need = Need { reason: Reason::Balance, from: Some(node.id), adds: true };
            let mut rows = node.rows.clone();
            rows.sort_by_key(|at| Reverse(self.rows[*at].bytes));
            for at in rows {
                let row = &self.rows[at];
                if self.nodes[place].bytes <= capacity || row.bytes == 0 {
                    break;
                }
                if self.may_move_freely(row) {
                    self.mend(at, need);
                }
            }
        }
    }

    /// Moves replicas from heavy nodes to light ones. One copy of each node stays free for repairs.
    pub(super) fn balance_bytes(&mut self) {
        let slots = (self.driver.limits.copies_max - 1).max(1);
        let mut order = Vec::from_iter(
            self.nodes
                .places()
                .filter(|it| self.nodes[*it].stays && self.nodes[*it].report.is_some()),
        );
        let mean =
            order.iter().map(|it| self.nodes[*it].weight).sum::<u64>() / order.len().max(1) as u64;
        order.sort_by_key(|it| Reverse(self.nodes[*it].weight));
        // The sources that have no region for a zone.
        let mut closed = Vec::new();
        for to in order.clone().into_iter().rev() {
            if !self.nodes[to].takes || !self.may_copy(to, slots) {
                continue;
            }
            order.sort_by_key(|it| Reverse(self.nodes[*it].weight));
            for from in order.iter().copied() {
                let (source, target) = (&self.nodes[from], &self.nodes[to]);
                let gap = source.weight.saturating_sub(target.weight);
                let has_no_margin = self.map.bugs.has(Mutant::NoMargin) && gap > 0;
                if gap <= mean / TOLERANCE && !has_no_margin
                    || closed.contains(&(from, target.zone))
                {
                    continue;
                }
                let mut rows = source
                    .rows
                    .iter()
                    .map(|at| (*at, &self.rows[*at]))
                    .filter(|(_, row)| {
                        (gap > 2 * row.weight() || has_no_margin)
                            && self.may_balance(row, from, target.zone)
                    })
                    .peekable();
                if rows.peek().is_none() {
                    closed.push((from, target.zone));
                }
                let is_free =
                    |row: &Row<'_>| row.leader.is_some_and(|(it, _)| self.may_copy(it, slots));
                let best = rows
                    .filter(|(_, row)| !row.nodes.contains(&to) && self.fits(row, to))
                    .max_by_key(|(_, row)| (is_free(row), row.weight()));
                // A lighter source would later have to get a replica back, so the target waits.
                let Some((at, row)) = best else { continue };
                if is_free(row) {
                    self.begin(at, Some(source.id), Some(to), Reason::Balance);
                }
                break;
            }
        }
    }

    fn may_balance(&self, row: &Row<'_>, from: NodeAt, zone: usize) -> bool {
        let crowd = |zone| self.in_zone(row, zone, Some(self.nodes[from].id));
        (crowd(zone) <= crowd(self.nodes[from].zone) || self.map.bugs.has(Mutant::ZonesIgnored))
            && self.may_move_freely(row)
    }

    /// Returns whether a region is steady, and all of its replicas run.
    fn may_move_freely(&self, row: &Row<'_>) -> bool {
        row.is_steady() && row.nodes.iter().all(|member| self.nodes[*member].hosts(row))
    }

    /// Returns how many replicas of a region are in a zone, apart from one.
    fn in_zone(&self, row: &Row<'_>, zone: usize, except: Option<NodeId>) -> usize {
        row.nodes
            .iter()
            .map(|it| &self.nodes[*it])
            .filter(|it| it.zone == zone && Some(it.id) != except)
            .count()
    }

    /// Returns whether a node can get a replica of a region.
    pub(super) fn fits(&self, row: &Row<'_>, place: NodeAt) -> bool {
        let (node, family) = (&self.nodes[place], &row.region.family);
        let Some((report, (_, led))) = node.report.zip(row.leader) else { return false };
        node.takes
            && (node.bytes + row.bytes <= report.capacity
                || self.map.bugs.has(Mutant::CapacityIgnored))
            && report
                .families
                .get(family)
                .is_some_and(|it| it.versions.and(led.versions) == led.versions)
            && self.map.registration(node.id, family).is_some()
            && !self.driver.avoided.contains_key(&(row.group, node.id))
    }

    fn may_copy(&self, place: NodeAt, slots: usize) -> bool {
        let node = &self.nodes[place];
        node.copies < slots
            && self.driver.nodes.get(&node.id).is_some_and(|it| it.copies_from <= self.now)
    }

    fn begin(&mut self, at: RowAt, from: Option<NodeId>, to: Option<NodeAt>, reason: Reason) {
        let Some((leader, _)) = self.rows[at].leader.take() else { return };
        let row = &self.rows[at];
        if let Some(from) = from.and_then(|it| self.place(it)) {
            self.nodes[from].weight -= row.weight();
            self.nodes[from].bytes -= row.bytes;
        }
        if let Some(to) = to {
            self.nodes[to].weight += row.weight();
            self.nodes[to].bytes += row.bytes;
            let time = Duration::from_millis(
                row.bytes.saturating_mul(1_000) / self.driver.limits.copy_rate,
            );
            for place in [to, leader] {
                self.nodes[place].copies += 1;
                if let Some(times) = self.driver.nodes.get_mut(&self.nodes[place].id) {
                    times.copies_from = self.now + time;
                }
            }
        }
        self.moves += 1;
        let change = Move { from, to: to.map(|it| self.nodes[it].id), reason };
        self.actions.push(Action::Send(Command::Move(row.group, row.region.generation, change)));
    }
}
