//! The files of groups in a data directory, besides the journal.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use consensus_core::GroupId;

/// The names of the groups, one in each line. Only `recover` reads them, so they are not synced.
const NAMES: &str = "groups.txt";

pub(crate) fn snapshot_directory(data: &Path, group: GroupId) -> PathBuf {
    data.join("snapshots").join(format!("{:016x}", group.0))
}

/// Returns the file that keeps a diverged replica stopped after a restart.
pub(crate) fn divergence_marker(data: &Path, group: GroupId) -> PathBuf {
    data.join(format!("diverged-{:016x}.txt", group.0))
}

pub(crate) fn read_names(data: &Path) -> BTreeMap<GroupId, String> {
    let text = fs::read_to_string(data.join(NAMES)).unwrap_or_default();
    text.lines().map(|name| (GroupId::named(name), name.to_owned())).collect()
}

pub(crate) fn add_name(data: &Path, name: &str) -> io::Result<()> {
    let path = data.join(NAMES);
    if fs::read_to_string(&path).is_ok_and(|text| text.lines().any(|known| known == name)) {
        return Ok(());
    }
    File::options().append(true).create(true).open(path)?.write_all(format!("{name}\n").as_bytes())
}

/// Returns the ids that have a directory for snapshots.
pub(crate) fn with_snapshots(data: &Path) -> io::Result<Vec<GroupId>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(data.join("snapshots"))? {
        ids.extend(u64::from_str_radix(&entry?.file_name().to_string_lossy(), 16).map(GroupId));
    }
    Ok(ids)
}
