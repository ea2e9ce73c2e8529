//! Which regions are split, merged and deleted.
//!
//! A split leaves halves of half the limit, and a merge makes a quarter of it at most. So nothing
//! goes back and forth.

use std::time::Duration;

use super::{
    Action, Round, Row,
    places::{NodeAt, RowAt},
};
use crate::{
    base::{backoff::Backoff, sorted, time::Time},
    contract::process::GroupId,
    protocols::regions::{Command, Size, root_of, splits::name_after_split},
};

/// For how long a region must be too busy before it is split.
const BUSY_MIN: Duration = Duration::from_secs(30);

/// A region is split when its table of idempotency keys is this full, in percent.
const KEY_PERCENT_MAX: u64 = 75;

/// Two regions are merged only if their tables of idempotency keys together are less full than
/// this, in percent.
const MERGED_KEY_PERCENT_LIMIT: u64 = 50;

/// The pauses between two attempts at a hand-over.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// Since when a region has been in some state, in one epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SpanTimes {
    epoch: u64,
    busy: Option<Time>,
    /// Small and quiet, together with the region below it.
    quiet: Option<Time>,
    finished: Option<Time>,
    next_attempt: Time,
    pause: Duration,
}

/// Notes in `since` when a condition began to hold. Returns whether it has held for `limit`.
fn has_lasted(since: &mut Option<Time>, holds: bool, now: Time, limit: Duration) -> bool {
    if !holds {
        *since = None;
        return false;
    }
    let began = *since.get_or_insert(now);
    now.since(began) >= limit
}

impl<'a> Row<'a> {
    /// Returns the present size of a region that can begin a hand-over.
    fn size(&self) -> Option<&'a Size> {
        let (_, led) = self.leader?;
        let is_current =
            self.region.hand_over.is_none() && led.size.epoch == self.region.keys.epoch;
        let knows_hand_overs = led.versions.has_effects();
        (is_current && knows_hand_overs).then_some(&led.size)
    }
}

impl<'a> Round<'a> {
    /// Returns the times of a region. They begin anew when its span changes.
    fn times(&mut self, at: RowAt) -> &mut SpanTimes {
        let row = &self.rows[at];
        let epoch = row.region.keys.epoch;
        let times = self.driver.spans.entry(row.group).or_default();
        if times.epoch != epoch {
            *times = SpanTimes { epoch, ..SpanTimes::default() };
        }
        times
    }

    /// Reserves one of the leader's slots for a hand-over of this region. Returns false if none is
    /// free, or if the region's last attempt was too recent.
    fn reserve_hand_over(&mut self, at: RowAt) -> bool {
        let Some((leader, _)) = self.rows[at].leader else { return false };
        if self.nodes[leader].hand_overs >= self.driver.limits.copies_max {
            return false;
        }
        let now = self.now;
        let times = self.times(at);
        if now < times.next_attempt {
            return false;
        }
        // The pause doubles, so that a split or merge that keeps failing is tried less often. A
        // success changes the region's epoch, which resets the pause.
        times.pause = PAUSES.after(times.pause);
        times.next_attempt = now + times.pause;
        self.nodes[leader].hand_overs += 1;
        // This keeps the rest of the round from changing the region again.
        self.rows[at].leader = None;
        true
    }

    /// Splits the regions that exceed a limit, and deletes emptied ones once they have lingered.
    /// Until then, a region that a merge has emptied tells late callers that its keys have moved.
    pub(super) fn split_and_delete(&mut self) {
        let now = self.now;
        let linger = self.driver.limits.linger;
        let mut last_id = self.map.last_id;
        for at in self.rows.places() {
            let Some(size) = self.rows[at].size() else { continue };
            if has_lasted(&mut self.times(at).finished, size.is_finished, now, linger) {
                self.actions.push(Action::Send(Command::Delete(self.rows[at].group)));
            }

            let Some(position) = self.split_position(at, size) else { continue };
            let Some(targets) = self.first_nodes(&self.rows[at]) else { continue };
            if !self.reserve_hand_over(at) {
                continue;
            }
            // The map numbers its hand-overs in the same way, when it applies the commands.
            last_id += 1;
            self.count_split(at, last_id, size.bytes / 2, &targets);
            self.actions.push(Action::Send(Command::Split {
                source: (self.rows[at].group, size.epoch),
                at: position.clone(),
                nodes: targets.iter().map(|place| self.nodes[*place].id).collect(),
                is_pinned: false,
            }));
        }
    }

