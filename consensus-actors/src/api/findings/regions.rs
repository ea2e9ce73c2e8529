//! The findings about sharded families as a whole.

use super::Findings;
use crate::answers::{FamilyStatus, RegionList};

pub(super) fn check(list: &RegionList, out: &mut Findings) {
    if list.lacks_directory_leader && !list.families.is_empty() {
        out.add(
            "the directory has no leader, so regions are not repaired, and members cannot change",
            "start a majority of all nodes; if that is lost, `backup save` or `recover`",
        );
    }
    let otherwise = if list.lacks_directory {
        "; a new cluster needs all nodes in --peers once"
    } else {
        ", or remove them"
    };
    for it @ FamilyStatus { name, regions, .. } in &list.families {
        if !it.awaited_nodes.is_empty() {
            out.add(
                format!("{name} waits for the nodes {:?}", it.awaited_nodes),
                format!("start them with the same program and {}{otherwise}", it.layout),
            );
        }
        if it.leaderless > 0 && (it.is_placed || it.awaited_nodes.is_empty()) {
            out.add(
                format!("{} of {regions} regions of {name} have no leader", it.leaderless),
                format!(
                    "start their nodes, from `regions list {name}`; if those are lost, `recover`"
                ),
            );
        } else if it.under_replicated > 0 && it.is_placed {
            out.add(
                format!("{} of {regions} regions of {name} lack replicas", it.under_replicated),
                "start the missing nodes; after `regions.dead_after`, nodes with room take over",
            );
        }
        for (region, warning) in &it.warnings {
            out.add(
                format!("{region} is too large or too busy: {warning}"),
                "one key cannot be split, so spread its data; an aborted split is tried again",
            );
        }
        if it.in_one_zone > 0 && it.is_placed {
            out.add(
                format!("the loss of one zone would stop {} regions of {name}", it.in_one_zone),
                "run nodes with room in three zones",
            );
        }
    }
    for it in list.nodes.iter().filter(|it| it.up) {
        if it.capacity > 0 && it.bytes > it.capacity / 10 * 9 {
            out.add(
                format!("the regions of node {} take over 90 % of its capacity", it.id),
                "`add` a node, or raise `regions.capacity`",
            );
        }
        if it.draining && it.replicas > 0 {
            out.add(
                format!("node {} is being drained, and has {} replicas left", it.id, it.replicas),
                "if this lasts, check in `regions list` that other nodes are up and have room",
            );
        }
    }
    if list.paused {
        out.add("the placement driver is paused, so nothing is repaired", "`regions resume`");
    }
}
