//! Checks what the operator is told is done, at the moment of the answer.
//!
//! Faults may strike while the answer is on its way. So these checks look only at what a running
//! process never loses again.

use consensus_core::{Index, NodeId};

use super::{operator::removal, program::LEDGER, service::Service};
use crate::{
    config::sharding::Sharding,
    node::{
        directory::is_pending,
        operations::membership::{
            changes,
            request::{MemberRole, MembershipRequest},
        },
    },
    testing::virtual_time::faults::Cluster,
};

/// The node that a change brings in, as it was before the request.
pub(super) struct Incoming {
    node: NodeId,
    /// `None` if the node was given up, or has never existed.
    start_count: Option<u64>,
}

impl Incoming {
    pub(super) fn of(service: &Service, change: &MembershipRequest) -> Option<Self> {
        let node = change.incoming_member()?;
        let exists = service.nodes().contains(&node.number());
        Some(Self {
            node,
            start_count: exists.then(|| service.machines.start_count(node.number())),
        })
    }

    /// The node must have its role and the data in all groups.
    pub(super) fn check_serves(&self, service: &Service, change: &MembershipRequest) {
        let id = self.node;
        assert!(self.start_count.is_some(), "{change} is done, but {id} does not exist");
        let has_restarted = self.start_count != Some(service.machines.start_count(id.number()));
        let Some(process) = service.machines.process(id.number()).filter(|_| !has_restarted) else {
            return;
        };
        let node = &process.node.shared;
        let must_vote = !matches!(change, MembershipRequest::Add { role: MemberRole::Learner, .. });
        for (name, group) in node.groups.on_all_nodes() {
            if is_pending(node, &name, &group) {
                continue;
            }
            let members = group.status().membership;
            let has_role = if must_vote { members.is_voter(id) } else { members.is_member(id) };
            assert!(has_role, "{change} is done, but {id} lacks its role in {name}");
            let has_data = match group.eventual().map(|data| data.status()) {
                Some(status) if must_vote => status.is_counted,
                Some(status) => status.is_replica,
                // Other groups may have no entries yet.
                None => name != LEDGER || group.applied() > Index::ZERO,
            };
            assert!(
                has_data || members.is_witness(id),
                "{change} is done, but {id} lacks the data of {name}"
            );
        }
    }
}

/// No region may still count on a drained node, or the next loss could take its majority.
pub(super) fn check_drained(service: &Service, drained: NodeId) {
    // A family that is converted to sharding may begin with a member that is being removed.
    if service.plan.sharding == Sharding::Fixed {
        return;
    }
    let hosts = service.hosts();
    let states = hosts.iter().filter_map(|host| host.shared().directory.as_ref()?.state());
    for state in states.filter(|state| state.members().is_retired(drained)) {
        for region in state.regions().regions.values() {
            let name = &region.name;
            assert!(region.replica_on(drained).is_none(), "{name} has the removed {drained}");
        }
    }
    // Some replica must know what the map says. It may be on any node.
    if hosts.len() < service.nodes().len() {
        return;
    }
    let mut regions = hosts[0].shared().groups.all();
    regions.retain(|_, group| group.is_placed() && group.is_routed());
    for name in regions.keys() {
        let mut replicas =
            Vec::from_iter(hosts.iter().filter_map(|host| host.shared().groups.find(name)));
        replicas.retain(|group| group.has_replica());
        let is_counted_on = replicas.len() >= 3
            && replicas.iter().all(|group| {
                group.log.status.has_caught_up() && group.status().membership.is_voter(drained)
            });
        assert!(!is_counted_on, "{drained} is drained, but still votes in {name}");
    }
}

/// A removal must promise to survive a failure only if the other nodes can then elect a leader.
pub(super) async fn check_margin(service: &Service) {
    let Some((phase1, _)) = service.plan.quorums else { return };
    let host = service.hosts().swap_remove(0);
    let change = removal(host.id);
    let preview = host.try_ask(async move |node| changes::preview(&node, &change, None).await);
    // A refusal promises nothing.
    let Some(Ok(answer)) = preview.await else { return };
    let left_after_failure = service.nodes().len() as u64 - 2;
    let is_true = left_after_failure >= phase1 || !answer.effect.contains("survives");
    assert!(is_true, "an election needs {phase1} nodes, but {}", answer.effect);
}
