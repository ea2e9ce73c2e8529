//! `snapshot`: takes a snapshot of a group or a family on a node, or lists those that are there.

use std::{
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use consensus_core::sorted::SortedMap;

use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    json::{by_group, typed},
    layout::table,
    options::{Output, Snapshot, SnapshotAction},
    say,
};
use crate::{
    answers::{Groups, SnapshotFile, SnapshotTaken, Snapshots, to_json},
    base::error::Result,
};

/// Takes a snapshot, or lists the existing ones.
pub(super) fn snapshot(options: &Snapshot) -> Result<ExitCode> {
    let addr = options.target.address()?;
    let output = options.target.output;
    let Some(group) = &options.group else { return list_all(&addr, output) };
    let path = path_of(group);
    let (mut status, mut body) = http::get(&addr, &path, &[])?;
    if status == 200 && options.action == SnapshotAction::Save {
        // The node takes the snapshots of a family one after the other.
        let time_limit = http::TIME_LIMIT * by_group::<Snapshots>(&body, group)?.len() as u32;
        (status, body) = http::post_within(&addr, &path, &[], time_limit)?;
    }
    if status != 200 {
        return Ok(print_error(&body, output));
    }
    match (output, options.action) {
        (Output::Json, _) => say(&body),
        (Output::Table, SnapshotAction::Save) => {
            for (group, SnapshotTaken { index, .. }) in by_group(&body, group)? {
                say(format_args!("snapshot of {group} up to {index}"));
            }
        }
        (Output::Table, SnapshotAction::List) => {
            let groups = by_group::<Snapshots>(&body, group)?;
            match groups.get(group) {
                Some(listed) => say(table(&COLUMNS).add_rows(listed.snapshots.iter().map(row))),
                None => print_groups(groups),
            }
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
    let names = typed::<Groups<Vec<String>>>(&body)?.groups;
    let mut groups = SortedMap::new();
    for name in names {
        let (status, body) = http::get(addr, &path_of(&name), &[])?;
        if status != 200 {
            return Ok(print_error(&body, output));
        }
        groups.insert(name, body);
    }
    let all = to_json(&Groups { groups });
    match output {
        Output::Json => say(all),
        Output::Table => print_groups(by_group(&all, "")?),
    }
    Ok(ExitCode::SUCCESS)
}

fn print_groups(groups: SortedMap<String, Snapshots>) {
    let mut table = table(&["GROUP"].iter().chain(&COLUMNS).copied().collect::<Vec<_>>());
    for (name, body) in groups {
        for snapshot in &body.snapshots {
            table.add_row(std::iter::once(name.to_owned()).chain(row(snapshot)));
        }
    }
    say(table);
}

fn path_of(group: &str) -> String {
    http::path(&["v1", "groups", group, "snapshots"])
}

const COLUMNS: [&str; 4] = ["INDEX", "TERM", "BYTES", "STATE OF"];

fn row(snapshot: &SnapshotFile) -> [String; 4] {
    let [index, term, bytes] =
        [snapshot.index, snapshot.term, snapshot.bytes].map(|number| number.to_string());
    [index, term, bytes, age(Some(snapshot.time), SystemTime::now())]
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
