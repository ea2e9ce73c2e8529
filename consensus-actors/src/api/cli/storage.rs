//! The table of families on disk, which `status` and `doctor` print.

use consensus_core::sorted::SortedMap;

use super::{layout::table, regions::mebibytes, say, shown};
use crate::answers::{NodeStatus, StorageReport};

const COLUMNS: [&str; 7] =
    ["FAMILY", "NODE", "REPLICAS", "KEYS", "ON DISK", "IN MEMORY", "CACHE HIT RATE"];

/// Prints a row for each family that one of the nodes has on disk, or nothing if there is none.
pub(super) fn print_usage(nodes: &[NodeStatus]) {
    let mut reports = SortedMap::new();
    for node in nodes {
        for (family, report) in &node.storage {
            reports.insert((family, node.node), report);
        }
    }
    if reports.is_empty() {
        return;
    }
    let mut table = table(&COLUMNS);
    for ((family, node), report) in reports {
        table.add_row([
            shown(family),
            format!("n{node}"),
            report.replicas.to_string(),
            report.keys.to_string(),
            mebibytes(report.file_bytes),
            mebibytes(report.memory_bytes),
            hit_rate(report),
        ]);
    }
    say(table);
}

/// Prints the unfinished work and the problem of each family that the node has on disk.
pub(super) fn print_notices(node: &NodeStatus) {
    for (family, report) in &node.storage {
        let family = shown(family);
        for index in &report.building_indexes {
            say(format_args!("{family}: the index {} is being built", shown(index)));
        }
        if report.converting {
            say(format_args!("{family}: some states are not converted to this release yet"));
        }
        if report.old_files > 0 {
            say(format_args!("{family}: files in the format of 0.1.3: {}", report.old_files));
        }
        if let Some(problem) = &report.problem {
            say(format_args!("{family}: this node cannot write a file: {}", shown(problem)));
        }
    }
}

fn hit_rate(report: &StorageReport) -> String {
    let reads = report.cache_hits.saturating_add(report.cache_misses);
    if reads == 0 {
        return "-".to_owned();
    }
    let percent = 100.0 * report.cache_hits as f64 / reads as f64;
    format!("{percent:.1} %")
}
