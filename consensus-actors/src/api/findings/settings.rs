//! The findings about settings that differ between the members, or that are not in force.

use consensus_core::sorted::SortedMap;

use super::Findings;
use crate::{
    answers::{Diagnosis, NodeStatus},
    config::{
        Key, join_names,
        sharding::family_or_own_name,
        table::TABLE,
        variation::{Change, Differ},
    },
};

pub(super) fn check(nodes: &[&NodeStatus], out: &mut Findings) {
    let members = nodes.iter().filter(|node| node.standing == "member");
    let members: SortedMap<u64, &Diagnosis> =
        members.filter_map(|node| Some((node.node, node.diagnosis.as_ref()?))).collect();
    for key in TABLE {
        check_same(key, &members, out);
    }
    for (node, diagnosis) in &members {
        for unused in &diagnosis.unused_settings {
            out.add(
                format!("node {node} ignores settings, in {unused}"),
                "correct the name, or remove these settings",
            );
        }
        for (group, probe) in &diagnosis.groups {
            let name = family_or_own_name(group);
            if let Some(size) = probe.first_phase1 {
                out.add(
                    format!("node {node} began {name} with `phase1` = {size}, unlike other voters"),
                    "replace the nodes that have the wrong value; see \
                     docs/choosing.md#changing-the-sizes",
                );
            } else if let Some(size) = probe.phase1_in_force {
                out.add(
                    format!(
                        "{name} uses `phase1` = {size}, and ignores the setting of node {node}"
                    ),
                    "set that value, or see docs/choosing.md#changing-the-sizes",
                );
            }
        }
    }
}

/// Reports a setting that differs. That usually affects all groups, so only the first is named.
fn check_same(key: &Key, members: &SortedMap<u64, &Diagnosis>, out: &mut Findings) {
    let Differ::Tolerated(effect) = key.differ else { return };
    let mut groups = members.values().flat_map(|diagnosis| diagnosis.settings.keys());
    let found = groups.find_map(|group| Some((group, differing_values(key, group, members)?)));
    let Some((group, values)) = found else { return };
    let place = if group.is_empty() { String::new() } else { format!(" for {group}") };
    let mut fix = format!("set the same value on all nodes, and restart them in turn. {effect}");
    if let Change::Guarded(guard) | Change::No(guard) = key.change {
        fix = format!("{fix} {guard}");
    }
    out.add(format!("the nodes differ in `{}`{place}: {values}", key.name), fix);
}

/// Lists each value with its nodes, unless all have the same. Earlier releases report no values.
fn differing_values(
    key: &Key,
    group: &str,
    members: &SortedMap<u64, &Diagnosis>,
) -> Option<String> {
    let mut nodes_by_value = SortedMap::<&String, Vec<String>>::new();
    for (node, diagnosis) in members {
        if let Some(value) = diagnosis.settings.get(group).and_then(|values| values.get(key.name)) {
            nodes_by_value.entry(value).or_default().push(format!("n{node}"));
        }
    }
    let listed =
        nodes_by_value.iter().map(|(value, nodes)| format!("{value} on {}", join_names(nodes)));
    (nodes_by_value.len() > 1).then(|| Vec::from_iter(listed).join("; "))
}
