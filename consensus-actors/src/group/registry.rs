//! The groups and families of a node.
//!
//! The registry connects a group to the peers, the clock and the store of snapshots, and
//! disconnects it again. Calls, transactions and tools all find their groups here.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use actix::Addr;
use consensus_core::{
    GroupId, WallTime,
    sorted::{SortedMap, SortedSet},
};
use tokio::time::Instant;

use super::{
    calls::router::Router,
    delivery::{SinkHandle, WorkflowSinks},
    hosted::{Group, HostedType},
    replica::{Mail, ReplicaHandle},
};
use crate::{
    base::{
        clock::TickReceiver,
        error::{Code, Error, Result},
        sync::lock,
    },
    config::sharding::{group_in_family, group_name},
    group::calls::pending_call::CallSink,
    net::transport::{FailureDetector, GroupReceiver},
    storage::{
        journal::Records,
        snapshots::{Archive, Close, Open},
    },
};

/// Starts, finds and stops the groups of a node.
pub(crate) struct Groups {
    detector: FailureDetector,
    records: Records,
    archive: Addr<Archive>,
    tables: Mutex<Tables>,
    /// An idle region is checked once in so many ticks, since there may be thousands.
    idle_period: u128,
    /// When the node's thread has last ticked; `None` if it has begun to start a replica since.
    ticked_at: Mutex<Option<Instant>>,
    /// When this process has started, if the one before it has crashed.
    pub(super) back_from_crash_at: Option<WallTime>,
}

#[derive(Default)]
struct Tables {
    running: SortedMap<GroupId, Running>,
    /// The receivers that were not idle at the last check, and the ticks until the next one.
    busy: Vec<Arc<dyn TickReceiver>>,
    ticks_left: u128,
    /// The program's groups, once they take calls. The directory is not among them.
    by_name: SortedMap<String, Arc<Group>>,
    /// The number of groups of each family. A keyspace counts as one.
    families: SortedMap<String, usize>,
    keyspaces: SortedMap<String, &'static HostedType>,
    stopped: SortedSet<GroupId>,
    /// The routers of the roots of sharded families.
    routers: SortedMap<GroupId, Arc<Router>>,
    /// The regions that no longer exist on any node.
    deleted: BTreeSet<GroupId>,
    /// The program's handlers of messages.
    sinks: SortedMap<String, SinkHandle>,
    /// The sinks of workflows, by each group with which their families were founded.
    workflows: SortedMap<GroupId, Arc<dyn WorkflowSinks>>,
}

/// The groups behind the name of a family.
#[derive(Clone, Copy)]
pub(crate) struct NamedFamily<'a> {
    /// The name after which the groups are named. For a table, it is that of its keyspace.
    pub(crate) name: &'a str,
    /// The number of groups.
    pub(crate) size: usize,
    pub(crate) table: Option<&'static str>,
}

impl NamedFamily<'_> {
    /// Returns the name of the group that has a caller's key.
    pub(crate) fn group_of(self, key: &str) -> String {
        group_name(self.name, group_in_family(self.table.is_some(), key, self.size), self.size)
    }
}

/// The actors behind an id. An eventual group has two ids with one name: its log and its data.
pub(crate) struct Running {
    pub(crate) name: Arc<str>,
    /// The receiver of the entries of transactions.
    pub(crate) sink: Option<Arc<dyn CallSink>>,
    pub(crate) ticks: Arc<dyn TickReceiver>,
    /// The id of the records and snapshots.
    pub(crate) storage: GroupId,
    pub(crate) replica: Option<ReplicaHandle>,
    /// Ends the other actors.
    pub(crate) end_actors: Box<dyn FnOnce() + Send>,
}

impl Groups {
    pub(crate) fn new(
        detector: FailureDetector,
        records: Records,
        archive: Addr<Archive>,
        idle_period: u128,
        back_from_crash_at: Option<WallTime>,
    ) -> Self {
        Self {
            idle_period,
            ticked_at: Mutex::default(),
            back_from_crash_at,
            detector,
            records,
            archive,
            tables: Mutex::default(),
        }
    }

    /// Checks that a group can be started under this name.
    pub(crate) fn check_free(&self, name: &str) -> Result {
        let tables = lock(&self.tables);
        let id = GroupId::named(name);
        let message = match tables.running.get(&id) {
            Some(Running { name: other, .. }) => {
                format!("this node already hosts a group {other:?}; use another name than {name:?}")
            }
            // The journal is read once. Without its records, the replica would forget its votes.
            None if tables.stopped.contains(&id) => {
                format!("{name:?} was stopped on this node; restart the node to host it again")
            }
            None => return Ok(()),
        };
        Err(Error::new(Code::GroupExists, message))
    }

