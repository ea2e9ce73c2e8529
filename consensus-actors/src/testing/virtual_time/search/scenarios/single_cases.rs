//! Tests of single cases that random faults rarely cause.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Outcome, WallTime,
    client::{Attempt, Attempted, Request},
    codec::Encode,
    replica::{Body, Envelope},
};
use tokio::{task::spawn_local, time::sleep};

use super::lean::{add_name, add_name_once, on_three_nodes};
use crate::{
    base::error::Code,
    config::constants::COMMAND_BYTES_MAX,
    group::replica::{Mail, Origin},
    replicated::client::Client,
    testing::virtual_time::{
        faults::Cluster,
        name_list::{NameList, command},
        search::service::{Host, node_id},
    },
};

/// Hosts one more list of names on a node.
async fn host_list(host: &Host, group: &str) -> Client<NameList> {
    host.handles.node.host::<NameList>(group).await.expect("the name is free")
}

// Goal: a node with a fast clock gives no entry of the log a later time than the leader's clock.
// Otherwise the sessions and keys of all clients would expire.
#[test]
fn fast_clock_of_a_follower_changes_no_timestamp() {
    on_three_nodes(async |service, leader, follower| {
        service.machines.set_wall(follower, 30 * 24 * 3_600 * 1_000);
        let node = service.running(follower);
        for name in 1..10 {
            let added = add_name(&node, name).await;
            assert!(added.now <= service.machines.wall(leader).0, "the time in the log is ahead");
        }
    });
}

// Goal: a request that is too large for a client is also refused from a peer, and one that fits is
// accepted.
// Method: the leader's replica receives two requests as from a peer, which differ only in length.
#[test]
fn oversized_request_of_a_peer_is_refused() {
    on_three_nodes(async |service, leader, follower| {
        let node = service.running(leader);
        let from = node_id(follower);
        for (name, padding) in [(1, COMMAND_BYTES_MAX + 2_048), (2, 2_048)] {
            let encoded = rmp_serde::to_vec_named(&command(name, padding)).expect("it encodes");
            let key = Bytes::copy_from_slice(&[name as u8]);
            let body = Body::Keyed { key, digest: u128::from(name), command: encoded.into() };
            let envelope = Envelope { at: WallTime(0), body };
            let request = Request::Propose(envelope.encoded().into());
            let attempted = Attempted { attempt: Attempt(name), request };
            node.names().addr().do_send(Mail::Requests(Origin::Peer(from), vec![attempted]));
        }
        sleep(Duration::from_secs(20)).await;
        for state in service.states().await {
            assert_eq!(state.names(), [2]);
        }
        assert!(service.nodes().into_iter().all(|node| service.host(node).is_some()));
    });
}

// Goal: if a node is restarted, the leader's answer to a request of the former run is not taken for
// an answer to the new run.
// Method: both runs make the same kind of call, so that they could number their attempts alike. The
// leader lacks a majority until the second run, so it can answer the first request only then.
#[test]
fn response_to_an_earlier_run_is_ignored() {
    on_three_nodes(async |service, leader, follower| {
        // This write keeps the follower's disk busy, so that the next one has to wait.
        service.machines.disk(follower).set_sync_delay(Duration::from_secs(60));
        add_name_once(&service.running(leader), 1).await.expect("all nodes run");
        sleep(Duration::from_secs(1)).await;
        let third = service.nodes().into_iter().find(|node| ![leader, follower].contains(node));
        service.machines.crash(third.expect("there are three"), false);
        let former = service.running(follower);
        let asking = spawn_local(async move { add_name_once(&former, 2).await });
        sleep(Duration::from_secs(1)).await;
        service.machines.crash(follower, false);
        service.machines.disk(follower).set_sync_delay(Duration::ZERO);
        let error = asking.await.expect("it ends").expect_err("its node has died");
        assert_eq!((error.code(), error.outcome()), (Code::Stopping, Outcome::Unknown));

        service.bring_back(follower).await;
        let next = service.running(follower);
        assert_eq!(add_name_once(&next, 3).await.expect("two of three serve").of, 3);
        sleep(Duration::from_secs(5)).await;
        for state in service.states().await {
            assert_eq!(state.names(), [1, 2, 3], "the request of the earlier run was not applied");
        }
    });
}

// Goal: a node can host a hundred groups, which share its journal, links and clock. If the node
// crashes, all groups that it led continue.
#[test]
fn hundred_groups_go_on_without_a_node() {
    const GROUPS: usize = 100;
    on_three_nodes(async |service, leader, follower| {
        let names: Vec<String> = (0..GROUPS).map(|number| format!("group-{number}")).collect();
        let mut clients = Vec::new();
        for name in &names {
            let mut of_all = BTreeMap::new();
            for node in service.nodes() {
                of_all.insert(node, host_list(&service.running(node), name).await);
            }
            clients.push(of_all);
        }
        let write_all = async |from: u64, name: u64| {
            let writing: Vec<_> = clients
                .iter()
                .map(|of_all| {
                    let client = of_all[&from].clone();
                    spawn_local(
                        async move { client.apply(&command(name, 0)).deadline("60s").await },
                    )
                })
                .collect();
            let mut lengths = Vec::new();
            for written in writing {
                lengths.push(written.await.expect("it ends").expect("the group serves").length);
            }
            lengths
        };
        assert_eq!(write_all(follower, 1).await, [1; GROUPS]);
        service.machines.crash(leader, false);
        assert_eq!(write_all(follower, 2).await, [2; GROUPS]);
    });
}

// Goal: a group can be stopped on one node. Its calls there end, and all else goes on.
#[test]
fn stopped_group_leaves_the_others_running() {
    on_three_nodes(async |service, _, follower| {
        let mut clients = BTreeMap::new();
        for node in service.nodes() {
            clients.insert(node, host_list(&service.running(node), "other").await);
        }
        let stopped = clients.remove(&follower).expect("it is hosted");
        stopped.apply(&command(1, 0)).deadline("60s").await.expect("the group serves");

        let running = service.running(follower);
        running.shared().groups.stop("other");
        let error = stopped.apply(&command(2, 0)).await.expect_err("the group has stopped");
        assert_eq!(error.code(), Code::Stopping);
        assert!(running.shared().groups.find("other").is_none());
        let again = running
            .handles
            .node
            .host::<NameList>("other")
            .await
            .expect_err("it would lack its log");
        assert!(again.message().contains("restart the node"), "{again}");

        let (_, elsewhere) = clients.pop_first().expect("two are left");
        assert_eq!(
            elsewhere.apply(&command(3, 0)).deadline("60s").await.expect("two serve").length,
            2
        );
        add_name(&running, 1).await;
    });
}

// Goal: if a peer loses power, the other nodes keep a connection on which nothing will ever arrive,
// not even its end. However many such connections there were, the next one is accepted.
#[test]
fn power_losses_use_up_no_connections() {
    on_three_nodes(async |service, _, follower| {
        for _ in 0..80 {
            service.machines.crash(follower, true);
            service.bring_back(follower).await;
            sleep(Duration::from_secs(3)).await;
        }
        add_name(&service.running(follower), 1).await;
    });
}
