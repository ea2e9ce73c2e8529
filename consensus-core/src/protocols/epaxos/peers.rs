//! Heartbeats: which peers are up, what they have committed, and where calls go.

use super::{
    instance::{Rank, Vector},
    message::{Body, Heartbeat},
    state::{Out, State},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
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
    /// What this node reports about itself.
    own_heartbeat: Heartbeat,
    next_heartbeat_at: Time,
    unsynced: Option<UnsyncedCommits>,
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

/// Commits that heartbeats report once the record `token` is durable.
#[derive(Clone, Copy, Debug, Hash)]
struct UnsyncedCommits {
    token: Token,
    committed: Vector,
    /// When they began to wait for the disk.
    since: Time,
}

impl State {
    /// Tells whether a peer's last heartbeat has arrived within the timeout.
    pub(super) fn is_heard(&self, node: Rank) -> bool {
        let arrived = self.peers.known.get(&node).and_then(|peer| peer.arrived);
        arrived.is_some_and(|at| self.now < at + self.config.timeout())
    }

    /// Returns the last heartbeats of the peers that are up.
    pub(super) fn heartbeats(&self) -> impl Iterator<Item = (Rank, &Heartbeat)> + Clone {
        self.peers
            .known
            .iter()
            .map(|(node, peer)| (*node, &peer.heartbeat))
            .filter(|(node, _)| self.is_heard(*node))
    }

    /// Returns the instances that are committed on any peer that is up.
    pub(super) fn committed_by_peers(&self) -> Vector {
        self.heartbeats()
            .map(|(_, heartbeat)| heartbeat.committed)
            .fold(Vector::default(), Vector::union)
    }

    fn last_heartbeat(&self, node: Rank) -> Option<&Heartbeat> {
        if node == self.config.me {
            return Some(&self.peers.own_heartbeat);
        }
        self.peers.known.get(&node).map(|peer| &peer.heartbeat)
    }

    /// Tells whether a node is up, and its last heartbeat meets a condition.
    fn reports(&self, node: Rank, condition: impl Fn(&Heartbeat) -> bool) -> bool {
        let is_up = node == self.config.me || self.is_heard(node);
        is_up && self.last_heartbeat(node).is_some_and(condition)
    }

    /// Tells whether this node and another one hear each other.
    fn is_linked(&self, node: Rank) -> bool {
        self.reports(node, |heartbeat| heartbeat.unheard & (1 << self.config.me) == 0)
    }

    /// Tells whether a node is up, and can commit instances.
    pub(super) fn can_commit(&self, node: Rank) -> bool {
        self.reports(node, |heartbeat| heartbeat.commits)
    }

    /// Tells whether a record has waited too long to become durable.
    pub(super) fn disk_stalls(&self) -> bool {
        let Some(unsynced) = &self.peers.unsynced else { return false };
        let limit = self.config.timeout() * STALL_TIMEOUTS;
        unsynced.token > self.durable && self.now >= unsynced.since + limit
    }

    /// Returns the instances whose commits are durable on at least `nodes` nodes, which decides
    /// what may be dropped. The last heartbeat of a silent node counts too, as its disk keeps them.
    pub(super) fn committed_on(&self, nodes: usize) -> Vector {
        let mut reached = Vector::default();
        for owner in 0..self.config.count() {
            let heartbeats = (0..self.config.count()).filter_map(|node| self.last_heartbeat(node));
            let mut ends =
                Vec::from_iter(heartbeats.map(|heartbeat| heartbeat.committed.end(owner)));
            ends.sort_unstable();
            // At least n nodes have reached the n-th highest end.
            if let Some(end) = ends.iter().rev().nth(nodes - 1) {
                reached.add(*end);
            }
        }
        reached
    }

    pub(super) fn on_heartbeat(&mut self, from: Rank, heartbeat: Heartbeat, out: &mut Out) {
        let peer = self.peers.known.entry(from).or_default();
        *peer = Peer { heartbeat, arrived: Some(self.now) };
        // A node drops only instances that are committed on a quorum.
        self.peers.settled = self.peers.settled.union(heartbeat.floor);
        self.instances.highest = self.instances.highest.union(heartbeat.highest);
        self.review_peers(out);
    }

    /// Handles the host's notice that a peer can or cannot be reached. A reachable one gets a
    /// heartbeat now, so that it need not wait an interval to count this node as up. An unreachable
    /// one counts as down without a timeout, so that its open instances are recovered sooner.
    pub(super) fn on_presence(&mut self, node: NodeId, is_present: bool, out: &mut Out) {
        let Some(rank) = self.config.rank(node) else { return };
        if is_present && self.config.is_voter() {
            self.send(rank, Body::Heartbeat(self.peers.own_heartbeat), out);
        } else if let Some(peer) = self.peers.known.get_mut(&rank) {
            peer.arrived = None;
            // The next tick begins the recoveries.
            self.peers.next_heartbeat_at = self.now;
        }
    }

    /// Once in each heartbeat interval, sends a heartbeat and does all periodic work.
    pub(super) fn on_tick(&mut self, out: &mut Out) {
        if self.now < self.peers.next_heartbeat_at {
            return;
        }
        self.peers.next_heartbeat_at = self.now + self.config.log.heartbeat;
        self.tick_epoch(out);
        if !self.config.is_voter() {
            return self.review_peers(out);
        }
        self.review_change(out);
        // From the heartbeat, peers learn which commits they can fetch here, which ones are left
        // only in a snapshot (`floor`), and which instances exist and may need recovery.
        self.note_commits();
        self.drop_instances(out);
        self.peers.own_heartbeat.floor = self.instances.floor;
        self.peers.own_heartbeat.highest = self.instances.highest;
        self.review_peers(out);
        self.broadcast(&Body::Heartbeat(self.peers.own_heartbeat), out);
        self.repeat_reads(out);
        self.catch_up(out);
        // Ballots are driven only while this node reaches a quorum and can store its votes.
        if self.peers.own_heartbeat.commits {
            self.repeat_requests(out);
            self.recover_abandoned(out);
        }
    }

    /// Updates which commits are durable on this node, and which on a quorum.
    ///
    /// Heartbeats report only durable commits, since nodes drop an instance once a quorum has
    /// reported it (`settled`). Under load, some write may always be pending. So the present
    /// commits are set aside in `unsynced`, and reported once the records up to them are durable.
    fn note_commits(&mut self) {
        let peers = &mut self.peers;
        if let Some(synced) = peers.unsynced.take_if(|commits| commits.token <= self.durable) {
            peers.own_heartbeat.committed = synced.committed;
        }
        let committed = self.instances.committed.prefix;
        if self.persisting == self.durable {
            peers.own_heartbeat.committed = committed;
        } else if peers.unsynced.is_none() {
            peers.unsynced =
                Some(UnsyncedCommits { token: self.persisting, committed, since: self.now });
        }
        let needed = self.config.quorum();
        self.peers.settled = self.peers.settled.union(self.committed_on(needed));
    }

    /// Decides whether this node commits and serves, and where its calls go.
    ///
    /// A node that serves takes its own calls, and any other passes them to the lowest serving node
    /// that it reaches. `first_serving` is reported as the group's leader, for work that only one
    /// node may do, such as firing timers.
    pub(super) fn review_peers(&mut self, out: &mut Out) {
        if !self.config.is_voter() {
            // An outgoing member gets no heartbeats, but the voters announce their snapshots to it.
            let voter = self.holders().find(|holder| *holder < self.config.count());
            self.peers.first_serving = voter.and_then(|voter| self.config.node(voter));
            return self.set_route(self.peers.first_serving, out);
        }
        let linked_peers = self.config.others().filter(|peer| self.is_linked(*peer)).count();
        let is_in_quorum = linked_peers + 1 >= self.config.quorum();
        self.update_heartbeat(is_in_quorum, out);

        let me = self.config.log.id;
        let first_reachable = match self.peers.own_heartbeat.first_serving {
            _ if self.has_reached_stop() => None,
            Some(rank) => self.config.node(rank),
            // If no node serves, this one still answers reads, and says why it refuses commands.
            None if is_in_quorum && !self.snapshots.is_lost => Some(me),
            None => None,
        };
        self.peers.first_serving = self.first_serving_out_of_reach().or(first_reachable);

        let route = if self.peers.own_heartbeat.serves { Some(me) } else { first_reachable };
        self.set_route(route, out);
    }

    pub(super) fn set_route(&mut self, route: Option<NodeId>, out: &mut Out) {
        if self.peers.route != route {
            self.peers.route = route;
            out.push(Effect::Route { leader: route });
            // The callers of unproposed commands and open reads try again on the new route.
            self.refuse_waiting(out);
            self.refuse_reads(out);
        }
    }

    /// Updates what this node reports about itself. The peers are told at once if it hears a new
    /// node, or begins or ceases to commit or to serve.
    ///
    /// `commits` says that it can finish its instances; otherwise a peer recovers them. `serves`
    /// says that it also takes calls. `unheard` has a bit for each silent peer, from which that
    /// peer learns that its messages do not arrive.
    fn update_heartbeat(&mut self, is_in_quorum: bool, out: &mut Out) {
        let commits = is_in_quorum && !self.is_full && !self.is_behind && !self.disk_stalls();
        let lags = self.is_catching_up();
        let serves = commits
            && !lags
            && !self.has_reached_stop()
            && !self.snapshots.is_lost
            && !self.peers.has_resigned
            && !self.peers.is_stopped;
        let silent_peers = self.config.others().filter(|peer| !self.is_heard(*peer));
        let unheard = silent_peers.map(|peer| 1 << peer).sum();
        let before = self.peers.own_heartbeat;
        self.peers.own_heartbeat = Heartbeat { unheard, commits, serves, ..before };

        // This node is a candidate too, so the search needs the heartbeat that was just stored.
        let takes_calls = |node: &Rank| {
            self.is_linked(*node) && self.reports(*node, |heartbeat| heartbeat.serves)
        };
        self.peers.own_heartbeat.first_serving = (0..self.config.count()).find(takes_calls);

        let hears_more = before.unheard & !unheard != 0;
        if hears_more || commits != before.commits || serves != before.serves {
            self.broadcast(&Body::Heartbeat(self.peers.own_heartbeat), out);
        }
    }

    /// Returns the lowest serving node that only peers can call, if it is lower than the first one
    /// that this node can call.
    ///
    /// Two nodes that serve hear a common one. Through its reports they agree on the first serving
    /// node although their own link is cut.
    fn first_serving_out_of_reach(&self) -> Option<NodeId> {
        let first_reachable = self.peers.own_heartbeat.first_serving?;
        let reported = self.heartbeats().filter_map(|(_, heartbeat)| heartbeat.first_serving);
        let first_unreachable = reported.filter(|node| !self.is_linked(*node)).min()?;
        if first_unreachable < first_reachable { self.config.node(first_unreachable) } else { None }
    }
}
