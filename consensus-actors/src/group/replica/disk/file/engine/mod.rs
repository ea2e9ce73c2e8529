//! A sorted map of byte strings in one file.
//!
//! redb stores the map. This module adds what a replica needs to rely on it:
//!
//! * Damage is an error, and never a wrong or missing row (`checked_pages.rs`).
//! * A full disk fails only the commit that needs room. The rows stay readable (`unwritten.rs`).
//! * Opening the file after a crash does not read all of it.

mod cache;
mod chained_pages;
mod checked_pages;
mod checksum_tree;
mod database;
mod flat_pages;
#[cfg(test)]
mod tests;
mod unwritten;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use consensus_core::rows::Order;
use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

pub(super) use self::cache::Cache;
use self::{chained_pages::ChainedPages, database::OpenDatabase, flat_pages::FlatPages};
use super::{Changes, Commit, Format, LayerRange, Owner, RowError};
use crate::surroundings::disk::File;

/// Both tables have this type. Only the spilled changes have the value `None`, for a deleted row.
type Definition = TableDefinition<'static, &'static [u8], Option<&'static [u8]>>;
type Table = ReadOnlyTable<&'static [u8], Option<&'static [u8]>>;

const CHECKPOINT: Definition = TableDefinition::new("checkpoint");
const SPILLED: Definition = TableDefinition::new("spilled");

/// In format 2, this table has one row with the [`Totals`].
const TOTALS: TableDefinition<'static, (), (u64, u64)> = TableDefinition::new("totals");

/// About what a row takes in a page beyond its key and its value.
const ROW_OVERHEAD_BYTES: usize = 9;

#[derive(Clone, Copy, Default)]
struct Totals {
    commits: u64,
    /// The size of the rows in the checkpoint.
    row_bytes: u64,
}

/// The rows in one file.
pub(super) struct RowFile {
    file: Arc<dyn File>,
    owner: Owner,
    database: Arc<OpenDatabase>,
    /// `None` in format 1, whose other writers would not keep them up to date.
    totals: Option<Totals>,
    /// Whether the spilled changes belong to the present replica. Otherwise they are ignored, and
    /// the next commit deletes them.
    has_spilled: bool,
}

impl RowFile {
    /// Makes an empty map in an empty file. Until this returns, a crash may leave a damaged file. So
    /// the caller gives the file its final name only afterwards.
    pub(super) fn create(
        file: Arc<dyn File>,
        owner: Owner,
        format: Format,
    ) -> Result<Self, RowError> {
        let (database, totals) = match format {
            Format::Flat => {
                let pages = Box::new(FlatPages(Arc::clone(&file)));
                (OpenDatabase::on_pages(pages, format, true)?, None)
            }
            Format::Chained => {
                ChainedPages::prepare(&*file, &owner)?;
                (OpenDatabase::for_writing(&file, owner)?, Some(Totals::default()))
            }
        };
        let mut rows = Self { file, owner, database, totals, has_spilled: false };
        rows.commit(&Changes::new(), Commit::Checkpoint)?;
        Ok(rows)
    }

    /// Opens a file that [`Self::create`] has made. This works on a full disk, too.
    pub(super) fn open(file: Arc<dyn File>, owner: Owner) -> Result<Self, RowError> {
        match OpenDatabase::for_writing(&file, owner) {
            Err(RowError::Full) => Self::open_unchanged(file, owner),
            database => Self::with(database?, file, owner),
        }
    }

    /// Opens a file without writing to it before the first commit.
    pub(super) fn open_unchanged(file: Arc<dyn File>, owner: Owner) -> Result<Self, RowError> {
        Self::with(OpenDatabase::for_reading(&file, owner)?, file, owner)
    }

    fn with(
        database: Arc<OpenDatabase>,
        file: Arc<dyn File>,
        owner: Owner,
    ) -> Result<Self, RowError> {
        Ok(Self { totals: database.totals()?, file, owner, database, has_spilled: false })
    }

