//! Checks that nothing starves among small transactions, or among its own repeats.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::callers::{Callers, Load, shop};
use crate::{
    base::{runtime::join_all, sync::lock},
    testing::virtual_time::search::service::Service,
};

const DEADLINE: Duration = Duration::from_secs(5);

/// How long it takes until all shops have a queue.
const WARM_UP: Duration = Duration::from_secs(1);

pub(in super::super) async fn check_reads(service: &Service) {
    tracing::info!(target: "phase", "a busy key is read");
    let callers = Callers::new(service, Load::Payments(1)).await;
    let reading = async {
        sleep(WARM_UP).await;
        for market in service.markets() {
            let query = market.stalls.at(shop(0)).sales().deadline("500ms");
            query.await.expect("a query starves");
            let scan = market.stalls.scan().limit(3).query(|stall| stall.sales());
            scan.await.expect("a scan starves");
        }
    };
    callers.keep_busy(12, reading).await;
}

pub(in super::super) async fn check_payout(service: &Service) {
    const SHOPS: u64 = 12;
    tracing::info!(target: "phase", "transactions use many busy keys");
    let began = Instant::now();
    let callers = Callers::new(service, Load::Payments(SHOPS)).await;
    let paying = async {
        sleep(WARM_UP).await;
        let stalls = service.markets().swap_remove(1).stalls;
        let shops = || (0..SHOPS).map(|number| stalls.at(shop(number)));
        let payout = stalls.transaction().calls(shops().map(|shop| shop.sell(String::new())));
        payout.commit().await.expect("a payout starves");
        let audit = stalls.transaction().calls(shops().map(|shop| shop.sales()));
        audit.timeout("15s").commit().await.expect("an audit starves");
    };
    callers.keep_busy(4 * SHOPS, paying).await;
    callers.assert_served(began, DEADLINE, "beside a payout");
}

/// Repeats a slow transaction on all nodes, long before any attempt can have ended.
pub(in super::super) async fn check_repeats(service: &Service) {
    tracing::info!(target: "phase", "an impatient caller repeats a transaction");
    let suppliers = lock(&service.outside).suppliers.clone();
    let markets = service.markets();
    let repeat = async |number: u32| {
        sleep(number * Duration::from_millis(300)).await;
        markets[number as usize % markets.len()].book("impatient").await
    };
    for result in join_all((0..6).map(repeat)).await {
        result.expect("a repeat overtakes an attempt that makes progress");
    }
    assert_eq!(lock(&suppliers.0).prepares, 1, "the database is asked for each repeat");
    assert_eq!(markets[0].stalls.at("impatient").sales().await, Ok(1));

    tracing::info!(target: "phase", "a repeat overtakes an attempt that hangs");
    lock(&suppliers.0).is_frozen = true;
    let repeating = async {
        sleep(Duration::from_secs(2)).await;
        markets[1].book("hanging").await
    };
    let thawing = async {
        sleep(Duration::from_secs(4)).await;
        assert_eq!(lock(&suppliers.0).prepares, 3, "a repeat waits for an attempt that hangs");
        lock(&suppliers.0).is_frozen = false;
    };
    let (_, repeated, ()) = tokio::join!(markets[0].book("hanging"), repeating, thawing);
    repeated.expect("the database is back");
    assert_eq!(markets[0].stalls.at("hanging").sales().await, Ok(1));
}

/// Makes more commands to one key than may run, while a transaction locks it for a while.
pub(in super::super) async fn check_order(service: &Service) {
    let market = service.markets().swap_remove(0);
    let sell = async |number: u32| {
        sleep(number * Duration::from_millis(5)).await;
        market.stalls.at(shop(0)).sell("m".repeat(1_000)).deadline("30s").await
    };
    let locking = async {
        sleep(Duration::from_millis(20)).await;
        market.transfer("payer", &shop(0), 0).await.expect("the cluster serves");
    };
    let (answers, ()) = tokio::join!(join_all((0..200).map(sell)), locking);
    let sales = Vec::from_iter(answers.into_iter().map(|sales| sales.expect("the cluster serves")));
    assert!(sales.is_sorted(), "a command overtakes an earlier one: {sales:?}");
}

/// Lets a job queue many patient transactions for one key, and end without their answers.
pub(in super::super) async fn check_abandoned(service: &Service) {
    let market = service.markets().swap_remove(0);
    let pay = |number: u64| {
        let keys = [format!("job{number}"), shop(0)];
        let sales = keys.map(|key| market.stalls.at(key).sell(String::new()));
        market.stalls.transaction().calls(sales).key(number.to_string()).timeout("1h").commit()
    };
    let job = timeout(Duration::from_secs(1), join_all((0..1_000).map(pay)));
    job.await.expect_err("the job takes longer");
    sleep(Duration::from_secs(2)).await;
    market.transfer("next", &shop(0), 0).await.expect("callers that have left keep others out");
}
