//! Requests of operators: to transfer the leadership, and to shut a process down.

use std::time::Duration;

use crate::{
    client::{Admin, Answered, Ask, CallError},
    contract::membership::voters::NodeId,
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{fault::Fault, log::Judge},
    },
    server::Input,
    sim::{
        Failure,
        log::{script::FaultEvent, world::World},
        node::host::Caller,
    },
};

impl<P: LogProtocol> World<'_, P> {
    /// Asks a node to transfer the leadership to a given member, or to any. Some requests are sent
    /// twice. A transfer is counted when it succeeds.
    pub(crate) fn ask_for_transfer(&mut self, fault_event: FaultEvent, node: NodeId) {
        let members: Vec<NodeId> = self.judge.membership().members().collect();
        let chosen = members.get(fault_event.pick as usize % members.len().max(1)).copied();
        let names_target = fault_event.pick >> 16 & 3 > 0;
        let to = if names_target { chosen } else { None };
        let asked = to.map_or_else(|| "any member".to_owned(), |to| to.to_string());
        let text = format!("it is asked to transfer the leadership to {asked}");
        self.engine.note_fault(fault_event, node, text);
        for _ in 0..=(fault_event.pick >> 24 & 7) / 7 {
            self.send_admin_request(node, Admin::Transfer { to }, fault_event.lasts);
        }
    }

    /// Asks a process to shut down. It ends when it has transferred its leadership, or cannot.
    pub(crate) fn shut_down(
        &mut self,
        fault_event: FaultEvent,
        node: NodeId,
    ) -> Result<(), Failure> {
        self.engine.note_fault(fault_event, node, "it is asked to shut down");
        self.serve(node, Input::Resign)
    }

    /// Sends an operator's request to a node.
    pub(crate) fn send_admin_request(&mut self, node: NodeId, admin: Admin, time_limit: Duration) {
        self.queue_call(node, Ask::Admin(admin.clone()), Caller::Operator(admin), time_limit);
    }

    /// Records how an operator's request ended.
    pub(crate) fn on_admin_result(&mut self, admin: &Admin, result: &Result<Answered, CallError>) {
        match (admin, result) {
            (Admin::Transfer { .. }, Ok(_)) => self.engine.counts.count(Fault::Transfer),
            (Admin::Change(change), Ok(_) | Err(CallError::Refused(_))) => {
                self.requested_changes.retain(|requested| requested.change != *change);
                if result.is_ok() {
                    self.engine.counts.count(Fault::MembershipChange);
                }
            }
            (Admin::Transfer { .. } | Admin::Change(_), Err(_)) => {}
        }
    }

    /// Counts a transfer that the leader has begun by itself, without a request.
    pub(crate) fn count_own_transfer(&mut self, node: NodeId, before: Option<NodeId>) {
        if before.is_none() && self.host(node).transfer_target().is_some() {
            let stalls = self.host(node).reports_disk_stall();
            self.engine.counts.count(if stalls { Fault::DiskStall } else { Fault::Takeover });
        }
    }
}
