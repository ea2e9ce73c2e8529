//! Starts this node's roles for transactions whose decisions are stored outside of groups.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use consensus_core::{
    GroupId, Members,
    atomic_commit::{Transactions, three_phase},
};

use crate::{
    base::{clock, error::Result, runtime},
    config::table::{ELECTION_TIMEOUT, HEARTBEAT},
    group::{
        role::{Labels, RoleContext},
        role_slot::RoleSlot,
    },
    net::transport::{Arena, GroupReceiver},
    node::hosting::node_actor::NodeActor,
    transactions::atomic_commit::{
        BranchHost, CommitProtocol, CommitRoles, RoleEffectSink, RoleInput, RoleRequests,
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
        #[cfg(test)]
        let process = {
            let mut process = process;
            let mutant = crate::base::known_bugs::KnownBug::of_core();
            consensus_core::internal::set_commit_bug(&mut process, mutant);
            process
        };
        let slot = Arc::new(RoleSlot::empty());
        self.records.register(home, Arc::clone(&slot) as _);
        let host = BranchHost {
            clock: self.time.clone(),
            roles: Arc::clone(&slot) as Arc<dyn RoleRequests>,
            services: Arc::downgrade(&self.transactions),
            prepared: BTreeMap::new(),
            found_in_doubt: VecDeque::new(),
            waiting: BTreeMap::new(),
            last_ticket: 0,
        };
        let host = runtime::start_actor(host);
        self.transactions.add_branch_host(home, host.clone());
        let sink = Box::new(RoleEffectSink {
            home,
            records: self.records.clone(),
            links: self.links.clone(),
            arena: Arena::default(),
            host,
        });
        let labels = Labels { node: self.settings.id, group: "transactions".into() };
        RoleContext::start(process, Arc::clone(&slot), self.time.clone(), durable, sink, labels);
        self.commit_roles.push(Arc::clone(&slot) as Arc<dyn RoleRequests>);
        let receiver = Arc::new(RoleInput(Arc::clone(&slot)));
        self.dispatch.add(home, Arc::clone(&receiver) as Arc<dyn GroupReceiver>);
        self.clock.do_send(clock::Register(receiver));
        Ok(slot)
    }
}
