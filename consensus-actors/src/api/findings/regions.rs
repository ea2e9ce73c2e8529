//! The findings about sharded families as a whole.

use super::Findings;
use crate::answers::{FamilyStatus, RegionList, RegionNode};

pub(super) fn check(list: &RegionList, out: &mut Findings) {
    if list.lacks_directory_leader && !list.families.is_empty() {
        out.add(
            "the directory group has no leader, so regions are not repaired, and members cannot \
             change",
            "start a majority of all nodes; if that is lost, `backup save` or `recover`",
        );
    }
    for family in &list.families {
        check_family(family, list.lacks_directory, out);
    }
    for node in list.nodes.iter().filter(|node| node.up) {
        check_node(node, out);
    }
    if list.paused {
        out.add("the placement driver is paused, so nothing is repaired", "`regions resume`");
    }
}

fn check_family(family: &FamilyStatus, lacks_directory: bool, out: &mut Findings) {
    let FamilyStatus { name, regions, .. } = family;
    if !family.awaited_nodes.is_empty() {
        let otherwise = if lacks_directory {
            "; in a new cluster, every node in --peers must start at least once"
        } else {
            ", or remove them"
        };
        out.add(
            format!("{name} waits for the nodes {:?}", family.awaited_nodes),
            format!("start them with the same program and {}{otherwise}", family.layout),
        );
    }
    let should_have_leaders = family.is_placed || family.awaited_nodes.is_empty();
    if family.leaderless > 0 && should_have_leaders {
        out.add(
            format!("{} of {regions} regions of {name} have no leader", family.leaderless),
            format!("start the nodes shown by `regions list {name}`; if those are lost, `recover`"),
        );
    } else if family.under_replicated > 0 && family.is_placed {
        out.add(
            format!("{} of {regions} regions of {name} lack replicas", family.under_replicated),
            "start the missing nodes; after `regions.dead_after`, nodes with room take over",
        );
    }
    for (region, warning) in &family.warnings {
        out.add(
            format!("{region} is too large or too busy: {warning}"),
            "one key cannot be split, so spread its data; an aborted split is tried again",
        );
    }
    if family.in_one_zone > 0 && family.is_placed {
        out.add(
            format!("the loss of one zone would stop {} regions of {name}", family.in_one_zone),
            "run nodes with free capacity in three zones",
        );
    }
}

fn check_node(node: &RegionNode, out: &mut Findings) {
    let is_nearly_full = node.capacity > 0 && node.bytes > node.capacity / 10 * 9;
    if is_nearly_full {
        out.add(
            format!("the regions of node {} use more than 90 % of its capacity", node.id),
            "`add` a node, or raise `regions.capacity`",
        );
    }
    if node.draining && node.replicas > 0 {
        out.add(
            format!("node {} is being drained, and has {} replicas left", node.id, node.replicas),
            "if this lasts, check in `regions list` that other nodes are up and have room",
        );
    }
}
