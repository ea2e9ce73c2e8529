//! What each fault does to a group that replicates a log, and how it ends.

use std::time::Duration;

use crate::{
    base::time::Time,
    contract::membership::voters::NodeId,
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{fault::Fault, incident::Incident, log::Judge},
    },
    sim::{
        Failure,
        common::{
            group::Group,
            machine::{CrashPoint, ProcessState},
            trace::What,
        },
        log::{
            event::Event,
            script::{Aim, FaultEvent},
            world::World,
        },
        node::{host::Host, journal_disk::CrashKind},
    },
    storage::journal::Operation,
};

impl<P: LogProtocol> World<'_, P> {
    pub(crate) fn on_fault_begins(&mut self, number: usize) -> Result<(), Failure> {
        let Some(fault_event) = self.script.fault_events.get(number).copied() else {
            return Ok(());
        };
        if self.engine.mended {
            return Ok(());
        }
        // This fault always hits the leader.
        let aim =
            if fault_event.fault == Fault::LeaderCutOff { Aim::Leader } else { fault_event.aim };
        let node = self.target_node(aim, fault_event.pick);
        let delay = self.script.environment.election_timeout;
        self.engine.schedule_in(fault_event.lasts + delay, Event::FaultEnds(number));
        let is_reached = self.host(node).machine.is_responsive() && self.host(node).is_checked();
        if fault_event.fault > Fault::LeaderCutOff && !is_reached {
            return Ok(());
        }
        self.inflict(number, fault_event, node)
    }

    fn inflict(
        &mut self,
        number: usize,
        fault_event: FaultEvent,
        node: NodeId,
    ) -> Result<(), Failure> {
        let until = self.engine.now + fault_event.lasts;
        match fault_event.fault {
            Fault::Partition => self.split(number, fault_event, node),
            Fault::OneWay => self.cut_one_way(number, self.with_recovery(fault_event), node),
            Fault::Bridge => self.split_with_bridge(number, fault_event, node),
            // In half of the cases, messages to the leader are held back first, and it is cut off a
            // little later. So answers to its requests arrive when another node leads.
            Fault::LeaderCutOff if fault_event.pick >> 40 & 1 == 0 => {
                self.engine.network.hold(until, |_, to| to == node);
                let pause = self.script.environment.election_timeout / 2;
                self.engine.schedule_in(pause, Event::CutOff(number, node));
            }
            Fault::LeaderCutOff => self.cut_off(number, fault_event, node),
            Fault::Delay => self.delay(fault_event, node),
            // The crash is counted when it happens.
            Fault::CrashBefore | Fault::CrashBetween | Fault::CrashAfter => {
                self.host(node).machine.planned_crash = CrashPoint::of(fault_event);
            }
            Fault::TornWrite => self.plan_torn_write(fault_event, node),
            Fault::CrashAll => return self.crash_all(fault_event, node),
            Fault::Pause => self.pause(fault_event, node),
            Fault::Unrest if self.host(node).is_quiescent_leader => self.pause(fault_event, node),
            Fault::Unrest => {}
            Fault::Backlog => {
                self.engine.count_fault(fault_event, node, "its replica applies entries late");
                self.host(node).behind_until = until;
            }
            Fault::WipedDisk => return self.wipe(fault_event, node),
            Fault::Replacement => return self.move_disk(fault_event, node),
            Fault::BitRot => return self.rot(fault_event, node),
            // Counted when a write has gone to the wrong place.
            Fault::MisdirectedWrite => self.misdirect_next_write(node),
            // Counted when a segment finds no room, and when a write or sync fails.
            Fault::DiskFull => self.fill_disk(fault_event, node),
            Fault::WriteError => self.fail_next(fault_event, node, Operation::Write),
            Fault::SyncError => self.fail_next(fault_event, node, Operation::Sync),
            Fault::SlowDisk => self.slow_down_disk(fault_event, node),
            // Counted each time a completion is late.
            Fault::LateCompletion => self.host(node).machine.late_until = until,
            Fault::ClockJump => self.set_clock(fault_event, node),
            Fault::Transfer => self.ask_for_transfer(fault_event, node),
            Fault::Temptation => self.attack_lease(number, fault_event),
            Fault::MembershipChange => return self.ask_for_change(fault_event, node),
            Fault::Retirement => return self.shut_down(fault_event, node),
            // These happen with a probability, or follow from other faults.
            Fault::Rest
            | Fault::Loss
            | Fault::Duplication
            | Fault::Reordering
            | Fault::LostSuffix
            | Fault::Drift
            | Fault::Takeover
            | Fault::DiskStall
            | Fault::SnapshotTaken
            | Fault::SnapshotInstalled
            | Fault::WitnessLetGo => {}
        }
        Ok(())
    }

    fn plan_torn_write(&mut self, fault_event: FaultEvent, node: NodeId) {
        let until = self.engine.now + fault_event.lasts;
        let host = self.host(node);
        host.machine.planned_crash = CrashPoint::of(fault_event);
        // Records that are queued while the disk is slow make a long write.
        host.machine.slow_until = until;
        host.is_disk_stalled = false;
    }

    fn misdirect_next_write(&mut self, node: NodeId) {
        let can_lose = self.can_lose(node);
        let host = self.host(node);
        if can_lose {
            host.may_lose_disk = true;
            host.journal_disk.misdirect();
        }
    }

    fn fill_disk(&mut self, fault_event: FaultEvent, node: NodeId) {
        self.engine.note_fault(fault_event, node, "its disk is full");
        self.host(node).set_disks_full(true);
    }

    fn slow_down_disk(&mut self, fault_event: FaultEvent, node: NodeId) {
        let until = self.engine.now + fault_event.lasts;
        self.engine.count_fault(fault_event, node, "its disk is slow");
        let host = self.host(node);
        host.machine.slow_until = until;
        host.is_disk_stalled = fault_event.pick & 1 == 0;
    }

    pub(crate) fn on_cut_off(&mut self, number: usize, node: NodeId) {
        let fault_event = self.script.fault_events.get(number).copied();
        if let Some(fault_event) = fault_event
            && !self.engine.mended
        {
            self.cut_off(number, fault_event, node);
        }
    }

    fn target_node(&self, aim: Aim, pick: u64) -> NodeId {
        // Removed nodes are not chosen, since faults on them do not affect the group.
        let gone = |node: &NodeId| self.judge.membership().is_retired(*node);
        let nodes: Vec<NodeId> = self.hosts.keys().copied().filter(|node| !gone(node)).collect();
        let any = |number: u64| nodes.get(number as usize % nodes.len().max(1)).copied();
        let chosen = match aim {
            Aim::Leader => self.leader().or_else(|| any(0)),
            Aim::Node(number) if nodes.len() as u64 == self.plan.nodes() => any(number),
            Aim::Node(number) => any(number ^ pick >> 48),
        };
        chosen.expect("some node is never removed")
    }

    /// Returns the leader of the latest term.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leaders = self.hosts.values().filter(|host| host.leads() && host.is_checked());
        leaders.max_by_key(|host| host.role.1).map(|host| host.settings.node)
    }

    pub(crate) fn note_incident(&mut self, incident: Incident, node: NodeId, text: String) {
        let digest = twox_hash::XxHash3_64::oneshot(incident.name().as_bytes());
        let fault = incident.name();
        self.engine.note(Some(node), [17, digest, 0], || What::Fault { fault, text, lasts: 0 });
    }

    // The network.

    /// Returns the fault with the time that its links stay cut. They are repaired by
    /// [`Event::FaultEnds`].
    pub(crate) fn with_recovery(&self, fault_event: FaultEvent) -> FaultEvent {
        let over = fault_event.at + fault_event.lasts + self.script.environment.election_timeout;
        FaultEvent { lasts: over.since(self.engine.now), ..fault_event }
    }

    pub(crate) fn cut(
        &mut self,
        number: usize,
        (fault_event, node): (FaultEvent, NodeId),
        text: String,
        cut: impl Fn(NodeId, NodeId) -> bool,
    ) {
        let fault_event = self.with_recovery(fault_event);
        self.engine.cut(number, (fault_event, node), text, cut);
    }

    /// Returns the position of each node on a ring. Each fault rotates the ring differently, and a
    /// partition keeps neighbours together.
    pub(crate) fn ring_positions(
        &self,
        fault_event: FaultEvent,
    ) -> impl Fn(NodeId) -> u64 + use<P> {
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        let turn = fault_event.pick % nodes.len() as u64;
        move |node| {
            let place = nodes.partition_point(|other| *other <= node) as u64;
            (place + turn) % nodes.len() as u64
        }
    }

    fn split(&mut self, number: usize, fault_event: FaultEvent, node: NodeId) {
        let position = self.ring_positions(fault_event);
        let nodes = self.hosts.len() as u64;
        let half = 1 + (fault_event.pick >> 16) % nodes.max(2).saturating_sub(1);
        let inside = |node| position(node) < half;
        let text = format!("{} cannot reach the other nodes", self.list_nodes(inside));
        self.cut(number, (fault_event, node), text, |from, to| inside(from) != inside(to));
    }

    fn split_with_bridge(&mut self, number: usize, fault_event: FaultEvent, node: NodeId) {
        // The other nodes, in the order of the ring. The first half is one side, the rest the
        // other.
        let position = self.ring_positions(fault_event);
        let mut others: Vec<NodeId> =
            self.hosts.keys().copied().filter(|peer| *peer != node).collect();
        others.sort_by_key(|other| position(*other));
        let half = others.len() / 2;
        let left: Vec<NodeId> = others.into_iter().take(half).collect();
        let text = format!("two groups of nodes cannot reach each other, but {node} reaches both");
        self.cut(number, (fault_event, node), text, |from, to| {
            from != node && to != node && left.contains(&from) != left.contains(&to)
        });
    }

    pub(crate) fn cut_off(&mut self, number: usize, fault_event: FaultEvent, node: NodeId) {
        if !self.host(node).leads() {
            return;
        }
        let position = self.ring_positions(fault_event);
        let nodes = self.hosts.len() as u64;
        let minority = (nodes - 1) / 2;
        let others = if minority > 1 { (fault_event.pick >> 24) % minority } else { 0 };
        let inside = |other: NodeId| (position(other) + nodes - position(node)) % nodes <= others;
        let text = format!("{} cannot reach the other nodes", self.list_nodes(inside));
        self.cut(number, (fault_event, node), text, |from, to| inside(from) != inside(to));
    }

    fn list_nodes(&self, inside: impl Fn(NodeId) -> bool) -> String {
        let inside = self.hosts.keys().filter(|node| inside(**node));
        inside.map(NodeId::to_string).collect::<Vec<_>>().join(", ")
    }

    // Processes.

    fn crash_all(&mut self, fault_event: FaultEvent, node: NodeId) -> Result<(), Failure> {
        self.engine.count_fault(fault_event, node, "all machines lose power");
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        nodes.into_iter().try_for_each(|node| self.crash(node, CrashKind::Power))
    }

    fn wipe(&mut self, fault_event: FaultEvent, node: NodeId) -> Result<(), Failure> {
        if !self.can_lose(node) {
            return Ok(());
        }
        self.engine.count_fault(fault_event, node, "its disk is emptied, and its peers refuse it");
        self.crash(node, CrashKind::Power)?;
        let host = self.host(node);
        host.machine.is_excluded = true;
        host.wipe();
        Ok(())
    }

    fn move_disk(&mut self, fault_event: FaultEvent, node: NodeId) -> Result<(), Failure> {
        self.engine.count_fault(fault_event, node, "its disk is moved to another machine");
        self.crash(node, CrashKind::Power)?;
        let most = 60_000;
        let clock = &mut self.host(node).machine.clock;
        clock.offset = (fault_event.pick % (2 * most)) as i64 - most as i64;
        clock.drift = (fault_event.pick >> 32) as i64 % 50_000;
        Ok(())
    }

    fn set_clock(&mut self, fault_event: FaultEvent, node: NodeId) {
        // Up to 60 hours in runs where sessions may expire, and up to ten minutes in others.
        let longest = if self.script.environment.sessions_expire { 60 * 3_600 } else { 600 };
        let jumps = [1, 60, longest];
        let most = jumps.get((fault_event.pick >> 32) as usize % jumps.len()).copied();
        let most = most.unwrap_or(1) * 1_000;
        let offset = (fault_event.pick % (2 * most)) as i64 - most as i64;
        self.engine.count_fault(fault_event, node, format!("its wall clock is off by {offset} ms"));
        self.host(node).machine.clock.offset = offset;
    }

    // Disks.

    fn fail_next(&mut self, fault_event: FaultEvent, node: NodeId, operation: Operation) {
        self.engine.note_fault(fault_event, node, format!("its next {operation} fails"));
        let host = self.host(node);
        host.planned_disk_fault = Some(fault_event.fault);
        host.journal_disk.disk().fail_next(operation);
        if fault_event.pick >> 48 & 1 == 0 {
            host.snapshot_disk.disk().fail_next(operation);
        }
    }

    /// Flips a bit on a disk. The damage is found when the disk is read.
    fn rot(&mut self, fault_event: FaultEvent, node: NodeId) -> Result<(), Failure> {
        if !self.can_lose(node) {
            return Ok(());
        }
        // A damaged snapshot is fetched again from a peer, so the node is not lost.
        let of_snapshots = fault_event.pick >> 48 & 1 == 0 && self.host(node).snapshot_disk.rot();
        if !of_snapshots && !self.host(node).journal_disk.rot() {
            return Ok(());
        }
        let what = if of_snapshots { "of its snapshots" } else { "on its disk" };
        self.engine.count_fault(fault_event, node, format!("a bit {what} changes"));
        let host = self.host(node);
        host.may_lose_disk = true;
        host.is_disk_damaged = true;
        self.crash(node, CrashKind::Process)
    }

    // Ends.

    pub(crate) fn on_fault_ends(&mut self, number: usize) {
        let Some(fault_event) = self.script.fault_events.get(number).copied() else { return };
        self.engine.mend_cut(number);
        if fault_event.fault == Fault::DiskFull {
            // The fault may have hit the leader of that time, and another node may lead by now. So
            // no disk stays full.
            for host in self.hosts.values_mut() {
                host.set_disks_full(false);
            }
        }
    }

    /// Ends all faults: links and disks are repaired, and every node that can start is started.
    pub(crate) fn on_mend(&mut self) -> Result<(), Failure> {
        self.engine.note(None, [11, 0, 0], || What::Mended);
        self.engine.mend(&mut self.script.environment);
        self.splits.clear();
        self.update_all()?;
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        for node in nodes {
            let host = self.host(node);
            host.set_disks_full(false);
            host.journal_disk.disk().mend();
            host.snapshot_disk.disk().mend();
            host.machine.clear_faults();
            host.behind_until = Time::ZERO;
            let generation = host.machine.generation;
            let state = host.machine.state.clone();
            if host.machine.paused_events.is_some() {
                self.engine.schedule_in(Duration::ZERO, Event::Resume(node, generation));
            }
            if state == ProcessState::Down {
                self.start(node)?;
            }
        }
        let logs = self.hosts.values().filter_map(Host::last);
        self.backlog = logs.map(|last| last.0).max().unwrap_or_default();
        self.probe();
        Ok(())
    }
}
