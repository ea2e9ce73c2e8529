//! A sorted map of byte strings in one file.
//!
//! redb stores the map. This module adds what a replica needs to rely on it:
//!
//! * Damage is an error, and never a wrong or missing row (`checked_pages.rs`).
//! * A full disk fails only the commit that needs room. The rows stay readable (`unwritten.rs`).
//! * Opening the file after a crash does not read all of it.

mod cache;
mod checked_pages;
#[cfg(test)]
mod tests;
mod unwritten;

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use consensus_core::rows::Order;
use redb::{
    Database, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction,
};

pub(super) use self::cache::Cache;
use self::{checked_pages::CheckedPages, unwritten::UnwrittenFile};
use super::{Changes, Commit, LayerRange, RowError};
use crate::{base::known_bugs::KnownBug, surroundings::disk::File};

/// Both tables have this type. Only the spilled changes have the value `None`, for a deleted row.
type Definition = TableDefinition<'static, &'static [u8], Option<&'static [u8]>>;
type Table = ReadOnlyTable<&'static [u8], Option<&'static [u8]>>;

const CHECKPOINT: Definition = TableDefinition::new("checkpoint");
const SPILLED: Definition = TableDefinition::new("spilled");

/// The size of redb's own cache, which keeps the top of the tree. A node may have thousands of
/// files, so it relies on the page cache of the operating system for the rest. The files of tests
/// would fit into it, and their damage would then go unread.
const CACHE_BYTES: usize = if cfg!(test) { 0 } else { 256 << 10 };

/// The rows in one file.
pub(super) struct RowFile {
    file: Arc<dyn File>,
    database: Arc<OpenDatabase>,
    /// Whether the spilled changes belong to the present replica. Otherwise they are ignored, and
    /// the next commit deletes them.
    has_spilled: bool,
}

impl RowFile {
    /// Makes an empty map in an empty file. Until this returns, a crash may leave a damaged file. So
    /// the caller gives the file its final name only afterwards.
    pub(super) fn create(file: Arc<dyn File>) -> Result<Self, RowError> {
        let database = OpenDatabase::for_writing(&file)?;
        let mut rows = Self { file, database, has_spilled: false };
        rows.commit(&Changes::new(), Commit::Checkpoint)?;
        Ok(rows)
    }

    /// Opens a file that [`Self::create`] has made. This works on a full disk, too.
    pub(super) fn open(file: Arc<dyn File>) -> Result<Self, RowError> {
        match OpenDatabase::for_writing(&file) {
            Err(RowError::Full) => Self::open_unchanged(file),
            database => Ok(Self { file, database: database?, has_spilled: false }),
        }
    }

    /// Opens a file without writing to it before the first commit.
    pub(super) fn open_unchanged(file: Arc<dyn File>) -> Result<Self, RowError> {
        Ok(Self { database: OpenDatabase::for_reading(&file)?, file, has_spilled: false })
    }

    /// Goes back to the checkpoint.
    pub(super) fn forget_spilled(&mut self) {
        self.has_spilled = false;
    }

