//! Measures how the cost of a command depends on the length of the log. It should stay the same.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use actix_rt::ArbiterHandle;
use consensus_actors::{Error, MemoryCluster, Result};
use serde_json::json;

use super::process::{own_processor_time, resident_bytes};
use crate::{
    cluster::{LeaderCluster, Setup, gather},
    load,
    map::{Map, MapClient},
    report::{Report, rounded},
};

/// The position in the log of the first measurement.
const FIRST: u64 = 1_000;

/// The positions of the later measurements.
const LATER: [u64; 2] = [100_000, 10_000_000];

/// The number of commands in a measurement. It is a multiple of the snapshot interval, so that each
/// measurement contains the same number of snapshots.
const WINDOW: u64 = 100_000;

/// The number of measurements at each position, in turn with measurements at the first position.
/// The median is reported.
const ROUNDS: usize = 7;

/// The number of keys. It is small, so that the state has the same size at all positions.
const FEW_KEYS: u64 = 100;

/// The cluster's name, and the maximum time to reach a position. After that time, the current
/// position is measured instead.
type ClusterKind = (&'static str, Duration);

const MEMORY: ClusterKind = ("memory", Duration::from_secs(300));
const DISK: ClusterKind = ("disk", Duration::from_secs(60));

/// Measures a cluster in memory, and then one of three processes.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    measure_positions(MEMORY, report, || {
        let cluster = MemoryCluster::start(3)?;
        let runtime = actix_rt::System::new();
        let clients: Vec<MapClient> = runtime.block_on(cluster.host::<Map>("map"))?;
        let client = runtime.block_on(setup.replication.client_of_leader(&clients))?;
        let arbiter = cluster.nodes()[0].arbiter();
        Ok(GrowingLog::begin(setup, client, arbiter, (cluster, runtime)))
    })?;
    measure_positions(DISK, report, || {
        let cluster = LeaderCluster::maps(setup)?;
        Ok(GrowingLog::begin(setup, cluster.hosted[0].clone(), cluster.arbiter(), cluster))
    })
}

fn measure_positions(
    (cluster, limit): ClusterKind,
    report: &mut Report,
    begin: impl Fn() -> Result<GrowingLog>,
) -> Result {
    let at_first = || {
        let mut log = begin()?;
        log.advance_to(FIRST, limit);
        Ok::<_, Error>((log.cost(), log))
    };
    let mut log = at_first()?.1;
    for position in LATER {
        log.advance_to(position, limit);
        let position = log.position;
        let resident = resident_bytes(std::process::id())?;
        // Measures a cluster with a short log in turn with this one, so that other load on the
        // machine affects both.
        let mut first = Vec::new();
        let mut later = Vec::new();
        for _ in 0..ROUNDS {
            first.push(at_first()?.0);
            later.push(log.cost());
        }
        let ratio = ratio(&first, &later);
        let first = Cost::middle(first);
        let later = Cost::middle(later);
        report.add_figures(json!({
            "mode": "growth-log",
            "cluster": cluster,
            "position": position,
            "cpu_us": rounded(later.cpu_us),
            "cpu_us_at_first": rounded(first.cpu_us),
            "cpu_ratio": rounded(ratio),
            "ops_per_s": later.ops_per_s.round(),
            "ops_per_s_at_first": first.ops_per_s.round(),
            "first": FIRST,
            "resident_mib": resident >> 20,
        }));
    }
    Ok(())
}

/// Returns the median ratio of the later costs to the first ones.
fn ratio(first: &[Cost], later: &[Cost]) -> f64 {
    let ratios = first.iter().zip(later).map(|(first, later)| later.cpu_us / first.cpu_us);
    middle(ratios.collect(), f64::total_cmp)
}

fn middle<T: Copy>(mut all: Vec<T>, order: impl FnMut(&T, &T) -> std::cmp::Ordering) -> T {
    all.sort_unstable_by(order);
    all[all.len() / 2]
}

/// The cost of a command.
#[derive(Clone, Copy)]
struct Cost {
    /// The processor time of the leader's process per command. It includes the clients, which run
    /// in the same process.
    cpu_us: f64,
    ops_per_s: f64,
}

impl Cost {
    fn middle(costs: Vec<Self>) -> Self {
        middle(costs, |a, b| a.cpu_us.total_cmp(&b.cpu_us))
    }
}

/// A cluster, and the current length of its log.
struct GrowingLog {
    client: MapClient,
    arbiter: ArbiterHandle,
    clients: usize,
    position: u64,
    _cluster: Box<dyn Any>,
}

impl GrowingLog {
    fn begin(
        setup: &Setup<'_>,
        client: MapClient,
        arbiter: ArbiterHandle,
        cluster: impl Any,
    ) -> Self {
        let _cluster = Box::new(cluster);
        Self { client, arbiter, clients: setup.clients, position: 0, _cluster }
    }

    /// Puts values until the log has `position` commands, or the time limit is reached.
    fn advance_to(&mut self, position: u64, limit: Duration) {
        let began = Instant::now();
        while self.position < position && began.elapsed() < limit {
            self.put(WINDOW.min(position - self.position));
        }
    }

    /// Puts [`WINDOW`] values, and returns their cost for this process, which is the leader's.
    fn cost(&mut self) -> Cost {
        let began = Instant::now();
        let before = own_processor_time();
        self.put(WINDOW);
        let used = own_processor_time() - before;
        let took = began.elapsed();
        let window = WINDOW as f64;
        Cost { cpu_us: used.as_secs_f64() * 1e6 / window, ops_per_s: window / took.as_secs_f64() }
    }

    /// Lets the clients put `count` values in total.
    fn put(&mut self, count: u64) {
        let value = "v".repeat(load::VALUE_BYTES);
        let upto = self.position + count;
        let next = Arc::new(AtomicU64::new(self.position));
        gather(self.clients, |_| {
            let client = self.client.clone();
            let value = value.clone();
            let next = Arc::clone(&next);
            let puts = async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= upto {
                        return;
                    }
                    // With a token, each put has an entry of its own.
                    let put = client.put(load::key(number % FEW_KEYS), value.clone()).token();
                    put.await.expect("the cluster serves while it is measured");
                }
            };
            (self.arbiter.clone(), puts)
        });
        self.position = upto;
    }
}
