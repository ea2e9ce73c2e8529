//! Tests of queries that are answered by a lease.

use std::time::Duration;

use tokio::{task::spawn_local, time::sleep};

use super::{
    lean::{add_name, on_three_nodes},
    run,
};
use crate::{
    base::error::Code,
    testing::virtual_time::{
        name_list::Queries,
        search::{plan::Plan, program::NAMES},
    },
};

// Goal: RAFT-P18, L3: a leader that was paused while another one was elected answers no query from
// its old lease. Before the pause, it answered such queries without contact to other nodes.
// Method: the other nodes are paused while the leader answers from its lease. Then the leader is
// paused and receives a query. It continues after another node has written.
#[test]
fn paused_leader_does_not_read_from_an_old_lease() {
    run(Plan { has_leases: true, ..Plan::lean(3) }, async |service, _| {
        let leader = service.await_leader(NAMES).await;
        let old = service.running(leader);
        add_name(&old, 1).await;
        sleep(Duration::from_secs(3)).await;
        let others: Vec<u64> = service.others(leader);

        // The other nodes are paused, so the leader answers without contact to them.
        for node in &others {
            let other = service.running(*node);
            other.process.run_state.pause_actors(Duration::from_secs(2));
        }
        let query = Queries::Standing { asked: 2 };
        let asked = old.names().answer(&query).lease().deadline("1s").await;
        assert_eq!(asked.expect("the lease holds").length, 1);
        sleep(Duration::from_secs(10)).await;

        let leader = service.leader(NAMES).expect("they have a majority");
        let old = service.running(leader);
        old.process.run_state.pause_actors(Duration::from_secs(60));
        let client = old.names();
        let asked = spawn_local(async move {
            sleep(Duration::from_secs(50)).await;
            client.answer(&Queries::Standing { asked: 3 }).lease().deadline("60s").await
        });
        sleep(Duration::from_secs(30)).await;
        let other = service.running(service.others(leader)[0]);
        add_name(&other, 2).await;
        assert_ne!(service.leader(NAMES), Some(leader), "another leads a later term");
        let standing = asked.await.expect("it ends").expect("the cluster serves");
        assert_eq!(standing.length, 2, "it saw what was written before it was asked");
    });
}

// Goal: if the members of a group keep no leases, a query that needs one is refused at once.
#[test]
fn group_without_leases_refuses_reads_by_lease() {
    on_three_nodes(async |service, leader, follower| {
        for node in [leader, follower] {
            let node = service.running(node);
            let asked = node.names().answer(&Queries::Standing { asked: 1 }).lease().await;
            assert_eq!(asked.expect_err("leases are off").code(), Code::NoLeases);
        }
    });
}
