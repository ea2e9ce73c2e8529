//! `families.json` in the data directory: the number of groups of each family. It never changes,
//! because keys would be looked for in other groups. An eventual family has the number 0: its one
//! group has the family's own name.

use std::{collections::BTreeMap, io};

use crate::{base::error::Result, storage::durable_file::replace_json, surroundings::DiskPath};

/// The maximum number of groups of a family. Each has a leader, a log, and timers.
pub(in crate::node) const GROUPS_MAX: u64 = 1_024;

/// Checks the setting `groups`. The error is a sentence about a family, without its subject.
pub(in crate::node) fn check_group_count(groups: u64) -> Result<(), String> {
    if groups > GROUPS_MAX {
        return Err(format!("is configured with {groups} groups, but the limit is {GROUPS_MAX}"));
    }
    Ok(())
}

pub(crate) const FAMILIES_FILE: &str = "families.json";

pub(crate) fn read_families(data: &DiskPath) -> io::Result<BTreeMap<String, u64>> {
    match data.join(FAMILIES_FILE).read() {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Returns the number of groups with which this node has hosted a family before.
pub(in crate::node) fn read(data: &DiskPath, name: &str) -> io::Result<Option<u64>> {
    Ok(read_families(data)?.get(name).copied())
}

pub(in crate::node) fn store(data: &DiskPath, name: &str, groups: u64) -> io::Result<()> {
    let mut families = read_families(data)?;
    families.insert(name.to_owned(), groups);
    replace_json(data, FAMILIES_FILE, &families)
}
