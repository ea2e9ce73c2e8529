//! The cost of events, subscribers and timers, on three processes with their disks.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use actix_rt::Arbiter;
use consensus_actors::{Family, Result, prelude::*};
use serde_json::json;

use crate::{
    cluster::{LeaderCluster, NODES, Setup, group_status, run_clients},
    growth::process::{processor_share, resident_bytes},
    hosted_groups::HostedGroups,
    load::{Load, VALUE_BYTES},
    report::{Report, rounded},
};

const GROUP: &str = "items.1-of-1";
const KEYS: u64 = 1_000;
const STALLED: usize = 100;
const ROUNDS: usize = 5;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = u64, events = String)]
pub(crate) struct Entry {
    value: String,
    fired: u64,
}

#[replicated]
impl Entry {
    #[command]
    fn put(&mut self, value: String) {
        self.value = value;
    }

    #[command]
    fn publish(&mut self, value: String, cx: &mut Cx<Self>) {
        cx.emit(&value);
        self.value = value;
    }

    #[command]
    fn schedule(&mut self, count: u64, at: WallTime, cx: &mut Cx<Self>) -> WallTime {
        for number in 0..count {
            cx.schedule(format!("timer-{number}"), at, entry::Fire {});
        }
        cx.time()
    }

    #[command(internal)]
    fn fire(&mut self) {
        self.fired += 1;
    }

    #[query]
    fn fired(&self) -> u64 {
        self.fired
    }
}

type Cluster = LeaderCluster<Family<Entry>>;

pub(crate) async fn host(node: &Node) -> Result<Family<Entry>> {
    node.family("items").groups(1).await
}

fn start(setup: &Setup<'_>) -> Result<Cluster> {
    LeaderCluster::start(setup, NODES, HostedGroups::Effects, async |node| {
        let items = host(&node).await?;
        items.groups()[0].transfer(Some(1)).deadline("20s").await?;
        Ok(items)
    })
}

/// Measures three kinds of load in turn, and reports the medians of the rounds.
pub(crate) fn events(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cluster = start(setup)?;
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let plain = rate(setup, &cluster, EntryClient::put);
        let emitting = rate(setup, &cluster, EntryClient::publish);
        let subscribe =
            |key| cluster.runtime.block_on(cluster.hosted.at(key).events().into_future());
        let mut streams = (0..KEYS).map(subscribe).collect::<Result<Vec<_>>>()?;
        let readers = Arbiter::new();
        for mut stream in streams.split_off(STALLED) {
            readers.spawn(async move {
                while stream.try_next().await.expect("it keeps up").is_some() {}
            });
        }
        let subscribed = rate(setup, &cluster, EntryClient::publish);
        readers.stop();
        readers.join().ok();
        rounds.push([plain, emitting / plain, subscribed / emitting]);
    }
    let [plain, emitting, subscribed] = [0, 1, 2].map(|column| {
        rounds.sort_by(|a, b| a[column].total_cmp(&b[column]));
        rounded(rounds[ROUNDS / 2][column])
    });
    report.add_figures(json!({
        "mode": "events",
        "clients": setup.clients,
        "plain_per_s": plain.round(),
        "emitting_to_plain": emitting,
        "subscribed_to_emitting": subscribed,
    }));
    Ok(())
}

fn rate(setup: &Setup<'_>, cluster: &Cluster, put: fn(&EntryClient, String) -> Call<()>) -> f64 {
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let items = cluster.hosted.clone();
        let call = move |operation| {
            put(&items.at(operation % KEYS), "v".repeat(VALUE_BYTES)).into_future()
        };
        (cluster.arbiter(), Arc::clone(&load).client(number, call))
    });
    tally.figures(&load).0
}

pub(crate) fn timers(setup: &Setup<'_>, report: &mut Report) -> Result {
    const LEAD_TIME: Duration = Duration::from_secs(10);
    let cluster = start(setup)?;
    let schedule = |key, count, at| {
        cluster.runtime.block_on(cluster.hosted.at(key).schedule(count, at).into_future())
    };
    let now = schedule(0, 0, WallTime(0))?;
    let due = Instant::now() + LEAD_TIME;
    for key in 0..KEYS {
        schedule(key, 1_000, now + LEAD_TIME)?;
    }
    thread::sleep(
        due.checked_duration_since(Instant::now()).expect("the timers are set before they are due"),
    );
    let fired = || cluster.runtime.block_on(cluster.hosted.at(KEYS - 1).fired().into_future());
    let slowest = slowest_call(&cluster, || fired() == Ok(1_000))?;
    let seconds = rounded(due.elapsed().as_secs_f64());
    report.add_figures(json!({ "mode": "timers-due", "seconds": seconds, "slowest_ms": slowest }));

    for key in 0..KEYS {
        schedule(key, 5_000, now + LEAD_TIME * 1_000)?;
    }
    let http = cluster.members.options.http_address(1);
    let process = std::process::id();
    let applied = || group_status(&http, GROUP).map(|status| status["applied"].clone());
    let before = applied()?;
    let resident = resident_bytes(process)?;
    let share = processor_share(process, LEAD_TIME)?;
    let is_log_idle = applied()? == before;
    let began = Instant::now();
    let snapshot = thread::spawn(move || {
        ureq::post(format!("http://{http}/v1/groups/{GROUP}/snapshots")).send_empty()
    });
    let slowest = slowest_call(&cluster, || snapshot.is_finished())?;
    snapshot.join().expect("it does not panic").map_err(Error::application)?;
    report.add_figures(json!({
        "mode": "timers-waiting",
        "resident_mib": resident >> 20,
        "cpu_percent": rounded(share * 100.0),
        "is_log_idle": is_log_idle,
        "snapshot_seconds": rounded(began.elapsed().as_secs_f64()),
        "slowest_ms": slowest,
    }));
    Ok(())
}

/// Puts until `is_done`. Returns the milliseconds of the slowest put.
fn slowest_call(cluster: &Cluster, is_done: impl Fn() -> bool) -> Result<f64> {
    let mut slowest = Duration::ZERO;
    while !is_done() {
        let began = Instant::now();
        cluster.runtime.block_on(cluster.hosted.at(KEYS).put("v".into()).into_future())?;
        slowest = slowest.max(began.elapsed());
    }
    Ok(rounded(slowest.as_secs_f64() * 1e3))
}
