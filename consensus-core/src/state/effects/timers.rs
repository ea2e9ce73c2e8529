//! The timers of a group, sorted in two ways: by when they are due, and by key and name.

use std::{borrow::Cow, sync::Arc};

use super::{
    Item, ItemList,
    timer_rows::{TimerHead, TimerRows},
};
use crate::{
    base::time::WallTime,
    state::{items::Totals, rows::Rows},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    pub(super) by_time: ItemList,
    by_name: ItemList,
    /// In a family on disk, the timers are here, and both lists are empty.
    on_disk: Option<Box<TimerRows>>,
}

/// Timers that are borrowed from memory, or read from the disk.
type TimerIterator<'a> = Box<dyn Iterator<Item = Cow<'a, Item>> + 'a>;

fn time_order(timer: &Item) -> (WallTime, u64, &[u8]) {
    (timer.time(), timer.revision(), timer.key())
}

fn name_order(timer: &Item) -> (&[u8], &[u8]) {
    (timer.key(), timer.name())
}

impl Timers {
    pub(crate) fn on_disk(rows: &Arc<dyn Rows>, head: TimerHead) -> Self {
        Self { on_disk: Some(Box::new(TimerRows::new(rows, head))), ..Self::default() }
    }

    pub(crate) fn head(&self) -> TimerHead {
        self.on_disk.as_ref().map(|rows| rows.head.clone()).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn totals(&self) -> &Totals {
        self.on_disk.as_ref().map_or(&self.by_time.totals, |rows| &rows.head.totals)
    }

    /// Returns the timer that is due next.
    pub(super) fn next(&self) -> Option<&Item> {
        match &self.on_disk {
            Some(rows) => rows.head.next.as_ref(),
            None => self.by_time.first(),
        }
    }

    /// Returns all timers, the next one first.
    pub(crate) fn by_time(&self) -> TimerIterator<'_> {
        match &self.on_disk {
            Some(rows) => Box::new(rows.by_time().map(Cow::Owned)),
            None => Box::new(self.by_time.iter().map(Cow::Borrowed)),
        }
    }

    /// Returns the timers by key and name, from those of the key `first` on.
    pub(crate) fn by_name(&self, first: &[u8]) -> TimerIterator<'_> {
        match &self.on_disk {
            Some(rows) => Box::new(rows.by_name(first).map(Cow::Owned)),
            None => Box::new(self.by_name.seek(&|timer| timer.key() < first).map(Cow::Borrowed)),
        }
    }

    pub(crate) fn of_key<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = Cow<'a, Item>> {
        self.by_name(key).take_while(move |timer| timer.key() == key)
    }

    /// Returns the keys from `first` on that have timers.
    pub(crate) fn keys_from<'a>(&'a self, first: &str) -> impl Iterator<Item = String> + use<'a> {
        let first_timer = self.by_name(first.as_bytes()).next();
        let one_for_each_key = std::iter::successors(first_timer, |last| {
            let next_possible_key = [last.key(), &[0]].concat();
            self.by_name(&next_possible_key).next()
        });
        one_for_each_key.filter_map(|timer| str::from_utf8(timer.key()).ok().map(str::to_owned))
    }

    /// Returns whether exactly this timer is stored.
    pub(super) fn contains(&self, timer: &Item) -> bool {
        if let Some(rows) = &self.on_disk {
            return rows.find(timer.key(), timer.name()).as_ref() == Some(timer);
        }
        self.by_time.seek(&|stored| time_order(stored) < time_order(timer)).next() == Some(timer)
    }

    /// Stores a timer. It replaces the one with the same key and name.
    pub(crate) fn set(&mut self, timer: &Item) {
        self.cancel(timer.key(), timer.name());
        if let Some(rows) = &mut self.on_disk {
            return rows.insert(timer);
        }
        self.by_name.insert(timer, &|stored| name_order(stored) < name_order(timer));
        self.by_time.insert(timer, &|stored| time_order(stored) < time_order(timer));
    }

    /// Removes a timer, and returns it.
    pub(crate) fn cancel(&mut self, key: &[u8], name: &[u8]) -> Option<Item> {
        if let Some(rows) = &mut self.on_disk {
            return rows.remove(key, name);
        }
        let is_before = |stored: &Item| name_order(stored) < (key, name);
        let is_wanted = |stored: &Item| name_order(stored) == (key, name);
        let timer = self.by_name.remove(&is_before, &is_wanted)?;
        // Both lists have the same timers, so the one at this place needs no check.
        self.by_time.remove(&|stored| time_order(stored) < time_order(&timer), &|_| true)
    }

    pub(crate) fn cancel_all_of(&mut self, key: &[u8]) {
        for timer in Vec::from_iter(self.of_key(key).map(Cow::into_owned)) {
            self.cancel(key, timer.name());
        }
    }

    /// Adds the next timer of a snapshot, which has them by key and name.
    /// [`Self::finish_loading`] must follow the last one.
    pub(super) fn load(&mut self, timer: Item) {
        match &mut self.on_disk {
            Some(rows) => rows.insert(&timer),
            None => self.by_name.push(timer),
        }
    }

    /// Sorts the timers in memory by their times.
    pub(super) fn finish_loading(&mut self) {
        // This is `time_order`. The numbers are copied out, so that only ties must read the items.
        let with_due = self.by_name.iter().map(|timer| ((timer.time(), timer.revision()), timer));
        let mut timers = Vec::from_iter(with_due);
        timers.sort_unstable_by(|(left_due, left), (right_due, right)| {
            left_due.cmp(right_due).then_with(|| left.key().cmp(right.key()))
        });
        for (_, timer) in timers {
            self.by_time.push(timer.clone());
        }
    }
}
