//! Tests with wrong wall clocks, and with machines that were suspended.

use std::time::Duration;

use consensus_core::{
    client::Ask,
    codec::Encode,
    replica::{GroupCommand, Versions},
};
use tokio::time::sleep;

use super::{
    lean::{add_name, add_name_once, on_three_nodes},
    run,
};
use crate::{
    base::error::Code,
    config::protocols::Protocol,
    group::calls::call::Call,
    testing::virtual_time::{
        faults::{Cluster, Outage},
        name_list::Queries,
        search::{plan::Plan, service::Service},
    },
};

/// In milliseconds.
const DAY: i64 = 24 * 3_600 * 1_000;

// Goal: if one clock is days fast or slow, no idempotency key expires, whichever node leads, and
// time in the log follows the other clocks.
// Method: each node in turn has a wrong clock, leads, and receives the same command again. Its
// clock is right again when the next node leads.
#[test]
fn wrong_clock_of_any_leader_expires_no_key() {
    for protocol in [Protocol::Raft, Protocol::MultiPaxos] {
        for (voters, wrong) in [(1, 3), (2, 3), (3, 3), (3, -3), (3, 400), (1, -3), (2, -3)] {
            let plan = Plan { protocol, ..Plan::lean(voters) };
            run(plan, async move |service, _| one_wrong_clock(&service, wrong * DAY).await);
        }
    }
}

async fn one_wrong_clock(service: &Service, wrong: i64) {
    let what = format!("a clock is off by {wrong} ms");
    let node = service.running(1);
    let first = add_name_once(&node, 1).await.expect("the cluster serves");
    for (round, leader) in (2..).zip(service.nodes()) {
        let node = service.running(leader);
        service.machines.set_wall(leader, wrong);
        let led = node.names().transfer(Some(leader)).deadline("60s").await;
        assert_eq!(led.expect("the cluster serves"), Some(leader), "{what}");
        sleep(Duration::from_secs(20)).await;

        let noted = add_name(&node, round).await;
        let right = service.machines.wall(leader).0.saturating_add_signed(-wrong);
        assert!(noted.now <= right, "{what}: the log is dated ahead");
        // If one or two clocks were set back, time in the log is slower, but does not stop.
        assert!(noted.now + 60_000 > right, "{what}: time stands still");
        let again = add_name_once(&node, 1).await.expect("the cluster serves");
        assert_eq!(again, first, "{what}: it was applied again");
        service.machines.set_wall(leader, 0);
    }
}

// Goal: keys expire when a majority of the clocks show that a day has passed.
#[test]
fn keys_expire_by_the_clocks_of_a_majority() {
    on_three_nodes(async |service, leader, follower| {
        let node = service.running(follower);
        let first = add_name_once(&node, 1).await.expect("the cluster serves");
        for node in [leader, follower] {
            service.machines.set_wall(node, DAY + 1_000);
        }
        sleep(Duration::from_secs(20)).await;
        let second = add_name_once(&node, 1).await.expect("the cluster serves");
        assert_eq!((first.length, second.length), (1, 2));
    });
}

// Goal: if a node's clock was behind at its start and is then set right, time in the log catches up
// with it, and no key expires early because of that.
#[test]
fn clock_that_is_set_right_lets_no_key_expire() {
    run(Plan { first_clock_error_ms: -40 * DAY, ..Plan::lean(1) }, async |service, _| {
        let node = service.running(1);
        let raise = GroupCommand::Raise { to: Versions::known(1), fields: Vec::new() };
        let raise: Call<u32> = node.names().start(Ok(Ask::Command(raise.encoded().into())));
        raise.await.expect("the cluster serves");
        let first = add_name_once(&node, 1).await.expect("the cluster serves");

        service.machines.set_wall(1, 0);
        let mut noted = add_name(&node, 2).await;
        assert!(noted.now < first.now + 60_000, "it may be wrong for a moment");
        for name in 3..12 {
            sleep(Duration::from_secs(60)).await;
            noted = add_name(&node, name).await;
        }
        assert!(service.machines.wall(1).0 - noted.now < 2_000, "time in the log is still behind");
        assert_eq!(add_name_once(&node, 1).await.expect("the cluster serves"), first);
    });
}

// Goal: a follower whose machine was suspended does not answer queries from old information, unless
// the query allows so much lag.
// Method: separate the follower from the others. Its runtime does not notice how much time has
// passed.
#[test]
fn resumed_machine_answers_nothing_that_is_too_old() {
    on_three_nodes(async |service, _, follower| {
        let node = service.running(follower);
        let asked = |lag: &'static str| {
            let query = Queries::Standing { asked: 1 };
            let node = node.clone();
            async move { node.names().answer(&query).stale(lag).deadline("2s").await }
        };
        add_name(&node, 1).await;
        asked("1s").await.expect("the cluster serves");
        Outage::isolation(&*service, follower).begin(&*service, Duration::MAX);
        asked("60s").await.expect("it knows enough by itself");
        service.machines.suspend(follower, Duration::from_secs(3_600));
        let refused = asked("60s").await.expect_err("an hour has passed");
        assert_eq!(refused.code(), Code::TooStale);
        asked("120m").await.expect("it still knows enough for that");
        service.machines.network.heal();
        sleep(Duration::from_secs(60)).await;
        asked("1s").await.expect("the cluster serves");
    });
}
