//! Finds out whether backups have stopped.

use std::time::Duration;

use super::Findings;
use crate::answers::NodeStatus;

pub(super) fn check(nodes: &[&NodeStatus], out: &mut Findings) {
    // A node that was down has missed some reports.
    let statuses = || nodes.iter().filter_map(|node| node.backup.as_ref());
    let Some(newest) = statuses().min_by_key(|status| status.age_ms.unwrap_or(u64::MAX)) else {
        return;
    };
    let Some(age_max_ms) = newest.age_max_ms else { return };
    let mut problem = match newest.age_ms {
        Some(age_ms) if age_ms <= age_max_ms => return,
        Some(age_ms) => {
            let age = humantime::format_duration(Duration::from_secs(age_ms / 1_000));
            format!("the last backup is {age} old")
        }
        None => "the cluster has no backup".to_owned(),
    };
    if let Some(failure) = statuses().find_map(|status| status.failure.as_ref()) {
        problem += &format!(", and the last attempt has failed: {failure}");
    }
    out.add(
        problem,
        "see the log of `backup follow` or `backup save`, or set `backup_age_max` if backups are \
         meant to be so rare: docs/backup.md#monitoring",
    );
}
