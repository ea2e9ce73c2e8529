//! Tests of nodes whose disk stalls, and of leaders that hand over because their node is about to
//! end.

use std::{cell::Cell, rc::Rc, time::Duration};

use tokio::{
    task::spawn_local,
    time::{Instant, sleep},
};

use super::{
    lean::{add_name, on_three_nodes},
    settings::doctor,
};
use crate::testing::virtual_time::{
    name_list::command,
    search::{plan::LEAN_ELECTION_TIMEOUT, program::NAMES},
};

// Goal: a leader whose disk stalls hands over to a node with a good disk, and calls continue. When
// the disk is good again, all nodes have the same state.
// Method: each sync of the leader's disk takes a minute. Check every second which node leads.
#[test]
fn leader_whose_disk_stalls_hands_over() {
    on_three_nodes(async |service, leader, follower| {
        let node = service.running(follower);
        add_name(&node, 1).await;
        service.machines.disk(leader).set_sync_delay(Duration::from_secs(60));
        // The first write keeps the disk busy, and the second one has to wait.
        add_name(&node, 2).await;
        add_name(&node, 3).await;
        let began = Instant::now();
        while service.leader(NAMES) == Some(leader) {
            assert!(began.elapsed() < LEAN_ELECTION_TIMEOUT * 2, "it still leads");
            sleep(Duration::from_secs(1)).await;
        }
        assert!(service.host(leader).is_some(), "it is running");
        let began = Instant::now();
        add_name(&node, 4).await;
        assert!(began.elapsed() < Duration::from_secs(2), "the others do not wait for it");

        service.machines.disk(leader).set_sync_delay(Duration::ZERO);
        sleep(Duration::from_secs(180)).await;
        let states = service.states().await;
        assert_eq!(states.len(), 3);
        assert!(states.iter().all(|state| state.names() == [1, 2, 3, 4]), "{states:?}");
    });
}

// Goal: a follower whose disk stalls still ends its calls in time, and `doctor` names the disk.
// Method: its disk is fast and idle, and then takes ten minutes for each sync.
#[test]
fn follower_whose_disk_stalls_keeps_answering() {
    on_three_nodes(async |service, leader, follower| {
        let node = service.running(follower);
        add_name(&node, 1).await;
        sleep(LEAN_ELECTION_TIMEOUT).await;
        service.machines.disk(follower).set_sync_delay(Duration::from_secs(600));
        for name in 2..=5 {
            let began = Instant::now();
            let result = node.names().apply(&command(name, 0)).deadline("2s").await;
            assert!(began.elapsed() < Duration::from_secs(3), "a call ends late: {result:?}");
        }
        sleep(LEAN_ELECTION_TIMEOUT).await;
        let findings = doctor(&service, leader).await;
        assert!(findings.contains(&format!("the disk of node {follower} stalls")), "{findings}");
    });
}

// Goal: a node that is about to end hands over its leadership, and no call is delayed. Each call
// takes a small part of an election timeout.
// Method: four callers on all three nodes. The leader resigns, and then the next leader.
#[test]
fn call_takes_no_longer_while_the_lead_is_handed_over() {
    on_three_nodes(async |service, _, _| {
        let over = Rc::new(Cell::new(false));
        let slowest = Rc::new(Cell::new(Duration::ZERO));
        let caller = |number: u64| {
            let node = service.running(number % 3 + 1);
            let over = Rc::clone(&over);
            let slowest = Rc::clone(&slowest);
            spawn_local(async move {
                let mut calls = 0;
                while !over.get() {
                    let began = Instant::now();
                    add_name(&node, number << 32 | calls).await;
                    slowest.set(slowest.get().max(began.elapsed()));
                    calls += 1;
                    sleep(Duration::from_millis(20)).await;
                }
                calls
            })
        };
        let callers: Vec<_> = (0..4).map(caller).collect();
        // Two nodes resign. They do not lead again, so the third one would have no node to hand
        // over to.
        for _ in 0..2 {
            sleep(Duration::from_secs(2)).await;
            let leader = service.leader(NAMES).expect("one of three leads");
            let group =
                service.running(leader).shared().catalog.group(NAMES).expect("it is hosted");
            assert!(group.resign().await.unwrap_or_default(), "node {leader} hands over");
            assert_ne!(service.leader(NAMES), Some(leader));
        }
        sleep(Duration::from_secs(2)).await;
        over.set(true);
        let mut calls = 0;
        for caller in callers {
            calls += caller.await.expect("every call is answered");
        }
        assert!(calls > 400, "only {calls} calls");
        let longest = LEAN_ELECTION_TIMEOUT / 10;
        assert!(slowest.get() < longest, "a call took {:?}, of {longest:?}", slowest.get());
        eprintln!("{calls} calls, the slowest {:?}", slowest.get());
    });
}