    /// Goes on with a database that was opened anew. The disk may have lost the last header.
    fn reopen(&mut self, database: Arc<OpenDatabase>) -> Result<(), RowError> {
        let commits = |totals: Option<Totals>| totals.map(|totals| totals.commits);
        self.database = database;
        let found = self.database.totals()?;
        if commits(found) < commits(self.totals) {
            let error = RowError::Damaged("it has lost its last commit".to_owned());
            return Err(self.database.first_error.record(error));
        }
        self.totals = found;
        Ok(())
    }

    pub(super) fn has_spilled(&self) -> bool {
        self.has_spilled
    }

    /// Goes back to the checkpoint.
    pub(super) fn forget_spilled(&mut self) {
        self.has_spilled = false;
    }

    /// Returns the rows as they are now. The file reuses no space that a view may still read.
    pub(super) fn view(&mut self) -> Result<RowView, RowError> {
        // After any error of its file, redb refuses all work until it is opened again.
        if self.database.first_error.check() == Err(RowError::Full) {
            self.reopen(OpenDatabase::for_reading(&self.file, self.owner)?)?;
        }
        let database = Arc::clone(&self.database);
        let tables = database.first_error.guard(|| {
            let transaction = database.redb.begin_read()?;
            let mut tables = Vec::new();
            if self.has_spilled {
                tables.push(transaction.open_table(SPILLED)?);
            }
            // A file that has lost all its content fails here, and does not pass for an empty map.
            tables.push(transaction.open_table(CHECKPOINT)?);
            Ok(tables)
        })?;
        Ok(RowView { tables, database, row_bytes: self.totals.map(|totals| totals.row_bytes) })
    }

    /// Makes all changes durable. After an error or a crash, the file has all of them or none, and
    /// it is safe to repeat the commit.
    pub(super) fn commit(&mut self, changes: &Changes, kind: Commit) -> Result<(), RowError> {
        self.write(&|transaction| match kind {
            Commit::Checkpoint => {
                Ok(merge_spilled(transaction)? + change_checkpoint(transaction, changes)?)
            }
            Commit::Spill => write_spill(transaction, changes).map(|()| 0),
        })?;
        self.has_spilled = kind == Commit::Spill;
        Ok(())
    }

    /// Adds rows to the checkpoint, below the spilled changes.
    pub(super) fn add_to_checkpoint(&mut self, rows: &Changes) -> Result<(), RowError> {
        self.write(&|transaction| change_checkpoint(transaction, rows))
    }

    fn write(&mut self, change: &dyn Fn(&WriteTransaction) -> Growth) -> Result<(), RowError> {
        if !self.database.is_writable {
            // The next database does not know the views of this one, and may overwrite their pages.
            // They are ended with the error after which their readers ask for a new view.
            self.database.first_error.record(RowError::Full);
        }
        if self.database.first_error.check() == Err(RowError::Full) {
            self.reopen(OpenDatabase::for_writing(&self.file, self.owner)?)?;
        }
        let mut totals = self.totals;
        self.database.first_error.guard(|| {
            let mut transaction = self.database.redb.begin_write()?;
            // This also syncs the pages before the header that refers to them. So a crash cannot
            // separate a page in use from its checksum.
            transaction.set_quick_repair(true);
            if !self.has_spilled {
                transaction.delete_table(SPILLED)?;
            }
            let growth = change(&transaction)?;
            if let Some(Totals { commits, row_bytes }) = &mut totals {
                *commits += 1;
                *row_bytes = row_bytes.saturating_add_signed(growth);
                transaction.open_table(TOTALS)?.insert((), (*commits, *row_bytes))?;
            }
            Ok(transaction.commit()?)
        })?;
        self.totals = totals;
        Ok(())
    }
}

/// By how many bytes the rows in the checkpoint have grown.
type Growth = Result<i64, redb::Error>;

