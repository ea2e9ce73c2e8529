//! Admits the commands and queries of one process to one group. The core's [`Gate`] decides.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use consensus_core::{
    ReadLevel, Time,
    client::{Answered, Ask, CallError},
    effects::EffectQuery,
    internal::{Demand, Ending, Gate, Turn},
    replica::{GroupCommand, key_hash},
};

use super::{
    encoding::operation,
    pending_call::{PendingCall, Responder},
    source::Source,
};
use crate::{base::known_bugs::KnownBug, telemetry::recorder::GateMetrics};

/// Commands share an entry only if they have the same deadline. So the deadlines of calls that have
/// waited are rounded down to a multiple of this.
const DEADLINE_STEP: Duration = Duration::from_millis(20);

/// A query may wait for several rounds of heartbeats, whose answers each wait for a sync.
const SYNCS_OF_QUERY: u32 = 3;

#[derive(Default)]
pub(crate) struct CallGate {
    gate: Gate<PendingCall>,
    /// The calls that the owner of the gate has yet to answer with an error.
    refused: Vec<PendingCall>,
    /// In a workflow: the source and the number of the waiting commands, by the hash of their key.
    waiting_for_runs: BTreeMap<u32, (Source, usize)>,
    metrics: GateMetrics,
    /// How long a sync takes in the cluster. The owner keeps this up to date.
    pub(crate) sync_time_ms: u32,
}

/// The calls whose wait is over.
pub(crate) struct Released {
    pub(crate) admitted: Vec<PendingCall>,
    /// These have found no room in their queue.
    pub(crate) refused: Vec<PendingCall>,
    /// These have waited in vain.
    pub(crate) expired: Vec<PendingCall>,
}

impl PendingCall {
    /// Returns whether the call must pass the gate of its group. Transactions and scans have passed
    /// another gate as a whole, and the framework's other requests must not wait behind new work.
    #[inline]
    pub(crate) fn is_new_work(&self) -> bool {
        if self.source == Source::Framework {
            return false;
        }
        let is_of_caller = match &self.ask {
            Ask::Command(command) | Ask::Keyed { command, .. } => {
                GroupCommand::is_of_caller(command)
            }
            Ask::Query { query, .. } => {
                !GroupCommand::is_encoded_in(query)
                    || matches!(
                        EffectQuery::in_request(query),
                        Some(EffectQuery::WithCursor(_) | EffectQuery::Log(_))
                    )
            }
            Ask::Admin(_) => return false,
        };
        is_of_caller || KnownBug::EndsWaitBehindNewWork.is_back()
    }

    /// Returns whether a workflow may choose between two lanes for this call.
    #[inline]
    pub(crate) fn may_change_lane(&self) -> bool {
        matches!(self.ask, Ask::Command(_) | Ask::Keyed { .. })
            && matches!(self.source, Source::Caller | Source::Step)
    }

    /// Returns the lane for calls of this kind whose keys are free. It is below 256.
    #[inline]
    fn common_lane(&self) -> u32 {
        let kind = match self.ask {
            Ask::Command(_) | Ask::Keyed { .. } | Ask::Admin(_) => 0,
            Ask::Query { level: ReadLevel::Linearizable | ReadLevel::Lease, .. } => 1,
            Ask::Query { level: ReadLevel::After { .. }, .. } => 2,
            // A node that is cut off still answers the reads that allow a much longer lag.
            Ask::Query { level: ReadLevel::Stale { max_lag }, .. } => {
                3 + (max_lag.as_millis() + 1).ilog2().min(60)
            }
        };
        kind << 2 | self.source as u32
    }

    fn key_hash(&self) -> u32 {
        // A state outside of a family counts as a single key.
        key_hash(operation(&self.ask)).unwrap_or(1) as u32
    }
}

impl CallGate {
    pub(crate) fn new(metrics: GateMetrics) -> Self {
        Self { metrics, ..Self::default() }
    }

