//! The measured work, which is the same for all: closed-loop clients. Each puts a value under a
//! key, waits for the answer, and then puts the next.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

/// The number of keys. Each client writes to all of them.
pub(crate) const KEYS: u64 = 10_000;

/// The length of a key.
pub(crate) const KEY_BYTES: usize = 16;

/// The default length of a value.
pub(crate) const VALUE_BYTES: usize = 64;

/// The time in which clients work, and the part of it that is measured.
#[derive(Debug)]
pub(crate) struct Load {
    from: Instant,
    until: Instant,
}

/// The measured results of one or more clients.
#[derive(Debug)]
pub(crate) struct Tally {
    operations: u64,
    latencies: Histogram<u64>,
}

impl Load {
    /// Creates a load that starts now. Calls are measured after `warm_up`, for the duration
    /// `measured`.
    pub(crate) fn begin(warm_up: Duration, measured: Duration) -> Arc<Self> {
        let from = Instant::now() + warm_up;
        Arc::new(Self { from, until: from + measured })
    }

    /// Runs the client with this number. It makes one call after the other, and passes a different
    /// number to each.
    ///
    /// # Panics
    /// If a call fails. The results would be meaningless if the cluster refused calls.
    pub(crate) async fn client<F, A, T, E>(self: Arc<Self>, number: u64, mut call: F) -> Tally
    where
        F: FnMut(u64) -> A,
        A: Future<Output = Result<T, E>>,
        E: std::fmt::Debug,
    {
        let mut tally = Tally::default();
        // The clients start at different keys, so that they do not all write the same ones.
        let mut operation = number.wrapping_mul(7_919);
        let mut begun = Instant::now();
        while begun < self.until {
            call(operation).await.expect("the cluster serves while it is measured");
            operation = operation.wrapping_add(1);
            let ended = Instant::now();
            if begun >= self.from && ended < self.until {
                tally.operations += 1;
                tally.latencies.saturating_record((ended - begun).as_nanos() as u64);
            }
            begun = ended;
        }
        tally
    }

    /// Returns the measured time in seconds.
    fn seconds(&self) -> f64 {
        (self.until - self.from).as_secs_f64()
    }
}

impl Default for Tally {
    fn default() -> Self {
        // Two significant digits keep the histogram small. A larger one would displace the measured
        // data from the processor's caches.
        let latencies = Histogram::new_with_bounds(1, 60_000_000_000, 2);
        Self { operations: 0, latencies: latencies.expect("the bounds are in order") }
    }
}

impl Tally {
    /// Adds the results of another client.
    pub(crate) fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.latencies.add(&other.latencies).expect("all have the same bounds");
    }

    /// Returns the operations per second, and the median and the 99th percentile of the latency in
    /// microseconds.
    pub(crate) fn figures(&self, load: &Load) -> (f64, f64, f64) {
        let micros = |quantile| self.latencies.value_at_quantile(quantile) as f64 / 1_000.0;
        (self.operations as f64 / load.seconds(), micros(0.5), micros(0.99))
    }
}

/// Returns the key of an operation.
pub(crate) fn key(operation: u64) -> String {
    let number = operation.wrapping_mul(0x9e37_79b9_7f4a_7c15) % KEYS;
    format!("{number:0width$}", width = KEY_BYTES)
}
