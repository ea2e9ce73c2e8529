//! The items of a counter.
//!
//! A writer keeps its additions as one running total, a *run*. A reset removes the runs that it has
//! seen, and leaves a mark with their totals. If a writer has continued its run meanwhile, only the
//! rest counts. An addition under an idempotency key is an item of its own, so that a repeat at
//! another replica counts once. One replica folds stable items into a sum. A reset that is
//! concurrent with the fold has seen all these items, so it removes the sum, too. Totals wrap.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    dot::{ClosedWriters, Context, Dot, VersionVector, Writer},
    mutant::Mutant,
    record::{Item, Path, Record},
};
use crate::mutation::Bugs;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CountItem {
    /// The additions of the dot's writer since its dot with the number `start`.
    #[serde(rename = "r")]
    Run { start: u64, total: i64 },
    /// An addition under an idempotency key. Items with the same `tag` count once.
    #[serde(rename = "k")]
    Keyed { tag: u128, amount: i64 },
    /// The sum of the items whose dots are in `parts`.
    #[serde(rename = "s")]
    Sum { parts: VersionVector, total: i64 },
    #[serde(rename = "x")]
    Reset(Reset),
}

/// The mark of a reset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reset {
    /// The dots of the items that it removed.
    removed: VersionVector,
    runs: BTreeMap<Writer, RunPoint>,
}

/// A run as a reset has seen it. Later points of a writer are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct RunPoint {
    number: u64,
    start: u64,
    total: i64,
}

impl Reset {
    fn add_run(&mut self, writer: Writer, point: RunPoint) {
        self.runs.entry(writer).and_modify(|known| *known = point.max(*known)).or_insert(point);
    }

    /// Returns the part of a run that was reset, if any.
    fn part_of(&self, writer: Writer, start: u64) -> Option<i64> {
        self.runs.get(&writer).filter(|point| point.start == start).map(|point| point.total)
    }
}

fn items<'a>(record: &'a Record, path: &[u8]) -> impl Iterator<Item = (Dot, &'a CountItem)> {
    let count = |(dot, item): (Dot, &'a Item)| match item {
        Item::Count(count) => Some((dot, count)),
        Item::Present | Item::Value(_) | Item::Timed(..) => None,
    };
    record.at(path).filter_map(count)
}

/// Returns all resets of a counter as one.
fn resets(record: &Record, path: &[u8]) -> Reset {
    let mut all = Reset::default();
    for (_, item) in items(record, path) {
        if let CountItem::Reset(reset) = item {
            all.removed.merge(&reset.removed);
            reset.runs.iter().for_each(|(writer, point)| all.add_run(*writer, *point));
        }
    }
    all
}

fn total<'a>(items: impl Iterator<Item = (Dot, &'a CountItem)>, resets: &Reset) -> i64 {
    let mut keyed = BTreeMap::new();
    let amounts = items.map(|(dot, item)| match item {
        CountItem::Run { start, total } => {
            total.wrapping_sub(resets.part_of(dot.writer, *start).unwrap_or_default())
        }
        CountItem::Keyed { tag, amount } => match keyed.insert(*tag, ()) {
            None => *amount,
            Some(()) => 0,
        },
        CountItem::Sum { total, .. } => *total,
        CountItem::Reset(_) => 0,
    });
    amounts.fold(0, i64::wrapping_add)
}

pub(super) fn value(record: &Record, path: &[u8]) -> i64 {
    total(items(record, path), &resets(record, path))
}

/// Adds to a counter. `last` is the writer's last dot.
pub(super) fn add(record: &mut Record, path: Path, (by, tag): (i64, Option<u128>), last: &mut Dot) {
    if let Some(tag) = tag {
        let is_same = |item: &_| matches!(item, CountItem::Keyed { tag: it, .. } if *it == tag);
        if !items(record, &path).any(|(_, item)| is_same(item)) {
            record.insert(path, last.advance(), Item::Count(CountItem::Keyed { tag, amount: by }));
        }
        return;
    }
    let dot = last.advance();
    let own = items(record, &path).find_map(|(found, item)| match item {
        CountItem::Run { start, total } if found.writer == dot.writer => {
            Some((found, *start, *total))
        }
        CountItem::Run { .. }
        | CountItem::Keyed { .. }
        | CountItem::Sum { .. }
        | CountItem::Reset(_) => None,
    });
    let (previous, start, total) = own.unwrap_or((dot, dot.number, 0));
    record.items.remove(&(path.clone(), previous));
    record.insert(path, dot, Item::Count(CountItem::Run { start, total: total.wrapping_add(by) }));
}

