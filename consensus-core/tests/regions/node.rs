//! A region on a simulated node: the real server, and the real protocol while there is a replica.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use consensus_core::{
    Effect, Effects, GroupId, Input, LogConfig, LogProtocol, Members, Membership, NodeId, Status,
    Time, Token, WallTime,
    regions::{Led, ReplicaId},
    replica::ClockReading,
    server::{self, NodeView, ProtocolInput, ProtocolOutput, Route},
    snapshot::Order,
    spans::{HandOver, Routes},
};

use crate::callers::{Caller, Slot};

pub(crate) const TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) type Server = server::Server<Caller, NodeId>;

pub(crate) struct Hosted<P: LogProtocol> {
    pub(crate) server: Server,
    pub(crate) roles: Option<Roles<P>>,
    pub(crate) route: Option<Route>,
    pub(crate) led: Option<Led>,
    pub(crate) has_caught_up: bool,
    pub(crate) is_stepping: bool,
    pub(crate) deliveries: Vec<(u64, Slot)>,
    /// The id and the process of its hand-over, and the reply to the last step.
    pub(crate) hand_over: Option<(u64, HandOver, Slot)>,
}

pub(crate) struct Roles<P: LogProtocol> {
    pub(crate) id: ReplicaId,
    pub(crate) process: P,
    pub(crate) orders: Vec<Order>,
    /// The records that a crash loses, and the messages that wait for them.
    pub(crate) unsynced: Vec<(Token, P::Record)>,
    pub(crate) held: Vec<(ReplicaId, P::Message)>,
}

/// What a server asks of its node.
pub(crate) struct View<'a> {
    pub(crate) now: Time,
    pub(crate) members: &'a dyn Fn() -> Membership,
    routes: &'a BTreeMap<GroupId, Arc<Routes>>,
}

pub(crate) fn wall(now: Time) -> WallTime {
    WallTime(1_000_000) + now.since(Time::ZERO)
}

impl NodeView for View<'_> {
    fn clocks(&self, now: Time) -> ClockReading {
        let wall = wall(now);
        ClockReading { wall, steady: wall }
    }

    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)> {
        self.membership()
            .members()
            .map(|member| (member, self.clocks(self.now), self.now))
            .collect()
    }

    fn membership(&self) -> Membership {
        (self.members)()
    }

    fn is_present(&self, _: NodeId) -> bool {
        true
    }

    fn is_paused(&self) -> bool {
        false
    }

    fn find_group(&self, _: &str, key: Option<&str>) -> Option<GroupId> {
        key.map(crate::list::root_of_key)
    }

    fn is_region(&self) -> bool {
        true
    }

    fn routes(&self, root: GroupId) -> Option<Arc<Routes>> {
        self.routes.get(&root).cloned()
    }
}

impl<P: LogProtocol> Hosted<P> {
    pub(crate) fn status(&self) -> Option<(ReplicaId, Status)> {
        self.roles.as_ref().map(|roles| (roles.id, roles.process.status()))
    }

    /// Passes an input to the server, and lets it work.
    pub(crate) fn serve(
        &mut self,
        now: Time,
        routes: &BTreeMap<GroupId, Arc<Routes>>,
        input: server::Input<Caller, NodeId>,
    ) -> server::Effects<Caller, NodeId> {
        let members = || {
            let own = self
                .roles
                .as_ref()
                .map(|roles| roles.process.status().membership)
                .filter(|membership| !membership.is_empty());
            ReplicaId::nodes_of(&own.unwrap_or_else(|| {
                self.led.iter().flat_map(|led| led.voters.clone()).collect::<Members>().into()
            }))
        };
        let view = View { now, members: &members, routes };
        let mut out = Vec::new();
        let now = server::Now { time: now, node: &view };
        self.server.step(now, input, &mut out);
        // A snapshot is taken before the next entry is applied.
        while self.server.has_work() && !matches!(out.last(), Some(server::Effect::TakeSnapshot(_)))
        {
            self.server.step(now, server::Input::Work { commands: 64 }, &mut out);
        }
        self.server.step(now, server::Input::Flush, &mut out);
        out
    }
}

impl<P: LogProtocol> Roles<P> {
    pub(crate) fn start(
        now: Time,
        group: GroupId,
        id: ReplicaId,
        first: Membership,
        records: Vec<(Token, P::Record)>,
        seed: u64,
    ) -> Self {
        let mut config = LogConfig::new(id.member(), group, first);
        config.election_timeout = TIMEOUT;
        config.heartbeat = TIMEOUT / 3;
        config.seed = seed;
        config.reads_from = seed >> 2;
        config.rests = false;
        config.snapshot_entries = 10 + seed % 100;
        config.tail_entries = seed % 7;
        let process = P::recover(P::configure(&config).unwrap(), now, records).unwrap();
        Self { id, process, orders: Vec::new(), unsynced: Vec::new(), held: Vec::new() }
    }

    /// Returns the outputs for the server, and adds the messages that can leave to `sent`.
    pub(crate) fn step(
        &mut self,
        now: Time,
        input: Input<P>,
        sent: &mut Vec<(ReplicaId, P::Message)>,
    ) -> Vec<ProtocolOutput> {
        let mut effects = Effects::default();
        let mut outputs = Vec::new();
        self.process.step(now, input, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Persist { token, record } => self.unsynced.push((token, record)),
                Effect::Send { to, message, after } => match self.unsynced.first() {
                    Some((first, _)) if after >= Some(*first) => {
                        self.held.push((to.node.into(), message))
                    }
                    Some(_) | None => sent.push((to.node.into(), message)),
                },
                Effect::Apply(entries) => outputs.push(ProtocolOutput::Apply(entries.into_iter())),
                Effect::ReadReady { ticket, at } => {
                    outputs.push(ProtocolOutput::ReadReady { ticket, at })
                }
                Effect::Answer { ticket, error } => {
                    outputs.push(ProtocolOutput::Answer { ticket, error })
                }
                Effect::Done { ticket } => outputs.push(ProtocolOutput::Done { ticket }),
                Effect::Route { leader } => outputs.push(ProtocolOutput::Route {
                    leader: leader.map(|member| ReplicaId::from(member).node),
                }),
                Effect::Snapshot(Order::Take(cut)) => {
                    outputs.push(ProtocolOutput::TakeSnapshot(cut))
                }
                Effect::Snapshot(Order::Restore(snapshot)) => {
                    outputs.push(ProtocolOutput::RestoreSnapshot(snapshot))
                }
                Effect::Snapshot(order) => self.orders.push(order),
                Effect::Compact { .. } => {}
            }
        }
        outputs
    }
}

pub(crate) fn protocol_input<P: LogProtocol>(input: ProtocolInput) -> Input<P> {
    input.into_input(|_| unreachable!())
}
