//! The files of groups in a data directory, besides the journal.

use std::{collections::BTreeMap, io};

use consensus_core::GroupId;

use super::durable_file::replace_file;
use crate::surroundings::DiskPath;

/// The names of the groups, one in each line. Only `recover` reads them, so they are not synced.
const NAMES: &str = "groups.txt";

pub(crate) fn snapshot_directory(data: &DiskPath, group: GroupId) -> DiskPath {
    data.join("snapshots").join(format!("{:016x}", group.0))
}

/// Returns the file that keeps a diverged replica stopped after a restart.
pub(crate) fn divergence_marker(data: &DiskPath, group: GroupId) -> DiskPath {
    data.join(divergence_marker_name(group))
}

/// Writes that file.
pub(crate) fn mark_diverged(data: &DiskPath, group: GroupId, reason: &str) -> io::Result<()> {
    replace_file(data, &divergence_marker_name(group), reason.as_bytes())
}

fn divergence_marker_name(group: GroupId) -> String {
    format!("diverged-{:016x}.txt", group.0)
}

pub(crate) fn read_names(data: &DiskPath) -> BTreeMap<GroupId, String> {
    let text = data.join(NAMES).read_text().unwrap_or_default();
    text.lines().map(|name| (GroupId::named(name), name.to_owned())).collect()
}

pub(crate) fn add_name(data: &DiskPath, name: &str) -> io::Result<()> {
    let path = data.join(NAMES);
    if path.read_text().is_ok_and(|text| text.lines().any(|known| known == name)) {
        return Ok(());
    }
    let file = path.open_or_create()?;
    file.write_at(file.length()?, format!("{name}\n").as_bytes())
}

/// Returns the ids that have a directory for snapshots.
pub(crate) fn with_snapshots(data: &DiskPath) -> io::Result<Vec<GroupId>> {
    let names = data.join("snapshots").list()?;
    Ok(names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()).map(GroupId).collect())
}
