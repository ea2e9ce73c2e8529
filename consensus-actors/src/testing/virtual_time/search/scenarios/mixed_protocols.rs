//! Initial nodes whose programs name different protocols for one group.

use std::time::Duration;

use consensus_actors::{eventual::Counter, prelude::*};
use tokio::time::sleep;

use super::lean::on_three_nodes;
use crate::{config::protocols::Protocol, testing::virtual_time::search::service::Service};

/// A state that every protocol can replicate.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual)]
struct Door {
    visits: Counter,
}

#[replicated]
impl Door {
    #[command]
    fn visit(&mut self, cx: &mut Cx) -> i64 {
        self.visits.add(cx, 1)
    }

    #[query]
    fn visits(&self) -> i64 {
        self.visits.value()
    }
}

async fn host_door(service: &Service, node: u64, protocol: Protocol) -> DoorClient {
    let process = service.await_host(node).await.process;
    let node = process.node.clone();
    let hosted = process.run(async move { node.host::<Door>("door").protocol(protocol).await });
    hosted.await.expect("the node runs").expect("the name is free")
}

/// Checks that the two nodes with the protocol `of_majority` serve, and the third does not.
fn check_only_majority_serves(of_majority: Protocol, of_minority: Protocol) {
    on_three_nodes(async move |service, _, _| {
        let alone = host_door(&service, 3, of_minority).await;
        let door = host_door(&service, 1, of_majority).await;
        host_door(&service, 2, of_majority).await;
        sleep(Duration::from_secs(20)).await;
        let visits = alone.visits().deadline("30s").await;
        assert!(visits.is_err(), "both sides serve");
        assert!(alone.visit().deadline("30s").await.is_err(), "both sides serve");
        assert_eq!(door.visit().deadline("30s").await.expect("a majority agrees"), 1);
        service.running(1).shared().check_membership().expect("it is in the majority");
    });
}

// Goal: if one of three nodes has another protocol, it answers nothing, and the others serve.
#[test]
fn only_the_protocol_of_the_majority_serves() {
    check_only_majority_serves(Protocol::Raft, Protocol::Eventual);
    check_only_majority_serves(Protocol::Eventual, Protocol::Raft);
    check_only_majority_serves(Protocol::Raft, Protocol::MultiPaxos);
    check_only_majority_serves(Protocol::MultiPaxos, Protocol::Raft);
}

// Goal: an eventual node learns that it is in the minority, although it has missed the reports of
// its peers.
// Method: it hosts the group long after them, and does so again after a restart.
#[test]
fn minority_that_hosts_the_group_last_serves_nothing() {
    on_three_nodes(async move |service, _, _| {
        host_door(&service, 1, Protocol::Raft).await;
        host_door(&service, 2, Protocol::Raft).await;
        for _ in 0..2 {
            sleep(Duration::from_secs(20)).await;
            let alone = host_door(&service, 3, Protocol::Eventual).await;
            sleep(Duration::from_secs(10)).await;
            assert!(alone.visit().deadline("30s").await.is_err(), "both sides serve");
            service.reconfigure(3, |_| {}).await;
        }
    });
}
