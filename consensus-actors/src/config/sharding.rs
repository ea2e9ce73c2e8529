//! Which group of a family has a key, and the names of these groups.

use std::fmt::Write;

use consensus_core::{GroupId, internal::users_partition, regions::root_of};

/// Where the groups of a family have their replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sharding {
    /// Every node has every group.
    #[default]
    Fixed,
    /// Each group is a region, with a few replicas somewhere in the cluster. Keys are spread over
    /// the regions by their hashes.
    Hash,
    /// As `Hash`, but each region has a span of keys, so a scan asks few of them. The family begins
    /// as one region.
    Range,
}

/// Returns the number of the group that has a key. It must never change.
pub(crate) fn group_of(key: &str, groups: usize) -> usize {
    let hash = twox_hash::XxHash3_64::oneshot(key.as_bytes());
    (hash % groups.max(1) as u64) as usize
}

/// Does the same for a family that may be a table of a keyspace, where the partition counts.
pub(crate) fn group_in_family(is_table: bool, key: &str, groups: usize) -> usize {
    group_of(if is_table { users_partition(key) } else { key }, groups)
}

/// Returns the name of a group of a family. Nodes with different numbers of groups never share one,
/// since they would look for the same key in different groups. An eventual family has the number 0,
/// and one group with its own name.
pub(crate) fn group_name(family: &str, number: usize, groups: usize) -> String {
    // Each call over HTTP needs such a name, and `format!` would allocate several times.
    let mut name = String::with_capacity(family.len() + ".1000-of-1000".len());
    name.push_str(family);
    if groups > 0 {
        write!(name, ".{}-of-{groups}", number + 1).expect("a string takes any text");
    }
    name
}

/// Returns the names of the groups with which a family begins.
pub(crate) fn first_groups(family: &str, groups: usize) -> impl Iterator<Item = String> {
    (0..groups.max(1)).map(move |number| group_name(family, number, groups))
}

/// Returns whether a split has made a group.
pub(crate) fn is_split_off(group: &str) -> bool {
    root_of(group).1 > 0 && family_of(group).is_some()
}

/// Returns the id of a region's root, and that of any other group itself.
pub(crate) fn root_id(group: &str) -> GroupId {
    GroupId::named(if is_split_off(group) { root_of(group).0 } else { group })
}

/// Returns the family to which a group belongs, by its name.
pub(crate) fn family_of(group: &str) -> Option<&str> {
    let (family, place) = root_of(group).0.rsplit_once('.')?;
    let (number, groups) = place.split_once("-of-")?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    (is_number(number) && is_number(groups)).then_some(family)
}

/// Returns the name of a group's family, or its own name if it belongs to none.
pub(crate) fn family_or_own_name(group: &str) -> &str {
    family_of(group).unwrap_or(group)
}

/// Returns whether `name` is that of a group itself, or of its family.
pub(crate) fn is_part_of(group: &str, name: &str) -> bool {
    group == name || family_of(group) == Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: each key has one group, and it never changes, so that no state is lost.
    #[test]
    fn keys_keep_their_groups() {
        let groups = ["alice", "bob", "carol", ""].map(|key| group_of(key, 16));
        assert_eq!(groups, [0, 5, 4, 2]);
    }

    // Goal: the name of a group tells its family, also if the family's name has dots.
    #[test]
    fn groups_are_named_after_their_family() {
        for family in ["bank", "eu.bank", "a-of-b"] {
            assert_eq!(family_of(&group_name(family, 2, 16)), Some(family));
        }
        for other in ["bank", "bank.3", "bank.x-of-3", "bank.-of-", "3-of-4"] {
            assert_eq!(family_of(other), None, "{other}");
        }
    }
}
