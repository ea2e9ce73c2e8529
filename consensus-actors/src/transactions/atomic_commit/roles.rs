//! The actor for a node's roles in atomic commit, and its connections to the journal and to peers.

use std::{sync::Arc, time::Duration, vec::Drain};

use actix::Addr;
use consensus_core::{
    Address, GroupId, Input, Members, NodeId, Process, Status, Token,
    atomic_commit::{CommitRole, HostControl, Report, Transactions, paxos_commit, three_phase},
    codec::{Decode, DecodeError, Encode},
    colocated_roles::Colocated,
    server::ProtocolOutput,
    snapshot::Order,
};

use super::branch_host::{BranchHost, Reported};
use crate::{
    base::clock::TickReceiver,
    group::{
        role::{EffectSink, Hosted, RoleActor, RoleContext},
        role_slot::{InputSink, RoleSlot},
    },
    net::transport::{Arena, GroupReceiver, Item, Links, send_all},
    storage::journal::{Durability, Records},
};

/// A protocol for atomic commit, as a node hosts it.
pub(crate) trait CommitRoles:
    CommitRole<Message: Encode + Decode + Unpin, Record: Unpin, Common: Unpin> + Unpin
{
    /// Returns the configuration of the roles of node `id`. Unanswered messages are sent again
    /// after `retry`. After `timeout`, another node takes over.
    fn configure(
        id: NodeId,
        acceptors: &Members,
        retry: Duration,
        timeout: Duration,
    ) -> Self::Common;
}

impl CommitRoles for paxos_commit::Role {
    fn configure(
        id: NodeId,
        acceptors: &Members,
        retry: Duration,
        timeout: Duration,
    ) -> paxos_commit::Config {
        let config = paxos_commit::Config::builder(id, acceptors.clone());
        let config = config.retry(retry).timeout(timeout).build();
        config.expect("a heartbeat is well below the election timeout")
    }
}

impl CommitRoles for three_phase::Role {
    fn configure(
        id: NodeId,
        _: &Members,
        retry: Duration,
        timeout: Duration,
    ) -> three_phase::Config {
        let config = three_phase::Config::builder(id).retry(retry).timeout(timeout).build();
        config.expect("a heartbeat is well below the election timeout")
    }
}

impl<R: CommitRoles> Hosted for Transactions<R> {
    fn start(role: Colocated, context: Box<RoleContext<Self>>, first: bool) {
        RoleActor::<Self, Colocated>::launch(role, context, first)
    }
}

impl<R: CommitRoles> Durability for RoleSlot<Transactions<R>> {
    fn persisted(&self, upto: Token) {
        self.send([Input::Persisted { upto }]);
    }

    /// Does nothing: records wait until there is space.
    fn storage_full(&self, _: bool) {}

    fn make_room(&self) {
        self.send([Input::Control(HostControl::MakeRoom)]);
    }
}

/// Receives requests for the roles. It hides which protocol the slot uses.
pub(crate) trait RoleRequests: Send + Sync {
    /// Sends a request to the roles.
    fn request(&self, control: HostControl);

    /// Stops the roles.
    fn close(&self);
}

impl<R: CommitRoles> RoleRequests for RoleSlot<Transactions<R>> {
    fn request(&self, control: HostControl) {
        self.send([Input::Control(control)]);
    }

    fn close(&self) {
        self.end_actors();
    }
}

/// Delivers messages and ticks to the roles.
pub(crate) struct RoleInput<R: CommitRoles>(pub(crate) Arc<RoleSlot<Transactions<R>>>);

impl<R: CommitRoles> GroupReceiver for RoleInput<R> {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let input = |item: Item| Ok(Input::Receive { from, message: item.into_message()? });
        self.0.send(items.into_iter().map(input).collect::<Result<Vec<_>, _>>()?);
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

impl<R: CommitRoles> TickReceiver for RoleInput<R> {
    fn tick(&self) {
        if !self.0.is_at_rest() {
            self.0.send([Input::Tick]);
        }
    }
}

/// Carries out the effects of the roles.
pub(crate) struct RoleEffectSink {
    /// The id that the journal and the messages use.
    pub(crate) home: GroupId,
    pub(crate) records: Records,
    pub(crate) links: Links,
    pub(crate) arena: Arena,
    pub(crate) host: Addr<BranchHost>,
}

impl<R: CommitRoles> EffectSink<Transactions<R>> for RoleEffectSink {
    fn persist(
        &mut self,
        records: &[(Token, <Transactions<R> as Process>::Record)],
    ) -> Option<Token> {
        self.records.append(self.home, records)
    }

    fn send(&mut self, messages: Drain<'_, (Address, <Transactions<R> as Process>::Message)>) {
        send_all(&self.links, &mut self.arena, self.home, messages);
    }

    fn deliver(&mut self, decisions: Vec<ProtocolOutput>) {
        for decision in decisions {
            match decision {
                ProtocolOutput::Apply(reports) => {
                    let reports = reports.filter_map(|report| Report::read(&report));
                    for report in reports {
                        self.host.do_send(Reported(report));
                    }
                }
                ProtocolOutput::Answer { ticket, .. } => {
                    self.host.do_send(Reported(Report::Answer(ticket, None)));
                }
                // Transactions have no leader, no reads at an index and no snapshots.
                ProtocolOutput::ReadReady { .. }
                | ProtocolOutput::Done { .. }
                | ProtocolOutput::TakeSnapshot(_)
                | ProtocolOutput::DeclineSnapshot
                | ProtocolOutput::Notice(_)
                | ProtocolOutput::RestoreSnapshot(_)
                | ProtocolOutput::Route { .. } => {}
            }
        }
    }

    fn order(&mut self, _: Order) {}

    fn compact(&mut self, before: Token) {
        self.records.compact(self.home, before);
    }

    fn publish(&mut self, _: Status) {}
}
