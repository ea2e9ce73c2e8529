//! Starts this node's roles for transactions whose decisions are stored outside of groups.

use std::sync::Arc;

use actix::Addr;
use consensus_core::{
    Decided, GroupId, Members, SubmitError, Ticket,
    atomic_commit::{HostControl, Report, Transactions, three_phase},
};

use super::host::{ResultSink, Standalone};
use crate::{
    base::{error::Result, runtime},
    config::table::{ELECTION_TIMEOUT, HEARTBEAT},
    group::role_slot::RoleSlot,
    node::hosting::node_actor::NodeActor,
    transactions::atomic_commit::{
        BranchHost, CommitProtocol, CommitRoles, Reported, RoleRequests,
    },
};

impl NodeActor {
    /// Starts the roles of three-phase commit, which has no acceptors.
    pub(in crate::node) fn start_three_phase_commit(&mut self) -> Result {
        let home = CommitProtocol::ThreePhaseCommit.home();
        self.start_commit_roles::<three_phase::Role>(home, &Members::default()).map(drop)
    }

    pub(super) fn start_commit_roles<R: CommitRoles>(
        &mut self,
        home: GroupId,
        acceptors: &Members,
    ) -> Result<Arc<RoleSlot<Transactions<R>>>> {
        let retry = self.settings.get(&HEARTBEAT) * 2;
        let timeout = self.settings.get(&ELECTION_TIMEOUT) * 2;
        let config = R::configure(self.settings.id, acceptors, retry, timeout);
        let (process, durable) = self.recover::<Transactions<R>>(config, "transactions", home)?;
        let slot = Arc::new(RoleSlot::empty());
        let requests: Arc<dyn RoleRequests> = Arc::clone(&slot) as _;
        self.commit_roles.push(Arc::clone(&requests));
        let host = BranchHost::new(self.time.clone(), requests, Arc::downgrade(&self.transactions));
        let host = runtime::start_actor(host);
        self.transactions.add_branch_host(home, host.clone());
        let receiver = self.start_standalone(home, process, durable, &slot, Box::new(host));
        self.dispatch.add(home, receiver);
        Ok(slot)
    }
}

impl<R: CommitRoles> Standalone for Transactions<R> {
    const NAME: &str = "transactions";

    fn make_room() -> HostControl {
        HostControl::MakeRoom
    }
}

impl<R: CommitRoles> ResultSink<Transactions<R>> for Addr<BranchHost> {
    fn on_decided(&mut self, decided: Decided) {
        if let Some(report) = Report::read(&decided) {
            self.do_send(Reported(report));
        }
    }

    fn on_refused(&mut self, ticket: Ticket, _: SubmitError) {
        self.do_send(Reported(Report::Answer(ticket, None)));
    }
}
