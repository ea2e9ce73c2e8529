//! How the subcommands print tables and the names of nodes.

use comfy_table::{Table, presets};

/// Returns an empty table with these headings, and without borders.
pub(super) fn table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns);
    table
}

pub(super) fn node_name(id: Option<u64>) -> String {
    id.map_or_else(|| "none".into(), |id| format!("n{id}"))
}

/// Returns a list such as `n1, n3`.
pub(super) fn node_names(ids: &[u64]) -> String {
    Vec::from_iter(ids.iter().map(|id| format!("n{id}"))).join(", ")
}
