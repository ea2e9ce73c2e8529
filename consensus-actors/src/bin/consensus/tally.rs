//! The combined results of simulated runs.

use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use consensus_core::{
    Time,
    sim::{Counts, Failure, Fault, Faults, Incident, Reads, Report, Served},
};
use serde_json::{Map, Value as Json, json};

use super::say;

/// The result of one run, without its large parts.
pub(super) struct Outcome {
    digest: u64,
    counts: Counts,
    reads: Reads,
    operations: usize,
    answered: usize,
    simulated: Duration,
    pub(super) failure: Option<Failure>,
}

impl Outcome {
    pub(super) fn of(report: &Report) -> Self {
        Self {
            digest: report.digest,
            counts: report.counts,
            reads: report.reads,
            operations: report.operations,
            answered: report.answered,
            simulated: report.simulated.since(Time::ZERO),
            failure: report.failure.clone(),
        }
    }
}

/// The combined results of many runs.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) seeds: u64,
    pub(super) failed: Vec<u64>,
    operations: usize,
    answered: usize,
    pub(super) counts: Counts,
    pub(super) reads: Reads,
    simulated: Duration,
    digest: u64,
}

/// The time that the runs took, and the number of threads.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    pub(super) took: Duration,
    pub(super) threads: usize,
}

impl Tally {
    /// Adds a run. The digest depends on the order in which runs are added.
    pub(super) fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.seeds += 1;
        if outcome.failure.is_some() {
            self.failed.push(seed);
        }
        self.operations += outcome.operations;
        self.answered += outcome.answered;
        self.counts.add(&outcome.counts);
        self.reads.add(&outcome.reads);
        self.simulated += outcome.simulated;
        let digest = outcome.digest.to_le_bytes();
        self.digest = twox_hash::XxHash3_64::oneshot_with_seed(self.digest, &digest);
    }

    fn seeds_per_minute_per_core(&self, pace: Pace) -> f64 {
        self.seeds as f64 * 60.0 / pace.took.as_secs_f64().max(1e-9) / pace.threads as f64
    }

    fn speedup(&self, pace: Pace) -> f64 {
        self.simulated.as_secs_f64() / pace.took.as_secs_f64().max(1e-9)
    }

    /// Returns the progress line.
    pub(super) fn progress(&self, of: u64, pace: Pace) -> String {
        let seeds = self.seeds;
        let failures = self.failed.len();
        let per_minute = self.seeds_per_minute_per_core(pace) * pace.threads as f64;
        format!("{seeds} of {of} seeds, {failures} failures, {per_minute:.0} seeds per minute")
    }

    /// Prints the results as tables. The faults are those that the profile promises and those that
    /// occurred.
    pub(super) fn print(&self, first: u64, promised: Faults, pace: Pace) {
        let Self { seeds, operations, answered, .. } = self;
        let Pace { took, threads } = pace;
        let simulated = self.simulated.as_secs_f64();
        let took = took.as_secs_f64();
        let shared = 100.0 * *answered as f64 / (*operations).max(1) as f64;
        let speed = self.seeds_per_minute_per_core(pace);
        let times = self.speedup(pace);
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.add_row(["SEEDS", &format!("{seeds}, starting at {first}")]);
        table.add_row(["FAILURES", &self.failed.len().to_string()]);
        table.add_row(["OPERATIONS", &format!("{operations}, {shared:.1} % succeeded")]);
        let speed = format!("{speed:.1} seeds per minute and core, {threads} threads");
        table.add_row(["SPEED", &speed]);
        let time = format!("{simulated:.0} s simulated in {took:.1} s, {times:.0} times as fast");
        table.add_row(["TIME", &time]);
        table.add_row(["DIGEST", &self.hexadecimal()]);
        say(table);

        let shown = |fault: &Fault| promised.has(*fault) || self.counts.of(*fault) > 0;
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(["FAULT", "TIMES", "PER SEED"]);
        for column in table.column_iter_mut().skip(1) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        let mut add_row = |name: &str, times: u64| {
            let each = times as f64 / (*seeds).max(1) as f64;
            table.add_row([name, &times.to_string(), &format!("{each:.1}")]);
        };
        for fault in Fault::ALL.into_iter().filter(shown) {
            add_row(fault.name(), self.counts.of(fault));
        }
        let shown = |incident: &Incident| {
            promised.has_incident(*incident) || self.counts.of_incident(*incident) > 0
        };
        for incident in Incident::ALL.iter().copied().filter(shown) {
            add_row(incident.name(), self.counts.of_incident(incident));
        }
        for served in Served::ALL.into_iter().filter(|served| self.reads.of(*served) > 0) {
            add_row(served.name(), self.reads.of(served));
        }
        if !table.is_empty() {
            say(table);
        }
    }

    /// Returns the results as JSON.
    pub(super) fn json(&self, pace: Pace) -> Json {
        let faults = Fault::ALL.into_iter();
        let faults: Map<String, Json> =
            faults.map(|fault| (fault.name().to_owned(), json!(self.counts.of(fault)))).collect();
        let incidents = Incident::ALL.iter().map(|incident| {
            (incident.name().to_owned(), json!(self.counts.of_incident(*incident)))
        });
        let incidents: Map<String, Json> = incidents.collect();
        let reads = Served::ALL.into_iter();
        let reads: Map<String, Json> =
            reads.map(|served| (served.name().to_owned(), json!(self.reads.of(served)))).collect();
        json!({
            "seeds": self.seeds,
            "failures": self.failed.len(),
            "operations": self.operations,
            "answered": self.answered,
            "faults": faults,
            "incidents": incidents,
            "reads": reads,
            "seeds_per_minute_per_core": self.seeds_per_minute_per_core(pace),
            "speedup": self.speedup(pace),
            // A string, because many JSON parsers cannot read all 64-bit integers.
            "digest": self.hexadecimal(),
        })
    }

    fn hexadecimal(&self) -> String {
        format!("{:016x}", self.digest)
    }
}