    /// Adds actors, which get ticks from now on, and opens their snapshots. In a region, the former
    /// roles end.
    pub(crate) fn start(&self, id: GroupId, running: Running, snapshots: Option<Open>) {
        if let Some(open) = snapshots {
            self.archive.do_send(open);
        }
        let former = lock(&self.tables).running.insert(id, running);
        lock(&self.tables).ticks_left = 0;
        if let Some(former) = former {
            (former.end_actors)();
        }
    }

    /// Delivers the peers' items for an id to `receiver` from now on.
    pub(crate) fn connect(&self, id: GroupId, receiver: Arc<dyn GroupReceiver>) {
        self.detector.dispatch().add(id, Arc::clone(&receiver));
        self.detector.report_silent_peers(&*receiver);
    }

    /// Lets tools and remote clients find a group that runs.
    pub(crate) fn publish(&self, group: Arc<Group>) {
        let mut tables = lock(&self.tables);
        if tables.running.contains_key(&GroupId::named(&group.name)) {
            tables.by_name.insert(group.name.clone(), group);
        }
    }

    /// Ends the actors of a group. Its callers get errors, and its data stays on the disk.
    pub(crate) fn stop(&self, name: &str) {
        let mut tables = lock(&self.tables);
        tables.by_name.remove(name);
        tables.busy = Vec::new();
        tables.ticks_left = 0;
        tables.stopped.insert(GroupId::named(name));
        let ids =
            tables.running.iter().filter(|(_, running)| *running.name == *name).map(|(id, _)| *id);
        let ended: Vec<_> = Vec::from_iter(ids)
            .into_iter()
            .filter_map(|id| Some((id, tables.running.remove(&id)?)))
            .collect();
        drop(tables);
        for (id, running) in ended {
            self.detector.dispatch().remove(id);
            self.records.unregister(running.storage);
            self.archive.do_send(Close(running.storage));
            (running.end_actors)();
            if let Some(replica) = running.replica {
                replica.post(Mail::Stop);
            }
        }
    }

    pub(crate) fn stop_all(&self) {
        let names = Vec::from_iter(
            lock(&self.tables).running.values().map(|running| Arc::clone(&running.name)),
        );
        for name in &names {
            self.stop(name);
        }
        lock(&self.tables).sinks = SortedMap::new();
        // They own the program's services, whose destructors must not run under the lock.
        let workflows = std::mem::take(&mut lock(&self.tables).workflows);
        drop(workflows);
    }

    pub(crate) fn find(&self, name: &str) -> Option<Arc<Group>> {
        lock(&self.tables).by_name.get(name).cloned()
    }

    /// Returns the program's groups by name.
    pub(crate) fn all(&self) -> SortedMap<String, Arc<Group>> {
        lock(&self.tables).by_name.clone()
    }

    /// Returns whether the replica of some group hangs because of the disk.
    pub(crate) fn has_hanging_replica(&self) -> bool {
        lock(&self.tables).by_name.values().any(|group| group.log.status.hangs_on_disk())
    }

    pub(crate) fn time_since_tick(&self) -> Option<Duration> {
        lock(&self.ticked_at).map(|ticked_at| ticked_at.elapsed())
    }

    /// Notes that the next tick may be late, since a replica's start may include a whole restore.
    pub(crate) fn excuse_next_tick(&self) {
        *lock(&self.ticked_at) = None;
    }

    /// Returns the groups that are no regions.
    pub(crate) fn unsharded(&self) -> SortedMap<String, Arc<Group>> {
        self.matching(|group| group.family.is_none())
    }

    /// Returns the groups whose members are those of the cluster.
    pub(crate) fn on_all_nodes(&self) -> SortedMap<String, Arc<Group>> {
        self.matching(|group| !group.is_placed() && group.has_replica())
    }

    fn matching(&self, is_wanted: fn(&Group) -> bool) -> SortedMap<String, Arc<Group>> {
        let tables = lock(&self.tables);
        tables
            .by_name
            .iter()
            .filter(|(_, group)| is_wanted(group))
            .map(|(name, group)| (name.clone(), Arc::clone(group)))
            .collect()
    }

