//! The timers of a family on disk. Each is in two tables, whose values are the whole timer.
//!
//! ```text
//! by time   time u64 | revision u64 | key of the state       (numbers are big-endian)
//! by name   key of the state, with 1 added to each byte | 0 | name
//! ```

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Item;
use crate::state::{
    items::Totals,
    rows::{Order, RowRange, RowTable, Rows, TableId},
};

#[derive(Clone, Debug)]
pub(super) struct TimerRows {
    by_time: RowTable,
    by_name: RowTable,
    pub(super) head: TimerHead,
}

/// What the head of a replica on disk has of its timers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TimerHead {
    pub(super) totals: Totals,
    /// The timer that is due next. A leader looks at it all the time.
    pub(super) next: Option<Item>,
}

impl TimerRows {
    pub(super) fn new(rows: &Arc<dyn Rows>, head: TimerHead) -> Self {
        Self {
            by_time: RowTable::new(rows, TableId::TimersByTime),
            by_name: RowTable::new(rows, TableId::TimersByName),
            head,
        }
    }

    pub(super) fn by_time(&self) -> impl Iterator<Item = Item> {
        // Beginning at the next timer skips the deletions that are not written to the file yet.
        let next = self.head.next.iter();
        next.flat_map(|next| self.decode(self.by_time.iter_from(&time_key(next))))
    }

    /// Returns the timers by key and name, from those of the key `first` on.
    pub(super) fn by_name<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = Item> + use<'a> {
        // With an end before the start, a family without timers reads nothing.
        let end = self.head.next.is_none().then_some(&[][..]);
        self.decode(self.by_name.range(&name_key(first, &[]), end, Order::Ascending))
    }

    pub(super) fn find(&self, key: &[u8], name: &[u8]) -> Option<Item> {
        let row = self.by_name.get(&name_key(key, name))?;
        self.by_name.fail_if_none(Item::read(&row).ok())
    }

    /// Adds a timer. There must be none with the same key and name.
    pub(super) fn insert(&mut self, timer: &Item) {
        let place = time_key(timer);
        self.by_time.insert(&place, timer.encoded().to_vec());
        self.by_name.insert(&name_key(timer.key(), timer.name()), timer.encoded().to_vec());
        self.head.totals.add(timer);
        if self.head.next.as_ref().is_none_or(|next| place < time_key(next)) {
            self.head.next = Some(timer.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &[u8], name: &[u8]) -> Option<Item> {
        let timer = self.find(key, name)?;
        self.by_time.remove(&time_key(&timer));
        self.by_name.remove(&name_key(key, name));
        self.head.totals.subtract(&timer);
        if self.head.next.as_ref() == Some(&timer) {
            let next = self.by_time().next();
            self.head.next = next;
        }
        Some(timer)
    }

    fn decode(&self, rows: RowRange) -> impl Iterator<Item = Item> {
        rows.map_while(|(_, row)| self.by_name.fail_if_none(Item::read(&row).ok()))
    }
}

fn time_key(timer: &Item) -> Vec<u8> {
    [&timer.time().0.to_be_bytes(), &timer.revision().to_be_bytes(), timer.key()].concat()
}

/// Returns bytes that sort as the pair of key and name does. UTF-8 has no byte 255, so adding 1 to
/// each byte keeps the order of keys, and frees the zero to end them.
fn name_key(key: &[u8], name: &[u8]) -> Vec<u8> {
    let mut row_key = Vec::from_iter(key.iter().map(|byte| byte.saturating_add(1)));
    row_key.push(0);
    row_key.extend_from_slice(name);
    row_key
}
