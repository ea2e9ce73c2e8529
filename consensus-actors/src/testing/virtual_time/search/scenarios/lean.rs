//! What the scenarios on a lean cluster share. They make all calls themselves, and may leave their
//! faults in force.

use std::rc::Rc;

use consensus_actors::Result;

use super::run;
use crate::testing::virtual_time::{
    faults::Cluster,
    name_list::{NameList, Standing, command},
    search::{
        name_calls::state_on,
        plan::Plan,
        program::NAMES,
        rest::eventually,
        service::{Host, Service},
    },
};

/// Runs a scenario on three nodes. It gets the leader of the list of names, and a follower.
pub(super) fn on_three_nodes(scenario: impl AsyncFnOnce(Rc<Service>, u64, u64) + 'static) {
    run(Plan::lean(3), async |service, _| {
        let leader = service.await_leader(NAMES).await;
        let follower = service.others(leader)[0];
        scenario(service, leader, follower).await;
    });
}

pub(super) async fn add_name(host: &Host, name: u64) -> Standing {
    host.names().apply(&command(name, 0)).deadline("30s").await.expect("the cluster serves")
}

pub(super) async fn add_name_once(host: &Host, name: u64) -> Result<Standing> {
    host.names().apply(&command(name, 0)).key(format!("key-{name}")).deadline("60s").await
}

impl Service {
    #[track_caller]
    pub(in super::super) fn running(&self, node: u64) -> Host {
        self.host(node).expect("the node is running")
    }

    pub(super) fn others(&self, node: u64) -> Vec<u64> {
        self.nodes().into_iter().filter(|other| *other != node).collect()
    }

    /// Starts a node that is down, and waits until its program has hosted everything.
    pub(in super::super) async fn bring_back(self: &Rc<Self>, node: u64) {
        self.restart(node);
        self.await_host(node).await;
    }

    pub(super) async fn await_leader(&self, group: &str) -> u64 {
        let elected = async || self.leader(group).ok_or_else(|| format!("{group} has no leader"));
        eventually("an election", elected).await
    }

    /// Returns the list of names on each running node.
    pub(super) async fn states(&self) -> Vec<NameList> {
        let mut states = Vec::new();
        for host in self.hosts() {
            states.push(state_on(&host).await.expect("the replica runs"));
        }
        states
    }
}
