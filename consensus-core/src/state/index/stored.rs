//! The indexes of a family on disk, which outlive the process that has built them.
//!
//! Each index has a numbered part of one table. The head lists only the indexes that its writer has
//! kept up to date. An index that is not in that list gets a new number, and is built in the
//! background. The rows of a number that is no longer used are deleted in the background, too.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Definition, Indexes, KEY_ORDER, entries::Entries, tables::Source};
use crate::state::{
    row_map::RowMap,
    rows::{RowTable, Rows, TableId},
    scan::successor,
};

#[derive(Clone, Debug)]
pub(crate) struct StoredIndexes {
    pub(crate) indexes: Indexes,
    /// The number of each table in `indexes`.
    pub(super) numbers: Vec<u32>,
    pub(super) next_number: u32,
    pub(super) obsolete: Vec<Obsolete>,
    /// The names of the indexes that are built anew, although the previous release could answer.
    edited: Vec<&'static str>,
    form: u32,
    all_entries: RowTable,
}

/// What the head of a replica on disk has of its indexes.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IndexHead {
    saved: Vec<SavedIndex>,
    next_number: u32,
    obsolete: Vec<Obsolete>,
    /// The form of the states from which the values were taken. An `upcast` may change any value.
    form: u32,
}

#[derive(Serialize, Deserialize)]
struct SavedIndex {
    name: String,
    version: u32,
    number: u32,
    unbuilt_from: Option<String>,
    /// Otherwise the method has failed. The next process may have a corrected one.
    is_sound: bool,
}

/// An index whose rows must be deleted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Obsolete {
    pub(super) number: u32,
    /// The entry at which the deletion goes on.
    next_entry: Bytes,
}

/// Returns a name that changes with the method, even if its author has not raised its version.
fn saved_name(index: Definition) -> String {
    format!("{} {:x}", index.name, index.code)
}

impl StoredIndexes {
    /// Connects the empty `indexes` of this program with their rows. `form` is that of the program.
    pub(crate) fn open(
        rows: &Arc<dyn Rows>,
        mut indexes: Indexes,
        form: u32,
        mut head: IndexHead,
    ) -> Self {
        let all_entries = RowTable::new(rows, TableId::IndexEntries);
        let mut numbers = Vec::new();
        let mut edited = Vec::new();
        for table in &mut indexes.tables {
            let is_usable = |saved: &mut SavedIndex| {
                // Release 0.1.4 has saved the plain name.
                let is_same = (saved.name == saved_name(table.definition)
                    || (saved.name == table.definition.name && !table.definition.is_total))
                    && saved.version == table.definition.version;
                is_same && saved.is_sound && head.form == form
            };
            let usable = head.saved.extract_if(.., is_usable).next();
            let number = if let Some(saved) = usable {
                table.unbuilt_from = saved.unbuilt_from;
                saved.number
            } else {
                let Definition { name, version, .. } = table.definition;
                let is_former = |saved: &SavedIndex| {
                    let is_same_index = saved.name.split(' ').next() == Some(name);
                    is_same_index && saved.version == version && saved.is_sound
                };
                // Release 0.1.4 has scanned integer keys without an index.
                let was_usable = head.saved.iter().any(is_former) || name == KEY_ORDER.name;
                // A total is added up from the states meanwhile.
                edited.extend((was_usable && !table.definition.is_total).then_some(name));
                table.unbuilt_from = Some(String::new());
                head.next_number += 1;
                head.next_number - 1
            };
            table.entries = Entries::Disk(all_entries.part(number));
            if let Some(sums) = &mut table.sums {
                sums.rows = RowMap::Disk(all_entries.part(number));
            }
            numbers.push(number);
        }
        let IndexHead { saved: unused, next_number, mut obsolete, .. } = head;
        for SavedIndex { number, .. } in unused {
            obsolete.push(Obsolete { number, next_entry: Bytes::new() });
        }
        Self { indexes, numbers, next_number, obsolete, edited, form, all_entries }
    }

    pub(crate) fn head(&self) -> IndexHead {
        let saved =
            self.indexes.tables.iter().zip(&self.numbers).map(|(table, number)| SavedIndex {
                name: saved_name(table.definition),
                version: table.definition.version,
                number: *number,
                unbuilt_from: table.unbuilt_from.clone(),
                is_sound: table.is_sound(),
            });
        IndexHead {
            saved: saved.collect(),
            next_number: self.next_number,
            obsolete: self.obsolete.clone(),
            form: self.form,
        }
    }

    /// Returns the names of the indexes that are being built.
    pub(crate) fn unbuilt(&self) -> Vec<&'static str> {
        let unbuilt = self.indexes.tables.iter().filter(|table| table.unbuilt_from.is_some());
        unbuilt.map(|table| table.definition.name).collect()
    }

    /// Returns whether an index is being built that the previous release could answer from.
    pub(crate) fn is_replacing_index(&self) -> bool {
        self.unbuilt().iter().any(|name| self.edited.contains(name))
    }

    /// Returns the first key whose state some index lacks.
    pub(crate) fn first_unbuilt_key(&self) -> Option<String> {
        self.indexes.tables.iter().filter_map(|table| table.unbuilt_from.clone()).min()
    }

    /// Adds a state to the indexes that lack it. States must be added in the order of their keys.
    pub(crate) fn build(&mut self, key: &str, source: Source<'_>) {
        for table in self.indexes.tables.iter_mut().filter(|table| !table.is_built_for(key)) {
            table.add_state(key, source);
            table.unbuilt_from = Some(successor(key));
        }
    }

    /// Notes that the last state was added.
    pub(crate) fn finish_building(&mut self) {
        for table in &mut self.indexes.tables {
            table.unbuilt_from = None;
        }
    }

    pub(crate) fn has_obsolete(&self) -> bool {
        !self.obsolete.is_empty()
    }

    /// Names an index that may have entries which it can no longer find.
    pub(crate) fn unstable(&self) -> Option<&'static str> {
        let unstable = self.indexes.tables.iter().find(|table| table.unstable_key.is_some())?;
        Some(unstable.definition.name)
    }

    /// Deletes up to `limit` rows of an obsolete index. Returns false if there is no such index.
    pub(crate) fn delete_obsolete(&mut self, limit: usize) -> bool {
        let Some(Obsolete { number, next_entry }) = self.obsolete.pop() else { return false };
        let table = self.all_entries.part(number);
        let mut rows = table.iter_from(&next_entry);
        for (entry, _) in rows.by_ref().take(limit) {
            table.remove(&entry);
        }
        if let Some((next_entry, _)) = rows.next() {
            self.obsolete.push(Obsolete { number, next_entry });
        }
        true
    }
}
