//! Heartbeats: which peers are up, what they have committed, and where calls go.

use super::{
    instance::{Rank, Vector},
    message::{Body, Heartbeat},
    mutant::Mutant,
    state::{Out, State},
};
use crate::{
    base::{node_mutant::Mutant as NodeMutant, sorted::SortedMap, time::Time},
    contract::{
        membership::voters::NodeId,
        process::{Effect, Token},
    },
};

/// After so many timeouts without a sync, other nodes take over this node's work.
const STALL_TIMEOUTS: u32 = 2;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Peers {
    known: SortedMap<Rank, Peer>,
    /// This node's last heartbeat, and when the next one is due.
    own: Heartbeat,
    due: Time,
    /// The commits that are reported once this record is durable, and since when they wait.
    unsynced: Option<(Token, Vector, Time)>,
    /// The instances that are committed on a quorum.
    pub(super) settled: Vector,
    /// The node that takes this node's calls.
    pub(super) route: Option<NodeId>,
    /// The lowest node that takes calls. It does the work that needs one node.
    pub(super) first_serving: Option<NodeId>,
    pub(super) has_resigned: bool,
    pub(super) is_stopped: bool,
}

#[derive(Clone, Debug, Default, Hash)]
struct Peer {
    heartbeat: Heartbeat,
    /// When it arrived; `None` if the connection was lost since.
    arrived: Option<Time>,
}

impl State {
    pub(super) fn is_heard(&self, node: Rank) -> bool {
        let arrived = self.peers.known.get(&node).and_then(|it| it.arrived);
        arrived.is_some_and(|at| self.now < at + self.config.timeout())
    }

    /// Returns the last heartbeats of the peers that are up.
    pub(super) fn heartbeats(&self) -> impl Iterator<Item = (Rank, &Heartbeat)> + Clone {
        self.peers
            .known
            .iter()
            .map(|(node, it)| (*node, &it.heartbeat))
            .filter(|(node, _)| self.is_heard(*node))
    }

    fn last_heartbeat(&self, node: Rank) -> Option<&Heartbeat> {
        let of_peer = || self.peers.known.get(&node).map(|it| &it.heartbeat);
        (node == self.config.me).then_some(&self.peers.own).or_else(of_peer)
    }

    fn reports(&self, node: Rank, is_so: impl Fn(&Heartbeat) -> bool) -> bool {
        (node == self.config.me || self.is_heard(node))
            && self.last_heartbeat(node).is_some_and(is_so)
    }

    /// Tells whether this node and another one hear each other.
    fn is_linked(&self, node: Rank) -> bool {
        self.reports(node, |it| it.unheard & 1 << self.config.me == 0)
    }

    /// Tells whether a node is up, and can commit instances.
    pub(super) fn commits(&self, node: Rank) -> bool {
        self.reports(node, |it| it.commits)
    }

    pub(super) fn disk_stalls(&self) -> bool {
        let limit = self.config.timeout() * STALL_TIMEOUTS;
        self.peers
            .unsynced
            .is_some_and(|(token, _, since)| token > self.durable && self.now >= since + limit)
    }

    /// Returns the instances whose commits are durable on so many nodes.
    pub(super) fn committed_on(&self, nodes: usize) -> Vector {
        let mut reached = Vector::default();
        for owner in 0..self.config.count() {
            let ends = (0..self.config.count())
                .filter_map(|it| Some(self.last_heartbeat(it)?.committed.end(owner)));
            let mut ends = Vec::from_iter(ends);
            ends.sort_unstable();
            ends.iter().rev().nth(nodes - 1).into_iter().for_each(|it| reached.add(*it));
        }
        reached
    }

    pub(super) fn on_heartbeat(&mut self, from: Rank, heartbeat: Heartbeat, out: &mut Out) {
        let peer = self.peers.known.entry(from).or_default();
        *peer = Peer { heartbeat, arrived: Some(self.now) };
        self.peers.settled = self.peers.settled.union(heartbeat.floor);
        self.instances.highest = self.instances.highest.union(heartbeat.highest);
        self.review_peers(out);
    }