fn write_spill(transaction: &WriteTransaction, changes: &Changes) -> Result<(), redb::Error> {
    let mut spilled = transaction.open_table(SPILLED)?;
    for (key, value) in changes {
        spilled.insert(&**key, value.as_deref())?;
    }
    Ok(())
}

fn merge_spilled(transaction: &WriteTransaction) -> Growth {
    let mut checkpoint = transaction.open_table(CHECKPOINT)?;
    let mut growth = 0;
    for spilled in transaction.open_table(SPILLED)?.iter()? {
        let (key, value) = spilled?;
        growth += set_row(&mut checkpoint, key.value(), value.value())?;
    }
    // This empties the table. It must exist, because a commit that reports an error may have taken
    // effect, and views then still look for spilled changes.
    transaction.delete_table(SPILLED)?;
    transaction.open_table(SPILLED)?;
    Ok(growth)
}

fn change_checkpoint(transaction: &WriteTransaction, changes: &Changes) -> Growth {
    let mut checkpoint = transaction.open_table(CHECKPOINT)?;
    changes.iter().map(|(key, value)| set_row(&mut checkpoint, key, value.as_deref())).sum()
}

fn set_row(
    checkpoint: &mut redb::Table<'_, &'static [u8], Option<&'static [u8]>>,
    key: &[u8],
    value: Option<&[u8]>,
) -> Growth {
    let size = |value: Option<&[u8]>| {
        value.map_or(0, |value| (ROW_OVERHEAD_BYTES + key.len() + value.len()) as i64)
    };
    let former = match value {
        Some(_) => checkpoint.insert(key, value)?,
        None => checkpoint.remove(key)?,
    };
    Ok(size(value) - former.map_or(0, |former| size(former.value())))
}

/// The rows at one moment. Later commits do not change them.
///
/// A read that fails finds nothing, so the caller must call [`Self::check`] after it.
pub(crate) struct RowView {
    /// The spilled changes if there are any, and then the checkpoint.
    tables: Vec<Table>,
    database: Arc<OpenDatabase>,
    row_bytes: Option<u64>,
}

impl RowView {
    /// Returns the size of the rows in the checkpoint; `None` if the file is in format 1.
    pub(super) fn row_bytes(&self) -> Option<u64> {
        self.row_bytes
    }

    /// Leaves out the spilled changes.
    pub(super) fn of_checkpoint(mut self) -> Self {
        self.tables.drain(..self.tables.len() - 1);
        self
    }

    /// Checks that no read or commit of the file has failed so far.
    pub(super) fn check(&self) -> Result<(), RowError> {
        self.database.first_error.check()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let found = self.database.first_error.guard(|| {
            for table in &self.tables {
                if let Some(row) = table.get(key)? {
                    return Ok(row.value().map(Bytes::copy_from_slice));
                }
            }
            Ok(None)
        });
        found.ok().flatten()
    }

    /// Returns a range of each layer, the newest one first.
    pub(super) fn ranges<'a>(&'a self, keys: Range<&'a [u8]>, order: Order) -> Vec<LayerRange<'a>> {
        let first_error = &self.database.first_error;
        let range_of = |table: &'a Table| -> Option<LayerRange<'a>> {
            let mut rows = first_error.guard(|| Ok(table.range(keys.clone())?)).ok()?;
            let mut next_row = move || {
                let row = match order {
                    Order::Ascending => rows.next(),
                    Order::Descending => rows.next_back(),
                };
                let Some((key, value)) = row.transpose()? else { return Ok(None) };
                let value = value.value().map(Bytes::copy_from_slice);
                Ok(Some((Bytes::copy_from_slice(key.value()), value)))
            };
            Some(Box::new(std::iter::from_fn(move || first_error.guard(&mut next_row).ok()?)))
        };
        self.tables.iter().filter_map(range_of).collect()
    }
}
