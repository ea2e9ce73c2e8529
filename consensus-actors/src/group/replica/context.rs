//! The parts of its node and its protocol that a replica uses.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use actix::Addr;
use consensus_core::{
    GroupId, Index, Membership, NodeId, Time, WallTime,
    internal::Tail,
    pbft::KeyHistory,
    replica::ClockReading,
    server::{Limits, NodeView, ProtocolInput},
    transaction::Action,
};
use tokio::sync::oneshot;

use crate::{
    base::{clock::NodeClock, known_bugs::KnownBug},
    config::constants::DIRECTORY,
    config::sharding::root_id,
    group::{
        containment::Watchdog, hosted::HostedType, region::ShardedFamily, registry::Groups,
        spool::Spool, status::GroupStatus, write_pause::WritePause,
    },
    net::transport::{FailureDetector, Greeted, Links, PeerTable, Reports, SeedId},
    storage::snapshots::Archive,
    surroundings::{DiskPath, Surroundings, Thread, Workers},
    telemetry::recorder::GroupMetrics,
};

/// The protocol's roles on this node, as the replica sees them.
pub(crate) trait ProtocolHandle: Send + Sync {
    /// Passes on an input from the server.
    fn pass(&self, input: ProtocolInput);
    /// Returns whether inputs, such as commands, wait for the role that takes commands.
    fn has_inputs(&self) -> bool;

    /// Reports whether a peer is present or silent.
    fn set_presence(&self, peer: NodeId, present: bool);

    /// Requests a snapshot of the committed state.
    fn take_snapshot(&self);

    /// Returns whether followers learn of the last commit only if the leader announces that.
    fn announces_commits(&self) -> bool {
        false
    }

    /// Gives a leader a tick before the regular one, so that it announces its last commit.
    fn tick_early(&self) {}

    /// Limits what the log keeps after the next snapshot.
    fn set_tail(&self, _: Tail) {}

    /// Drops the entries up to an index that the log has kept for peers.
    fn drop_tail(&self, _: Index) {}

    /// Passes on the keys that the node's owner has given it. Only PBFT has a use for them.
    fn set_keys(&self, _: KeyHistory) {}

    /// Says how the time in the log passes while it is ahead of the clocks. Only PBFT needs that.
    fn set_pace(&self, _reached: WallTime, _slowdown_percent: u8) {}

    /// Requests how far the log of each follower is known to match.
    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>);
}

/// The identity of a replica, and the parts of its node that it uses.
pub(crate) struct ReplicaContext {
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    /// The id of the replica's files.
    pub(crate) storage: GroupId,
    pub(crate) family: Option<Arc<ShardedFamily>>,
    pub(crate) name: Arc<str>,
    pub(crate) protocol: Arc<dyn ProtocolHandle>,
    pub(crate) links: Links,
    pub(crate) groups: Weak<Groups>,
    pub(crate) greeted: Greeted,
    pub(crate) failure_detector: FailureDetector,
    pub(crate) peer_table: PeerTable,
    pub(crate) seed_id: SeedId,
    pub(crate) kind: &'static HostedType,
    pub(crate) clock: NodeClock,
    pub(crate) reports: Reports,
    pub(crate) group_status: Arc<GroupStatus>,
    pub(crate) archive: Addr<Archive>,
    pub(crate) workers: Workers,
    /// The workers of the second copy of the state, if there is one. They may wait for `workers`.
    pub(crate) standby_workers: Option<Workers>,
    /// Set if the replica is on disk.
    pub(crate) disk: Option<super::DiskResources>,
    /// Starts to finish a transaction whose coordinator has failed.
    pub(crate) recover: Box<dyn Fn(Action) + Send>,
    /// The thread of the group's roles.
    pub(crate) home: Thread,
    /// Set if the replica takes its turns on the shared threads. Otherwise it runs at `home`.
    pub(crate) watchdog: Option<Watchdog>,
    pub(crate) call_time_max: Duration,
    /// The data directory, unless the node runs in memory.
    pub(crate) data: Option<DiskPath>,
    pub(crate) surroundings: Surroundings,
    pub(crate) write_pause: Arc<WritePause>,

    pub(crate) spool: Arc<Spool>,
    pub(crate) metrics: Option<GroupMetrics>,
    pub(crate) byzantine: Option<ByzantineContext>,
}

/// The parts of its node that a replica uses if it does not trust the others.
pub(crate) struct ByzantineContext {
    pub(crate) cluster: String,
}

impl ReplicaContext {
    /// Starts a task beside the group's roles, since the shared threads run none.
    pub(super) fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        task: impl FnOnce() -> F + Send + 'static,
    ) {
        self.home.start_task(task);
    }

    /// Returns the members under PBFT, without those whose removal this node's owner has approved.
    ///
    /// Such a member must not hold back an update that converts the state. The group could take no
    /// snapshot then, and so could never remove it.
    fn members_that_stay(&self) -> Membership {
        let members = self.membership();
        match self.group_status.epoch_keys().and_then(|keys| keys.approved.clone()) {
            Some(next) => members.with_only_voters(|voter| next.replica(voter).is_some()),
            None => members.after_joint(),
        }
    }
}

impl NodeView for ReplicaContext {
    fn clocks(&self, now: Time) -> ClockReading {
        self.clock.reading(now)
    }

    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)> {
        let reports = self.reports.peers().into_iter();
        reports.map(|(peer, (report, received))| (peer, report.clocks, received)).collect()
    }

    fn membership(&self) -> Membership {
        self.group_status.membership()
    }

    fn membership_since(&self) -> (Membership, Index) {
        let (status, _) = self.group_status.read();
        (status.membership, status.membership_since)
    }

    fn possible_members(&self) -> Membership {
        match self.family {
            Some(_) => self.membership().with_learners(self.peer_table.peer_ids()),
            None if self.byzantine.is_some() => self.members_that_stay(),
            None => self.membership(),
        }
    }

    fn is_region(&self) -> bool {
        self.family.as_ref().is_some_and(|family| family.is_placed())
    }

    /// No other system sees the numbers of the directory. A new group of sagas gets a new id as a
    /// coordinator, and needs the true indexes of its log.
    fn may_have_run_before(&self) -> bool {
        self.seed_id.get().is_some()
            && &*self.name != DIRECTORY
            && !self.kind.keeps_sagas
            && !KnownBug::LostGroupBeginsAtZero.is_back()
    }

    fn is_present(&self, peer: NodeId) -> bool {
        self.failure_detector.is_present(peer)
    }

    fn is_named_leader(&self) -> bool {
        self.named_leader() == Some(self.node)
    }

    fn named_leader(&self) -> Option<NodeId> {
        self.group_status.read().0.leader
    }

    fn is_paused(&self) -> bool {
        self.write_pause.holds(&self.name)
    }

    fn routes(&self, root: GroupId) -> Option<Arc<consensus_core::spans::Routes>> {
        Some(self.groups.upgrade()?.router(root)?.routes())
    }

    fn sink_limits(&self, name: &str) -> Option<Limits> {
        let groups = self.groups.upgrade()?;
        if self.kind.is_workflow() {
            return Some(groups.find_workflow(root_id(&self.name))?.limits(name));
        }
        Some(Limits::at_once(groups.find_sink(name)?.concurrency))
    }

    fn find_group(&self, name: &str, key: Option<&str>) -> Option<GroupId> {
        self.groups.upgrade()?.id_of(name, key)
    }

    fn table_named(&self, name: &str) -> Option<&'static str> {
        self.groups.upgrade()?.find_family(name)?.table
    }
}
