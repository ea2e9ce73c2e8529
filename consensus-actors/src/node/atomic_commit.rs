//! Starts this node's roles for transactions whose decisions are stored outside of groups.

use std::{collections::BTreeMap, sync::Arc};

use actix::Actor;
use consensus_core::{
    Members,
    atomic_commit::{Transactions, paxos_commit, three_phase},
};

use super::host::NodeActor;
use crate::{
    clock,
    config::table::{ELECTION_TIMEOUT, HEARTBEAT},
    error::Result,
    group::{
        role::{Labels, RoleContext},
        role_slot::RoleSlot,
    },
    transaction::atomic_commit::{
        BranchHost, CommitRoles, RoleEffectSink, RoleInput, RoleRequests,
    },
    transport::{Arena, GroupReceiver},
};

impl NodeActor {
    /// Starts the roles of all protocols, if this node has founded the cluster.
    pub(super) fn start_atomic_commit(&mut self) -> Result {
        let founders = Members::new(self.founders.keys().copied());
        let Some(founders) = founders.filter(|it| it.is_voter(self.settings.id)) else {
            return Ok(());
        };
        self.start_commit_roles::<paxos_commit::Role>(&founders)?;
        self.start_commit_roles::<three_phase::Role>(&founders)
    }

    fn start_commit_roles<R: CommitRoles>(&mut self, founders: &Members) -> Result {
        let home = R::home();
        let (retry, timeout) =
            (self.settings.get(&HEARTBEAT) * 2, self.settings.get(&ELECTION_TIMEOUT) * 2);
        let config = R::configure(self.settings.id, founders, retry, timeout);
        let (process, durable) = self.recover::<Transactions<R>>(config, "transactions", home)?;
        let slot = Arc::new(RoleSlot::empty());
        self.records.register(home, Arc::clone(&slot) as _);
        let host = BranchHost {
            clock: self.time.clone(),
            roles: Arc::clone(&slot) as Arc<dyn RoleRequests>,
            services: Arc::downgrade(&self.transactions),
            prepared: BTreeMap::new(),
            waiting: BTreeMap::new(),
            last_ticket: 0,
        };
        let host = host.start();
        self.transactions.add_branch_host(home, host.clone());
        let sink = Box::new(RoleEffectSink {
            records: self.records.clone(),
            links: self.links.clone(),
            arena: Arena::default(),
            host,
        });
        let labels = Labels { node: self.settings.id, group: "transactions".into() };
        RoleContext::start(process, Arc::clone(&slot), self.time.clone(), durable, sink, labels);
        self.commit_roles.push(Arc::clone(&slot) as Arc<dyn RoleRequests>);
        let receiver = Arc::new(RoleInput(slot));
        self.dispatch.add(home, Arc::clone(&receiver) as Arc<dyn GroupReceiver>);
        self.clock.do_send(clock::Register(receiver));
        Ok(())
    }
}