    pub(super) fn on_presence(&mut self, node: NodeId, is_present: bool, out: &mut Out) {
        let Some(rank) = self.config.rank(node) else { return };
        if is_present {
            self.send(rank, Body::Heartbeat(self.peers.own), out);
        } else if let Some(peer) = self.peers.known.get_mut(&rank) {
            // The next tick begins the recoveries.
            (peer.arrived, self.peers.due) = (None, self.now);
        }
    }

    pub(super) fn on_tick(&mut self, out: &mut Out) {
        if self.now < self.peers.due || self.config.me == self.config.count() {
            return;
        }
        self.peers.due = self.now + self.config.log.heartbeat;
        self.note_commits();
        self.drop_instances(out);
        (self.peers.own.floor, self.peers.own.highest) =
            (self.instances.floor, self.instances.highest);
        self.review_peers(out);
        self.broadcast(&Body::Heartbeat(self.peers.own), out);
        self.repeat_reads(out);
        self.catch_up(out);
        if self.peers.own.commits {
            self.repeat_requests(out);
            self.recover_abandoned(out);
        }
    }

    fn note_commits(&mut self) {
        let peers = &mut self.peers;
        if let Some((_, committed, _)) =
            peers.unsynced.take_if(|(token, ..)| *token <= self.durable)
        {
            peers.own.committed = committed;
        }
        if self.persisting == self.durable {
            peers.own.committed = self.instances.committed.prefix;
        } else {
            peers.unsynced.get_or_insert((
                self.persisting,
                self.instances.committed.prefix,
                self.now,
            ));
        }
        let needed =
            if self.has_bug(Mutant::DroppedWithoutQuorum) { 1 } else { self.config.quorum() };
        self.peers.settled = self.peers.settled.union(self.committed_on(needed));
    }

    /// Decides whether this node commits and serves, and where its calls go.
    pub(super) fn review_peers(&mut self, out: &mut Out) {
        let hearing = self.config.others().filter(|it| self.is_linked(*it)).count();
        let me = self.config.node(self.config.me).filter(|_| hearing + 1 >= self.config.quorum());
        let commits = me.is_some() && !self.is_full && !self.is_behind && !self.disk_stalls();
        let lags = self.is_catching_up()
            && !self.config.log.node_bugs().has(NodeMutant::LaggingNodeServes);
        let serves = commits
            && !lags
            && !self.snapshots.is_lost
            && !self.peers.has_resigned
            && !self.peers.is_stopped;
        let before = self.peers.own;
        let unheard = self.config.others().filter(|it| !self.is_heard(*it)).map(|it| 1 << it).sum();
        self.peers.own = Heartbeat { unheard, commits, serves, ..before };
        let first = (0..self.config.count())
            .find(|it| self.is_linked(*it) && self.reports(*it, |it| it.serves));
        self.peers.own.first_serving = first;
        let hears_more = before.unheard & !unheard != 0;
        if hears_more || (commits, serves) != (before.commits, before.serves) {
            self.broadcast(&Body::Heartbeat(self.peers.own), out);
        }
        // If no node serves, this one still answers reads, and says why it refuses commands.
        let reachable = first
            .and_then(|it| self.config.node(it))
            .or_else(|| me.filter(|_| !self.snapshots.is_lost));
        // Two nodes that serve hear a common one. So they agree although their own link is cut.
        let reported = self
            .heartbeats()
            .filter_map(|(_, it)| it.first_serving)
            .filter(|it| !self.is_linked(*it));
        let lower = reported.min().filter(|it| Some(*it) < first);
        self.peers.first_serving = lower.and_then(|it| self.config.node(it)).or(reachable);
        let route = if serves { me } else { reachable };
        if std::mem::replace(&mut self.peers.route, route) != route {
            out.push(Effect::Route { leader: route });
            self.refuse_waiting(out);
            self.refuse_reads(out);
        }
    }
}
