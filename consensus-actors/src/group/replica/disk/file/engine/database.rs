//! Opens redb on a file of either format, and finds out what its errors mean.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
};

use redb::{Database, ReadableDatabase, ReadableTable};

use super::{
    Format, Owner, RowError, TOTALS, Totals,
    chained_pages::ChainedPages,
    checked_pages::{CheckedPages, Pages},
    flat_pages::FlatPages,
    unwritten::UnwrittenFile,
};
use crate::surroundings::disk::File;

/// The size of redb's own cache, which keeps the top of the tree. A node may have thousands of
/// files, so it relies on the page cache of the operating system for the rest. The files of tests
/// would fit into it, and their damage would then go unread.
const CACHE_BYTES: usize = if cfg!(test) { 0 } else { 256 << 10 };

pub(super) struct OpenDatabase {
    pub(super) redb: Database,
    pub(super) first_error: FirstError,
    pub(super) is_writable: bool,
    format: Format,
}

impl OpenDatabase {
    pub(super) fn for_writing(file: &Arc<dyn File>, owner: Owner) -> Result<Arc<Self>, RowError> {
        Self::open(Arc::clone(file), owner, true)
    }

    pub(super) fn for_reading(file: &Arc<dyn File>, owner: Owner) -> Result<Arc<Self>, RowError> {
        let unwritten = UnwrittenFile::new(Arc::clone(file));
        let unwritten = unwritten.map_err(|error| RowError::Unavailable(error.to_string()))?;
        Self::open(Arc::new(unwritten), owner, false)
    }

    fn open(file: Arc<dyn File>, owner: Owner, is_writable: bool) -> Result<Arc<Self>, RowError> {
        let Some(body) = owner.read_body(&*file)? else {
            return Self::on_pages(Box::new(FlatPages(file)), Format::Flat, is_writable);
        };
        let pages = ChainedPages::open(file, owner, &body)?;
        Self::on_pages(Box::new(pages), Format::Chained, is_writable)
    }

    pub(super) fn on_pages(
        pages: Box<dyn Pages>,
        format: Format,
        is_writable: bool,
    ) -> Result<Arc<Self>, RowError> {
        let first_error = FirstError::default();
        let pages = CheckedPages { pages, first_error: first_error.clone() };
        let redb = first_error.guard(|| {
            Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(pages)?)
        })?;
        Ok(Arc::new(Self { redb, first_error, is_writable, format }))
    }

    pub(super) fn totals(&self) -> Result<Option<Totals>, RowError> {
        if self.format == Format::Flat {
            return Ok(None);
        }
        self.first_error.guard(|| {
            let table = self.redb.begin_read()?.open_table(TOTALS)?;
            let (commits, row_bytes) = table.get(())?.map(|row| row.value()).unwrap_or_default();
            Ok(Some(Totals { commits, row_bytes }))
        })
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
pub(super) struct FirstError(Arc<OnceLock<RowError>>);

impl FirstError {
    pub(super) fn check(&self) -> Result<(), RowError> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }

    /// Stores an error unless there was an earlier one. Returns the first one.
    pub(super) fn record(&self, error: RowError) -> RowError {
        self.0.get_or_init(|| error).clone()
    }

    /// Calls redb, unless it has failed before. A panic counts as damage.
    pub(super) fn guard<T>(
        &self,
        call: impl FnOnce() -> Result<T, redb::Error>,
    ) -> Result<T, RowError> {
        self.check()?;
        match catch_unwind(AssertUnwindSafe(call)) {
            Ok(result) => result.map_err(|error| self.record(meaning_of(&error))),
            Err(_) => Err(self.record(RowError::Damaged("redb has panicked".to_owned()))),
        }
    }
}

/// Explains an error that redb reports although all its reads have matched their checksums.
fn meaning_of(error: &redb::Error) -> RowError {
    use redb::Error::{Corrupted, TableTypeMismatch, TypeDefinitionChanged, UpgradeRequired};
    let is_of_other_release = match error {
        UpgradeRequired(_) | TableTypeMismatch(_) | TypeDefinitionChanged(_) => true,
        // redb has no error of its own for a later format.
        Corrupted(reason) => reason.contains("file format version"),
        _ => false,
    };
    let reason = error.to_string();
    if is_of_other_release { RowError::OtherRelease(reason) } else { RowError::Damaged(reason) }
}
