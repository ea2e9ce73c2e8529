//! Wall clocks that run ahead by days. In such runs, hosts report their clocks to each other.

use crate::{
    base::{
        sorted::SortedMap,
        time::{Time, WallTime},
    },
    contract::{
        log::Decided,
        membership::{
            Membership,
            voters::{Members, NodeId},
        },
    },
    protocols::{
        log_protocol::LogProtocol,
        sim_hooks::incident::{Incident, PlannedIncident},
    },
    sim::{
        Failure, Flaw,
        common::{machine::NOON, trace::nanoseconds},
        log::world::World,
        node::host::Host,
    },
    state::replica::{ClockReading, Envelope},
};

/// The last clock reading of each other node, and when it arrived.
pub(crate) type PeerClocks = SortedMap<NodeId, (ClockReading, Time)>;

/// How far a correct clock may be off, in milliseconds. Some are off by minutes.
const CLOCK_ERROR_MAX: u64 = HOUR;
const HOUR: u64 = 60 * 60 * 1_000;

impl<P: LogProtocol> Host<P> {
    /// Records the clock reading of another node.
    pub(crate) fn record_peer_clock(
        &mut self,
        from: NodeId,
        reading: Option<ClockReading>,
        now: Time,
    ) {
        let local = self.machine.clock.now(now);
        if let (Some(peers), Some(reading)) = (&mut self.peer_clocks, reading) {
            peers.insert(from, (reading, local));
        }
    }
}

impl<P: LogProtocol> World<'_, P> {
    /// Sets a clock ahead by days, if a majority of the voters keeps correct clocks.
    pub(crate) fn set_ahead(&mut self, planned: PlannedIncident) {
        let Some(node) = NodeId::new(planned.node) else { return };
        let host = self.hosts.get(&node);
        if host.is_none_or(|host| !host.is_checked()) {
            return;
        }
        if !self
            .possible_memberships()
            .iter()
            .all(|membership| self.keeps_correct_clocks(Some(node), membership))
        {
            return;
        }
        let hours = 25 + (planned.pick % 200) as i64;
        self.engine.counts.count_incident(Incident::ClockAhead);
        let text = format!("its wall clock is set {hours} h ahead");
        self.note_incident(Incident::ClockAhead, node, text);
        self.host(node).machine.clock.set_ahead(hours);
    }

    /// Tells whether enough voters in each half of a membership have correct clocks, if the clock
    /// of `wrong` is wrong too.
    ///
    /// A leader receives messages at least from the nodes that elected it, so one of them must
    /// report a correct clock.
    pub(crate) fn keeps_correct_clocks(
        &self,
        wrong: Option<NodeId>,
        membership: &Membership,
    ) -> bool {
        if !self.script.has(Incident::ClockAhead) {
            return true;
        }
        let is_ahead = |host: &Host<P>| host.machine.clock.was_ahead;
        let is_wrong =
            |node: &NodeId| wrong == Some(*node) || self.hosts.get(node).is_some_and(is_ahead);
        let keeps = |half: &Members| {
            let fewest = self
                .script
                .environment
                .quorums
                .map_or_else(|| half.majority(), |(prepare, _)| prepare);
            half.is_empty() || {
                let wrong = half.voters().filter(is_wrong).count();
                wrong < fewest && half.voters().len() - wrong >= half.majority()
            }
        };
        keeps(membership.voters()) && keeps(membership.outgoing())
    }

    /// Checks the time of an entry that is applied for the first time. If it is too far ahead, keys
    /// and sessions expire early.
    pub(crate) fn check_entry_time(&self, decided: &Decided) -> Result<(), Failure> {
        let envelope = decided.command.clone().map(Envelope::of_entry);
        let (Some(Ok(Envelope { at, .. })), false) =
            (envelope, self.script.environment.sessions_expire)
        else {
            return Ok(());
        };
        let right = WallTime(NOON as u64 + nanoseconds(self.engine.now) / 1_000_000);
        if at.0 <= right.0 + CLOCK_ERROR_MAX {
            return Ok(());
        }
        let hours = (at.0 - right.0) / HOUR;
        let what = format!("entry {} is stamped {hours} h ahead of true time", decided.index);
        Err(self.engine.failure(Flaw::Invariant, what))
    }
}
