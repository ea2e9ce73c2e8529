//! Moves the records of a group that the node does not host into a file of their own.
//!
//! Such a group cannot release its records, and a later release of the program may need them. So
//! they are *parked*: they are written to a file, and a *marker* in the journal takes their place.
//! The marker is a record of that group. It names the file, and stands for all earlier records.
//! When it keeps an old segment in its turn, it is written again.
//!
//! A start puts the records back in place of the marker, with their former tokens. Each marker has
//! used up a token, so the journal's tokens are ahead of the group's. That difference, the *shift*,
//! ends at the first start after the group has released the marker.

use std::{
    io, mem,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use consensus_core::{
    GroupId, Token,
    codec::{DecodeError, put_bytes, put_u64, take_bytes, take_u64},
    journal::Recovered,
    sorted::{SortedMap, SortedSet},
};
use twox_hash::XxHash3_64;

use crate::{
    base::sync::lock,
    storage::durable_file::replace_file,
    surroundings::{DiskPath, Workers},
};

/// The start of a marker, and of no record of a protocol. The checksum of the file follows.
const MARKER_PREFIX: &[u8] = b"\xc1records are parked\0";

/// The start of the name of a file. The group and the checksum follow.
const FILE_PREFIX: &str = "parked-";

/// Where records are parked.
pub(crate) struct ParkingPlace {
    pub(crate) data: DiskPath,
    pub(crate) workers: Workers,
}

/// What the journal knows of the groups that may be parked, or have been.
#[derive(Default)]
pub(crate) struct Parking {
    /// The groups that have done nothing since the start of the node.
    unhosted: SortedMap<GroupId, Unhosted>,
    shifts: SortedMap<GroupId, u64>,
    /// The files that the markers named at the start of the node.
    files: SortedSet<String>,
}

struct Unhosted {
    records: Vec<(Token, Bytes)>,
    /// A worker changes this while it writes the file.
    file: Arc<Mutex<File>>,
}

#[derive(Clone, Default)]
enum File {
    #[default]
    Missing,
    BeingWritten,
    Durable {
        checksum: u64,
        path: DiskPath,
    },
    /// The group is hosted after all, and no marker names the file.
    Unwanted,
}

impl Parking {
    /// Replaces the markers in a journal by the records that they stand for. It changes no file.
    ///
    /// # Errors
    /// If a file is missing or damaged.
    pub(crate) fn restore(data: &DiskPath, recovered: &mut Recovered) -> io::Result<Self> {
        let mut parking = Self::default();
        for (group, records) in &mut recovered.records {
            parking.restore_group(data, *group, records)?;
            let unhosted = Unhosted { records: records.clone(), file: Arc::default() };
            parking.unhosted.insert(*group, unhosted);
        }
        Ok(parking)
    }

    fn restore_group(
        &mut self,
        data: &DiskPath,
        group: GroupId,
        records: &mut Vec<(Token, Bytes)>,
    ) -> io::Result<()> {
        let mut newest_first = records.iter().enumerate().rev();
        let last_marker = newest_first
            .find_map(|(place, (token, record))| Some((place, *token, read_marker(record)?)));
        let Some((place, marker_token, checksum)) = last_marker else { return Ok(()) };
        let name = file_name(group, checksum);
        let mut restored = read_file(&data.join(&name), checksum).map_err(|error| {
            io::Error::other(format!(
                "it needs the file {name}, which cannot be read ({error}); put that file back, or \
                 replace this node"
            ))
        })?;
        let last_parked = restored.last().map(|(token, _)| *token).unwrap_or_default();
        let shift = marker_token.0.saturating_sub(last_parked.0);
        let later = records.drain(..).skip(place + 1);
        restored.extend(later.map(|(token, record)| (Token(token.0 - shift), record)));
        *records = restored;
        self.shifts.insert(group, shift);
        self.files.insert(name);
        Ok(())
    }

    /// Removes the files that no marker names, as far as that is possible.
    pub(crate) fn remove_unused_files(&self, data: &DiskPath) {
        for name in data.list().unwrap_or_default() {
            if name.starts_with(FILE_PREFIX) && !self.files.contains(&name) {
                data.join(name).remove().ok();
            }
        }
    }

    /// Lists the files of the groups that are hosted again, or deleted. No later marker names them.
    pub(super) fn files_of_hosted(&self, data: &DiskPath) -> io::Result<Vec<String>> {
        let mut names = data.list()?;
        names.retain(|name| {
            let is_its_file = |group: &GroupId| name.starts_with(&file_prefix(*group));
            name.starts_with(FILE_PREFIX) && !self.unhosted.keys().any(is_its_file)
        });
        Ok(names)
    }

    /// Notes that a group is hosted or deleted, so that it looks after its records itself.
    pub(super) fn exclude(&mut self, group: GroupId) {
        let Some(Unhosted { file, .. }) = self.unhosted.remove(&group) else { return };
        // A file that a marker has named stays until the next start, since that may meet the marker.
        if !self.shifts.contains_key(&group)
            && let File::Durable { path, .. } = mem::replace(&mut *lock(&file), File::Unwanted)
        {
            path.remove().ok();
        }
    }

    /// Returns the token that a record of a group has in the journal.
    pub(super) fn in_journal(&self, group: GroupId, token: Token) -> Token {
        Token(token.0.saturating_add(self.shifts.get(&group).copied().unwrap_or(0)))
    }

    /// Takes the next step to park a group: has its file written, or returns the marker. The caller
    /// must append that with its token.
    pub(super) fn advance(
        &mut self,
        group: GroupId,
        place: &ParkingPlace,
    ) -> Option<(Token, Vec<u8>)> {
        let unhosted = self.unhosted.get(&group)?;
        let file = lock(&unhosted.file).clone();
        let checksum = match file {
            File::Missing => {
                write_on_worker(group, unhosted, place);
                return None;
            }
            File::BeingWritten | File::Unwanted => return None,
            File::Durable { checksum, .. } => checksum,
        };
        let (last_token, _) = *unhosted.records.last()?;
        *self.shifts.entry(group).or_default() += 1;
        let marker = [MARKER_PREFIX, &checksum.to_le_bytes()].concat();
        Some((self.in_journal(group, last_token), marker))
    }
}

/// Returns the checksum that a record names, if it is a marker.
fn read_marker(record: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(record.strip_prefix(MARKER_PREFIX)?.try_into().ok()?))
}

