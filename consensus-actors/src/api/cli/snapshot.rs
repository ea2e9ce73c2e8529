//! `snapshot`: takes a snapshot of a group or a family on a node, or lists those that are there.

use std::{
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use comfy_table::{Table, presets};
use serde_json::{Value, json};

use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    json::{by_group, items},
    options::{Output, Snapshot, SnapshotAction},
    say,
};
use crate::base::error::Result;

/// Takes a snapshot, or lists the existing ones.
pub(super) fn snapshot(options: &Snapshot) -> Result<ExitCode> {
    let (addr, output) = (options.target.address()?, options.target.output);
    let Some(group) = &options.group else { return list_all(&addr, output) };
    let path = path_of(group);
    let (mut status, mut body) = http::get(&addr, &path, &[])?;
    if status == 200 && options.action == SnapshotAction::Save {
        // The node takes the snapshots of a family one after the other.
        let time_limit = http::TIME_LIMIT * by_group(&body, group).len() as u32;
        (status, body) = http::post_within(&addr, &path, &[], time_limit)?;
    }
    if status != 200 {
        return Ok(print_error(&body, output));
    }
    match (output, options.action) {
        (Output::Json, _) => say(&body),
        (Output::Table, SnapshotAction::Save) => {
            for (group, body) in by_group(&body, group) {
                say(format_args!("snapshot of {group} up to {}", number(body, "index")));
            }
        }
        (Output::Table, SnapshotAction::List) if body.get("groups").is_some() => {
            print_groups(by_group(&body, group))
        }
        (Output::Table, SnapshotAction::List) => {
            let mut table = table(&COLUMNS);
            for snapshot in items(&body, "snapshots") {
                table.add_row(row(snapshot));
            }
            say(table);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists the snapshots of all groups.
fn list_all(addr: &Endpoint, output: Output) -> Result<ExitCode> {
    let (status, body) = http::get(addr, &http::path(&["v1", "groups"]), &[])?;
    if status != 200 {
        return Ok(print_error(&body, output));
    }
    let names = items(&body, "groups");
    let mut groups = BTreeMap::new();
    for name in names.filter_map(Value::as_str) {
        let (status, body) = http::get(addr, &path_of(name), &[])?;
        if status != 200 {
            return Ok(print_error(&body, output));
        }
        groups.insert(name, body);
    }
    if output == Output::Json {
        say(json!({ "groups": groups }));
        return Ok(ExitCode::SUCCESS);
    }
    print_groups(groups.iter().map(|(name, body)| (*name, body)).collect());
    Ok(ExitCode::SUCCESS)
}

fn print_groups(groups: Vec<(&str, &Value)>) {
    let mut table = table(&["GROUP"].iter().chain(&COLUMNS).copied().collect::<Vec<_>>());
    for (name, body) in groups {
        for snapshot in items(body, "snapshots") {
            table.add_row(std::iter::once(name.to_owned()).chain(row(snapshot)));
        }
    }
    say(table);
}

fn path_of(group: &str) -> String {
    http::path(&["v1", "groups", group, "snapshots"])
}

const COLUMNS: [&str; 4] = ["INDEX", "TERM", "BYTES", "STATE OF"];

pub(super) fn table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns);
    table
}

fn row(snapshot: &Value) -> [String; 4] {
    let [index, term, bytes] = ["index", "term", "bytes"].map(|name| number(snapshot, name));
    [index, term, bytes, age(snapshot["time"].as_u64(), SystemTime::now())]
}

/// Returns the time between `moment` and `now`. `moment` is in milliseconds since 1970.
pub(super) fn age(moment: Option<u64>, now: SystemTime) -> String {
    let Some(moment) = moment else { return "-".to_owned() };
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = now.saturating_sub(Duration::from_millis(moment)).as_secs();
    match seconds {
        0..120 => format!("{seconds} s ago"),
        120..7_200 => format!("{} min ago", seconds / 60),
        7_200..172_800 => format!("{} h ago", seconds / 3_600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

fn number(value: &Value, name: &str) -> String {
    value.get(name).map_or_else(|| "-".to_owned(), Value::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the age of a snapshot's state is printed in a suitable unit; if the clock is behind,
    // the snapshot counts as new.
    #[test]
    fn age_is_said_in_its_own_unit() {
        let now = UNIX_EPOCH + Duration::from_secs(1_000_000);
        let says = |before: u64| age(Some(1_000_000_000 - before * 1_000), now);
        assert_eq!(says(0), "0 s ago");
        assert_eq!(says(119), "119 s ago");
        assert_eq!(says(120), "2 min ago");
        assert_eq!(says(7_200), "2 h ago");
        assert_eq!(says(400_000), "4 days ago");
        assert_eq!(age(Some(2_000_000_000), now), "0 s ago");
        assert_eq!(age(None, now), "-");
    }
}
