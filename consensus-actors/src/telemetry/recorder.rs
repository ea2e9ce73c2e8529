//! The metrics that a node records while it works. `http/metrics.rs` adds those of its state.
//!
//! Each node has a recorder of its own, since a process may have several nodes.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use consensus_core::{Outcome, Ticket, Time, client::Failure};
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram, with_local_recorder,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use crate::base::hidden::hidden;

/// The upper bounds of the buckets for durations, in seconds.
const BUCKETS: [f64; 14] =
    [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// How often samples are moved into their buckets, which frees their memory.
const UPKEEP_EVERY: Duration = Duration::from_secs(2);

/// The global recorder, unless the application has installed another.
static APPLICATION: OnceLock<Option<PrometheusHandle>> = OnceLock::new();

/// Makes `GET /metrics` include what the application records with the [`metrics`] facade. Returns
/// false if the process has another recorder.
///
/// [`Node::run`](crate::Node::run) does this. Call it earlier to record or register metrics before.
pub fn install_metrics_recorder() -> bool {
    APPLICATION.get_or_init(|| PrometheusBuilder::new().install_recorder().ok()).is_some()
}

/// The recorder of a node. A node without HTTP has none, and records nothing.
#[derive(Clone)]
pub(crate) struct Metrics {
    recorder: Option<NodeRecorder>,
    pub(crate) totals: Arc<Totals>,
}

hidden!(NodeRecorder: PrometheusRecorder);

/// Sums over the program's groups, for the console.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) calls: AtomicU64,
    /// How often this node has become a leader.
    pub(crate) elections: AtomicU64,
    pub(crate) commits: Durations,
    pub(crate) syncs: Durations,
}

/// A number of durations, and their sum in microseconds.
#[derive(Default)]
pub(crate) struct Durations([AtomicU64; 2]);

impl Durations {
    pub(crate) fn add(&self, duration: Duration) {
        self.0[0].fetch_add(1, Relaxed);
        self.0[1].fetch_add(duration.as_micros() as u64, Relaxed);
    }

    pub(crate) fn read(&self) -> [u64; 2] {
        self.0.each_ref().map(|counter| counter.load(Relaxed))
    }
}

struct Syncs(Histogram, Arc<Totals>);

impl metrics::HistogramFn for Syncs {
    fn record(&self, seconds: f64) {
        self.0.record(seconds);
        self.1.syncs.add(Duration::from_secs_f64(seconds));
    }
}

impl Metrics {
    pub(crate) fn new(is_served: bool) -> Self {
        let builder = || PrometheusBuilder::new().set_buckets(&BUCKETS).expect("there are buckets");
        Self {
            recorder: is_served.then(|| builder().build_recorder().into()),
            totals: Arc::default(),
        }
    }

    fn handles(&self) -> impl Iterator<Item = PrometheusHandle> {
        self.recorder
            .iter()
            .map(|recorder| recorder.handle())
            .chain(APPLICATION.get().cloned().flatten())
    }

    pub(crate) fn render(&self) -> String {
        self.handles().map(|handle| handle.render()).collect()
    }

    pub(crate) async fn run_upkeep(self) {
        loop {
            tokio::time::sleep(UPKEEP_EVERY).await;
            for handle in self.handles() {
                handle.run_upkeep();
            }
        }
    }

    pub(crate) fn fsync(&self) -> Option<Histogram> {
        Some(with_local_recorder(&**self.recorder.as_ref()?, || {
            describe_histogram!(
                "consensus_fsync_duration_seconds",
                "A write and sync of the journal."
            );
            Histogram::from_arc(Arc::new(Syncs(
                histogram!("consensus_fsync_duration_seconds"),
                Arc::clone(&self.totals),
            )))
        }))
    }

    /// Returns the metrics of a gate. Those for transactions and scans belong to no group.
    pub(crate) fn of_gate(&self, kind: &'static str, group: Option<&str>) -> GateMetrics {
        let Some(recorder) = &self.recorder else { return GateMetrics::default() };
        let mut labels = vec![("kind", kind.to_owned())];
        labels.extend(group.map(|name| ("group", name.to_owned())));
        with_local_recorder(&**recorder, || {
            describe_gauge!("consensus_calls_waiting", "Calls that wait to be admitted.");
            describe_counter!("consensus_calls_shed_total", "Calls refused because of overload.");
            GateMetrics {
                waiting: gauge!("consensus_calls_waiting", &labels),
                reported: 0,
                shed: counter!("consensus_calls_shed_total", &labels),
            }
        })
    }