    /// Returns the rows as they are now. The file reuses no space that a view may still read.
    pub(super) fn view(&mut self) -> Result<RowView, RowError> {
        // After any error of its file, redb refuses all work until it is opened again.
        if self.database.first_error.check() == Err(RowError::Full) {
            self.database = OpenDatabase::for_reading(&self.file)?;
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
        Ok(RowView { tables, database })
    }

    /// Makes all changes durable. After an error or a crash, the file has all of them or none, and
    /// it is safe to repeat the commit.
    pub(super) fn commit(&mut self, changes: &Changes, kind: Commit) -> Result<(), RowError> {
        if !self.database.is_writable {
            // The next database does not know the views of this one, and may overwrite their pages.
            // They are ended with the error after which their readers ask for a new view.
            self.database.first_error.record(RowError::Full);
        }
        if self.database.first_error.check() == Err(RowError::Full) {
            self.database = OpenDatabase::for_writing(&self.file)?;
        }
        self.database.first_error.guard(|| {
            let mut transaction = self.database.redb.begin_write()?;
            // This also syncs the pages before the header that refers to them. So a crash cannot
            // separate a page in use from its checksum.
            transaction.set_quick_repair(true);
            if !self.has_spilled && !KnownBug::SpillSurvivesRestart.is_back() {
                transaction.delete_table(SPILLED)?;
            }
            match kind {
                Commit::Checkpoint => write_checkpoint(&transaction, changes)?,
                Commit::Spill => write_spill(&transaction, changes)?,
            }
            Ok(transaction.commit()?)
        })?;
        self.has_spilled = kind == Commit::Spill;
        Ok(())
    }
}

fn write_spill(transaction: &WriteTransaction, changes: &Changes) -> Result<(), redb::Error> {
    let mut spilled = transaction.open_table(SPILLED)?;
    for (key, value) in changes {
        spilled.insert(&**key, value.as_deref())?;
    }
    Ok(())
}

fn write_checkpoint(transaction: &WriteTransaction, changes: &Changes) -> Result<(), redb::Error> {
    let mut checkpoint = transaction.open_table(CHECKPOINT)?;
    let mut apply = |key: &[u8], value: Option<&[u8]>| match value {
        Some(_) => checkpoint.insert(key, value).map(drop),
        None => checkpoint.remove(key).map(drop),
    };
    for spilled in transaction.open_table(SPILLED)?.iter()? {
        let (key, value) = spilled?;
        apply(key.value(), value.value())?;
    }
    for (key, value) in changes {
        apply(key, value.as_deref())?;
    }
    // This empties the table. It must exist, because a commit that reports an error may have taken
    // effect, and views then still look for spilled changes.
    transaction.delete_table(SPILLED)?;
    transaction.open_table(SPILLED)?;
    Ok(())
}

/// The rows at one moment. Later commits do not change them.
///
/// A read that fails finds nothing, so the caller must call [`Self::check`] after it.
pub(crate) struct RowView {
    /// The spilled changes if there are any, and then the checkpoint.
    tables: Vec<Table>,
    database: Arc<OpenDatabase>,
}

impl RowView {
    /// Leaves out the spilled changes.
    pub(super) fn of_checkpoint(mut self) -> Self {
        if !KnownBug::ExportIncludesSpill.is_back() {
            self.tables.drain(..self.tables.len() - 1);
        }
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

struct OpenDatabase {
    redb: Database,
    first_error: FirstError,
    is_writable: bool,
}

impl OpenDatabase {
    fn for_writing(file: &Arc<dyn File>) -> Result<Arc<Self>, RowError> {
        Self::open(Arc::clone(file), true)
    }

    fn for_reading(file: &Arc<dyn File>) -> Result<Arc<Self>, RowError> {
        let unwritten = UnwrittenFile::new(Arc::clone(file));
        let unwritten = unwritten.map_err(|error| RowError::Unavailable(error.to_string()))?;
        Self::open(Arc::new(unwritten), false)
    }

    fn open(file: Arc<dyn File>, is_writable: bool) -> Result<Arc<Self>, RowError> {
        let first_error = FirstError::default();
        let pages = CheckedPages::new(file, first_error.clone());
        let redb = first_error.guard(|| {
            Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(pages)?)
        })?;
        Ok(Arc::new(Self { redb, first_error, is_writable }))
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        // redb would commit once more, and so block the thread that drops the last view. That
        // commit is not needed, since the file opens quickly after a crash, too.
        self.first_error.record(RowError::Unavailable("it is closed".to_owned()));
    }
}

/// The first error since the file was opened. redb's later errors do not tell their cause.
#[derive(Clone, Debug, Default)]
struct FirstError(Arc<OnceLock<RowError>>);

impl FirstError {
    fn check(&self) -> Result<(), RowError> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }

    /// Stores an error unless there was an earlier one. Returns the first one.
    fn record(&self, error: RowError) -> RowError {
        self.0.get_or_init(|| error).clone()
    }

    /// Calls redb, unless it has failed before. An error that the file has not caused counts as
    /// damage, and so does a panic.
    fn guard<T>(&self, call: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, RowError> {
        self.check()?;
        match catch_unwind(AssertUnwindSafe(call)) {
            Ok(result) => result.map_err(|error| self.record(RowError::Damaged(error.to_string()))),
            Err(_) => Err(self.record(RowError::Damaged("redb has panicked".to_owned()))),
        }
    }
}
