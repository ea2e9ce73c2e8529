//! Checks that a database, a sink, a saga's service and a subscriber that hang delay no other work,
//! and that slow disks cost no call.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{
    callers::{Callers, Load},
    market::{Market, Pickup, Shipment},
    rates::terms,
};
use crate::{
    base::{runtime::join_all, sync::lock},
    saga::Saga,
    testing::virtual_time::{faults::Cluster, random::Random, search::service::Service},
};

/// How long work may take that needs nothing which hangs.
const PROMPT: Duration = Duration::from_millis(1_500);

const ANNOUNCEMENTS: u64 = 100;

pub(in super::super) async fn check(service: &Service) {
    tracing::info!(target: "phase", "suppliers hang");
    let suppliers = lock(&service.outside).suppliers.clone();
    let market = service.markets().swap_remove(0);
    lock(&suppliers.0).is_frozen = true;
    let shipments = join_all((0..24).map(|_| market.orders.start(Shipment {}))).await;
    let _silent_subscriber = market.stalls.events().await.expect("the cluster serves");
    announce(&market).await;
    Callers::new(service, Load::WithDatabase).await.offer(2_400, Duration::from_secs(3)).await;

    let began = Instant::now();
    let transfers = Callers::new(service, Load::Transfers).await;
    transfers.keep_busy(3, sleep(Duration::from_secs(2))).await;
    transfers.assert_served(began, PROMPT, "while a database hangs");
    let pickup = market.orders.start(Pickup { memo: String::new() }).await.expect("it starts");
    let ended = timeout(PROMPT, pickup.wait()).await.expect("a saga waits for another's service");
    assert_eq!(ended, Ok(Saga::Completed(())));
    assert_eq!(lock(&suppliers.0).mails, ANNOUNCEMENTS, "a sink waits for another one");
    assert_eq!(lock(&suppliers.0).calls_of_carrier, 4, "a step exceeds its concurrency");

    tracing::info!(target: "phase", "the suppliers are back");
    lock(&suppliers.0).is_frozen = false;
    for shipment in shipments {
        assert_eq!(shipment.expect("it starts").wait().await, Ok(Saga::Completed(())));
    }
    assert_eq!(lock(&suppliers.0).prints, ANNOUNCEMENTS);
    market.book("thawed").await.expect("the database is back");
}

/// Makes commands with events and messages, and checks that a subscriber gets all events.
async fn announce(market: &Market) {
    let mut subscriber = market.stalls.events().await.expect("the cluster serves");
    let announce = |number: u64| market.stalls.at(number.to_string()).announce().into_future();
    for answer in join_all((0..ANNOUNCEMENTS).map(announce)).await {
        answer.expect("the cluster serves");
        let event = timeout(PROMPT, subscriber.try_next()).await;
        assert!(matches!(event, Ok(Ok(Some(_)))), "a subscriber waits for another one");
    }
}

/// Makes calls at a steady rate, while the time for a sync jumps about on all disks.
pub(in super::super) async fn check_slow_disks(service: &Service, load: Load, random: &mut Random) {
    tracing::info!(target: "phase", "the disks become slow");
    for node in service.nodes() {
        service.machines.network.set_rate(node, None);
    }
    let began = Instant::now();
    let callers = Callers::new(service, load).await;
    let slowing = async {
        for _ in 0..15 {
            sleep(Duration::from_secs(2)).await;
            let sync_delay = Duration::from_millis(random.between(100, 1_400));
            for node in service.nodes() {
                service.machines.disk(node).set_sync_delay(sync_delay);
            }
        }
    };
    let terms_before = terms(&service.markets()[0]);
    let readers = Callers::new(service, Load::LocalQueries).await;
    let duration = Duration::from_secs(30);
    tokio::join!(callers.offer(3_000, duration), readers.offer(150, duration), slowing);
    assert_eq!(terms(&service.markets()[0]), terms_before, "slow disks cause an election");
    callers.await_answers().await;
    callers.assert_served(began, Duration::from_secs(5), "with slow disks");
    readers.await_answers().await;
    readers.assert_served(began, Duration::from_secs(3), "among queries with slow disks");
}
