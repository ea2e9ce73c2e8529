//! What each fault does to a decision, and how it ends.

use std::time::Duration;

use bytes::Bytes;

use super::{
    script::PlannedCall,
    world::{DecisionWorld, Event},
};
use crate::{
    contract::membership::voters::NodeId,
    protocols::sim_hooks::{
        decision::{Deciding, DecisionJudge},
        fault::Fault,
    },
    sim::{
        Failure,
        common::{
            group::Group,
            machine::{CrashPoint, ProcessState},
            operations::Ended,
            trace::What,
        },
        log::script::{Aim, FaultEvent},
    },
};

impl<P: Deciding> DecisionWorld<'_, P> {
    pub(crate) fn on_fault_begins(&mut self, number: usize) -> Result<(), Failure> {
        let Some(fault_event) = self.script.fault_events.get(number).copied() else {
            return Ok(());
        };
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        let place = match fault_event.aim {
            Aim::Node(place) => place as usize % nodes.len().max(1),
            Aim::Leader => 0,
        };
        let node = nodes.get(place).copied().expect("a plan has nodes");
        let is_responsive = self.host(node).machine.is_responsive();
        let of_network = fault_event.fault < Fault::CrashBefore;
        if self.engine.mended || !is_responsive && !of_network {
            return Ok(());
        }
        self.engine.schedule_in(fault_event.lasts, Event::FaultEnds(number));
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
            Fault::OneWay => self.cut_one_way(number, fault_event, node),
            Fault::Delay => self.delay(fault_event, node),
            // The crash is counted when it happens.
            Fault::CrashBefore | Fault::CrashBetween | Fault::CrashAfter => {
                self.host(node).machine.planned_crash = CrashPoint::of(fault_event);
            }
            Fault::CrashAll => {
                self.engine.count_fault(fault_event, node, "all machines lose power");
                for node in Vec::from_iter(self.hosts.keys().copied()) {
                    self.crash(node)?;
                }
                return Ok(());
            }
            Fault::Pause => self.pause(fault_event, node),
            Fault::WipedDisk => return self.wipe(fault_event, node),
            Fault::SlowDisk => {
                self.engine.count_fault(fault_event, node, "its disk is slow");
                self.host(node).machine.slow_until = until;
            }
            // Counted each time a completion is late.
            Fault::LateCompletion => self.host(node).machine.late_until = until,
            // These happen with a probability, not at a planned time.
            Fault::Loss
            | Fault::Duplication
            | Fault::Reordering
            | Fault::LostSuffix
            | Fault::Drift => {}
            // A decision has nothing that these faults apply to.
            Fault::Bridge
            | Fault::LeaderCutOff
            | Fault::Backlog
            | Fault::Replacement
            | Fault::TornWrite
            | Fault::BitRot
            | Fault::MisdirectedWrite
            | Fault::DiskFull
            | Fault::WriteError
            | Fault::SyncError
            | Fault::ClockJump
            | Fault::Transfer
            | Fault::Rest
            | Fault::Unrest
            | Fault::Temptation
            | Fault::MembershipChange
            | Fault::Takeover
            | Fault::DiskStall
            | Fault::Retirement
            | Fault::SnapshotTaken
            | Fault::SnapshotInstalled
            | Fault::WitnessLetGo => {}
        }
        Ok(())
    }

    // The network.

    fn split(&mut self, number: usize, fault_event: FaultEvent, node: NodeId) {
        let inside = |other: NodeId| fault_event.pick >> (other.number() % 64) & 1 == 1;
        let cut = |from, to| inside(from) != inside(to);
        let text = "two groups of nodes cannot reach each other".to_owned();
        self.engine.cut(number, (fault_event, node), text, cut);
    }

    // Processes.

    /// Ends a node's processes. A part of the records that were not synced may be on the disk all
    /// the same.
    pub(crate) fn crash(&mut self, node: NodeId) -> Result<(), Failure> {
        let host = self.host(node);
        if !host.machine.is_up() {
            return Ok(());
        }
        host.machine.state = ProcessState::Down;
        host.machine.paused_events = None;
        host.applied = None;
        host.machine.planned_crash = None;
        host.ready.clear();
        let open = std::mem::take(&mut host.open);
        for operation in open.into_values() {
            let why = "the process of the node has ended";
            self.end(node, operation, Ended::Unknown(why.to_owned()));
        }
        let loses = self.script.environment.faults.has(Fault::LostSuffix);
        for seat in P::SEATS.iter().copied() {
            let host = self.host(node);
            let waiting = host.roles.get(&seat).map_or(0, |role| role.waiting());
            let kept = if loses { host.machine.random.place(waiting + 1) } else { waiting };
            let role = host.role(seat);
            let upto = role.write(kept);
            if role.crash() > 0 {
                self.engine.counts.count(Fault::LostSuffix);
            }
            let verdict = self.judge.durable(node, seat, upto);
            self.check_verdict(verdict)?;
        }
        let host = self.host(node);
        let generation = host.machine.generation;
        self.engine.note(Some(node), [8, generation, 0], || What::Down {
            text: "its process ends".to_owned(),
        });
        self.note_role(node);
        let retry = self.script.retry;
        let longest = self.script.retry * 8;
        let pause = self.host(node).machine.random.between(retry / 4, longest);
        self.engine.schedule_in(pause, Event::Restart(node, generation));
        Ok(())
    }

    pub(crate) fn on_restart(&mut self, node: NodeId, generation: u64) -> Result<(), Failure> {
        let host = self.host(node);
        let waits = !host.machine.is_up()
            && !host.machine.is_excluded
            && host.machine.generation == generation;
        if waits { self.start(node) } else { Ok(()) }
    }

    pub(crate) fn on_resume(&mut self, node: NodeId, generation: u64) {
        let host = self.host(node);
        if !host.machine.is_running(generation) {
            return;
        }
        // Messages that arrived during the pause were buffered by the sockets.
        for event in host.machine.paused_events.take().unwrap_or_default() {
            self.engine.schedule_in(Duration::ZERO, event);
        }
    }

    /// Empties a disk. The node has lost its promises, so it must not return under its old identity
    /// (PAX-P05). Its peers refuse it, and it is not started again.
    fn wipe(&mut self, fault_event: FaultEvent, node: NodeId) -> Result<(), Failure> {
        let lost = self.hosts.values().filter(|host| host.machine.is_excluded).count();
        if lost >= self.script.losses_max {
            return Ok(());
        }
        self.engine.count_fault(fault_event, node, "its disk is emptied, and its peers refuse it");
        self.crash(node)?;
        let host = self.host(node);
        host.machine.is_excluded = true;
        for role in host.roles.values_mut() {
            role.wipe();
        }
        Ok(())
    }

    /// Ends all faults, and has every node propose a value, so that each must learn the decision.
    pub(crate) fn on_mend(&mut self) -> Result<(), Failure> {
        self.engine.note(None, [13, 0, 0], || What::Mended);
        self.engine.mend(&mut self.script.environment);
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        for node in nodes.iter().copied() {
            let host = self.host(node);
            host.machine.clear_faults();
            let generation = host.machine.generation;
            self.on_resume(node, generation);
            self.on_restart(node, generation)?;
        }
        for node in nodes {
            if !self.host(node).machine.is_up() {
                continue;
            }
            // Each node proposes a value here, so that there is a decision to learn.
            let planned_call = PlannedCall {
                at: Duration::ZERO,
                proposes: Some(self.plan.operations() + self.engine.operations.all().len()),
                node: node.number(),
                time_limit: Duration::from_secs(3_600),
            };
            self.call(node, planned_call)?;
        }
        Ok(())
    }

    /// Returns the decided value of each running node that knows it.
    pub(crate) fn held(&self) -> impl Iterator<Item = (NodeId, &Bytes)> {
        let live = self.hosts.iter().filter(|(_, host)| host.machine.is_up());
        live.filter_map(|(node, host)| Some((*node, host.applied.as_ref()?)))
    }
}