fn file_name(group: GroupId, checksum: u64) -> String {
    format!("{}{checksum:016x}", file_prefix(group))
}

fn file_prefix(group: GroupId) -> String {
    format!("{FILE_PREFIX}{:016x}-", group.0)
}

/// Writes the file on a worker, since the other groups must not wait for it.
fn write_on_worker(group: GroupId, unhosted: &Unhosted, place: &ParkingPlace) {
    let file = Arc::clone(&unhosted.file);
    let records = unhosted.records.clone();
    let data = place.data.clone();
    *lock(&file) = File::BeingWritten;
    (place.workers)(Box::new(move || match write_file(&data, group, &records) {
        Ok(checksum) => {
            let path = data.join(file_name(group, checksum));
            let mut file = lock(&file);
            if matches!(*file, File::Unwanted) {
                return drop(path.remove());
            }
            tracing::info!(?group, "a group that is not hosted moves out of the journal");
            *file = File::Durable { checksum, path };
        }
        Err(error) => {
            tracing::warn!(
                ?group, %error,
                "cannot move a group that is not hosted out of the journal; check the disk"
            );
            *lock(&file) = File::Missing;
        }
    }));
}

/// Makes the file durable, and returns its checksum.
fn write_file(data: &DiskPath, group: GroupId, records: &[(Token, Bytes)]) -> io::Result<u64> {
    let mut content = Vec::new();
    for (token, record) in records {
        put_u64(&mut content, token.0);
        put_bytes(&mut content, record);
    }
    let checksum = XxHash3_64::oneshot(&content);
    replace_file(data, &file_name(group, checksum), &content)?;
    Ok(checksum)
}

fn read_file(path: &DiskPath, checksum: u64) -> io::Result<Vec<(Token, Bytes)>> {
    let mut content = Bytes::from(path.read()?);
    if XxHash3_64::oneshot(&content) != checksum {
        return Err(io::Error::other("it does not match its checksum"));
    }
    let mut records = Vec::new();
    while !content.is_empty() {
        records.push(take_record(&mut content).map_err(io::Error::other)?);
    }
    Ok(records)
}

fn take_record(content: &mut Bytes) -> Result<(Token, Bytes), DecodeError> {
    Ok((Token(take_u64(content)?), take_bytes(content)?))
}
