//! Wall clocks that run ahead by days, and how hosts deal with them. Hosts report the readings of
//! their clocks to each other. The leader stamps no command with a later time than the clocks of a
//! majority of the voters show.

use bytes::Bytes;

use super::{
    Failure, Flaw,
    host::Host,
    incident::{Incident, PlannedIncident},
    machine::NOON,
    rollout::Edition,
    trace::nanoseconds,
    world::World,
};
#[cfg(feature = "mutants")]
use crate::mutants::Bug;
use crate::{
    codec::Decode,
    log::Decided,
    log_protocol::LogProtocol,
    members::{Members, NodeId},
    membership::Membership,
    replica::{ClockReading, Envelope, VoterClocks},
    sorted::SortedMap,
    state_machine::StateMachine,
    time::{Time, WallTime},
};

/// What a node knows of the clocks of other nodes, in runs where some run ahead by days.
#[derive(Clone, Debug)]
pub(super) struct PeerClocks {
    clocks: VoterClocks,
    readings: SortedMap<NodeId, (ClockReading, Time)>,
}

/// How far a correct clock may be off, in milliseconds. Some are off by minutes.
const CLOCK_ERROR_MAX: u64 = HOUR;
const HOUR: u64 = 60 * 60 * 1_000;

impl<P: LogProtocol, S: StateMachine> Host<P, S> {
    /// Starts to collect the clock readings of other nodes.
    pub(super) fn track_peer_clocks(&mut self) {
        let clocks = VoterClocks::new(self.settings.node);
        #[cfg(feature = "mutants")]
        let clocks = match self.settings.bug {
            Some(Bug::Replica(mutant)) => clocks.with_mutant(mutant),
            Some(_) | None => clocks,
        };
        self.peer_clocks = Some(Box::new(PeerClocks { clocks, readings: SortedMap::new() }));
    }

    /// Records the clock reading of another node.
    pub(super) fn record_peer_clock(
        &mut self,
        from: NodeId,
        reading: Option<ClockReading>,
        now: Time,
    ) {
        let local = self.machine.clock.now(now);
        if let (Some(peers), Some(reading)) = (&mut self.peer_clocks, reading) {
            peers.readings.insert(from, (reading, local));
        }
    }

    /// Passes the current voters and their clock readings to the clock that stamps commands.
    pub(super) fn update_peer_clocks(&mut self) {
        let Some(peers) = &mut self.peer_clocks else { return };
        let readings = peers.readings.iter().map(|(node, (reading, at))| (*node, *reading, *at));
        peers.clocks.update(&self.membership, readings);
    }

    /// Returns a command with the time with which the leader, which is this node, puts it into the
    /// log.
    pub(super) fn stamped(&mut self, command: Bytes, from: NodeId, now: Time) -> Bytes {
        let (local, reading, log) =
            (self.machine.clock.now(now), self.machine.clock.reading(now), self.replica.now());
        match &mut self.peer_clocks {
            Some(peers) if self.edition != Edition::First => {
                Envelope::no_later_than(command, peers.clocks.stamp(local, reading, log))
            }
            Some(_) | None if from == self.settings.node => command,
            Some(_) | None => Envelope::no_later_than(command, reading.wall),
        }
    }
}

impl<P: LogProtocol, S: StateMachine> World<'_, P, S> {
    /// Sets a clock ahead by days, if a majority of the voters keeps correct clocks.
    pub(super) fn set_ahead(&mut self, planned: PlannedIncident) {
        let Some(node) = NodeId::new(planned.node) else { return };
        let host = self.hosts.get(&node);
        // The first release stamps commands with its own clock alone.
        if host.is_none_or(|host| !host.is_checked() || host.edition == Edition::First) {
            return;
        }
        if !self.possible_memberships().iter().all(|it| self.keeps_correct_clocks(Some(node), it)) {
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
    pub(super) fn keeps_correct_clocks(
        &self,
        wrong: Option<NodeId>,
        membership: &Membership,
    ) -> bool {
        if !self.script.has(Incident::ClockAhead) {
            return true;
        }
        let is_wrong = |node: &NodeId| {
            let says_wrong =
                |host: &Host<P, S>| host.machine.clock.is_ahead() || host.edition == Edition::First;
            wrong == Some(*node) || self.hosts.get(node).is_some_and(says_wrong)
        };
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
    pub(super) fn check_entry_time(&self, decided: &Decided) -> Result<(), Failure> {
        let envelope = decided.command.clone().map(Envelope::decode_all);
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
