//! Which replicas move: first for repairs, then for drains, zones, full nodes, and even bytes.

use std::{cmp::Reverse, time::Duration};

use super::{
    Action, Round, Row, Zone,
    places::{NodeAt, RowAt},
};
use crate::{
    base::sorted::{self, SortedMap},
    contract::membership::voters::NodeId,
    protocols::regions::{Command, Move, Reason},
};

/// The number of running moves from which on no replica is removed without a copy.
const MOVES_MAX: usize = 64;

/// Nodes are even if they differ by at most the mean divided by this.
const TOLERANCE: u64 = 20;

/// What a region needs.
#[derive(Clone, Copy)]
struct Need {
    reason: Reason,
    /// The node that must lose its replica.
    from: Option<NodeId>,
    /// Whether it needs a new replica.
    adds: bool,
}

/// The state of one pass that evens out the bytes of the nodes.
struct Balancing {
    /// How many copies a node may have at once.
    slots: usize,
    /// Two nodes are even if their weights differ by at most this.
    tolerated_gap: u64,
    /// The sources that have no region to give to a zone, and are not searched again for it.
    exhausted: Vec<(NodeAt, Zone)>,
}

impl Round<'_> {
    /// Plans repairs, drains and moves to other zones, in this order. Returns false if some must
    /// wait because of the limits on moves and copies. The caller then plans no merges or balancing
    /// moves, which would compete with them.
    pub(super) fn mend_replicas(&mut self) -> bool {
        // If the nodes disagree on the number of a family's replicas, the highest one counts.
        let mut replica_counts = SortedMap::<&str, usize>::new();
        for (name, family) in self.reports().flat_map(|report| &report.families) {
            let count = replica_counts.entry(name).or_default();
            *count = family.replicas.max(*count);
        }
        let staying_nodes = self.nodes.iter().filter(|node| node.stays).count().max(1);

        let mut needs = Vec::new();
        for at in self.rows.places().filter(|at| self.rows[*at].leader.is_some()) {
            let row = &self.rows[at];
            let Some(&configured) = replica_counts.get(&*row.region.family) else { continue };
            let wanted_count = configured.min(staying_nodes);
            if let Some(need) = self.need(row, wanted_count) {
                needs.push((at, wanted_count, need.reason));
            }
        }

        let mut is_mended = true;
        for urgency in [Reason::Repair, Reason::Drain, Reason::Zones] {
            for &(at, wanted_count, reason) in &needs {
                // The need is found anew, since earlier moves of this round have changed weights.
                if reason == urgency
                    && let Some(need) = self.need(&self.rows[at], wanted_count)
                {
                    is_mended &= self.mend(at, need);
                }
            }
        }
        is_mended
    }

    /// Returns the most urgent change of a region that should have `wanted_count` replicas. The
    /// change adds a replica, removes one, or does both to replace one. `None` means that the
    /// replicas can stay.
    fn need(&self, row: &Row<'_>, wanted_count: usize) -> Option<Need> {
        let count = row.region.replicas.len();
        let former_member = self.former_member(row);
        if former_member.is_some() || count < wanted_count {
            return Some(Need {
                reason: Reason::Repair,
                from: former_member,
                adds: count <= wanted_count,
            });
        }

        // If any node must give up its replica, it is this one.
        let worst = self.nodes_of(row).max_by_key(|node| {
            let in_zone = self.replicas_in_zone(row, node.zone, None);
            (node.is_dead_for(row), !node.stays, in_zone, !node.hosts(row), node.weight)
        })?;
        // A node that is down may return, so the others keep their data.
        let running = self.nodes_of(row).filter(|node| node.hosts(row)).count();
        let may_leave = !worst.hosts(row) || running > wanted_count;
        let is_surplus = count > wanted_count && may_leave;
        let reason = if worst.is_dead_for(row) || is_surplus {
            Reason::Repair
        } else if !worst.stays {
            Reason::Drain
        } else if count == wanted_count && self.replicas_in_zone(row, worst.zone, None) > 1 {
            Reason::Zones
        } else {
            return None;
        };
        Some(Need { reason, from: Some(worst.id), adds: count == wanted_count })
    }

    /// Returns a node that has left the cluster, and for which a region still lists a replica.
    fn former_member(&self, row: &Row<'_>) -> Option<NodeId> {
        let all_are_members = row.nodes.len() >= row.region.replicas.len();
        if all_are_members {
            return None;
        }
        row.region.wanted().map(|replica| replica.node).find(|node| self.place(*node).is_none())
    }

    /// Begins the move that a region needs, if one is possible. Returns false only if the move must
    /// wait because of the limits on moves and copies. An impossible move returns true, so that it
    /// does not hold up the balancing of other regions.
    fn mend(&mut self, at: RowAt, need: Need) -> bool {
        let row = &self.rows[at];
        // A mere removal copies nothing, so it needs neither a target nor a slot for a copy.
        if !need.adds {
            if self.moves >= MOVES_MAX {
                return false;
            }
            let remaining = self.nodes_of(row).filter(|node| Some(node.id) != need.from);
            let running = remaining.filter(|node| node.hosts(row)).count();
            // Half of the present replicas are a majority once one has left.
            if running * 2 >= row.region.replicas.len() {
                self.begin_move(at, need.from, None, need.reason);
            }
            return true;
        }

        let Some((leader, _)) = row.leader else { return true };
        let Some(to) = self.best_target(row, leader, need) else { return true };
        let slots = self.driver.limits.copies_max;
        if !self.may_copy(to, slots) || !self.may_copy(leader, slots) {
            return false;
        }
        self.begin_move(at, need.from, Some(to), need.reason);
        true
    }

    /// Chooses the node for a region's new replica; `None` if no node can take it. Spreading the
    /// region over zones counts most. Next it prefers a node with the release of the leader, which
    /// sends the copy, then one that can receive a copy now, and then the lightest.
    fn best_target(&self, row: &Row<'_>, leader: NodeAt, need: Need) -> Option<NodeAt> {
        let peers_in_zone =
            |place: NodeAt| self.replicas_in_zone(row, self.nodes[place].zone, need.from);
        let source = need.from.and_then(|node| self.place(node));
        // A move for zones must spread the region further, and one for balance must not undo that.
        let has_good_zone = |target: NodeAt| match (need.reason, source) {
            (Reason::Zones, Some(source)) => peers_in_zone(target) < peers_in_zone(source),
            (Reason::Balance, Some(source)) => peers_in_zone(target) <= peers_in_zone(source),
            _ => true,
        };
        let candidates = self.nodes.places().filter(|&target| {
            has_good_zone(target) && !row.nodes.contains(&target) && self.fits(row, target)
        });

        let release = |place: NodeAt| self.nodes[place].report.map(|report| report.release);
        candidates.min_by_key(|&target| {
            let has_other_release = release(target) != release(leader);
            let is_busy = !self.may_copy(target, self.driver.limits.copies_max);
            (peers_in_zone(target), has_other_release, is_busy, self.nodes[target].weight)
        })
    }

    /// Moves replicas off the nodes that have grown beyond their capacity, the largest first. This
    /// is as urgent as a repair, so it may use all copies of a node.
    pub(super) fn relieve_full_nodes(&mut self) {
        for place in self.nodes.places() {
            let node = &self.nodes[place];
            // A node that stops reports no capacity, and keeps its replicas.
            let capacity = node.report.map_or(0, |report| report.capacity);
            if capacity == 0 || node.bytes <= capacity {
                continue;
            }
            let need = Need { reason: Reason::Balance, from: Some(node.id), adds: true };
            let mut rows = node.rows.clone();
            sorted::sort_by_key(&mut rows, |at| Reverse(self.rows[*at].bytes));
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

    /// Moves replicas from nodes with many bytes to nodes with few, at most one to each in a round.
    /// If nodes may run several copies at once, one slot of each stays free for repairs.
    pub(super) fn balance_bytes(&mut self) {
        let slots = (self.driver.limits.copies_max - 1).max(1);
        let takes_part =
            |place: &NodeAt| self.nodes[*place].stays && self.nodes[*place].report.is_some();
        let mut heaviest_first = Vec::from_iter(self.nodes.places().filter(takes_part));
        sorted::sort_by_key(&mut heaviest_first, |place| Reverse(self.nodes[*place].weight));
        let lightest_first = Vec::from_iter(heaviest_first.iter().copied().rev());

        let total_weight: u64 = heaviest_first.iter().map(|place| self.nodes[*place].weight).sum();
        let mean_weight = total_weight / heaviest_first.len().max(1) as u64;
        let mut balancing =
            Balancing { slots, tolerated_gap: mean_weight / TOLERANCE, exhausted: Vec::new() };
        for to in lightest_first {
            if !self.nodes[to].takes_more || !self.may_copy(to, slots) {
                continue;
            }
            // The moves to earlier targets have changed the weights.
            sorted::sort_by_key(&mut heaviest_first, |place| Reverse(self.nodes[*place].weight));
            for &from in &heaviest_first {
                let Some(at) = self.region_to_balance(from, to, &mut balancing) else { continue };
                if self.leader_may_copy(&self.rows[at], slots) {
                    self.begin_move(at, Some(self.nodes[from].id), Some(to), Reason::Balance);
                }
                // If the leader is busy, the target waits. A lighter source would later have to
                // get a replica back.
                break;
            }
        }
    }

    /// Chooses a region whose move from one node to another makes the two more even. It prefers
    /// those that can be copied at once, and among these the heaviest.
    fn region_to_balance(
        &self,
        from: NodeAt,
        to: NodeAt,
        balancing: &mut Balancing,
    ) -> Option<RowAt> {
        let source = &self.nodes[from];
        let target = &self.nodes[to];
        let gap = source.weight.saturating_sub(target.weight);
        let are_even = gap <= balancing.tolerated_gap;
        if are_even || balancing.exhausted.contains(&(from, target.zone)) {
            return None;
        }

        let is_movable = |row: &Row<'_>| {
            // A move narrows the gap by twice the weight. Overshooting could cause a move back.
            let source_stays_heavier = gap > 2 * row.weight();
            source_stays_heavier && self.may_balance(row, from, target.zone)
        };
        let rows = source.rows.iter().map(|&at| (at, &self.rows[at]));
        let mut movable = rows.filter(|(_, row)| is_movable(row)).peekable();
        if movable.peek().is_none() {
            balancing.exhausted.push((from, target.zone));
            return None;
        }
        let (best, _) =
            movable.filter(|(_, row)| !row.nodes.contains(&to) && self.fits(row, to)).max_by_key(
                |(_, row)| (self.leader_may_copy(row, balancing.slots), row.weight()),
            )?;
        Some(best)
    }

    /// Returns whether balancing may move a region's replica from a node into a zone.
    fn may_balance(&self, row: &Row<'_>, from: NodeAt, zone: Zone) -> bool {
        let source = &self.nodes[from];
        let peers_in = |zone| self.replicas_in_zone(row, zone, Some(source.id));
        let stays_spread = peers_in(zone) <= peers_in(source.zone);
        stays_spread && self.may_move_freely(row)
    }

    /// Returns whether a region is steady, and all of its replicas run.
    fn may_move_freely(&self, row: &Row<'_>) -> bool {
        row.is_steady() && self.nodes_of(row).all(|node| node.hosts(row))
    }

    /// Returns how many replicas of a region are in a zone, apart from the one on `except`.
    fn replicas_in_zone(&self, row: &Row<'_>, zone: Zone, except: Option<NodeId>) -> usize {
        self.nodes_of(row).filter(|node| node.zone == zone && Some(node.id) != except).count()
    }

    /// Returns whether a node can get a replica of a region. It must be up, have room, and host the
    /// family in a release that knows the versions which the region uses. It is also ruled out for
    /// a while after a move of the region to it was cancelled.
    pub(super) fn fits(&self, row: &Row<'_>, place: NodeAt) -> bool {
        let node = &self.nodes[place];
        let Some(report) = node.report else { return false };
        let Some((_, led)) = row.leader else { return false };
        let has_room = node.bytes + row.bytes <= report.capacity;
        if !node.takes_more || !has_room {
            return false;
        }
        let family = &row.region.family;
        let Some(hosted) = report.families.get(family) else { return false };
        let knows_versions = hosted.versions.and(led.versions) == led.versions;
        let is_registered = self.map.registration(node.id, family).is_some();
        let is_avoided = self.driver.avoided.contains_key(&(row.group, node.id));
        knows_versions && is_registered && !is_avoided
    }

    /// Returns whether a node has fewer copies than `slots`, and the copy rate allows it another.
    fn may_copy(&self, place: NodeAt, slots: usize) -> bool {
        let node = &self.nodes[place];
        node.copies < slots
            && self.driver.nodes.get(&node.id).is_some_and(|times| times.copies_from <= self.now)
    }

    fn leader_may_copy(&self, row: &Row<'_>, slots: usize) -> bool {
        row.leader.is_some_and(|(leader, _)| self.may_copy(leader, slots))
    }

    /// Plans a move, and counts it as finished in the weights. The leader sends the copy, so both
    /// it and the target use a slot.
    fn begin_move(&mut self, at: RowAt, from: Option<NodeId>, to: Option<NodeAt>, reason: Reason) {
        // Taking the leader keeps the rest of the round from changing the region again.
        let Some((leader, _)) = self.rows[at].leader.take() else { return };
        let row = &self.rows[at];
        if let Some(from) = from.and_then(|node| self.place(node)) {
            self.nodes[from].weight -= row.weight();
            self.nodes[from].bytes -= row.bytes;
        }
        if let Some(to) = to {
            self.nodes[to].weight += row.weight();
            self.nodes[to].bytes += row.bytes;
            // To keep the average copy rate, neither node begins another copy for this time.
            let copy_time = Duration::from_millis(
                row.bytes.saturating_mul(1_000) / self.driver.limits.copy_rate,
            );
            for place in [to, leader] {
                self.nodes[place].copies += 1;
                if let Some(times) = self.driver.nodes.get_mut(&self.nodes[place].id) {
                    times.copies_from = self.now + copy_time;
                }
            }
        }
        self.moves += 1;
        let change = Move { from, to: to.map(|place| self.nodes[place].id), reason };
        self.actions.push(Action::Send(Command::Move(row.group, row.region.generation, change)));
    }
}