    /// Returns where to split a region that has too many bytes, calls or idempotency keys, so that
    /// the excessive load is halved. Returns `None` if it needs no split, or no position is known.
    /// Also notes since when it has had too many calls, because a short burst must not split it.
    fn split_position(&mut self, at: RowAt, size: &'a Size) -> Option<&'a String> {
        let now = self.now;
        let is_large = size.bytes > self.driver.limits.split_bytes;
        let has_many_calls = size.calls > self.driver.limits.split_calls;
        let is_busy = has_lasted(&mut self.times(at).busy, has_many_calls, now, BUSY_MIN);
        let has_many_keys = size.splits_keys && size.key_percent >= KEY_PERCENT_MAX;

        if is_large && let Some(middle) = &size.middle {
            Some(middle)
        } else if is_busy && let Some(middle) = &size.call_middle {
            Some(middle)
        } else if has_many_keys {
            // Recent calls show best where the keys are. A full region may have had none lately. If
            // one state has most keys, it is split off step by step, so that the others have room.
            size.call_middle.as_ref().or(size.middle.as_ref())
        } else {
            None
        }
    }

    /// Counts the split with this id as done: half of the region's bytes are on `targets`. Planning
    /// uses this estimate until both halves are measured, so that further regions do not all go to
    /// the same light nodes.
    fn count_split(&mut self, at: RowAt, id: u64, half_bytes: u64, targets: &[NodeAt]) {
        let source = &self.rows[at];
        let new_group = GroupId::named(&name_after_split(&source.region.name, id));
        self.driver.bytes.insert(source.group, half_bytes);
        self.driver.bytes.insert(new_group, half_bytes);
        // The source's nodes lose only weight. They store the bytes until the hand-over ends.
        for place in &source.nodes {
            self.nodes[*place].weight -= half_bytes;
        }
        for place in targets {
            self.nodes[*place].weight += half_bytes;
            self.nodes[*place].bytes += half_bytes;
        }
    }

    /// Chooses as many nodes for a new region as `source` has. The data is copied in any case, so
    /// they are the lightest in different zones. Returns `None` if too few nodes are fit for it.
    fn first_nodes(&self, source: &Row<'_>) -> Option<Vec<NodeAt>> {
        let has_source = |place: NodeAt| source.nodes.contains(&place);
        let is_candidate = |place: NodeAt| {
            (has_source(place) && self.nodes[place].stays) || self.fits(source, place)
        };
        let mut chosen: Vec<NodeAt> = Vec::new();
        while chosen.len() < source.nodes.len() {
            let candidates =
                self.nodes.places().filter(|place| !chosen.contains(place) && is_candidate(*place));
            let best = candidates.min_by_key(|&place| {
                let node = &self.nodes[place];
                let chosen_in_zone =
                    chosen.iter().filter(|&&peer| self.nodes[peer].zone == node.zone).count();
                let freed_by_split = if has_source(place) { source.bytes / 2 } else { 0 };
                (chosen_in_zone, !node.hosts(source), node.weight - freed_by_split)
            })?;
            chosen.push(best);
        }
        let running = chosen.iter().filter(|&&place| self.nodes[place].hosts(source)).count();
        let can_elect_leader = running * 2 > chosen.len();
        can_elect_leader.then_some(chosen)
    }

    /// Merges the neighbours that have been small and quiet for long enough. A root is a region
    /// with which a family began, and only regions from the same root can be neighbours. A pinned
    /// region was split off by an operator, so only an operator merges it back.
    pub(super) fn merge(&mut self) {
        let mut by_position = Vec::new();
        for at in self.rows.places() {
            let region = self.rows[at].region;
            if let Some(span) = &region.keys.span
                && !span.is_all()
            {
                let (root, _) = root_of(&region.name);
                by_position.push((root, span, at));
            }
        }
        sorted::sort(&mut by_position);

        let pairs = by_position.iter().zip(by_position.iter().skip(1));
        for (&(_, _, lower), &(_, upper_span, upper)) in pairs {
            let begins_another_root = upper_span.start.is_empty();
            if !begins_another_root && !self.rows[upper].region.keys.is_pinned {
                self.merge_if_quiet(lower, upper);
            }
        }
    }

    /// Merges `upper` into `lower`, once the two together have stayed far below the limits. The
    /// margin and the wait keep the merged region from being split again soon.
    fn merge_if_quiet(&mut self, lower: RowAt, upper: RowAt) {
        let Some(lower_size) = self.rows[lower].size() else { return };
        let Some(upper_size) = self.rows[upper].size() else { return };
        let now = self.now;
        let limits = self.driver.limits;
        let is_quiet = lower_size.bytes + upper_size.bytes <= limits.split_bytes / 4
            && lower_size.calls + upper_size.calls <= limits.split_calls / 4
            && lower_size.key_percent + upper_size.key_percent < MERGED_KEY_PERCENT_LIMIT;
        let wait = limits.merge_after;
        if !has_lasted(&mut self.times(upper).quiet, is_quiet, now, wait) {
            return;
        }
        if self.reserve_hand_over(upper) {
            // The target gets no further change in this round either.
            self.rows[lower].leader = None;
            let command = Command::Merge(self.rows[upper].group, upper_size.epoch);
            self.actions.push(Action::Send(command));
        }
    }
}
