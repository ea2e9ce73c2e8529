//! The items of a counter.
//!
//! A writer keeps its additions as one running total, a *run*. A reset removes the runs that it has
//! seen, and leaves a mark with their totals. If a writer has continued its run meanwhile, only the
//! rest counts. An addition under an idempotency key is an item of its own, so that a repeat at
//! another replica counts once. One replica folds stable items into a sum. A reset that is
//! concurrent with the fold has seen all these items, so it removes the sum, too. Totals wrap.
//!
//! Nothing becomes stable while a replica is down. So a record has a limited number of such items,
//! and further additions under keys go into runs. If one of these has run twice, a [`Repeat`]
//! cancels it (`repeats.rs`).

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{
    mutant::Mutant,
    record::{Item, Path, Record},
};
use crate::{
    base::bug_switch::Bugs,
    state::dot::{ClosedWriters, Context, Dot, VersionVector, Writer},
};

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
    #[serde(rename = "d")]
    Repeat(Repeat),
}

/// Additions in a run that do not count, because other additions have their idempotency keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Repeat {
    writer: Writer,
    /// The start of the run.
    start: u64,
    /// It stands for all such additions from the dot with the first number to that with the last.
    first: u64,
    last: u64,
    amount: i64,
}

impl Repeat {
    fn includes(&self, other: &Self) -> bool {
        self.writer == other.writer && self.first <= other.first && other.last <= self.last
    }

    /// Returns whether one of these items is the run, and no reset has removed the additions.
    fn is_needed(&self, items: &[(Dot, &CountItem)], resets: &Reset) -> bool {
        let is_run = |(dot, item): &(Dot, &CountItem)| {
            matches!(item, CountItem::Run { start, .. }
                if (dot.writer, *start) == (self.writer, self.start))
        };
        let is_reset = resets.runs.get(&self.writer).is_some_and(|point| point.number >= self.last);
        !is_reset && items.iter().any(is_run)
    }
}

/// Returns the repeats among a counter's items that count. None of them includes another.
fn repeats(items: &[(Dot, &CountItem)], resets: &Reset) -> Vec<(Dot, Repeat)> {
    let mut all = Vec::new();
    let mut runs = Vec::new();
    for (dot, item) in items {
        match item {
            CountItem::Repeat(repeat) => all.push((*dot, *repeat)),
            CountItem::Run { .. } => runs.push((*dot, *item)),
            CountItem::Keyed { .. } | CountItem::Sum { .. } | CountItem::Reset(_) => {}
        }
    }
    all.retain(|(_, repeat)| repeat.is_needed(&runs, resets));
    all.sort_unstable_by_key(|(dot, repeat)| {
        (repeat.writer, repeat.first, Reverse(repeat.last), *dot)
    });
    all.dedup_by(|(_, later), (_, earlier)| earlier.includes(later));
    all
}

/// Returns whether an addition that this record has seen is still in its run.
pub(super) fn has(record: &Record, path: &Path, addition: &Repeat) -> bool {
    addition.is_needed(&Vec::from_iter(items(record, path)), &resets(record, path))
}

/// Cancels additions that this record has seen, unless that is done or a reset has removed them.
pub(super) fn cancel(record: &mut Record, path: &Path, mut new: Vec<Repeat>, last: &mut Dot) {
    let all = Vec::from_iter(items(record, path));
    let resets = resets(record, path);
    let known = repeats(&all, &resets);
    new.retain(|repeat| !known.iter().any(|(_, known)| known.includes(repeat)));
    new.retain(|repeat| repeat.is_needed(&all, &resets));
    for repeat in new {
        record.insert(path.clone(), last.advance(), Item::Count(CountItem::Repeat(repeat)));
    }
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
            for (writer, point) in &reset.runs {
                all.add_run(*writer, *point);
            }
        }
    }
    all
}

fn total(items: &[(Dot, &CountItem)], resets: &Reset) -> i64 {
    let mut keyed = BTreeMap::new();
    let amounts = items.iter().map(|(dot, item)| match item {
        CountItem::Run { start, total } => {
            total.wrapping_sub(resets.part_of(dot.writer, *start).unwrap_or_default())
        }
        CountItem::Keyed { tag, amount } => match keyed.insert(*tag, ()) {
            None => *amount,
            Some(()) => 0,
        },
        CountItem::Sum { total, .. } => *total,
        CountItem::Reset(_) | CountItem::Repeat(_) => 0,
    });
    let cancelled =
        repeats(items, resets).into_iter().map(|(_, repeat)| repeat.amount.wrapping_neg());
    amounts.chain(cancelled).fold(0, i64::wrapping_add)
}

pub(super) fn value(record: &Record, path: &[u8]) -> i64 {
    total(&Vec::from_iter(items(record, path)), &resets(record, path))
}

/// Returns whether a counter has an item for the idempotency key with this hash.
pub(super) fn has_keyed(record: &Record, path: &[u8], tag: u128) -> bool {
    items(record, path)
        .any(|(_, item)| matches!(item, CountItem::Keyed { tag: stored, .. } if *stored == tag))
}

