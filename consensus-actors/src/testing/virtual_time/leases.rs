//! Tests of queries that are answered by a lease.

use std::time::Duration;

use tokio::{task::spawn_local, time::sleep};

use super::{
    name_list::Queries,
    paused,
    random::Random,
    single_cases::{add_name, start_cluster, stop_all},
    world::World,
};
use crate::base::error::Code;

// Goal: RAFT-P18, L3: a leader that was paused while another one was elected answers no query from
// its old lease. Before the pause, it answered such queries without contact to other nodes.
// Method: the other nodes are paused while the leader answers from its lease. Then the leader is
// paused and receives a query. It continues after another node has written.
#[test]
fn paused_leader_does_not_read_from_an_old_lease() {
    paused(async {
        let world = World::new(3, Random::new(0));
        world.lease.set(true);
        let (world, leader, _) = start_cluster(world).await;
        let old = world.running_node(leader).expect("the node is running");
        add_name(&old, 1).await;
        sleep(Duration::from_secs(3)).await;
        let others: Vec<u64> = world.ids().into_iter().filter(|node| *node != leader).collect();

        // The other nodes are paused, so the leader answers without contact to them.
        for node in &others {
            let other = world.running_node(*node).expect("the node is running");
            other.run_state.pause_actors(Duration::from_secs(2));
        }
        let query = Queries::Standing { asked: 2 };
        let asked = old.client.answer(&query).lease().deadline("1s").await;
        assert_eq!(asked.expect("the lease holds").length, 1);
        sleep(Duration::from_secs(10)).await;

        let leader = world.leader().expect("they have a majority");
        let old = world.running_node(leader).expect("the node is running");
        old.run_state.pause_actors(Duration::from_secs(60));
        let client = old.client.clone();
        let asked = spawn_local(async move {
            sleep(Duration::from_secs(50)).await;
            client.answer(&Queries::Standing { asked: 3 }).lease().deadline("60s").await
        });
        sleep(Duration::from_secs(30)).await;
        let other = world.ids().into_iter().find(|node| *node != leader);
        let other = other.expect("there are three");
        let other = world.running_node(other).expect("the node is running");
        add_name(&other, 2).await;
        assert_ne!(world.leader(), Some(leader), "another leads a later term");
        let standing = asked.await.expect("it ends").expect("the cluster serves");
        assert_eq!(standing.length, 2, "it saw what was written before it was asked");
        stop_all(&world);
    });
}

// Goal: if the members of a group keep no leases, a query that needs one is refused at once.
#[test]
fn group_without_leases_refuses_reads_by_lease() {
    paused(async {
        let (world, leader, follower) = start_cluster(World::new(3, Random::new(0))).await;
        for node in [leader, follower] {
            let node = world.running_node(node).expect("the node is running");
            let asked = node.client.answer(&Queries::Standing { asked: 1 }).lease().await;
            assert_eq!(asked.expect_err("leases are off").code(), Code::NoLeases);
        }
        stop_all(&world);
    });
}
