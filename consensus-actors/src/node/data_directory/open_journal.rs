//! Opens the journal of a node that starts.

use consensus_core::journal::{self, Journal, JournalError, JournalId, Recovered};

use super::{DataDirectory, identity_file::JournalState, missing_journal};
use crate::{
    base::error::{Code, Error, Result},
    config::{Settings, table::JOURNAL_SEGMENT},
    storage::journal::{FileDisk, NodeDisk, Parking},
    surroundings::DiskPath,
};

pub(in crate::node) fn journal_config(settings: &Settings) -> journal::Config {
    let segment = usize::try_from(settings.get(&JOURNAL_SEGMENT).0).unwrap_or(usize::MAX);
    let config = journal::Config::builder().segment_bytes(segment).build();
    config.expect("the setting's check is the journal's own")
}

/// Opens the node's journal. It is an error if the journal existed before and is missing.
pub(in crate::node) fn open_journal(
    directory: &DataDirectory,
    settings: &Settings,
) -> Result<(Journal<NodeDisk>, Recovered)> {
    let identity_file = directory.identity_file();
    let identity_store = directory.identity_store();
    let config = journal_config(settings);
    let mut files = FileDisk::new(directory.journal()).with_spare(config.segment_bytes() as u64);
    let has_begun = identity_file.journal == Some(JournalState::Begun);
    if !has_begun {
        // Otherwise the first vote waits for the zeros of a whole file. That can take longer than
        // an election timeout: the election then fails, and the disk counts as stalled.
        files.prepare_first_file();
    }
    // Recorded before the first batch. If the node crashes in between, there is a file without a
    // batch.
    let begin = identity_store.clone();
    let files = files.with_on_first_rename(Box::new(move || begin.begin_journal()));
    let opened =
        Journal::open(Box::new(files) as NodeDisk, JournalId(identity_file.incarnation), config);
    let opened = opened.map_err(|error| match &error {
        JournalError::Shortened { file } => missing_journal::create_error(
            &identity_file,
            settings,
            &format!("{file} is empty or shorter than it was"),
        ),
        _ => journal_error(&error, settings),
    })?;
    match opened.0.stats().segments {
        0 if has_begun => {
            Err(missing_journal::create_error(&identity_file, settings, "it has no files"))
        }
        0 => Ok(opened),
        _ => {
            identity_store.begin_journal()?;
            Ok(opened)
        }
    }
}

/// Adds the records that were moved out of the journal to those that are in it.
pub(in crate::node) fn restore_parked(
    data: &DiskPath,
    recovered: &mut Recovered,
) -> Result<Parking> {
    let parking = Parking::restore(data, recovered).map_err(|error| {
        Error::new(Code::JournalCorrupt, format!("the journal in {}: {error}", data.display()))
    })?;
    parking.remove_unused_files(data);
    Ok(parking)
}

fn journal_error(error: &JournalError, settings: &Settings) -> Error {
    let code = match error {
        JournalError::Full => Code::StorageFull,
        JournalError::Failed { .. } => Code::Disk,
        _ => Code::JournalCorrupt,
    };
    Error::new(code, format!("the journal in {}: {error}", settings.data.display()))
}
