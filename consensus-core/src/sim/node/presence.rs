//! What a host reports to its process: which other nodes are present, which it knows from
//! heartbeats between nodes, and whether its replica is behind.

use std::time::Duration;

use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::membership::voters::NodeId,
    protocols::{log_protocol::LogProtocol, sim_hooks::fault::Fault},
    sim::{
        Failure,
        log::{event::Event, world::World},
    },
};

/// What a host knows of the presence of other nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Presence {
    /// When the next heartbeat is due.
    due: Time,
    peers: SortedMap<NodeId, Peer>,
}

/// What a host knows of another node.
#[derive(Clone, Copy, Debug)]
struct Peer {
    last_contact: Time,
    /// The latest run of the peer's process from which a heartbeat has arrived.
    generation: u64,
    is_silent: bool,
}

impl Presence {
    /// Returns the entry of a peer. A new peer counts as present until it is silent for too long.
    fn peer(&mut self, node: NodeId, now: Time) -> &mut Peer {
        self.peers.entry(node).or_insert(Peer {
            last_contact: now,
            generation: 0,
            is_silent: false,
        })
    }

    /// Tells whether a message of the peer has arrived within this time.
    pub(crate) fn is_reached(&self, node: NodeId, now: Time, time_limit: Duration) -> bool {
        self.peers.get(&node).is_some_and(|peer| now.since(peer.last_contact) < time_limit)
    }
}

impl<P: LogProtocol> World<'_, P> {
    /// Sends heartbeats if they are due, and reports peers that have become silent to the process.
    pub(crate) fn update_presence(&mut self, node: NodeId) -> Result<(), Failure> {
        let is_reported =
            self.script.byzantine.as_ref().is_some_and(|byzantine| byzantine.reports_presence);
        if !self.script.environment.may_quiesce && !is_reported {
            return Ok(());
        }
        let now = self.engine.now;
        let heartbeat = self.script.environment.heartbeat;
        let others: Vec<NodeId> = self.hosts.keys().copied().filter(|peer| *peer != node).collect();
        let host = self.host(node);
        let generation = host.machine.generation;
        if now >= host.presence.due {
            host.presence.due = now + heartbeat;
            for to in &others {
                if let Some(at) = self.arrival(node, *to) {
                    self.engine.schedule(at, Event::Heartbeat { from: node, to: *to, generation });
                }
            }
        }
        let time_limit = self.script.environment.election_timeout;
        for peer in others {
            let entry = self.host(node).presence.peer(peer, now);
            if !entry.is_silent && now.since(entry.last_contact) >= time_limit {
                entry.is_silent = true;
                self.report_presence(node, peer, false)?;
            }
        }
        Ok(())
    }

    /// Handles a sign of life of another node: a heartbeat of its run `generation`, or any other
    /// message.
    pub(crate) fn note_contact(
        &mut self,
        node: NodeId,
        peer: NodeId,
        generation: Option<u64>,
    ) -> Result<(), Failure> {
        let now = self.engine.now;
        let host = self.host(node);
        let is_up = host.machine.is_up();
        let entry = host.presence.peer(peer, now);
        let generation = generation.unwrap_or(entry.generation);
        if !is_up || generation < entry.generation {
            return Ok(());
        }
        // A new run of the peer's process means that the connection to the earlier one was lost.
        let was_there = !entry.is_silent;
        let is_another = entry.generation > 0 && generation > entry.generation;
        *entry = Peer { last_contact: now, generation, is_silent: false };
        if was_there && is_another {
            self.report_presence(node, peer, false)?;
        }
        if !was_there || is_another {
            self.report_presence(node, peer, true)?;
        }
        Ok(())
    }

    /// Drops the connection to another node. The peer counts as present again after its next
    /// heartbeat.
    pub(crate) fn on_connection_lost(&mut self, node: NodeId, peer: NodeId) -> Result<(), Failure> {
        let now = self.engine.now;
        let host = self.host(node);
        let entry = host.presence.peer(peer, now);
        let was_silent = std::mem::replace(&mut entry.is_silent, true);
        if was_silent || !self.host(node).machine.is_responsive() {
            return Ok(());
        }
        self.report_presence(node, peer, false)
    }

    fn report_presence(
        &mut self,
        node: NodeId,
        peer: NodeId,
        present: bool,
    ) -> Result<(), Failure> {
        let is_quiescent = |world: &Self| {
            let process = world.hosts.get(&node).and_then(|host| host.process.as_ref());
            process.is_some_and(P::is_at_rest)
        };
        let was_quiescent = is_quiescent(self);
        self.step(node, P::presence(peer, present))?;
        let led = |process: &P| process.status().leader == Some(peer);
        let follows = self.host(node).process.as_ref().is_some_and(led);
        if was_quiescent && follows && !is_quiescent(self) {
            self.engine.counts.count(Fault::Unrest);
        }
        Ok(())
    }

    /// Tells a process when its replica falls behind, and when it has caught up.
    pub(crate) fn report_backlog(&mut self, node: NodeId) -> Result<(), Failure> {
        let now = self.engine.now;
        let host = self.host(node);
        let is_behind = host.behind_until > now;
        if std::mem::replace(&mut host.is_behind, is_behind) == is_behind {
            return Ok(());
        }
        self.step(node, P::behind(is_behind))
    }

    /// Counts each time that a leader becomes quiescent, and its group with it.
    pub(crate) fn note_quiescence(&mut self, node: NodeId) {
        let host = self.host(node);
        let is_quiescent = host.process.as_ref().is_some_and(P::is_at_rest) && host.leads();
        if !std::mem::replace(&mut host.is_quiescent_leader, is_quiescent) && is_quiescent {
            self.engine.counts.count(Fault::Rest);
            self.drop_connections_to(node);
        }
    }
}
