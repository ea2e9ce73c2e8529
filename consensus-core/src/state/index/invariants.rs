//! The invariants of indexes. Entries on disk are not checked, since a read would change the run.

use super::{
    Indexes, StoredIndexes, Values,
    entries::Entries,
    tables::{entry, read_values},
    totals::checksum_of,
};
use crate::base::invariant::{Checked, require};

impl Indexes {
    /// Checks what holds for indexes in memory, whatever their methods return.
    pub(crate) fn check_invariants(&self, has_state: &dyn Fn(&str) -> bool) -> Checked {
        for table in &self.tables {
            let index = table.definition.name;
            require(table.unbuilt_from.is_none(), "an index in memory is whole", &index)?;
            for key in table.failures.keys() {
                require(has_state(key), "a deleted state blocks no lookup", &(index, key))?;
            }
        }
        Ok(())
    }

    /// Checks that the entries in memory are exactly the values of the states with these `keys`.
    /// `add_values` takes a key and the name of an index, and must depend on that state alone.
    pub(crate) fn check_entries(
        &self,
        keys: &[&str],
        add_values: &dyn Fn(&str, &str, &mut Values),
    ) -> Checked {
        let mut values = Values::default();
        for table in &self.tables {
            let Entries::Memory(entries) = &table.entries else { continue };
            let index = table.definition.name;
            let unstable_key = &table.unstable_key;
            require(
                unstable_key.is_none(),
                "a change finds its former entries",
                &(index, unstable_key),
            )?;

            if let Some(sums) = &table.sums {
                let mut expected = 0_u64;
                for key in keys {
                    read_values(
                        index,
                        &|index, values| add_values(key, index, values),
                        &mut values,
                    );
                    expected = expected.wrapping_add(checksum_of(&values));
                }
                require(sums.checksum() == expected, "a total equals a scan", &index)?;
                continue;
            }
            let mut value_count = 0;
            for key in keys {
                let subject = &(index, key);
                read_values(index, &|index, values| add_values(key, index, values), &mut values);
                let is_listed = table.failures.contains_key(*key);
                require(
                    is_listed == values.failure.is_some(),
                    "an index lists the states for which it fails",
                    subject,
                )?;
                for value in values.sorted() {
                    require(
                        entries.contains(&entry(value, key)),
                        "each value has an entry",
                        subject,
                    )?;
                    value_count += 1;
                }
            }
            require(entries.len() == value_count, "each entry is a value of a state", &index)?;
        }
        Ok(())
    }
}

impl StoredIndexes {
    pub(crate) fn check_invariants(&self) -> Checked {
        let obsolete = self.obsolete.iter().map(|obsolete| &obsolete.number);
        let numbers = self.numbers.iter().chain(obsolete);
        for number in numbers.clone() {
            let use_count = numbers.clone().filter(|other| *other == number).count();
            require(use_count == 1, "no two indexes share their rows", number)?;
            require(*number < self.next_number, "a new index gets unused rows", number)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        base::invariant::assert_each_is_found,
        state::{
            index::{Definition, IndexHead},
            rows::{Rows, tests::MemoryRows},
        },
    };

    const INDEX: Definition = Definition::plain("price");

    fn add_price(_index: &str, values: &mut Values) {
        values.add(&7_u8);
    }

    fn fail(_index: &str, values: &mut Values) {
        values.fail("on purpose".to_owned());
    }

    // Goal: each rule fails for an index that breaks it. Method: only the key "a" has a state.
    #[test]
    fn broken_index_is_found() {
        let intact = || Indexes::build(&[INDEX], &|visit| visit("a", &add_price));
        let check = |indexes: &Indexes| {
            indexes.check_invariants(&|key| key == "a")?;
            indexes.check_entries(&["a"], &|_, index, values| add_price(index, values))
        };
        assert_each_is_found(
            intact,
            check,
            &[
                ("is whole", |indexes| indexes.tables[0].unbuilt_from = Some("a".into())),
                ("deleted state", |indexes| indexes.end_change("b", &fail)),
                ("former entries", |indexes| indexes.end_change("a", &add_price)),
                ("for which it fails", |indexes| indexes.end_change("a", &fail)),
                ("each value", |indexes| *indexes = Indexes::new(&[INDEX])),
                ("each entry", |indexes| indexes.end_change("b", &add_price)),
            ],
        );
    }

    // Goal: indexes on disk whose rows are mixed, or would be, are found.
    #[test]
    fn reused_number_is_found() {
        let rows: Arc<dyn Rows> = Arc::new(MemoryRows::default());
        let intact = || StoredIndexes::open(&rows, Indexes::new(&[INDEX]), 1, IndexHead::default());
        assert_each_is_found(
            intact,
            StoredIndexes::check_invariants,
            &[
                ("share their rows", |stored| stored.numbers.push(0)),
                ("unused rows", |stored| stored.next_number = 0),
            ],
        );
    }
}