/// Adds to a counter by an item of its own. `last` is the writer's last dot.
pub(super) fn add_keyed(record: &mut Record, path: Path, by: i64, tag: u128, last: &mut Dot) {
    record.insert(path, last.advance(), Item::Count(CountItem::Keyed { tag, amount: by }));
}

/// Adds to the writer's run. Returns what would cancel this addition.
pub(super) fn add(record: &mut Record, path: Path, by: i64, last: &mut Dot) -> Repeat {
    let dot = last.advance();
    let own = items(record, &path).find_map(|(found, item)| match item {
        CountItem::Run { start, total } if found.writer == dot.writer => {
            Some((found, *start, *total))
        }
        CountItem::Run { .. }
        | CountItem::Keyed { .. }
        | CountItem::Sum { .. }
        | CountItem::Reset(_)
        | CountItem::Repeat(_) => None,
    });
    let (previous, start, total) = own.unwrap_or((dot, dot.number, 0));
    record.items.remove(&(path.clone(), previous));
    record.insert(path, dot, Item::Count(CountItem::Run { start, total: total.wrapping_add(by) }));
    Repeat { writer: dot.writer, start, first: dot.number, last: dot.number, amount: by }
}

/// Removes the additions that this record has seen.
pub(super) fn reset(record: &mut Record, path: &Path, last: &mut Dot) {
    if !record.at(path).any(|(_, item)| item.is_live()) {
        return;
    }
    let mut mark = resets(record, path);
    let mut dots = Vec::new();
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
    for dot in dots {
        record.items.remove(&(path.clone(), dot));
    }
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
        self.has(Dot { writer, number: u64::MAX })
    }
}

/// Drops sums that a reset has removed, and marks that are no longer needed. Returns whether later
/// rounds can make the counter smaller.
pub(super) fn tidy(record: &mut Record, path: &Path, stability: Stability<'_>) -> bool {
    let all = resets(record, path);
    let needed = repeats(&Vec::from_iter(items(record, path)), &all);
    // The repeats are sorted by writer. Two of one writer may still be joined into one.
    let mut is_pending = needed
        .windows(2)
        .any(|pair| matches!(pair, [(_, first), (_, second)] if first.writer == second.writer));
    let mut dropped = Vec::new();
    let mut needed = Vec::from_iter(needed.iter().map(|(dot, _)| *dot));
    needed.sort_unstable();
    for (dot, item) in items(record, path) {
        match item {
            CountItem::Run { .. } => is_pending |= stability.is_closed(dot.writer),
            CountItem::Keyed { .. } => is_pending = true,
            CountItem::Repeat(_) => {
                if needed.binary_search(&dot).is_err() {
                    dropped.push(dot);
                }
            }
            CountItem::Sum { parts, .. } => {
                if all.removed.includes(parts) {
                    dropped.push(dot);
                }
            }
            CountItem::Reset(reset) => {
                let is_needed = items(record, path).any(|(dot, item)| {
                    matches!(item, CountItem::Run { start, .. }
                        if reset.part_of(dot.writer, *start).is_some())
                });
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
    join_repeats(record, path, stability, last);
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
        CountItem::Reset(_) | CountItem::Repeat(_) => false,
    };
    let is_sum = |(_, item): &(Dot, &CountItem)| matches!(item, CountItem::Sum { .. });
    let parts: Vec<_> = items(record, path).filter(is_final).collect();
    if parts.iter().all(is_sum) {
        return;
    }
    // Waiting for the last sum to become stable keeps the counter at one sum.
    if items(record, path).any(|part| is_sum(&part) && !is_final(&part)) {
        return;
    }
    // The repeats of the folded runs count in the sum. Then `tidy` drops them.
    let repeats = items(record, path).filter(|(_, item)| matches!(item, CountItem::Repeat(_)));
    let total = total(&Vec::from_iter(parts.iter().copied().chain(repeats)), &resets(record, path));
    let dots: Vec<Dot> = parts.into_iter().map(|(dot, _)| dot).collect();
    let mut parts = VersionVector::default();
    for dot in &dots {
        parts.raise(dot.writer, dot.number);
    }
    remove(record, path, dots);
    record.insert(path.clone(), last.advance(), Item::Count(CountItem::Sum { parts, total }));
}

/// Replaces the repeats of a run by one, once all are stable. Every later reset has then seen all
/// their additions, and no other repeat can appear between them.
fn join_repeats(record: &mut Record, path: &Path, stability: Stability<'_>, last: &mut Dot) {
    let all = repeats(&Vec::from_iter(items(record, path)), &resets(record, path));
    for run in all.chunk_by(|(_, a), (_, b)| (a.writer, a.start) == (b.writer, b.start)) {
        let [(_, first), .., (_, end)] = run else { continue };
        if run.iter().all(|(dot, _)| stability.has(*dot)) {
            let amount = run.iter().map(|(_, repeat)| repeat.amount).fold(0, i64::wrapping_add);
            let joined = CountItem::Repeat(Repeat { last: end.last, amount, ..*first });
            remove(record, path, run.iter().map(|(dot, _)| *dot).collect());
            record.insert(path.clone(), last.advance(), Item::Count(joined));
        }
    }
}