    pub(crate) fn of_group(&self, group: &str) -> Option<GroupMetrics> {
        let labels = [("group", group.to_owned())];
        let by_result = |name: &'static str, result: &'static str| counter!(name, "group" => group.to_owned(), "result" => result);
        Some(with_local_recorder(&**self.recorder.as_ref()?, || {
            describe_counter!("consensus_proposals_total", "Requests to this node for the log.");
            describe_counter!("consensus_snapshots_total", "Snapshots on this node.");
            describe_histogram!(
                "consensus_commit_duration_seconds",
                "From a proposal until it is applied; sampled."
            );
            describe_histogram!(
                "consensus_apply_duration_seconds",
                "Applying a batch of up to 64 entries."
            );
            GroupMetrics {
                applied: by_result("consensus_proposals_total", "applied"),
                rejected: by_result("consensus_proposals_total", "rejected"),
                refused: by_result("consensus_proposals_total", "refused"),
                unknown: by_result("consensus_proposals_total", "unknown"),
                snapshots_taken: by_result("consensus_snapshots_total", "taken"),
                snapshots_failed: by_result("consensus_snapshots_total", "failed"),
                snapshots_loaded: by_result("consensus_snapshots_total", "loaded"),
                commit: histogram!("consensus_commit_duration_seconds", &labels),
                apply: histogram!("consensus_apply_duration_seconds", &labels),
                gate: self.of_gate("call", Some(group)),
                timed: None,
                leads: false,
                // Only the framework's own groups have such names.
                totals: if group.starts_with('/') {
                    Arc::default()
                } else {
                    Arc::clone(&self.totals)
                },
            }
        }))
    }
}

pub(crate) struct GateMetrics {
    /// The regions of a family share this gauge, so each adds its own part.
    waiting: Gauge,
    reported: usize,
    shed: Counter,
}

impl Default for GateMetrics {
    fn default() -> Self {
        Self { waiting: Gauge::noop(), reported: 0, shed: Counter::noop() }
    }
}

impl GateMetrics {
    pub(crate) fn update(&mut self, waiting: usize, newly_refused: usize) {
        self.waiting.increment(waiting as f64 - self.reported as f64);
        self.reported = waiting;
        self.shed.increment(newly_refused as u64);
    }
}

pub(crate) struct GroupMetrics {
    pub(crate) gate: GateMetrics,
    applied: Counter,
    totals: Arc<Totals>,
    leads: bool,
    rejected: Counter,
    refused: Counter,
    unknown: Counter,
    pub(crate) snapshots_taken: Counter,
    pub(crate) snapshots_failed: Counter,
    pub(crate) snapshots_loaded: Counter,
    commit: Histogram,
    pub(crate) apply: Histogram,
    /// The one proposal that is being timed.
    pub(crate) timed: Option<(Ticket, Time)>,
}

impl GroupMetrics {
    pub(crate) fn count_commands(&self, count: u64) {
        self.applied.increment(count);
        self.totals.calls.fetch_add(count, Relaxed);
    }

    pub(crate) fn count_query(&self) {
        self.totals.calls.fetch_add(1, Relaxed);
    }

    pub(crate) fn on_rerouted(&mut self, leads: bool) {
        self.totals.elections.fetch_add((leads && !self.leads).into(), Relaxed);
        self.timed = None;
        self.leads = leads;
    }

    pub(crate) fn on_answer(&mut self, now: Time, ticket: Ticket, is_applied: bool) {
        if let Some((_, proposed)) = self.timed.take_if(|(timed, _)| *timed == ticket)
            && is_applied
        {
            self.commit.record(now.since(proposed));
            self.totals.commits.add(now.since(proposed));
        }
    }

    pub(crate) fn count_failure(&self, failure: &Failure) {
        let counter = match failure {
            Failure::Rejected(_) => &self.rejected,
            Failure::Refused(error) if error.outcome() == Outcome::NotApplied => &self.refused,
            Failure::Refused(_) => &self.unknown,
        };
        counter.increment(1);
    }
}
