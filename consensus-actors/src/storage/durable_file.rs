//! Small files of a node that survive a crash.

use std::{io, sync::Mutex};

use serde::Serialize;

use super::journal::{is_full, with_room};
use crate::{
    base::{known_bugs::KnownBug, sync::lock},
    surroundings::{DiskPath, disk::Open},
};

/// The file that holds space for [`replace_vital_json`], and its least length.
const RESERVE: &str = "reserve";
const RESERVE_BYTES_MIN: u64 = 32 << 10;

/// Keeps one thread from extending the reserve while another one turns it into its file.
static RESERVE_IN_USE: Mutex<()> = Mutex::new(());

/// Replaces a JSON file atomically: a crash leaves the old one or the new one.
pub(crate) fn replace_json(
    directory: &DiskPath,
    name: &str,
    content: &impl Serialize,
) -> io::Result<()> {
    replace_file(directory, name, &serde_json::to_vec_pretty(content)?)
}

/// Replaces a file atomically: a crash leaves the old one or the new one.
pub(crate) fn replace_file(directory: &DiskPath, name: &str, content: &[u8]) -> io::Result<()> {
    let draft = directory.join(format!("{name}.new"));
    with_room(|| {
        let file = draft.open(Open::Create)?;
        file.write_at(0, content)?;
        file.sync()
    })?;
    draft.rename_to(&directory.join(name))?;
    directory.sync_directory()
}

/// Replaces a JSON file in the data directory, also while the disk is full. A node must record
/// that it deletes a replica before it can free that replica's space.
pub(crate) fn replace_vital_json(
    data: &DiskPath,
    name: &str,
    content: &impl Serialize,
) -> io::Result<()> {
    let content = serde_json::to_vec_pretty(content)?;
    let replaced = replace_file(data, name, &content).or_else(|error| {
        let can_use_reserve = is_full(&error) && !KnownBug::NoReserve.is_back();
        // The first error says what is wrong.
        if can_use_reserve {
            replace_by_reserve(data, name, &content).or(Err(error))
        } else {
            Err(error)
        }
    });
    keep_reserve_for(data, name);
    replaced
}

/// Overwrites the reserve in place. If it were deleted first, another writer could take its space.
fn replace_by_reserve(data: &DiskPath, name: &str, content: &[u8]) -> io::Result<()> {
    let _turn = lock(&RESERVE_IN_USE);
    let reserve = data.join(RESERVE);
    let file = reserve.open(Open::Write)?;
    file.write_at(0, content)?;
    file.set_length(content.len() as u64)?;
    file.sync()?;
    reserve.rename_to(&data.join(name))?;
    data.sync_directory()
}

/// Lets the reserve grow to twice the length of the file `name`, as far as there is room.
pub(crate) fn keep_reserve_for(data: &DiskPath, name: &str) {
    const PIECE: [u8; 4 << 10] = [0; 4 << 10];
    let _turn = lock(&RESERVE_IN_USE);
    let length = data.join(name).open(Open::Read).and_then(|file| file.length());
    let wanted = RESERVE_BYTES_MIN.max(2 * length.unwrap_or_default());
    let grow = || -> io::Result<()> {
        let reserve = data.join(RESERVE).open_or_create()?;
        let missing = reserve.length()?..wanted;
        if missing.is_empty() {
            return Ok(());
        }
        let mut offsets = missing.step_by(PIECE.len());
        let written = offsets.try_for_each(|offset| reserve.write_at(offset, &PIECE));
        // After a loss of power, the disk may be too full to make the reserve again.
        reserve.sync()?;
        data.sync_directory().and(written)
    };
    grow().ok();
}
