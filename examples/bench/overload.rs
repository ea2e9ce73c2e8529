//! Calls at a fixed rate, whose callers do not wait for the answers: at 1, 3 and 10 times the rate
//! that closed-loop clients reach in the same run.

use std::{
    cell::RefCell,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use consensus_actors::{Code, Family, Result};
use hdrhistogram::Histogram;
use serde_json::json;

use crate::{
    cluster::{LeaderCluster, Setup, run_clients},
    ledger,
    load::{Load, key},
    report::{Report, Span, rounded},
    transfers::{self, Account},
};

const FACTORS: [f64; 3] = [1.0, 3.0, 10.0];

const TIMEOUT: Duration = Duration::from_secs(1);

const CALLS_IN_A_TURN: u64 = 16;

/// Numbers the transfers of all runs, so that each has a new idempotency key.
static TRANSFERS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug)]
enum Payees {
    /// The processors are the limit.
    Many,
    /// The lock of this account is the limit.
    One,
}

/// What has happened in the measured time.
struct Counts {
    offered: u64,
    refused: u64,
    failed: u64,
    /// Those of the completed calls, in microseconds since they were due.
    latencies: Histogram<u64>,
}

async fn transfer(bank: Family<Account>, payees: Payees, timeout: Duration) -> Result {
    let number = TRANSFERS.fetch_add(1, Ordering::Relaxed);
    let payee = match payees {
        Payees::Many => key(number + 5_003),
        Payees::One => "shop".to_owned(),
    };
    let calls = [bank.at(key(number)).add(-1), bank.at(payee).add(1)];
    // The key has no scope, so that the transfers to one payee must take turns at its lock.
    bank.transaction()
        .calls(calls)
        .key(number.to_string())
        .timeout(timeout)
        .commit()
        .await
        .map(drop)
}

pub(crate) fn of_transactions(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cluster = transfers::start_bank(setup)?;
    for (name, payees) in [("many", Payees::Many), ("one", Payees::One)] {
        let bank = cluster.hosted.clone();
        let call = move |timeout| transfer(bank.clone(), payees, timeout);
        measure(setup, &cluster, "overload", name, call, report);
    }
    Ok(())
}

pub(crate) fn of_procedures(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cluster = ledger::start(setup)?;
    let tenant = cluster.hosted.clone();
    let call = move |deadline| ledger::transfer(tenant.clone(), deadline);
    measure(setup, &cluster, "ledger-overload", "many", call, report);
    Ok(())
}

/// Measures `call`, which takes its timeout, at each factor.
fn measure<H, F: Future<Output = Result> + Send + 'static>(
    setup: &Setup<'_>,
    cluster: &LeaderCluster<H>,
    mode: &str,
    payees: &str,
    call: impl Fn(Duration) -> F + Clone + Send + 'static,
    report: &mut Report,
) {
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let call = call.clone();
        (cluster.arbiter(), Arc::clone(&load).client(number, move |_| call(20 * TIMEOUT)))
    });
    let (closed_loop_rate, ..) = tally.figures(&load);
    for factor in FACTORS {
        // On the node's thread, the callers would slow down together with the node.
        let offering = offer(|| call(TIMEOUT), factor * closed_loop_rate, setup.span);
        let counts = actix_rt::System::new().block_on(offering);
        let counts = counts.borrow();
        let per_second = |calls: u64| (calls as f64 / setup.span.measured.as_secs_f64()).round();
        let completed = per_second(counts.latencies.len());
        report.add_figures(json!({
            "mode": mode,
            "protocol": setup.replication.name(),
            "payees": payees,
            "load": factor,
            "offered_per_s": per_second(counts.offered),
            "completed_per_s": completed,
            "of_closed_loop": rounded(completed / closed_loop_rate),
            "refused_per_s": per_second(counts.refused),
            "failed_per_s": per_second(counts.failed),
            "p99_us": counts.latencies.value_at_quantile(0.99),
        }));
    }
}

/// Makes `rate` calls a second, and then waits until all have ended.
async fn offer<F: Future<Output = Result> + 'static>(
    new_call: impl Fn() -> F,
    rate: f64,
    span: Span,
) -> Rc<RefCell<Counts>> {
    let latencies = Histogram::new_with_bounds(1, 600_000_000, 2).expect("the bounds are in order");
    let counts = Rc::new(RefCell::new(Counts { offered: 0, refused: 0, failed: 0, latencies }));
    let began = Instant::now();
    let measured = began + span.warm_up..began + span.warm_up + span.measured;
    let mut due = began;
    for number in (1_u64..).take_while(|_| Instant::now() < measured.end) {
        tokio::time::sleep_until(due.into()).await;
        // Once this loop is late, it never sleeps. It would then spawn tasks faster than its thread
        // polls them, and count calls that have not been made.
        if number.is_multiple_of(CALLS_IN_A_TURN) {
            tokio::task::yield_now().await;
        }
        counts.borrow_mut().offered += u64::from(measured.contains(&Instant::now()));
        let call = new_call();
        let counts = Rc::clone(&counts);
        let measured = measured.clone();
        actix_rt::spawn(async move {
            let result = call.await;
            if measured.contains(&Instant::now()) {
                counts.borrow_mut().add(&result, due.elapsed());
            }
        });
        due += Duration::from_secs_f64(1.0 / rate);
    }
    while Rc::strong_count(&counts) > 1 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    counts
}

impl Counts {
    fn add(&mut self, result: &Result, latency: Duration) {
        match result {
            Ok(()) => self.latencies.saturating_record(latency.as_micros() as u64),
            Err(error) if error.code() == Code::Busy => self.refused += 1,
            Err(_) => self.failed += 1,
        }
    }
}
