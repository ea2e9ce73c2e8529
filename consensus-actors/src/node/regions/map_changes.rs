//! This node's commands to the map of regions. Each must fit into one entry of the directory's log,
//! however many regions there are.

use std::sync::Arc;

use consensus_core::{
    directory::{self, Directory},
    regions::{Command, NodeRecord, RegionKeys, root_of},
};
use serde::Serialize;

use super::{HostedRegion, Regions, sharded_families};
use crate::{
    base::error::Result,
    config::table::ZONE,
    group::region::ShardedFamily,
    node::{Shared, data_directory::region_file::Splits},
};

/// The room in an entry for what surrounds a list, and for what surrounds a list within that list.
const WRAPPING_BYTES: usize = 512;

impl Regions {
    /// Sends commands to the map, in order, and in as few entries as possible.
    pub(super) async fn change_regions(&self, commands: Vec<Command>) -> Result {
        for part in split(commands, self.directory.command_bytes() - WRAPPING_BYTES) {
            self.directory.send(&directory::Command::Regions(part)).await?;
        }
        Ok(())
    }

    /// Splits a list that a single command to the map would carry.
    fn split_list<T: Serialize>(&self, items: Vec<T>) -> Vec<Vec<T>> {
        split(items, self.directory.command_bytes() - 2 * WRAPPING_BYTES)
    }
}

/// Splits a list, in order, into parts whose encodings have at most `bytes_max`, so that each fits
/// into a log entry. No part is empty, and an item that is too large gets a part of its own.
fn split<T: Serialize>(items: Vec<T>, bytes_max: usize) -> Vec<Vec<T>> {
    let mut parts: Vec<Vec<T>> = Vec::new();
    let mut room = 0;
    for item in items {
        let bytes = rmp_serde::to_vec_named(&item).expect("it has plain values").len();
        match parts.last_mut() {
            Some(part) if bytes <= room => part.push(item),
            Some(_) | None => {
                parts.push(vec![item]);
                room = bytes_max;
            }
        }
        room = room.saturating_sub(bytes);
    }
    parts
}

/// Returns the next commands by which this node and its families get into the map. There are three
/// stages, and each waits until the map shows the one before: the node registers, a restored
/// cluster takes over the splits' history from its backup, and the families' first regions are
/// added. The list is empty if nothing can or need be done.
pub(super) fn registrations(
    node: &Shared,
    regions: &Regions,
    state: &Directory,
    hosted: &[Arc<HostedRegion>],
) -> Vec<Command> {
    let map = state.regions();
    let mut families = sharded_families(node);
    families.retain(|family| family.is_placed());
    if families.is_empty() || !state.members().is_member(node.id) {
        return Vec::new();
    }
    let zone = node.settings.current().find(&ZONE).unwrap_or_else(|| node.id.to_string());
    let mut record = NodeRecord { zone, ..map.nodes.get(&node.id).cloned().unwrap_or_default() };
    for family in &families {
        // The map places restored regions on the nodes that have their data from the backup.
        let has_seed =
            node.seed.as_ref().is_some_and(|seed| seed.sharded.contains_key(&family.name));
        record.families.insert(family.name.clone(), has_seed);
    }
    if map.nodes.get(&node.id) != Some(&record) {
        return vec![Command::Register(node.id, record)];
    }

    if let Some(seed) = &node.seed
        && seed.splits.last_id > map.last_id
    {
        return inherit(regions, &seed.splits);
    }
    families
        .iter()
        .flat_map(|family| add_first_regions(node, regions, state, family, hosted))
        .collect()
}

/// Returns the commands that take over the history of the cluster from which this one was restored.
fn inherit(regions: &Regions, splits: &Splits) -> Vec<Command> {
    let parts = regions.split_list(Vec::from_iter(splits.deleted.iter().copied()));
    let deletions = parts.into_iter().map(|deleted| Command::Inherit(0, deleted));
    // The id comes last, because it shows that nothing is left to take over.
    deletions.chain([Command::Inherit(splits.last_id, Vec::new())]).collect()
}

/// Returns the commands that add the regions with which a family begins, as far as the map lacks
/// them. `AddFamily` carries as many as fit into one log entry. The rest follow in `AddRegions`.
fn add_first_regions(
    node: &Shared,
    regions: &Regions,
    state: &Directory,
    family: &ShardedFamily,
    hosted: &[Arc<HostedRegion>],
) -> Vec<Command> {
    let map = state.regions();
    // A restored region begins with the keys that the seed gives it, and a new root with all keys.
    let first_keys = |name: &str| {
        let restored = node.seed.as_ref().and_then(|seed| seed.keys_of(name));
        let (_, split_id) = root_of(name);
        restored.or_else(|| (split_id == 0).then(RegionKeys::all))
    };
    let missing = hosted
        .iter()
        .filter(|region| region.family.name == family.name && !map.has_had(region.id))
        .filter_map(|region| Some((region.group.name.clone(), first_keys(&region.group.name)?)));
    let mut parts = regions.split_list(missing.collect()).into_iter();

    let by = node.id;
    let replicas = family.report.replicas;
    let family = &family.name;
    if map.may_add_family(by, family, state.members()) {
        // The other parts follow in a later round, once the map has the family.
        let Some(regions) = parts.next() else { return Vec::new() };
        return vec![Command::AddFamily { by, family: family.clone(), regions, replicas }];
    }
    if !map.may_add_regions(by, family, state.members()) {
        return Vec::new();
    }
    parts
        .map(|regions| Command::AddRegions { by, family: family.clone(), regions, replicas })
        .collect()
}
