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
    base::{node_mutant::Mutant as NodeMutant, time::Time},
    contract::process::GroupId,
    protocols::regions::{Command, Mutant, Size, root_of},
    state::effects::EFFECTS_FROM,
};

/// For how long a region must be too busy before it is split.
const BUSY_MIN: Duration = Duration::from_secs(30);

/// A region is split when its table of idempotency keys is this full, in percent.
const KEY_PERCENT_MAX: u64 = 75;

/// The first and the longest pause between two attempts. It doubles in between.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));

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

/// Returns whether something has been so for `limit`.
fn has_lasted(since: &mut Option<Time>, is_so: bool, now: Time, limit: Duration) -> bool {
    *since = is_so.then(|| since.unwrap_or(now));
    since.is_some_and(|it| now.since(it) >= limit)
}

impl<'a> Row<'a> {
    /// Returns the present size of a region that can begin a hand-over.
    fn size(&self) -> Option<&'a Size> {
        let (_, led) = self.leader.filter(|_| self.region.hand_over.is_none())?;
        (led.size.epoch == self.region.keys.epoch && led.versions.framework >= EFFECTS_FROM)
            .then_some(&led.size)
    }
}

impl Round<'_> {
    fn times(&mut self, at: RowAt) -> &mut SpanTimes {
        let (times, epoch) = (
            self.driver.spans.entry(self.rows[at].group).or_default(),
            self.rows[at].region.keys.epoch,
        );
        if times.epoch != epoch {
            *times = SpanTimes { epoch, ..SpanTimes::default() };
        }
        times
    }

    /// Returns whether a region may begin a hand-over now, and then counts that.
    fn attempt(&mut self, at: RowAt) -> bool {
        let (now, slots) = (self.now, self.driver.limits.copies_max);
        let Some((leader, _)) =
            self.rows[at].leader.filter(|(it, _)| self.nodes[*it].hand_overs < slots)
        else {
            return false;
        };
        let times = self.times(at);
        if now < times.next_attempt {
            return false;
        }
        times.pause = (times.pause * 2).clamp(RETRY.0, RETRY.1);
        times.next_attempt = now + times.pause;
        self.nodes[leader].hand_overs += 1;
        self.rows[at].leader = None;
        true
    }

    pub(super) fn split_and_delete(&mut self) {
        let (now, limits, mut id) = (self.now, self.driver.limits, self.map.last_id);
        for at in self.rows.places() {
            let (Row { group, region, .. }, Some(size)) = (&self.rows[at], self.rows[at].size())
            else {
                continue;
            };
            let (group, region) = (*group, *region);
            if has_lasted(&mut self.times(at).finished, size.is_finished, now, limits.linger) {
                self.actions.push(Action::Send(Command::Delete(group)));
            }
            let is_busy = has_lasted(
                &mut self.times(at).busy,
                size.calls > limits.split_calls,
                now,
                BUSY_MIN,
            );
            let by_size = size.middle.as_ref().filter(|_| size.bytes > limits.split_bytes);
            let by_calls = size.call_middle.as_ref().filter(|_| is_busy);
            let has_many_keys = size.splits_keys
                && size.key_percent >= KEY_PERCENT_MAX
                && !self.driver.node_bugs.has(NodeMutant::FullKeyTableKept);
            // Recent calls show best where the keys are. A full region may have had none lately.
            // If one state has most keys, it is split off step by step, so that the others have room.
            let by_keys =
                size.call_middle.as_ref().or(size.middle.as_ref()).filter(|_| has_many_keys);
            if let Some(middle) = by_size.or(by_calls).or(by_keys)
                && let Some(places) = self.first_nodes(&self.rows[at])
                && self.attempt(at)
            {
                id += 1;
                let half = size.bytes / 2;
                self.driver.bytes.extend([
                    (group, half),
                    (GroupId::named(&format!("{}.r{id}", root_of(&region.name).0)), half),
                ]);
                self.rows[at].nodes.iter().for_each(|it| self.nodes[*it].weight -= half);
                for node in &places {
                    self.nodes[*node].weight += half;
                    self.nodes[*node].bytes += half;
                }
                let nodes = places.iter().map(|it| self.nodes[*it].id).collect();
                self.actions.push(Action::Send(Command::Split {
                    source: (group, size.epoch),
                    at: middle.clone(),
                    nodes,
                    is_pinned: false,
                }));
            }
        }
    }

    /// Chooses the nodes of a new region. The data is copied in any case, so they are the lightest.
    fn first_nodes(&self, source: &Row<'_>) -> Option<Vec<NodeAt>> {
        let mut chosen: Vec<NodeAt> = Vec::new();
        for _ in &source.nodes {
            let is_own = |it: &NodeAt| source.nodes.contains(it);
            let free = self.nodes.places().filter(|it| {
                !chosen.contains(it)
                    && (is_own(it) && self.nodes[*it].stays || self.fits(source, *it))
            });
            chosen.push(free.min_by_key(|it| {
                let node = &self.nodes[*it];
                let in_zone = chosen.iter().filter(|it| self.nodes[**it].zone == node.zone).count();
                (
                    in_zone,
                    !node.hosts(source),
                    node.weight - if is_own(it) { source.bytes / 2 } else { 0 },
                )
            })?);
        }
        (chosen.iter().filter(|it| self.nodes[**it].hosts(source)).count() * 2 > chosen.len())
            .then_some(chosen)
    }

    pub(super) fn merge(&mut self) {
        let (now, limits) = (self.now, self.driver.limits);
        let split =
            self.rows.places().map(|at| (at, self.rows[at].region)).filter_map(|(at, it)| {
                Some((root_of(&it.name).0, it.keys.span.as_ref().filter(|it| !it.is_all())?, at))
            });
        let mut order = Vec::from_iter(split);
        order.sort_unstable();
        for ((.., lower), (_, span, upper)) in order.iter().zip(order.iter().skip(1)) {
            let sizes = self.rows[*lower].size().zip(self.rows[*upper].size());
            let Some((a, b)) = sizes
                .filter(|_| !span.start.is_empty() && !self.rows[*upper].region.keys.is_pinned)
            else {
                continue;
            };
            let is_quiet = a.bytes + b.bytes <= limits.split_bytes / 4
                && a.calls + b.calls <= limits.split_calls / 4
                && a.key_percent + b.key_percent < 50;
            let wait = if self.map.bugs.has(Mutant::MergedAtOnce) {
                Duration::ZERO
            } else {
                limits.merge_after
            };
            if has_lasted(&mut self.times(*upper).quiet, is_quiet, now, wait)
                && self.attempt(*upper)
            {
                self.rows[*lower].leader = None;
                self.actions.push(Action::Send(Command::Merge(self.rows[*upper].group, b.epoch)));
            }
        }
    }
}
