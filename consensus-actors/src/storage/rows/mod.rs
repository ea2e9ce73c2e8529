//! A sorted map of byte strings in one file, for states that do not fit into memory.
//!
//! redb stores the map. This module adds what a replica needs to rely on it:
//!
//! * Damage is an error, and never a wrong or missing row (`checked_pages.rs`).
//! * A full disk fails only the commit that needs room. The rows stay readable.
//! * Opening the file after a crash does not read all of it.
//!
//! All methods block, so they must not run on a thread that sends heartbeats.

mod checked_pages;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    ops::{Bound, ControlFlow},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
};

use consensus_core::index::Order;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};

use self::checked_pages::CheckedPages;
use crate::surroundings::disk::File;

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");

/// The size of redb's own cache. A node may have thousands of files, so it relies on the page cache
/// of the operating system instead.
const CACHE_BYTES: usize = 64 << 10;

/// The new value of each changed row. `None` deletes the row.
pub(crate) type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The reason why rows cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RowError {
    /// Repeat the commit when there is room. A view fails with this if a commit has, and must be
    /// replaced by a new one.
    #[error("the disk is full")]
    Full,
    /// The file must be replaced by the rows of a peer.
    #[error("the file of rows is damaged: {0}")]
    Damaged(String),
    /// It is unknown what the disk has, so the process must end.
    #[error("the file of rows cannot be written: {0}")]
    Unwritable(String),
}

/// The rows in one file.
pub(crate) struct RowFile {
    file: Arc<dyn File>,
    /// `None` if a full disk has kept it from being opened again.
    database: Option<Database>,
    first_error: FirstError,
}

impl RowFile {
    /// Makes an empty map in an empty file. Until this returns, a crash may leave a damaged file. So
    /// the caller gives the file its final name only afterwards.
    pub(crate) fn create(file: Arc<dyn File>) -> Result<Self, RowError> {
        let mut rows = Self { file, database: None, first_error: FirstError::default() };
        rows.commit(&Changes::new())?;
        Ok(rows)
    }

    /// Opens a file that [`Self::create`] has made.
    pub(crate) fn open(file: Arc<dyn File>) -> Result<Self, RowError> {
        let mut rows = Self { file, database: None, first_error: FirstError::default() };
        // A file that has lost all its content would otherwise pass for a map without rows.
        rows.view()?;
        Ok(rows)
    }

    /// Returns the rows as they are now. The file reuses no space that a view may still read.
    pub(crate) fn view(&mut self) -> Result<RowView, RowError> {
        let table =
            self.with_database(|database| Ok(database.begin_read()?.open_table(TABLE)?))?;
        Ok(RowView { table, first_error: self.first_error.clone() })
    }

    /// Makes all changes durable. After an error or a crash, the file has all of them or none.
    pub(crate) fn commit(&mut self, changes: &Changes) -> Result<(), RowError> {
        self.with_database(|database| {
            let mut transaction = database.begin_write()?;
            // This also syncs the pages before the header that refers to them. So a crash cannot
            // separate a page in use from its checksum.
            transaction.set_quick_repair(true);
            let mut table = transaction.open_table(TABLE)?;
            for (key, value) in changes {
                match value {
                    Some(value) => table.insert(key.as_slice(), value.as_slice())?,
                    None => table.remove(key.as_slice())?,
                };
            }
            drop(table);
            Ok(transaction.commit()?)
        })
    }

    fn with_database<T>(
        &mut self,
        work: impl FnOnce(&Database) -> Result<T, redb::Error>,
    ) -> Result<T, RowError> {
        // After any error of its file, redb refuses all work until it is opened again.
        if self.first_error.check() == Err(RowError::Full) {
            self.database = None;
            self.first_error = FirstError::default();
        }
        self.first_error.guard(|| {
            let database = match &mut self.database {
                Some(database) => database,
                closed => {
                    let pages = CheckedPages::new(Arc::clone(&self.file), self.first_error.clone());
                    closed.insert(
                        Database::builder()
                            .set_cache_size(CACHE_BYTES)
                            .create_with_backend(pages)?,
                    )
                }
            };
            work(database)
        })
    }
}

/// The rows at one moment. Later commits do not change them. It must not outlive its [`RowFile`].
pub(crate) struct RowView {
    table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    first_error: FirstError,
}

/// Gets the key and the value of a row, and says whether it wants the next one.
type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

impl RowView {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowError> {
        self.first_error.guard(|| Ok(self.table.get(key)?.map(|row| row.value().to_vec())))
    }

    /// Visits the rows whose keys lie between two bounds.
    pub(crate) fn visit(
        &self,
        keys: (Bound<&[u8]>, Bound<&[u8]>),
        order: Order,
        visitor: Visitor<'_>,
    ) -> Result<(), RowError> {
        let mut rows = self.first_error.guard(|| Ok(self.table.range(keys)?))?;
        let mut next_row = || match order {
            Order::Ascending => Ok(rows.next().transpose()?),
            Order::Descending => Ok(rows.next_back().transpose()?),
        };
        // The visitor runs outside the guard, since its panic says nothing about the file.
        while let Some((key, value)) = self.first_error.guard(&mut next_row)? {
            if visitor(key.value(), value.value()).is_break() {
                break;
            }
        }
        Ok(())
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
