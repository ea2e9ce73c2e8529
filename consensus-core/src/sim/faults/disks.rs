//! Disks that are replaced by older copies. Peers that know of the newer disk refuse the node.

use std::time::Duration;

use crate::{
    base::sorted::SortedMap,
    contract::{membership::voters::NodeId, process::Token},
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::incident::{Incident, PlannedIncident},
    },
    sim::{
        Failure, Flaw,
        log::{event::Event, world::World},
        node::{
            host::Host,
            journal_disk::{CrashKind, FaultyDisk},
        },
    },
    storage::identity::{Greeting, Process, Record},
};

/// The contents of a node's disk: its journal and its snapshots.
pub(crate) type Contents = (FaultyDisk, FaultyDisk);

/// What a node remembers of the disks of other nodes, in runs where some are replaced by older
/// copies.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerDisks {
    records: SortedMap<NodeId, Record>,
    /// An earlier copy of this node's disk.
    copy: Option<Contents>,
    /// The contents that an older copy has replaced. Kept until the node starts.
    newer: Option<Contents>,
}

impl PeerDisks {
    /// Clears what is only in memory.
    pub(crate) fn clear_memory(&mut self) {
        self.records.clear();
    }
}

impl<P: LogProtocol> Host<P> {
    /// Records the length of another node's journal.
    pub(crate) fn record_peer_journal(&mut self, from: NodeId, batches: Option<u64>) {
        if let (Some(disks), Some(batches)) = (&mut self.peer_disks, batches) {
            disks.records.entry(from).or_default().hear(batches);
        }
    }

    /// Tells whether a node that connects to this one still has its own, current disk.
    fn accepts(&mut self, from: NodeId, greeting: Greeting) -> bool {
        let Some(disks) = self.peer_disks.as_mut() else { return true };
        let record = disks.records.entry(from).or_default();
        // The simulator never runs two processes on copies of one disk.
        record.greet(greeting, false).is_ok()
    }

    /// Tells whether this node knows of a longer journal of `node` than it has.
    fn knows_longer_journal(&self, node: NodeId, greeting: Greeting) -> bool {
        let records = self.peer_disks.as_ref().map(|disks| &disks.records);
        let record = records.and_then(|records| records.get(&node)).copied().unwrap_or_default();
        Record::kept(record.process(), record.batches()).greet(greeting, false).is_err()
    }
}

impl<P: LogProtocol> World<'_, P> {
    /// Copies a node's disk, or replaces the disk by the copy that was made.
    pub(crate) fn copy_disk(
        &mut self,
        number: usize,
        planned: PlannedIncident,
    ) -> Result<(), Failure> {
        let Some(node) = NodeId::new(planned.node) else { return Ok(()) };
        let can_lose = self.can_lose(node);
        let longest = self.plan.duration() / 8;
        let host = self.host(node);
        let again = host.machine.random.between(Duration::ZERO, longest);
        if !host.is_healthy() || !host.is_checked() || host.may_lose_disk {
            return Ok(());
        }
        let Some(disks) = &mut host.peer_disks else { return Ok(()) };
        match disks.copy.take() {
            None => {
                disks.copy =
                    Some((host.journal_disk.disk().copy(), host.snapshot_disk.disk().copy()));
            }
            Some(copy) if can_lose => return self.restore_old_copy(node, copy),
            Some(copy) => disks.copy = Some(copy),
        }
        self.engine.schedule_in(again, Event::Incident(number));
        Ok(())
    }

    fn restore_old_copy(&mut self, node: NodeId, copy: Contents) -> Result<(), Failure> {
        self.crash(node, CrashKind::Power)?;
        let host = self.host(node);
        host.may_lose_disk = true;
        let newer = (host.journal_disk.replace(copy.0), host.snapshot_disk.replace(copy.1));
        if let Some(disks) = &mut host.peer_disks {
            disks.newer = Some(newer);
        }
        Ok(())
    }

    /// Returns the greeting of a node that has just read its disk.
    fn greeting(&mut self, node: NodeId) -> Greeting {
        let host = self.host(node);
        Greeting { process: Process(host.machine.generation), began: host.journal_disk.batches() }
    }

    /// Lets the reachable nodes check a node that has read its disk and has not sent anything.
    ///
    /// If an older copy has replaced its disk and no reachable node knows of the newer one, the
    /// copy cannot be detected. Then the newer disk is put back, and false is returned.
    pub(crate) fn check_disk_identity(&mut self, node: NodeId) -> Result<bool, Failure> {
        let host = self.host(node);
        if host.machine.is_excluded {
            return Ok(true);
        }
        let Some(disks) = host.peer_disks.as_mut() else {
            return Ok(true);
        };
        let newer = disks.newer.take();
        let greeting = self.greeting(node);
        let peers = self.reachable_peers(node);
        if let Some(newer) = newer {
            let knows = |peer: &NodeId| {
                self.hosts.get(peer).is_some_and(|host| host.knows_longer_journal(node, greeting))
            };
            let is_noticed = peers.iter().any(knows);
            let host = self.host(node);
            host.may_lose_disk = is_noticed;
            if !is_noticed {
                host.journal_disk.stop(CrashKind::Process);
                host.journal_disk.replace(newer.0);
                host.snapshot_disk.replace(newer.1);
                // The disk was perhaps full when it was replaced, and that fault may have ended.
                host.set_disks_full(false);
                return Ok(false);
            }
            host.is_disk_damaged = true;
            self.engine.counts.count_incident(Incident::OldDisk);
            let text =
                format!("its disk is replaced by an older copy with {} batches", greeting.began);
            self.note_incident(Incident::OldDisk, node, text);
        }
        // Every peer must check the greeting, even if one has refused it: each records it.
        let refuses = |peer: &&NodeId| {
            self.hosts.get_mut(peer).is_some_and(|peer_host| !peer_host.accepts(node, greeting))
        };
        if peers.iter().filter(refuses).count() == 0 {
            return Ok(true);
        }
        let host = self.host(node);
        if !host.is_disk_damaged {
            let what = format!("{node} is refused by its peers, but no fault has damaged its disk");
            return Err(self.engine.failure(Flaw::Liveness, what));
        }
        host.machine.is_excluded = true;
        host.durable = Token::default();
        Ok(true)
    }

    /// Returns the nodes that a node can talk to.
    fn reachable_peers(&self, node: NodeId) -> Vec<NodeId> {
        let is_reached = |peer: &NodeId| {
            *peer != node
                && self
                    .hosts
                    .get(peer)
                    .is_some_and(|host| host.machine.is_responsive() && host.is_checked())
                && self.engine.network.connects(node, *peer)
        };
        self.hosts.keys().copied().filter(is_reached).collect()
    }
}
