//! Measures the time from a node's start to its first answer, with a long log and no snapshot.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use consensus_actors::{Result, prelude::*};
use serde_json::json;

use crate::{
    cluster::{LeaderCluster, Members, Setup, gather},
    hosted_groups::HostedGroups,
    load,
    report::{Report, rounded, say},
};

/// The numbers of entries in the log. With the small one, the time is mostly that of the election.
const ENTRIES: [u64; 2] = [1_000, 1_000_000];

/// The group's name.
pub(crate) const NAME: &str = "log";

/// The lines that a member prints: when it has read its data, and when its first query is answered.
const HOSTED: &str = "hosted";
const SERVED: &str = "served";

/// The time for members to finish background work after the last client's call.
const SETTLING: Duration = Duration::from_secs(2);

/// A map whose replicas take no snapshots.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft, snapshot(every = 1_000_000_000_000, bytes = "4096GiB"))]
pub(crate) struct Log {
    map: std::collections::BTreeMap<String, String>,
}

#[replicated]
impl Log {
    /// Sets `key`.
    #[command]
    fn put(&mut self, key: String, value: String) {
        self.map.insert(key, value);
    }

    /// Returns how many keys there are.
    #[query]
    fn count(&self) -> u64 {
        self.map.len() as u64
    }
}

/// Measures a single node, three nodes that start at the same time, and one node of three that
/// starts while the others are running.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    for entries in ENTRIES {
        for nodes in [1, 3] {
            let mut members = fill(setup, nodes, entries)?;
            for id in 2..=nodes {
                members.kill(id);
            }
            report_times(report, entries, &restart(&mut members, 1..=nodes)?);
            if nodes > 1 {
                members.kill(nodes);
                report_times(report, entries, &restart(&mut members, nodes..=nodes)?);
            }
        }
    }
    Ok(())
}

/// The times of a restart.
struct RestartTimes {
    nodes: u64,
    restarted: usize,
    /// The time until all started nodes had read their logs.
    hosted: Duration,
    /// The time until the first query was answered.
    served: Duration,
    /// The time until each started node had answered a query.
    all_served: Duration,
}

fn report_times(report: &mut Report, entries: u64, times: &RestartTimes) {
    report.add_figures(json!({
        "mode": "recovery",
        "nodes": times.nodes,
        "restarted": times.restarted,
        "entries": entries,
        "hosted_s": rounded(times.hosted.as_secs_f64()),
        "first_served_s": rounded(times.served.as_secs_f64()),
        "all_served_s": rounded(times.all_served.as_secs_f64()),
    }));
}

/// Creates a cluster with this number of entries in its log. Then ends the member in this process.
fn fill(setup: &Setup<'_>, nodes: u64, entries: u64) -> Result<Members> {
    let cluster = LeaderCluster::start(setup, nodes, HostedGroups::Log, async |node| {
        let client = node.host::<Log>(NAME).await?;
        client.client().transfer(Some(1)).deadline("20s").await?;
        Ok(client)
    })?;
    let next = Arc::new(AtomicU64::new(0));
    let value = "v".repeat(load::VALUE_BYTES);
    gather(setup.clients, |_| {
        let client = cluster.hosted.clone();
        let value = value.clone();
        let next = Arc::clone(&next);
        let puts = async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= entries {
                    return;
                }
                // With a token, each put has an entry of its own.
                let put = client.put(load::key(number), value.clone()).token();
                put.await.expect("the cluster serves while it is filled");
            }
        };
        (cluster.arbiter(), puts)
    });
    thread::sleep(SETTLING);
    Ok(cluster.into_members())
}

/// Starts members, and waits until each answers a query.
fn restart(members: &mut Members, ids: std::ops::RangeInclusive<u64>) -> Result<RestartTimes> {
    let began = Instant::now();
    let mut each = Vec::new();
    for id in ids {
        members.spawn(id)?;
        let mut output = members.output(id);
        each.push(thread::spawn(move || {
            output.await_line(HOSTED);
            let hosted = began.elapsed();
            output.await_line(SERVED);
            (hosted, began.elapsed())
        }));
    }
    let restarted = each.len();
    let times = each.into_iter().map(|thread| thread.join().expect("a member answers"));
    let (hosted, served): (Vec<_>, Vec<_>) = times.unzip();
    let longest = |times: &[Duration]| times.iter().max().copied().unwrap_or_default();
    Ok(RestartTimes {
        nodes: members.addresses().len() as u64,
        restarted,
        hosted: longest(&hosted),
        served: served.iter().min().copied().unwrap_or_default(),
        all_served: longest(&served),
    })
}

/// Sends a query and prints when it is answered. A member process runs this after it has hosted the
/// log.
pub(crate) async fn serve(client: LogClient) -> Result {
    say(HOSTED);
    client.count().linearizable().deadline("120s").await?;
    say(SERVED);
    Ok(())
}
