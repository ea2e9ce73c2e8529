//! What every simulated group does, whatever its protocol: it lets events happen, and suffers the
//! faults that any group can have.

use super::{engine::Engine, machine::Machine};
use crate::{
    contract::membership::voters::NodeId,
    protocols::sim_hooks::log::Broken,
    sim::{Failure, Flaw, log::script::FaultEvent},
};

/// An event of a simulated group.
pub(crate) trait Event {
    /// Returns the node that must run for the event to reach it.
    fn receiver(&self) -> Option<NodeId>;

    /// Makes the event that resumes a paused process.
    fn resume(node: NodeId, generation: u64) -> Self;
}

/// A simulated group. The engine decides when an event happens; the group knows what it does.
pub(crate) trait Group {
    type Event: Event;

    fn engine(&mut self) -> &mut Engine<Self::Event>;

    fn machine(&mut self, node: NodeId) -> &mut Machine<Self::Event>;

    /// Lets an event happen.
    fn handle(&mut self, event: Self::Event) -> Result<(), Failure>;

    /// Tells the state of each node, for people.
    fn node_states(&self) -> Vec<String>;

    /// Lets the next event happen. Returns false if none is left.
    fn advance(&mut self) -> Result<bool, Failure> {
        let Some(event) = self.engine().next() else { return Ok(false) };
        if let Some(node) = event.receiver()
            && let Some(paused_events) = &mut self.machine(node).paused_events
        {
            paused_events.push(event);
        } else {
            self.handle(event)?;
        }
        Ok(true)
    }

    /// Makes a failure of an invariant that is broken.
    fn check_verdict(&mut self, verdict: Result<(), Broken>) -> Result<(), Failure> {
        verdict.map_err(|broken| {
            let mut failure = self.engine().failure(Flaw::Invariant, broken.what);
            failure.evidence = broken.evidence;
            failure.evidence.extend(self.node_states());
            failure
        })
    }

    /// Makes the failure of a group that does not serve.
    fn liveness_failure(&mut self, what: &str) -> Failure {
        let mut failure = self.engine().failure(Flaw::Liveness, what);
        failure.evidence = self.node_states();
        failure
    }

    // Faults.

    /// Cuts a node off in one direction.
    fn cut_one_way(&mut self, number: usize, fault_event: FaultEvent, node: NodeId) {
        let is_incoming = fault_event.pick >> 32 & 1 == 0;
        let direction = if is_incoming { "to" } else { "from" };
        let text = format!("all messages {direction} {node} are lost");
        self.engine().cut(number, (fault_event, node), text, |from, to| {
            if is_incoming { to == node } else { from == node }
        });
    }

    /// Holds back what a node sends.
    fn delay(&mut self, fault_event: FaultEvent, node: NodeId) {
        let engine = self.engine();
        let until = engine.now + fault_event.lasts;
        engine.count_fault(fault_event, node, format!("messages from {node} are delayed"));
        engine.network.hold(until, |from, _| from == node);
    }

    /// Pauses a process.
    fn pause(&mut self, fault_event: FaultEvent, node: NodeId) {
        let machine = self.machine(node);
        machine.paused_events = Some(Vec::new());
        let resume = Self::Event::resume(node, machine.generation);
        let engine = self.engine();
        engine.count_fault(fault_event, node, "its process is paused");
        engine.schedule_in(fault_event.lasts, resume);
    }
}
