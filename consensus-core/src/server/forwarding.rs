//! The server of a region on a node without a current replica. Its client stays the same while
//! replicas come and go, so a command that is in flight is still applied once.

use std::mem;

use super::{Effect, Effects, Event, NewReplica, Now, Route, Server, State};
use crate::{
    contract::membership::voters::NodeId,
    state::replica::{AnyReplica, Versions},
};

pub(super) struct Forwarding {
    leader: Option<NodeId>,
    /// An empty replica with the group's versions.
    rules: Box<AnyReplica>,
}

impl<C, R> Server<C, R> {
    /// Returns whether this node has a replica.
    pub fn has_replica(&self) -> bool {
        !matches!(self.state, State::Absent)
    }

    /// Returns whether queries go to other nodes.
    pub fn is_forwarding(&self) -> bool {
        self.forwarding.is_some()
    }

    /// Returns the node that gets commands.
    pub fn leader(&self) -> Option<NodeId> {
        self.client.leader()
    }

    /// Returns a replica with the versions and the settings that the group uses.
    #[inline]
    pub fn rules(&self) -> &AnyReplica {
        self.forwarding.as_ref().map_or(&self.replica, |it| &it.rules)
    }

    /// Returns the node that must get commands. Only the protocol can make this node the leader.
    pub(super) fn chosen_leader(&self) -> Option<NodeId> {
        let here = Some(self.config.node);
        let reported = self.forwarding.as_ref().and_then(|it| it.leader);
        reported
            .filter(|_| reported != here && self.protocol_leader != here)
            .or(self.protocol_leader)
    }

    pub(super) fn on_forward(
        &mut self,
        now: Now<'_>,
        route: Option<Box<Route>>,
        out: &mut Effects<C, R>,
    ) {
        self.client.set_local(route.is_none().then_some(self.config.node));
        self.client.reach(route.as_ref().and_then(|it| it.reachable));
        self.forwarding = route.map(|route| {
            // While the versions are unknown, only the leader refuses a new command.
            let lenient = Versions { program: self.replica.program().version(), ..Versions::FIRST };
            let (versions, lifetime) = route.rules.unwrap_or((lenient, self.config.key_lifetime));
            Forwarding {
                leader: route.leader,
                rules: self.replica.without_data(versions, lifetime),
            }
        });
        self.on_route(now, self.protocol_leader, out);
    }

    pub(super) fn on_replace(
        &mut self,
        now: Now<'_>,
        new: Option<Box<NewReplica>>,
        out: &mut Effects<C, R>,
    ) {
        let (mut config, is_absent) = (self.config.clone(), new.is_none());
        let empty = || NewReplica {
            state: self.replica.without_data(Versions::FIRST, config.key_lifetime),
            is_restoring: false,
            divergence: None,
        };
        let new = new.map_or_else(empty, |it| *it);
        (config.is_restoring, config.divergence) = (new.is_restoring, new.divergence);
        let old = mem::replace(self, Self::new(config, new.state, out));
        (self.client, self.unsent.client) = (old.client, old.unsent.client);
        (self.releases, self.forwarding) = (old.releases, old.forwarding);
        if is_absent {
            self.state = State::Absent;
        }
        if old.replica.applied().0 > 0 {
            out.push(Effect::Free(old.replica));
        }
        out.extend(
            [Event::CaughtUp(false), Event::Transactions(Default::default())].map(Effect::Note),
        );
        self.report_stopped(out);
        // The former replica answers no query any more.
        self.client.set_local(None);
        self.client.set_local((!is_absent && !self.is_forwarding()).then_some(self.config.node));
        self.on_route(now, None, out);
    }
}
