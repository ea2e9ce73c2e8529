//! Faults that lead voters to break the promises on which a lease depends.

use std::time::Duration;

use crate::{
    base::time::Time,
    client::Admin,
    contract::membership::voters::NodeId,
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::{fault::Fault, log::Judge},
    },
    sim::{
        Failure,
        common::group::Group,
        log::{event::Event, script::FaultEvent, world::World},
        node::journal_disk::CrashKind,
    },
};

impl<P: LogProtocol> World<'_, P> {
    /// Checks the time until which a node holds a lease, in true time. Skipped in runs where clocks
    /// differ by more than is declared.
    pub(crate) fn check_lease(&mut self, node: NodeId) -> Result<(), Failure> {
        if !self.script.environment.leases.is_on || self.script.environment.leases.has_excess_drift
        {
            return Ok(());
        }
        let now = self.engine.now;
        let host = self.host(node);
        let until = host.process.as_ref().and_then(P::lease_until);
        let until = until.map(|until| host.machine.clock.true_time_at(until));
        let verdict = self.judge.leased(node, now, until);
        self.check_verdict(verdict)
    }

    /// Causes an election while the leader holds a lease, in one of several ways.
    pub(crate) fn attack_lease(&mut self, number: usize, fault_event: FaultEvent) {
        if !self.script.environment.leases.is_on {
            return;
        }
        let Some(leader) = self.leader() else { return };
        let position = self.ring_positions(fault_event);
        let mut others: Vec<NodeId> = self.judge.membership().members().collect();
        others.retain(|node| *node != leader);
        others.sort_by_key(|node| position(*node));
        match fault_event.pick >> 8 & 3 {
            0 => self.cut_off(number, fault_event, leader),
            1 => self.isolate_leader_partly(number, fault_event, leader, others),
            _ => self.delay_transfer(number, fault_event, leader, others),
        }
    }

    /// Cuts the leader off from half of the other nodes, which then campaign. A voter that both
    /// sides reach restarts again and again.
    fn isolate_leader_partly(
        &mut self,
        number: usize,
        fault_event: FaultEvent,
        leader: NodeId,
        others: Vec<NodeId>,
    ) {
        let (unreachable, reachable) = others.split_at(others.len() / 2);
        let Some(restarting) = reachable.first().copied() else { return };
        let text = format!("it cannot reach some nodes, and {restarting} restarts repeatedly");
        self.cut(number, (fault_event, leader), text, |from, to| {
            from == leader && unreachable.contains(&to)
                || to == leader && unreachable.contains(&from)
        });
        let timeout = self.script.environment.election_timeout;
        let until = self.engine.now + fault_event.lasts.max(timeout * 4);
        self.engine.schedule_in(timeout, Event::RestartAgain(restarting, until));
    }

    /// Asks the leader to transfer the leadership to another node. That node receives the request
    /// only after the leader has given the transfer up, and the leader does not receive its
    /// messages.
    fn delay_transfer(
        &mut self,
        number: usize,
        fault_event: FaultEvent,
        leader: NodeId,
        others: Vec<NodeId>,
    ) {
        let Some(to) = others.first().copied() else { return };
        let timeout = self.script.environment.election_timeout;
        let late = timeout + timeout / 20 * (1 + (fault_event.pick >> 16) as u32 % 10);
        let text = format!(
            "it is asked to transfer the leadership to {to}; the request arrives late, and \
             messages from {to} are lost"
        );
        self.engine.network.hold(self.engine.now + late, |from, node| from == leader && node == to);
        self.cut(number, (fault_event, leader), text, |from, node| from == to && node == leader);
        self.send_admin_request(leader, Admin::Transfer { to: Some(to) }, timeout * 4);
    }

    pub(crate) fn on_restart_again(&mut self, node: NodeId, until: Time) -> Result<(), Failure> {
        if self.engine.mended || self.engine.now >= until {
            return Ok(());
        }
        let timeout = self.script.environment.election_timeout;
        let pause = self.host(node).machine.random.between(timeout / 4, timeout * 3 / 2);
        self.engine.schedule_in(pause, Event::RestartAgain(node, until));
        if !self.host(node).machine.is_responsive() {
            return Ok(());
        }
        self.crash(node, CrashKind::Process)?;
        let generation = self.host(node).machine.generation;
        self.engine.schedule_in(Duration::from_micros(10), Event::Restart(node, generation));
        Ok(())
    }

    /// Drops some connections to a leader that becomes quiescent.
    pub(crate) fn drop_connections_to(&mut self, leader: NodeId) {
        let environment = &self.script.environment;
        if !environment.leases.is_on
            || !environment.faults.has(Fault::Temptation)
            || self.engine.mended
        {
            return;
        }
        let timeout = environment.election_timeout;
        let others: Vec<NodeId> =
            self.hosts.keys().copied().filter(|peer| *peer != leader).collect();
        for node in others {
            let random = &mut self.host(node).machine.random;
            if random.happens(200_000) {
                let pause = random.between(Duration::ZERO, timeout / 2);
                self.engine.schedule_in(pause, Event::ConnectionLost { node, peer: leader });
            }
        }
    }
}