    /// Returns the name of a group that runs.
    pub(crate) fn name(&self, id: GroupId) -> Option<Arc<str>> {
        lock(&self.tables).running.get(&id).map(|running| Arc::clone(&running.name))
    }

    /// Returns the receiver of calls to the log of a group.
    pub(crate) fn sink(&self, id: GroupId) -> Option<Arc<dyn CallSink>> {
        lock(&self.tables).running.get(&id)?.sink.clone()
    }

    /// Returns the group with this name, or the group of this family that has the key.
    pub(crate) fn id_of(&self, name: &str, key: Option<&str>) -> Option<GroupId> {
        match key {
            Some(key) => Some(GroupId::named(&self.find_family(name)?.group_of(key))),
            None => self.find(name).map(|_| GroupId::named(name)),
        }
    }

    pub(crate) fn add_router(&self, root: GroupId, router: Arc<Router>) {
        lock(&self.tables).routers.insert(root, router);
    }

    pub(crate) fn router(&self, root: GroupId) -> Option<Arc<Router>> {
        lock(&self.tables).routers.get(&root).cloned()
    }

    pub(crate) fn set_deleted(&self, regions: BTreeSet<GroupId>) {
        lock(&self.tables).deleted = regions;
    }

    pub(crate) fn is_deleted(&self, id: GroupId) -> bool {
        lock(&self.tables).deleted.contains(&id)
    }

    pub(crate) fn add_sink(&self, name: &str, sink: SinkHandle) -> Result {
        let mut tables = lock(&self.tables);
        if tables.sinks.contains_key(name) {
            return Err(Error::new(
                Code::Config,
                format!("this node has a sink {name:?} already; use another name"),
            ));
        }
        tables.sinks.insert(name.to_owned(), sink);
        Ok(())
    }

    pub(crate) fn find_sink(&self, name: &str) -> Option<SinkHandle> {
        lock(&self.tables).sinks.get(name).cloned()
    }

    #[cfg(feature = "workflows")]
    pub(crate) fn add_workflow(&self, root: GroupId, sinks: Arc<dyn WorkflowSinks>) {
        lock(&self.tables).workflows.insert(root, sinks);
    }

    pub(crate) fn find_workflow(&self, root: GroupId) -> Option<Arc<dyn WorkflowSinks>> {
        lock(&self.tables).workflows.get(&root).cloned()
    }

    pub(crate) fn add_family(&self, name: &str, groups: usize, kind: &'static HostedType) {
        let mut tables = lock(&self.tables);
        tables.families.insert(name.to_owned(), groups);
        if kind.is_keyspace() {
            tables.keyspaces.insert(name.to_owned(), kind);
        }
    }

    /// Returns the family that callers mean by a name, which may be that of a keyspace's table.
    pub(crate) fn find_family<'a>(&self, name: &'a str) -> Option<NamedFamily<'a>> {
        let tables = lock(&self.tables);
        let in_keyspace = |keyspace: &'a str| {
            Some((keyspace, Some(tables.keyspaces.get(keyspace)?.table_named(keyspace, name)?)))
        };
        let (name, table) = in_keyspace(name)
            .or_else(|| in_keyspace(name.rsplit_once('.')?.0))
            .unwrap_or((name, None));
        Some(NamedFamily { name, size: *tables.families.get(name)?, table })
    }

    /// Checks that a new group or family does not hide a table.
    pub(crate) fn check_is_no_table(&self, name: &str) -> Result {
        let Some(keyspace) = self.find_family(name).filter(|family| family.name != name) else {
            return Ok(());
        };
        let message =
            format!("{name:?} is a table of the keyspace {:?}; use another name", keyspace.name);
        Err(Error::new(Code::GroupExists, message))
    }

    /// Returns the number of groups of a family.
    pub(crate) fn family_size(&self, name: &str) -> Option<usize> {
        lock(&self.tables).families.get(name).copied()
    }
}

impl TickReceiver for Groups {
    fn tick(&self) {
        *lock(&self.ticked_at) = Some(Instant::now());
        let Tables { running, busy, ticks_left, .. } = &mut *lock(&self.tables);
        if *ticks_left == 0 {
            *busy = running
                .values()
                .map(|group| &group.ticks)
                .filter(|ticks| !ticks.is_idle())
                .cloned()
                .collect();
            *ticks_left = self.idle_period.max(1);
        }
        *ticks_left -= 1;
        for ticks in busy {
            ticks.tick();
        }
    }
}
