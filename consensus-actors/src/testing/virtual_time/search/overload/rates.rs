//! Checks that useful work does not fall under overload, and that work which frees something
//! passes.

use std::{rc::Rc, time::Duration};

use consensus_core::{
    Outcome,
    transaction::{Decision, TransactionCommand, TransactionId},
};
use tokio::time::{Instant, sleep};

use super::{
    callers::{Callers, Load, shop},
    market::Market,
};
use crate::{base::error::Code, testing::virtual_time::search::service::Service};

const OVERLOAD_SECONDS: u64 = 15;
const DEADLINE: Duration = Duration::from_secs(5);
const RECOVERY: Duration = Duration::from_secs(5);

/// With fewer calls, a lucky streak could pass for the best rate.
const MEASURED_CALLS_MIN: usize = 150;

/// Offers a burst, ten times the best rate, and then a quarter of it.
pub(in super::super) async fn check(service: &Service, load: Load) {
    let market = service.markets().swap_remove(0);
    for number in 0..8 {
        market.stalls.at(shop(number)).sell(String::new()).await.expect("the cluster serves");
    }
    let sales_before = total_sales(&market).await;
    let terms_before = terms(&market);
    let callers = Callers::new(service, load).await;
    let best = best_rate(&callers).await;
    // On a busy key, the measurement can itself be an overload, which a burst would only continue.
    if callers.ended.borrow().iter().any(|call| call.result.is_err()) {
        sleep(RECOVERY).await;
    }

    tracing::info!(target: "phase", "a burst of {load:?}, whose best rate is {best}");
    let began = Instant::now();
    callers.offer(best * DEADLINE.as_secs() / 2, Duration::ZERO).await;
    callers.await_answers().await;
    callers.assert_served(began, DEADLINE, "in a burst");

    let began = Instant::now();
    let duration = Duration::from_secs(OVERLOAD_SECONDS);
    let flooding = callers.offer(10 * best * OVERLOAD_SECONDS, duration);
    let slowest_ending = time_endings_during(&market, flooding).await;
    let rate = callers.rate_since(began);
    tracing::info!(target: "phase", "the rate under overload is {rate}, and an ending takes {slowest_ending:?}");
    assert!(10 * rate >= 7 * best, "useful work falls from {best} to {rate} calls a second");
    assert!(slowest_ending < DEADLINE / 2, "the end of a transaction takes {slowest_ending:?}");
    let held = callers.unanswered();
    assert!(held <= best * DEADLINE.as_secs(), "{held} calls are kept in memory");
    assert_eq!(terms(&market), terms_before, "the overload causes an election");

    let calm_since = Instant::now();
    callers.offer(best * 7 / 4, Duration::from_secs(7)).await;
    callers.await_answers().await;
    callers.assert_served(calm_since + RECOVERY, Duration::from_secs(1), "after the overload");
    check_refusals_are_early(&callers, calm_since - DEADLINE);
    check_outcomes(&callers, load, total_sales(&market).await - sales_before);
}

async fn best_rate(callers: &Rc<Callers>) -> u64 {
    let mut best = 0;
    for count in [12, 48] {
        let measuring = async {
            sleep(Duration::from_secs(1)).await;
            let began = Instant::now();
            let ended_before = callers.ended.borrow().len();
            while callers.ended.borrow().len() < ended_before + MEASURED_CALLS_MIN {
                sleep(Duration::from_secs(2)).await;
            }
            callers.rate_since(began)
        };
        best = callers.keep_busy(count, measuring).await.max(best);
    }
    best
}

/// Sends entries that end transactions during a flood. Returns the longest time that one has taken.
/// One that fails counts as a whole deadline.
pub(crate) async fn time_endings_during(
    market: &Market,
    flooding: impl Future<Output = ()>,
) -> Duration {
    let group = market.stalls.groups()[0].sink().group().expect("the node hosts it").id;
    let ending = TransactionCommand::Finish { id: TransactionId(1), decision: Decision::Abort };
    let mut slowest = Duration::ZERO;
    let sending = async {
        loop {
            let began = Instant::now();
            let answer = market.node.shared.transactions.send_to_group(group, &ending, None).await;
            tracing::debug!(target: "caller", "an ending takes {:?}", began.elapsed());
            slowest = slowest.max(if answer.is_ok() { began.elapsed() } else { DEADLINE });
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        biased;
        () = flooding => {}
        () = sending => {}
    }
    slowest
}

fn check_refusals_are_early(callers: &Callers, since: Instant) {
    let mut early = 0;
    let mut late = 0;
    for call in callers.ended.borrow().iter().filter(|call| call.began >= since) {
        match &call.result {
            Ok(()) => {}
            Err(error) if error.code() == Code::Busy && call.took < DEADLINE / 50 => early += 1,
            Err(_) => late += 1,
        }
    }
    assert!(early >= 9 * late, "only {early} refusals are early, and {late} failures are late");
}

/// Checks that each call with a reply was applied, and none that was refused.
fn check_outcomes(callers: &Callers, load: Load, sales: u64) {
    let mut certain = 0;
    let mut doubtful = 0;
    for call in callers.ended.borrow().iter() {
        match call.result.as_ref().map_or_else(|error| error.outcome(), |()| Outcome::Applied) {
            Outcome::Applied => certain += load.sales(),
            Outcome::Unknown => doubtful += load.sales(),
            Outcome::NotApplied => {}
        }
    }
    let possible = certain..=certain + doubtful;
    assert!(possible.contains(&sales), "there are {sales} sales instead of {possible:?}");
}

async fn total_sales(market: &Market) -> u64 {
    let mut total = 0;
    let mut next = Some(String::new());
    while let Some(after) = next {
        let scan = market.stalls.scan().after(after).query(|stall| stall.sales());
        let page = scan.await.expect("the cluster serves");
        total += page.items.iter().map(|(_, sales)| sales).sum::<u64>();
        next = page.next;
    }
    total
}

pub(super) fn terms(market: &Market) -> Vec<u64> {
    market.node.shared.groups.all().values().map(|group| group.status().term).collect()
}