/// Removes the additions that this record has seen.
pub(super) fn reset(record: &mut Record, path: &Path, last: &mut Dot) {
    if !record.at(path).any(|(_, item)| item.is_live()) {
        return;
    }
    let (mut mark, mut dots) = (resets(record, path), Vec::new());
    for (dot, item) in items(record, path) {
        dots.push(dot);
        if !matches!(item, CountItem::Reset(_)) {
            mark.removed.raise(dot.writer, dot.number);
        }
        if let CountItem::Run { start, total } = *item {
            mark.add_run(dot.writer, RunPoint { number: dot.number, start, total });
        }
    }
    remove(record, path, dots);
    record.insert(path.clone(), last.advance(), Item::Count(CountItem::Reset(mark)));
}

fn remove(record: &mut Record, path: &Path, dots: Vec<Dot>) {
    dots.into_iter().for_each(|dot| drop(record.items.remove(&(path.clone(), dot))));
}

/// What a replica knows to be stable.
#[derive(Clone, Copy)]
pub(super) struct Stability<'a> {
    pub(super) stable: &'a Context,
    pub(super) closed: &'a ClosedWriters,
    pub(super) bugs: Bugs<Mutant>,
}

impl Stability<'_> {
    pub(super) fn has(&self, dot: Dot) -> bool {
        self.stable.covers(dot, self.closed)
    }

    fn is_closed(&self, writer: Writer) -> bool {
        let is_stable = self.stable.vector.get(&writer) > 0;
        self.has(Dot { writer, number: u64::MAX })
            || is_stable && self.bugs.has(Mutant::OpenRunFolded)
    }
}

/// Drops sums that a reset has removed, and marks that are no longer needed. Returns whether later
/// rounds can make the counter smaller.
pub(super) fn tidy(record: &mut Record, path: &Path, stability: Stability<'_>) -> bool {
    let (all, bugs) = (resets(record, path), stability.bugs);
    let (mut dropped, mut is_pending) = (Vec::new(), false);
    for (dot, item) in items(record, path) {
        match item {
            CountItem::Run { .. } => is_pending |= stability.is_closed(dot.writer),
            CountItem::Keyed { .. } => is_pending = true,
            CountItem::Sum { parts, .. } => {
                if all.removed.includes(parts) && !bugs.has(Mutant::SumSurvivesReset) {
                    dropped.push(dot);
                }
            }
            CountItem::Reset(reset) => {
                let is_needed = items(record, path).any(|(dot, item)| {
                    matches!(item, CountItem::Run { start, .. }
                        if reset.part_of(dot.writer, *start).is_some())
                });
                let is_needed = is_needed && !bugs.has(Mutant::ResetMarkDropped);
                match stability.has(dot) {
                    true if !is_needed => dropped.push(dot),
                    true | false => is_pending |= !is_needed,
                }
            }
        }
    }
    remove(record, path, dropped);
    is_pending
}

/// Replaces the items that can no longer change by their sum.
///
/// Only one replica of a group may do this, or a part would be in two sums.
pub(super) fn fold(record: &mut Record, path: &Path, stability: Stability<'_>, last: &mut Dot) {
    let mut is_tag_stable = BTreeMap::new();
    for (dot, item) in items(record, path) {
        if let CountItem::Keyed { tag, .. } = item {
            let is_stable = stability.has(dot) || stability.bugs.has(Mutant::RepeatFoldedEarly);
            *is_tag_stable.entry(*tag).or_insert(true) &= is_stable;
        }
    }
    let is_final = |(dot, item): &(Dot, &CountItem)| match item {
        CountItem::Run { .. } => stability.is_closed(dot.writer),
        CountItem::Keyed { tag, .. } => is_tag_stable.get(tag) == Some(&true),
        CountItem::Sum { .. } => stability.has(*dot),
        CountItem::Reset(_) => false,
    };
    let is_sum = |(_, item): &(Dot, &CountItem)| matches!(item, CountItem::Sum { .. });
    let parts: Vec<_> = items(record, path).filter(is_final).collect();
    // Waiting for the last sum to become stable keeps the counter at one sum.
    if parts.iter().all(is_sum) || items(record, path).any(|it| is_sum(&it) && !is_final(&it)) {
        return;
    }
    let total = total(parts.iter().copied(), &resets(record, path));
    let dots: Vec<Dot> = parts.into_iter().map(|(dot, _)| dot).collect();
    let mut parts = VersionVector::default();
    dots.iter().for_each(|dot| parts.raise(dot.writer, dot.number));
    remove(record, path, dots);
    record.insert(path.clone(), last.advance(), Item::Count(CountItem::Sum { parts, total }));
}