    /// Lets a call start if it need not wait. Otherwise it must go to [`Self::hold`].
    #[inline]
    pub(crate) fn try_admit(
        &mut self,
        now: Time,
        call: &mut PendingCall,
        timeout: Duration,
        may_be_locked: bool,
    ) -> Result<(), Demand> {
        if call.is_new_work() && !KnownBug::AllCallsStart.is_back() {
            let bytes = operation(&call.ask).len();
            let syncs = if matches!(call.ask, Ask::Query { .. }) { SYNCS_OF_QUERY } else { 1 };
            let mut demand = Demand {
                lane: call.common_lane(),
                key: 0,
                calls_service: false,
                has_busy_key: false,
                disk_time_ms: syncs * self.sync_time_ms,
                bytes,
                timeout,
            };
            if may_be_locked || self.gate.waiting() > 0 {
                demand.lane = self.choose_lane(call, may_be_locked);
            }
            let permit = self.gate.try_start(now, demand);
            call.answer.permit =
                Some(permit.ok_or_else(|| Demand { key: call.key_hash(), ..demand })?);
        }
        Ok(())
    }

    /// Gives a locked key a lane of its own, unless the call could then overtake an earlier one
    /// with that key.
    fn choose_lane(&self, call: &PendingCall, may_be_locked: bool) -> u32 {
        let common_lane = call.common_lane();
        let own_lane = call.key_hash() << 8 | common_lane;
        let may_leave = may_be_locked && !self.gate.has_queue(common_lane);
        if may_leave || self.gate.has_queue(own_lane) { own_lane } else { common_lane }
    }

    /// Keeps a call until [`Self::release`] admits or refuses it.
    pub(crate) fn hold(&mut self, now: Time, call: PendingCall, demand: Demand) {
        self.refused.extend(self.gate.enqueue(now, demand, call).err());
    }

    /// Returns the source with which the earlier commands for the same run wait, if any do.
    pub(crate) fn source_ahead_of(&self, call: &PendingCall) -> Option<Source> {
        self.waiting_for_runs.get(&call.key_hash()).map(|(source, _)| *source)
    }

    /// Does what [`Self::hold`] does, for a command that later ones for its run must follow.
    pub(crate) fn hold_for_run(&mut self, now: Time, call: PendingCall, demand: Demand) {
        let source = call.source;
        match self.gate.enqueue(now, demand, call) {
            Ok(()) => self.waiting_for_runs.entry(demand.key).or_insert((source, 0)).1 += 1,
            Err(call) => self.refused.push(call),
        }
    }

    fn end_wait_for_run(&mut self, call: &PendingCall) {
        if !self.waiting_for_runs.is_empty()
            && call.may_change_lane()
            && let Entry::Occupied(mut entry) = self.waiting_for_runs.entry(call.key_hash())
        {
            let (_, count) = entry.get_mut();
            *count -= 1;
            if *count == 0 {
                entry.remove();
            }
        }
    }

    #[inline]
    pub(crate) fn holds_calls(&self) -> bool {
        self.gate.waiting() > 0 || !self.refused.is_empty()
    }

    pub(crate) fn release(&mut self, now: Time) -> Released {
        let mut admitted = Vec::new();
        let mut expired = Vec::new();
        let refused = std::mem::take(&mut self.refused);
        for turn in self.gate.poll(now) {
            let (Turn::Start(call, ..) | Turn::Refuse(call)) = &turn;
            self.end_wait_for_run(call);
            match turn {
                Turn::Start(mut call, permit, time_left) => {
                    call.answer.permit = Some(permit);
                    call.deadline = Some(round_deadline(now, time_left));
                    admitted.push(call);
                }
                Turn::Refuse(call) => expired.push(call),
            }
        }
        self.metrics.update(self.gate.waiting(), refused.len() + expired.len());
        Released { admitted, refused, expired }
    }

    /// Frees the place of a call that has ended.
    #[inline(always)]
    pub(crate) fn finish(&mut self, now: Time, caller: &mut Responder, ending: Ending) {
        if let Some(permit) = caller.permit.take() {
            self.gate.finish(now, permit, ending);
        }
    }
}

#[inline]
pub(crate) fn ending_of(result: &Result<Answered, CallError>) -> Ending {
    match result {
        Ok(_) => Ending::Served,
        Err(CallError::Deadline { leader: Some(_), .. } | CallError::Locked) => Ending::TimedOut,
        Err(_) => Ending::Failed,
    }
}

/// Shortens the time of a call so that it ends at a multiple of [`DEADLINE_STEP`], unless it is
/// short.
fn round_deadline(now: Time, time_left: Duration) -> Duration {
    if time_left < 10 * DEADLINE_STEP {
        return time_left;
    }
    let excess = (now + time_left).since(Time::ZERO).as_nanos() % DEADLINE_STEP.as_nanos();
    time_left - Duration::from_nanos(excess as u64)
}
