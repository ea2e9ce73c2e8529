//! Scenarios in which a node or a client reads from regions that it knows too little about.

use std::time::Duration;

use consensus_actors::Code;
use tokio::time::sleep;

use super::run;
use crate::{
    config::sharding::Sharding,
    testing::virtual_time::{
        machines::client_machine,
        network::PartitionMode,
        search::{
            callers::{account, connect},
            operator::split_at,
            overload::{Bottlenecks, callers::shop},
            plan::Plan,
            rest::eventually,
        },
    },
};

fn sharded_plan() -> Plan {
    Plan { sharding: Sharding::Range, ..Plan::calm(3) }
}

// Goal: a node that has missed the first split does not call a valid token foreign. Its caller would
// take that for final, although the read succeeds once the node reaches its peers.
#[test]
fn token_stays_valid_on_a_node_that_has_missed_a_split() {
    run(sharded_plan(), async |service, _| {
        let key = service.keys().pop().expect("the plan has keys");
        let informed = service.await_host(1).await;
        let cut_off = service.await_host(3).await;
        let on_informed = account(&service, &informed.handles.families, key);
        let on_cut_off = account(&service, &cut_off.handles.families, key);
        let (_, root_token) = on_informed.end().token().await.expect("the cluster serves");

        service.machines.network.partition(&[(1, 3), (3, 1), (2, 3), (3, 2)], PartitionMode::Lose);
        let token = eventually("a split", async || {
            split_at(&service, &informed, key).await;
            let (_, token) = on_informed.end().token().await.map_err(|error| error.to_string())?;
            let has_moved = token.group() != root_token.group();
            has_moved.then_some(token).ok_or_else(|| "the root has the key".to_owned())
        })
        .await;

        // The first deadline passes while the node asks for new routes, and the second one later.
        for deadline in [Duration::from_millis(100), Duration::from_secs(3)] {
            let read = on_cut_off.end().after(token).deadline(deadline).await;
            let error = read.expect_err("the node reaches no peer");
            assert_ne!(error.code(), Code::ForeignToken, "a valid token is refused");
        }
        service.machines.network.heal();
        on_cut_off.end().after(token).deadline("20s").await.expect("the token is valid");
    });
}

// Goal: without leases, a lease read is refused also if it is sent again with new routes.
// Method: the routes of an idle client expire once it knows about a split.
#[test]
fn repeated_lease_read_keeps_its_level() {
    run(sharded_plan(), async |service, _| {
        let key = service.keys().into_iter().rfind(|key| key.family == 0).expect("it has keys");
        split_at(&service, &service.await_host(1).await, key).await;
        sleep(Duration::from_secs(10)).await;
        service.machines.add(client_machine(service.generation));
        let family = connect(&service).await.expect("the nodes accept clients");
        let on_client = account(&service, &[family], key);
        on_client.end().await.expect("the cluster serves");

        sleep(Duration::from_secs(10)).await;
        let refusal = on_client.end().lease().await.expect_err("leases are off");
        assert_eq!(refusal.code(), Code::NoLeases);
    });
}

// Goal: a family that was never split refuses the token of another family.
#[test]
fn token_of_another_family_is_refused() {
    run(sharded_plan(), async |service, _| {
        let families = service.await_host(1).await.handles.families;
        let (_, token) = families[0].at("k00").end().token().await.expect("the cluster serves");
        let read = families[1].at("k00").end().after(token).await;
        assert_eq!(read.map_err(|error| error.code()), Err(Code::ForeignToken));
    });
}

// Goal: a scan of more groups than are read at once sees all earlier writes, on a node that lags.
#[test]
fn scan_of_many_groups_is_linearizable() {
    run(Plan { groups: 18, ..Bottlenecks::USUAL.plan() }, async |service, _| {
        let markets = service.markets();
        for number in 0..10 {
            markets[2].stalls.scan().keys().await.expect("the cluster serves");
            // Node 3 is cut off for so short a time that it still trusts its leaders.
            service.machines.network.partition(&[(1, 3), (2, 3)], PartitionMode::Lose);
            let stall = markets[0].stalls.at(shop(number));
            let sold = stall.sell(String::new()).deadline("200ms").await;
            service.machines.network.heal();
            let page = markets[2].stalls.scan().keys().await.expect("the cluster serves");
            assert!(sold.is_err() || page.items.contains(&shop(number)), "a scan misses a write");
        }
    });
}
