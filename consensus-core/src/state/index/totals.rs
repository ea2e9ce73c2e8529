//! Totals: indexes that keep a count and a sum for each value, and nothing for each key.
//!
//! A change of a state subtracts what its method has returned before, and adds what it returns now.
//! So the sums cover all states of a replica. A query for only some of them, as for one tenant or
//! during a hand-over, is answered from the states instead, in portions.

use std::{
    collections::BTreeMap,
    ops::AddAssign,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{
    IndexedStates, Indexes, Interval, Order, Refusal, Values,
    tables::{Source, read_values},
};
use crate::state::{
    items::{EXAMINED_MAX, PAGE_LIMIT},
    row_map::RowMap,
    rows::key_text,
};

/// What a `#[total]` adds up: an integer of up to 64 bits.
#[diagnostic::on_unimplemented(
    message = "a total cannot add up `{Self}`",
    note = "return an integer of up to 64 bits, such as cents; a float cannot be subtracted exactly"
)]
pub trait Amount {
    /// Returns the number.
    fn widened(&self) -> i128;
}

macro_rules! amounts {
    ($($integer:ty),+) => {
        $(impl Amount for $integer {
            fn widened(&self) -> i128 {
                *self as i128
            }
        })+
    };
}

amounts!(i8, i16, i32, i64, isize, u8, u16, u32, u64, usize);

/// Some amounts, added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Total {
    /// The number of amounts.
    pub count: u64,
    /// Their sum.
    pub sum: i128,
}

impl AddAssign for Total {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.sum += other.sum;
    }
}

/// A request for a portion of a total.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalQuery {
    /// The name of the total.
    pub name: String,
    /// Its version in the caller's program.
    pub version: u32,
    /// The values that count.
    pub wanted: Interval,
    /// Only the states whose keys begin with this text count.
    pub key_prefix: String,
    /// How many of the lowest values are listed. With `None`, all are added up.
    pub limit: Option<usize>,
    /// The `next` of the previous portion.
    pub from: Option<TotalNext>,
}

/// Where the next portion of a total begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TotalNext {
    /// After this value in the stored sums.
    AfterValue(String),
    /// At the state with this key.
    AtKey(String),
}

/// The total of one value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalRow {
    /// The value in MessagePack.
    pub value: Bytes,
    /// Its total.
    pub total: Total,
}

/// A portion of a total, or several that were joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalPage {
    /// The total of all wanted values, if the query has no limit.
    pub all: Total,
    /// The lowest values by their ordered encodings, if it has one.
    pub rows: BTreeMap<String, TotalRow>,
    /// `None` in the last portion.
    pub next: Option<TotalNext>,
}

impl TotalPage {
    /// Adds the result of other states.
    pub fn join(&mut self, other: Self, limit: Option<usize>) {
        self.all += other.all;
        for (encoded, TotalRow { value, total }) in other.rows {
            self.add(&encoded, &value, total, limit);
        }
    }

    /// A value that is among the lowest of all states is never pushed out, so its total is complete.
    fn add(&mut self, encoded: &str, value: &[u8], total: Total, limit: Option<usize>) {
        let Some(limit) = limit else { return self.all += total };
        if let Some(row) = self.rows.get_mut(encoded) {
            return row.total += total;
        }
        self.rows
            .insert(encoded.to_owned(), TotalRow { value: Bytes::copy_from_slice(value), total });
        if self.rows.len() > limit.min(PAGE_LIMIT.items) {
            self.rows.pop_last();
        }
    }

    /// Adds the amounts of one state.
    pub(crate) fn add_state(
        &mut self,
        query: &TotalQuery,
        key: &str,
        source: Source<'_>,
    ) -> Result<(), Refusal> {
        let mut values = Values::default();
        read_values(&query.name, source, &mut values);
        if let Some(reason) = values.failure {
            return Err(Refusal::Failed { key: key.to_owned(), reason });
        }
        for (encoded, value, sum) in values.amounts() {
            if query.wanted.contains(encoded) {
                self.add(encoded, value, Total { count: 1, sum }, query.limit);
            }
        }
        Ok(())
    }
}

/// The sums of one total.
///
/// ```text
/// ordered encoding of the value   ->   count u64 | sum i128 | the value in MessagePack
/// ```
#[derive(Clone, Debug, Default)]
pub(super) struct Sums {
    pub(super) rows: RowMap,
    /// Set once a scan has found other sums. Copies share it, since the scan reads one of them.
    drift: Arc<OnceLock<()>>,
}

impl Sums {
    pub(super) fn has_drifted(&self) -> bool {
        self.drift.get().is_some()
    }

    /// Follows the change of a state. Returns false if `before` cannot be what was once added.
    pub(super) fn replace(&mut self, before: &Values, after: &Values) -> bool {
        let mut former_amounts = before.amounts();
        let mut new_amounts = after.amounts();
        let mut is_stable = true;
        loop {
            match (former_amounts.next(), new_amounts.next()) {
                (None, None) => return is_stable,
                // Most commands change only the amount, or not even that.
                (Some((encoded, value, former)), Some((other, _, new))) if encoded == other => {
                    is_stable &= former == new || self.change(encoded, value, 0, new - former);
                }
                (former, new) => {
                    if let Some((encoded, value, amount)) = new {
                        is_stable &= self.change(encoded, value, 1, amount);
                    }
                    if let Some((encoded, value, amount)) = former {
                        is_stable &= self.change(encoded, value, -1, -amount);
                    }
                }
            }
        }
    }

