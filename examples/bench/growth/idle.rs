//! The memory and processor time that idle groups use.

use std::{
    thread,
    time::{Duration, Instant},
};

use consensus_actors::{Node, Result};
use serde_json::json;

use super::process::{processor_share, resident_bytes};
use crate::{
    cluster::{Members, NODES, Setup},
    hosted_groups::HostedGroups,
    map::{Map, MapClient},
    report::{Report, rounded, say},
};

/// The number of groups.
pub(crate) const GROUPS: u64 = 1_000;

/// The line that a member prints once each group has answered.
const SERVED: &str = "served";

/// The time over which the processor use is measured.
const SPAN: Duration = Duration::from_secs(20);

/// The maximum time to wait until the processes are idle. After that, they are measured anyway.
const REST_MAX: Duration = Duration::from_secs(60);

/// Measures three processes with the groups, and three without.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    let none = idle(setup, HostedGroups::Nothing)?;
    let all = idle(setup, HostedGroups::Idle)?;
    let group_bytes = all.resident.saturating_sub(none.resident) / GROUPS;
    report.add_figures(json!({
        "mode": "idle-groups",
        "groups": GROUPS,
        "resident_mib": all.resident >> 20,
        "resident_mib_without": none.resident >> 20,
        "group_kib": rounded(group_bytes as f64 / 1024.0),
        "cpu_percent": rounded(all.share * 100.0),
        "cpu_percent_without": rounded(none.share * 100.0),
        "seconds_to_serve": rounded(all.served.as_secs_f64()),
        "seconds_to_rest": rounded(all.rested.as_secs_f64()),
    }));
    Ok(())
}

/// The resources that an idle node uses. With several nodes, these are the highest values.
struct Idle {
    resident: u64,
    share: f64,
    /// The time from the start until each group had answered.
    served: Duration,
    /// The time from then until the processor use was constant.
    rested: Duration,
}

fn idle(setup: &Setup<'_>, groups: HostedGroups) -> Result<Idle> {
    let started = Instant::now();
    let mut members = Members::start(setup, NODES, groups, 1..=NODES)?;
    for id in 1..=NODES {
        members.output(id).await_line(SERVED);
    }
    let processes: Vec<u32> = members.processes().map(|(_, process)| process).collect();
    let served = started.elapsed();
    let began = Instant::now();
    let mut before = f64::MAX;
    loop {
        let share = maximum(shares(&processes, Duration::from_secs(1))?);
        // The nodes are idle once the processor use stays the same.
        if share > before * 0.9 && share < before * 1.1 || began.elapsed() > REST_MAX {
            break;
        }
        before = share;
    }
    let rested = began.elapsed();
    let share = maximum(shares(&processes, SPAN)?);
    let mut resident = 0;
    for process in &processes {
        resident = resident.max(resident_bytes(*process)?);
    }
    Ok(Idle { resident, share, served, rested })
}

/// Returns the share of a processor that each process uses during `span`.
fn shares(processes: &[u32], span: Duration) -> Result<Vec<f64>> {
    let each = processes.iter().map(|process| {
        let process = *process;
        thread::spawn(move || processor_share(process, span))
    });
    let each: Vec<_> = each.collect();
    let ended = each.into_iter().map(|thread| thread.join().expect("nothing here panics"));
    Ok(ended.collect::<std::io::Result<_>>()?)
}

fn maximum(shares: Vec<f64>) -> f64 {
    shares.into_iter().fold(0.0, f64::max)
}

/// Hosts this number of groups, sends a query to each, and prints [`SERVED`]. A member process runs
/// this.
pub(crate) async fn host(node: &Node, groups: u64) -> Result {
    let mut clients: Vec<MapClient> = Vec::new();
    for group in 0..groups {
        clients.push(node.host::<Map>(format!("idle{group}")).await?);
    }
    for client in clients {
        client.length(String::new()).deadline("60s").await?;
    }
    say(SERVED);
    Ok(())
}
