//! The engine of every simulated group: virtual time, the queue of events, the network, and what
//! is recorded of a run.

use std::{
    cmp::Ordering,
    collections::{BTreeSet, BinaryHeap},
    time::Duration,
};

use super::{
    network::Network,
    operations::{Asked, Ended, Operations},
    plan::Plan,
    report::Report,
    served::Reads,
    trace::{Trace, What},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::membership::voters::NodeId,
    protocols::sim_hooks::fault::Counts,
    sim::{
        Failure, Flaw,
        log::script::{Environment, FaultEvent},
    },
};

/// The time, the events to come, the network, and the record of the run so far.
#[derive(Debug)]
pub(crate) struct Engine<E> {
    pub(crate) now: Time,
    pub(crate) network: Network,
    /// Whether the faults are over, and all that they did is undone.
    pub(crate) mended: bool,
    pub(crate) trace: Trace,
    pub(crate) counts: Counts,
    pub(crate) operations: Operations,
    /// The terms that had a candidate or a leader.
    pub(crate) terms: BTreeSet<u64>,
    /// The links that each fault has cut and that are not mended yet.
    cuts: SortedMap<usize, Vec<(NodeId, NodeId)>>,
    queue: BinaryHeap<Scheduled<E>>,
    scheduled: u64,
    messages: u64,
}

/// A message on its way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transit {
    /// Names the message.
    pub(crate) number: u64,
    /// When it arrives, unless it is lost.
    pub(crate) arrival: Option<Time>,
    /// When a copy arrives, if there is one.
    pub(crate) copy: Option<Time>,
}

impl<E> Engine<E> {
    /// Begins a run of `plan`, without a node.
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            now: Time::ZERO,
            network: Network::new(plan.seed(), &[]),
            mended: false,
            trace: Trace::new(plan.is_recording()),
            counts: Counts::default(),
            operations: Operations::default(),
            terms: BTreeSet::new(),
            cuts: SortedMap::new(),
            queue: BinaryHeap::new(),
            scheduled: 0,
            messages: 0,
        }
    }

    /// Begins with a new group of these nodes: nothing is scheduled, and the network is whole.
    pub(crate) fn begin_group(&mut self, seed: u64, nodes: &[NodeId]) {
        self.network = Network::new(seed, nodes);
        self.mended = false;
        self.cuts.clear();
        self.queue.clear();
        self.scheduled = 0;
        self.messages = 0;
    }

    // Events.

    pub(crate) fn schedule(&mut self, at: Time, event: E) {
        self.scheduled += 1;
        self.queue.push(Scheduled { at: at.max(self.now), order: self.scheduled, event });
    }

    pub(crate) fn schedule_in(&mut self, pause: Duration, event: E) {
        self.schedule(self.now + pause, event);
    }

    /// Moves the time on to the next event, and returns it.
    pub(crate) fn next(&mut self) -> Option<E> {
        let Scheduled { at, event, .. } = self.queue.pop()?;
        self.now = at;
        Some(event)
    }

    // The network.

    /// Decides what becomes of a message that leaves now.
    pub(crate) fn send(&mut self, from: NodeId, to: NodeId, environment: &Environment) -> Transit {
        self.messages += 1;
        let arrival = self.arrival(from, to, environment);
        let network = &mut self.network;
        let counts = &mut self.counts;
        let copy = arrival.and_then(|at| network.send_again(from, to, at, environment, counts));
        Transit { number: self.messages, arrival, copy }
    }

    /// Numbers a message that its receiver refuses.
    pub(crate) fn refuse(&mut self) -> Transit {
        self.messages += 1;
        Transit { number: self.messages, arrival: None, copy: None }
    }

    /// Returns when something arrives that leaves now, unless it is lost.
    pub(crate) fn arrival(
        &mut self,
        from: NodeId,
        to: NodeId,
        environment: &Environment,
    ) -> Option<Time> {
        self.network.send(from, to, self.now, environment, &mut self.counts)
    }

    /// Cuts the links for which `cut` is true until the fault of this number is over.
    pub(crate) fn cut(
        &mut self,
        number: usize,
        (fault_event, node): (FaultEvent, NodeId),
        text: impl Into<String>,
        cut: impl Fn(NodeId, NodeId) -> bool,
    ) {
        let links = self.network.cut(cut);
        if !links.is_empty() {
            self.count_fault(fault_event, node, text);
            self.cuts.insert(number, links);
        }
    }

    /// Mends the links that the fault of this number has cut.
    pub(crate) fn mend_cut(&mut self, number: usize) {
        if let Some(links) = self.cuts.remove(&number) {
            self.network.mend(&links);
        }
    }

    /// Ends the faults of the network for good, and lets messages and disks be quick.
    pub(crate) fn mend(&mut self, environment: &mut Environment) {
        const LONGEST: Duration = Duration::from_millis(5);
        self.mended = true;
        self.network.calm();
        self.cuts.clear();
        for (shortest, longest) in [&mut environment.transit, &mut environment.sync] {
            *longest = LONGEST.min(*longest).max(*shortest);
        }
    }

    // The record.

    pub(crate) fn note(
        &mut self,
        node: Option<NodeId>,
        numbers: [u64; 3],
        what: impl FnOnce() -> What,
    ) {
        self.trace.note(self.now, node, numbers, what);
    }

    /// Records a fault that begins.
    pub(crate) fn note_fault(
        &mut self,
        fault_event: FaultEvent,
        node: NodeId,
        text: impl Into<String>,
    ) {
        let fault = fault_event.fault.name();
        let lasts = fault_event.lasts.as_nanos() as u64;
        let digest = twox_hash::XxHash3_64::oneshot(fault.as_bytes());
        self.note(Some(node), [10, digest, lasts], || {
            let text = text.into();
            What::Fault { fault, text, lasts }
        });
    }

    /// Counts a fault that begins, and records it.
    pub(crate) fn count_fault(
        &mut self,
        fault_event: FaultEvent,
        node: NodeId,
        text: impl Into<String>,
    ) {
        self.counts.count(fault_event.fault);
        self.note_fault(fault_event, node, text);
    }

    pub(crate) fn failure(&self, flaw: Flaw, what: impl Into<String>) -> Failure {
        Failure { flaw, what: what.into(), evidence: Vec::new(), at: self.now }
    }

    /// Makes the report of a run that is over.
    pub(crate) fn into_report(
        mut self,
        plan: &Plan,
        failure: Option<Failure>,
        reads: Reads,
    ) -> Report {
        if let Some(failure) = &failure {
            self.note(None, [15, 0, 0], || What::Broken { text: failure.to_string() });
        }
        let all = self.operations.all();
        let answered = |asked: &&Asked| matches!(asked.ended(), Some(Ended::Ok(_)));
        Report {
            seed: plan.seed(),
            digest: self.trace.digest(),
            counts: self.counts,
            reads,
            operations: all.len(),
            answered: all.iter().filter(answered).count(),
            terms: self.terms.len(),
            simulated: self.now,
            failure,
            history: self.operations.into_all(),
            trace: self.trace.into_lines(),
        }
    }
}

/// An event and its time. The earliest is the greatest; of equals, the one scheduled first.
#[derive(Clone, Debug)]
struct Scheduled<E> {
    at: Time,
    /// Its place among all events in the order in which they were scheduled.
    order: u64,
    event: E,
}

impl<E> Ord for Scheduled<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

impl<E> PartialOrd for Scheduled<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> PartialEq for Scheduled<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<E> Eq for Scheduled<E> {}