    fn change(&mut self, encoded: &str, value: &[u8], count_by: i64, sum_by: i128) -> bool {
        let row = self.rows.get(encoded.as_bytes());
        let former = row.map_or_else(Total::default, |row| read_row(&row).0);
        let Some(count) = former.count.checked_add_signed(count_by) else { return false };
        let sum = former.sum + sum_by;
        // Within one change, the count may pass zero while amounts of this value are still to come.
        if count == 0 && sum == 0 {
            self.rows.remove(encoded.as_bytes());
        } else {
            let row = [&count.to_le_bytes()[..], &sum.to_le_bytes(), value].concat();
            self.rows.insert(encoded.as_bytes(), &row);
        }
        true
    }

    /// Returns what the [checksums](checksum_of) of all states must add up to.
    pub(super) fn checksum(&self) -> u64 {
        let rows = self.rows.range(&[], None, Order::Ascending);
        rows.map(|(encoded, row)| weigh(&encoded, read_row(&row).0)).fold(0, u64::wrapping_add)
    }

    fn read(&self, query: &TotalQuery) -> TotalPage {
        let mut unread = Interval::default();
        if let Some(TotalNext::AfterValue(encoded)) = &query.from {
            unread.keep_after(encoded, Order::Ascending);
        }
        let (start, end) = query.wanted.intersection(&unread);
        let rows = self.rows.range(start.as_bytes(), end.map(str::as_bytes), Order::Ascending);
        let rows_max = query.limit.map_or(EXAMINED_MAX, |limit| limit.min(PAGE_LIMIT.items));
        let mut page = TotalPage::default();
        for ((encoded, row), count) in rows.take(rows_max).zip(1..) {
            let encoded = key_text(&encoded);
            let (total, value) = read_row(&row);
            page.add(&encoded, value, total, query.limit);
            page.next = (count == EXAMINED_MAX).then_some(TotalNext::AfterValue(encoded));
        }
        page
    }
}

fn read_row(row: &[u8]) -> (Total, &[u8]) {
    let (count, rest) = row.split_first_chunk().unwrap_or((&[0; 8], &[]));
    let (sum, value) = rest.split_first_chunk().unwrap_or((&[0; 16], &[]));
    (Total { count: u64::from_le_bytes(*count), sum: i128::from_le_bytes(*sum) }, value)
}

/// Returns a hash that is linear in the count and in the sum. So a scan can check a total without
/// memory for its values.
fn weigh(encoded: &[u8], Total { count, sum }: Total) -> u64 {
    let of_count = XxHash3_64::oneshot_with_seed(1, encoded).wrapping_mul(count);
    let of_sum = (XxHash3_64::oneshot_with_seed(2, encoded) | 1).wrapping_mul(sum as u64);
    of_count.wrapping_add(of_sum)
}

/// Returns the checksum of the amounts of one state.
pub(super) fn checksum_of(values: &Values) -> u64 {
    let amounts = values.amounts();
    let weights =
        amounts.map(|(encoded, _, sum)| weigh(encoded.as_bytes(), Total { count: 1, sum }));
    weights.fold(0, u64::wrapping_add)
}

impl Indexes {
    /// Answers from the stored sums. Returns `None` if the states must be read instead, because the
    /// sums are being built, or because not all states count.
    pub(crate) fn read_total(
        &self,
        query: &TotalQuery,
        do_all_states_count: bool,
    ) -> Result<Option<TotalPage>, Refusal> {
        let table = self.find(&query.name, query.version).ok_or(Refusal::OtherRelease)?;
        let sums = table.sums.as_ref().ok_or(Refusal::OtherRelease)?;
        if !do_all_states_count || table.unbuilt_from.is_some() {
            return Ok(None);
        }
        table.refusal(&|_| true).map_or_else(|| Ok(Some(sums.read(query))), Err)
    }

    /// Compares copies of totals with a scan of their states. One that differs refuses all queries
    /// from then on, unless `is_scan_valid` then denies that the states were readable.
    pub(crate) fn check_totals(
        &self,
        states: &dyn IndexedStates,
        is_scan_valid: &dyn Fn() -> bool,
    ) {
        for table in self.tables.iter().filter(|table| table.unbuilt_from.is_none()) {
            let Some(sums) = &table.sums else { continue };
            let total = table.definition.name;
            let mut values = Values::default();
            let mut expected = 0_u64;
            states.for_each_state(&mut |_, source| {
                read_values(total, source, &mut values);
                expected = expected.wrapping_add(checksum_of(&values));
            });
            if expected != sums.checksum() && is_scan_valid() && sums.drift.set(()).is_ok() {
                tracing::error!(total, "a total differs from its states, so it is refused");
            }
        }
    }
}
