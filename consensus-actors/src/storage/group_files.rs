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

pub(crate) fn rows_directory(data: &DiskPath, group: GroupId) -> DiskPath {
    data.join("rows").join(format!("{:016x}", group.0))
}

/// Returns the file which says that a replica has had a file of rows in format 2, so that one without
/// an owner is not its own. It is outside of `rows/`, since that whole volume may be the wrong one.
pub(crate) fn chained_marker(data: &DiskPath, group: GroupId) -> DiskPath {
    data.join("chained").join(format!("{:016x}", group.0))
}

/// Returns the file that keeps a diverged replica stopped after a restart.
pub(crate) fn divergence_marker(data: &DiskPath, group: GroupId) -> DiskPath {
    data.join(divergence_marker_name(group))
}

/// Writes that file.
pub(crate) fn mark_diverged(data: &DiskPath, group: GroupId, reason: &str) -> io::Result<()> {
    replace_file(data, &divergence_marker_name(group), reason.as_bytes())
}

/// Removes that file, if it exists.
pub(crate) fn unmark_diverged(data: &DiskPath, group: GroupId) -> io::Result<()> {
    let marker = divergence_marker(data, group);
    if marker.exists() {
        marker.remove()?;
        data.sync_directory()?;
    }
    Ok(())
}

fn divergence_marker_name(group: GroupId) -> String {
    format!("diverged-{:016x}.txt", group.0)
}

pub(crate) fn read_names(data: &DiskPath) -> BTreeMap<GroupId, String> {
    let text = data.join(NAMES).read_text().unwrap_or_default();
    intact_lines(&text).map(|name| (GroupId::named(name), name.to_owned())).collect()
}

/// Leaves out what a loss of power has made of the last lines: they may be cut off, or have zeros.
fn intact_lines(text: &str) -> impl Iterator<Item = &str> {
    let whole_lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    whole_lines.filter(|line| !line.contains('\0'))
}

pub(crate) fn add_name(data: &DiskPath, name: &str) -> io::Result<()> {
    let path = data.join(NAMES);
    let text = path.read_text().unwrap_or_default();
    if intact_lines(&text).any(|known| known == name) {
        return Ok(());
    }
    // The zero keeps a line that was cut off from passing for a name.
    let end_of_torn_line = if text.is_empty() || text.ends_with('\n') { "" } else { "\0\n" };
    let file = path.open_or_create()?;
    file.write_at(file.length()?, format!("{end_of_torn_line}{name}\n").as_bytes())
}

/// Returns the ids that have a directory for snapshots or rows. An id may be listed twice.
pub(crate) fn with_snapshots(data: &DiskPath) -> io::Result<Vec<GroupId>> {
    let mut names = data.join("snapshots").list()?;
    names.extend(data.join("rows").list().unwrap_or_default());
    Ok(names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()).map(GroupId).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the remains of a torn write are not taken for groups, and do not spoil the next name.
    #[test]
    fn torn_names_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let data = DiskPath::local(folder.path());
        std::fs::write(folder.path().join(NAMES), "\0\0ts\nban").unwrap();
        assert!(read_names(&data).is_empty());
        add_name(&data, "bank").unwrap();
        assert_eq!(Vec::from_iter(read_names(&data).into_values()), ["bank"]);
    }
}
